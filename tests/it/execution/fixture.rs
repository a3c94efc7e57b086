//! What the tests of the verbs add to the fixture.

use std::future::Future;
use std::time::Duration;

use pushonce::guard::{AtMostOnce, Guarded, Lock, RunError, Skip, at_most_once, mutex};
use pushonce::key::IntoKey;
use pushonce::lock;
use pushonce::store::record::{Receipt, State};

use crate::fixture::{Runs, World, eventually};

impl World {
    /// A `lock` that does not wait for a holder.
    pub(crate) fn lock(&self, key: impl IntoKey) -> Guarded<Lock> {
        lock(key, &self.store).wait(Duration::ZERO)
    }

    pub(crate) fn mutex(&self, key: impl IntoKey) -> Guarded<pushonce::guard::Mutex> {
        mutex(key, &self.store)
    }

    pub(crate) fn at_most_once(&self, key: impl IntoKey) -> Guarded<AtMostOnce> {
        at_most_once(key, &self.store).wait(Duration::ZERO)
    }

    pub(crate) async fn key_state(&self, key: impl IntoKey) -> Option<State> {
        self.record(key).await.map(|record| record.state)
    }

    pub(crate) async fn receipt(&self, key: impl IntoKey) -> Receipt {
        self.record(key).await.unwrap().receipt.unwrap()
    }

    /// Waits until the key has this state, for ten minutes at most.
    pub(crate) async fn until(&self, key: &str, state: State) {
        if !eventually(async || self.key_state(key).await == Some(state)).await {
            panic!("{key} never became {state:?}: {:?}", self.record(key).await);
        }
    }
}

impl Runs {
    /// Work that counts its run and succeeds.
    pub(crate) fn work(
        &self,
    ) -> impl Future<Output = Result<(), pushonce::store::BoxError>> + Send + 'static {
        let runs = self.clone();
        async move {
            runs.add();
            Ok(())
        }
    }
}

/// Work that takes this long and succeeds.
pub(crate) async fn slow(length: Duration) -> Result<(), pushonce::store::BoxError> {
    tokio::time::sleep(length).await;
    Ok(())
}

/// Work that takes this long and fails.
pub(crate) async fn slow_failure(length: Duration) -> Result<(), pushonce::store::BoxError> {
    tokio::time::sleep(length).await;
    Err("no".into())
}

/// Spawns a future, and lets it run until it waits.
pub(crate) async fn begin<F: Future<Output: Send + 'static> + Send + 'static>(
    future: F,
) -> tokio::task::JoinHandle<F::Output> {
    let caller = tokio::spawn(future);
    // Paused time advances only when every task waits.
    tokio::time::sleep(Duration::from_millis(1)).await;
    caller
}

/// Cancels the caller.
pub(crate) async fn hang_up<T>(caller: tokio::task::JoinHandle<T>) {
    caller.abort();
    assert!(caller.await.is_err_and(|error| error.is_cancelled()), "the caller had its answer already");
}

/// Runs a future on a runtime of its own, and drops the runtime with all its tasks, as a crash does.
pub(crate) fn crash<F: Future<Output: Send> + Send + 'static>(until: F) {
    std::thread::spawn(|| {
        let process = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        process.unwrap().block_on(until);
    })
    .join()
    .unwrap();
}

/// Finds an error of this type in the chain.
pub(crate) fn find<'a, E: std::error::Error + 'static>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a E> {
    std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref())
}

/// Whether the work did not start because the store failed.
pub(crate) fn is_unavailable<T>(result: &Result<T, RunError>) -> bool {
    matches!(result, Err(RunError::Store(error)) if error.is_transient())
}

/// Checks that the key has a holder, and returns the rest of its lease.
#[track_caller]
pub(crate) fn assert_in_progress<T: std::fmt::Debug>(result: Result<T, RunError>) -> Duration {
    match result {
        Err(RunError::Skipped(Skip::InProgress { left })) => left,
        other => panic!("expected in progress: {other:?}"),
    }
}

#[track_caller]
pub(crate) fn assert_duplicate<T: std::fmt::Debug>(result: &Result<T, RunError>) {
    assert!(matches!(result, Err(RunError::Skipped(Skip::Duplicate { .. }))), "{result:?}");
}
