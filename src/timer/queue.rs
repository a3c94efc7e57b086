//! `Queue`: where a route's timers are created.

use std::fmt;
use std::time::Duration;

use super::wake::{Timer, Token};
use crate::inbox::storage::records::RequestRecord;
use pushonce_core::chain::chain;
use pushonce_core::store::{BoxError, BoxFuture, StoreError};
use pushonce_core::time::answer_within;

pub(super) const NOT_ON_CLOUD_RUN: &str = "on Cloud Run no instance may be running when a timer is due, so timers need Cloud \
    Tasks: set `timers` in the Terraform module, or `PUSHONCE_TIMER_QUEUE` and `PUSHONCE_SERVICE_URL`";

pub(crate) const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls a route at a given time, and again until it gets a success.
pub trait Queue: fmt::Debug + Send + Sync + 'static {
    /// Creates the timer durably. Its wake may take `time_limit`.
    fn create<'a>(&'a self, timer: &'a Timer, time_limit: Duration) -> BoxFuture<'a, Result<(), BoxError>>;

    /// Why no timer would fire now.
    fn check(&self) -> Result<(), &'static str> {
        Ok(())
    }

    /// Whether its wakes come over the network.
    fn needs_secret(&self) -> bool {
        true
    }

    /// What tells the service that gets its wakes from others with the same store. `None` if any of them can.
    fn service(&self) -> Option<String> {
        self.needs_secret().then(String::new)
    }
}

/// Creates a timer for a stored request within `limit`. Its wake may take `time_limit`.
pub(crate) async fn create_timer(
    queue: &dyn Queue,
    record: &RequestRecord,
    token: Token,
    at_us: u64,
    time_limit: Duration,
    limit: Duration,
) -> Result<(), StoreError> {
    let failed = |why: &str| StoreError::unavailable(format!("no timer could be created: {why}"));
    let http = record.http.as_ref().ok_or_else(|| failed("its request is not stored"))?;
    let (method, path) = (http.method.parse().unwrap_or_default(), http.target_path());
    let timer = Timer { at_us, method, path, token, place: record.place() };
    match answer_within(limit, async || queue.create(&timer, time_limit).await).await {
        Ok(created) => created.map_err(|error| failed(&chain(&*error))),
        Err(_) => Err(failed(&format!("no response within {limit:?}"))),
    }
}
