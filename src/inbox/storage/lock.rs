//! A lock that keeps two commands, such as a redrive and a discard, from working on the same dead letter at once.

use std::time::Duration;

use pushonce_core::execution::mutex;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::{BoxError, Store, StoreError};

/// The lease is renewed while the work runs, so this only limits how long a crashed process keeps the dead letter locked.
const LOCK_LEASE: Duration = Duration::from_secs(30);

/// Why the work didn't run, or didn't finish.
#[derive(Debug)]
pub(crate) enum LockError {
    /// Another call is working on the dead letter.
    InProgress { left: Duration },
    /// The store failed before the work began.
    Store(StoreError),
    /// The work was interrupted, or never began.
    Interrupted(BoxError),
}

impl LockError {
    /// The store's error for work that was interrupted, and may already have written.
    pub(crate) fn interrupted(source: BoxError) -> StoreError {
        StoreError::Unavailable {
            what: "interrupted".to_owned(),
            may_have_written: true,
            source: Some(source),
        }
    }
}

/// Formats the rest of a lease. Rounds up, so that a retry after this time finds the lease expired.
pub(crate) fn seconds(left: Duration) -> String {
    format!("{}s", left.as_millis().div_ceil(1000))
}

/// Runs `work` while no other call works on the dead letter. `work` continues even if the caller drops this future.
///
/// This uses the execution mode `mutex`. The mode `lock` would remember a success, and skip later work on the dead letter.
pub(crate) async fn with_lock<T: Send + 'static>(
    store: &Store,
    id: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, LockError> {
    let key = Space::Locks.key(id).map_err(|error| LockError::Interrupted(error.into()))?;
    let lock = mutex(key, store).lease(LOCK_LEASE);
    lock.run(async { Ok(work.await) }).await.map_err(|error| match error {
        RunError::Skipped(Skip::InProgress { left }) => LockError::InProgress { left },
        RunError::Store(error) => LockError::Store(error),
        error => LockError::Interrupted(error.into()),
    })
}
