//! Shared helpers: reading records, waiting for them, and counting runs.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use pushonce::guard::{RunError, Skip};
use pushonce::key::Key;
use pushonce::store::Stored;
use pushonce::store::record::State;
use pushonce::{Lease, lock};

use crate::support::{WAIT_TIMEOUT, poll};

const POLL: Duration = Duration::from_millis(50);

/// Parts of the document that mark a write for the proxy.
pub(crate) const CLAIMED: &str = r#""state":"claimed""#;
pub(crate) const DONE: &str = r#""state":"done""#;

/// Polls until the condition returns something.
pub(crate) async fn eventually<T>(what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
    poll(what, WAIT_TIMEOUT, POLL, condition).await
}

/// Reads a record. Retries transient errors, because the connection may be broken.
pub(crate) async fn existing(store: &Store, key: &Key) -> Stored {
    let read = async {
        loop {
            match store.read(key).await {
                Ok(read) => return read,
                Err(error) => assert!(error.is_transient(), "{error:?}"),
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let read = tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("a read is answered");
    read.expect("the key has a record")
}

/// Waits until the key is in this state.
pub(crate) async fn settled(store: &Store, key: &Key, state: State) -> Stored {
    let what = format!("{key} is {state:?}");
    let found = async || store.read(key).await.ok().flatten().filter(|stored| stored.record.state == state);
    eventually(&what, found).await
}

/// Checks that the key's success is recorded with this fence, and that duplicates are skipped.
pub(crate) async fn assert_done(store: &Store, key: &Key, fence: u64) {
    assert_eq!(settled(store, key, State::Done).await.record.fence, fence);
    // A process that still tries to store its completion returns an error.
    let duplicate = async || match lock(key, store).run(async { Ok(()) }).await {
        Err(RunError::Skipped(Skip::Duplicate { .. })) => Some(()),
        Err(RunError::Store(error)) if error.is_transient() => None,
        again => panic!("{again:?}"),
    };
    eventually("a duplicate is skipped", duplicate).await;
}

/// Counts runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Runs(Arc<AtomicU32>);

impl Runs {
    pub(crate) fn count(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    /// The handler: counts the run, and checks that the store has its claim.
    pub(crate) async fn run(self, store: Store, lease: Lease) {
        self.0.fetch_add(1, Ordering::SeqCst);
        let held = existing(&store, lease.key()).await.record;
        assert_eq!((held.state, held.fence), (State::Claimed, lease.fence()));
    }
}
