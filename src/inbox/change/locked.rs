//! Fails an operation early if a lock on the store's SQLite file blocks it.

use std::time::Duration;

use tokio::time::sleep;

use pushonce_core::store::{Store, StoreError};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long writes may stay blocked before the operation fails. A single SQLite statement waits equally long for the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(4);

const LOCKED: &str = "another connection has locked the SQLite file: commit your transaction first, or try again if it is \
    another process's";

/// Runs `operation`, but fails early if SQLite's write lock isn't released in time. The lock is usually held by the caller's
/// own transaction, so retrying wouldn't help.
pub(crate) async fn unless_locked<T, E: From<StoreError>>(
    store: &Store,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::select! {
        biased;
        // Polled first, so that it reads the store's write counters before the operation's first write changes them.
        () = until_locked(store) => Err(StoreError::unanswered(LOCKED).into()),
        result = operation => result,
    }
}

async fn until_locked(store: &Store) {
    if store.single_writer().is_none() {
        return std::future::pending().await;
    }
    let counts = || store.single_writer().unwrap_or_default();
    loop {
        let before = counts();
        while counts().attempted == before.attempted {
            sleep(CHECK_INTERVAL).await;
        }
        sleep(LOCK_TIMEOUT).await;
        if counts().committed == before.committed {
            return;
        }
    }
}
