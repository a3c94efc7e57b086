//! Connection URLs, TLS and passwords on real servers.

pub(crate) mod certificates;
mod tls;
mod urls;

use std::time::{Duration, Instant};

use pushonce::store;
use pushonce_core::chain::chain;

use crate::support::WAIT_TIMEOUT;

/// Every password of these tests contains it, and no error may.
const SECRET: &str = "pa55w0rd";

/// The result of a service's startup check. Transient errors are retried.
async fn start(url: &str) -> Result<(), String> {
    let store = store::connect(url).map_err(|error| chain(&error))?;
    let began = Instant::now();
    loop {
        match store.check().await {
            Err(error) if error.is_transient() => assert!(began.elapsed() < WAIT_TIMEOUT, "{url}: {error:?}"),
            checked => return checked.map_err(|error| chain(&error)),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn assert_starts(url: &str) {
    assert_eq!(start(url).await, Ok(()), "{url}");
}

async fn assert_fails(url: &str, cause: &str) {
    let error = start(url).await.expect_err(url);
    assert!(error.contains(cause) && !error.contains(SECRET), "{url}: {error}");
}

/// Waits until a server has applied a new configuration.
async fn wait_for_failure(url: &str, cause: &str) {
    let began = Instant::now();
    while !start(url).await.is_err_and(|error| error.contains(cause)) && began.elapsed() < WAIT_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_fails(url, cause).await;
}
