//! A lock that keeps two commands, such as a redrive and a discard, from working on the same dead letter at once.

use std::future::Future;
use std::time::Duration;

use pushonce_core::key::{Consumer, Key};
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::{BoxError, Store, StoreError};
use pushonce_core::verbs::mutex;

/// The lease is renewed while the work runs, so this only limits how long a crashed process keeps the dead letter locked.
const LOCK_LEASE: Duration = Duration::from_secs(30);

/// Why the work didn't run, or didn't finish.
#[derive(Debug)]
pub enum LockError {
    /// Another call is working on the dead letter.
    InProgress { left: Duration },
    /// The store failed before the work began.
    Store(StoreError),
    /// The work was interrupted, or never began.
    Interrupted(BoxError),
}

/// Runs `work` while no other call works on the dead letter. `work` continues even if the caller drops this future.
///
/// This uses the execution mode `mutex`. The mode `lock` would remember a success, and skip later work on the dead letter.
pub async fn with_lock<T: Send + 'static>(
    store: &Store,
    id: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, LockError> {
    let key =
        Key::new(Consumer::reserved("redrive"), id).map_err(|error| LockError::Interrupted(error.into()))?;
    let lock = mutex(key, store).lease(LOCK_LEASE);
    lock.run(async { Ok(work.await) }).await.map_err(|error| match error {
        RunError::Skipped(Skip::InProgress { left }) => LockError::InProgress { left },
        RunError::Store(error) => LockError::Store(error),
        error => LockError::Interrupted(error.into()),
    })
}
