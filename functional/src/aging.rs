//! Makes a record older, so that a test needs neither a short lease nor a sleep.

use std::time::Duration;

use pushonce::Store;
use pushonce::key::Key;
use pushonce::store::record::{Progress, State};
use pushonce::store::{Record, StoreError, Swap};
use pushonce_core::random;
use pushonce_testing::support::deadline::Deadline;

/// Rewrites the key's record as if it had been written `by` earlier.
///
/// The record gets a new version. A holder that is still alive finds its claim there, and its next renewal starts the
/// lease again, so kill or pause the holder first.
pub async fn age(store: &Store, key: &Key, by: Duration) {
    rewrite(store, key, |_| by).await;
}

/// Ages the key's record by its whole lease, so that the next run can take the key over.
pub async fn expire_lease(store: &Store, key: &Key) {
    rewrite(store, key, |record| record.lease).await;
}

async fn rewrite(store: &Store, key: &Key, by: impl Fn(&Record) -> Duration) {
    let deadline = Deadline::until("the record is aged");
    loop {
        deadline.check();
        match try_rewrite(store, key, &by).await {
            Ok(Swap::Written(_)) => return,
            Ok(Swap::Lost(_)) => {}
            Err(error) => assert!(error.is_transient(), "{error:?}"),
        }
    }
}

async fn try_rewrite(store: &Store, key: &Key, by: impl Fn(&Record) -> Duration) -> Result<Swap, StoreError> {
    let stored = store.read(key).await?.expect("the key has a record");
    let by = by(&stored.record);
    let mut older = Record { aged: stored.full_age() + by, token: random::id(), ..stored.record.clone() };
    let is_started = older.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Started);
    // The lease of at-most-once work counts from the last write, whatever `aged` says.
    if is_started && older.state == State::Done {
        older.lease = older.lease.saturating_sub(stored.age + by);
    }
    store.swap(key, Some(&stored.version), &older).await
}
