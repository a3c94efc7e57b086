//! Shared helpers: a layer on the fake database, handlers with one transaction, and expected outcomes.

use pushonce::Store;
use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use pushonce::guard::{Guarded, Lock, RunError};
use pushonce::key::IntoKey;
use pushonce::store::record::{Ended, State};
use pushonce::store::{BoxError, Clock};
use pushonce::{Ack, Failure, IdempotentLayer, Lease, lock};
use pushonce_testing::TokioClock;
pub(crate) use pushonce_testing::support::reported::*;

use crate::fixture::eventually;
use crate::one_transaction::fake::{FakeSql, Fault};

pub(crate) struct World {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) sql: Arc<FakeSql>,
    pub(crate) store: Store,
}

impl World {
    /// Uses tokio's clock, which the tests pause.
    pub(crate) fn new() -> Self {
        let clock: Arc<dyn Clock> = Arc::new(TokioClock::new());
        let sql = FakeSql::new(clock.clone());
        Self { store: Store::from(&sql).with_clock(clock.clone()), clock, sql }
    }

    /// A world whose first commit has this fault.
    pub(crate) fn with_commit_fault(fault: Fault) -> Self {
        let world = Self::new();
        world.sql.next_commit(fault);
        world
    }

    /// The layer of the consumer `orders`.
    pub(crate) fn layer(&self) -> IdempotentLayer {
        IdempotentLayer::new("orders", self.store.clone())
    }

    pub(crate) fn lock(&self, key: impl IntoKey) -> Guarded<Lock> {
        lock(key, &self.store)
    }

    /// Runs `work` under the lock `k`.
    pub(crate) async fn run<T, F, W>(&self, work: F) -> Result<T, RunError>
    where
        T: Send + 'static,
        F: FnOnce(Arc<FakeSql>, Lease) -> W + Send + 'static,
        W: Future<Output = Result<T, BoxError>> + Send + 'static,
    {
        let sql = self.sql.clone();
        self.lock("k").run_with(move |lease| work(sql, lease)).await
    }

    /// A route with the layer, whose handler runs `work`.
    pub(crate) fn app<F, W>(&self, layer: IdempotentLayer, work: F) -> Router
    where
        F: Fn(Arc<FakeSql>, Lease) -> W + Clone + Send + Sync + 'static,
        W: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let sql = self.sql.clone();
        let handler = move |lease: Lease| {
            let work = work(sql.clone(), lease);
            async move { work.await.map(|()| Ack).map_err(Failure::from) }
        };
        Router::new().route("/", post(handler).layer(layer))
    }

    /// State and history of a key of the consumer `orders`.
    pub(crate) fn state_of(&self, text: &str) -> Option<(State, Ended, u32)> {
        let record = self.sql.record(("orders", text))?;
        Some((record.state, record.ended, record.runs))
    }

    /// Waits until the key has this state, for up to ten minutes of paused time.
    pub(crate) async fn until(&self, text: &str, state: State) {
        if !eventually(async || self.state_of(text).map(|found| found.0) == Some(state)).await {
            panic!("{text} never became {state:?}: {:?}", self.state_of(text));
        }
    }
}

pub(crate) const DONE: Option<(State, Ended, u32)> = Some((State::Done, Ended::Fresh, 0));
pub(crate) const FAILED: Option<(State, Ended, u32)> = Some((State::Released, Ended::Failed, 1));

/// One effect, committed with the key.
pub(crate) async fn effect(sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
    let mut tx = sql.begin();
    tx.insert(lease.key().text());
    Ok(lease.commit_to::<FakeSql, _>(tx).await?)
}

/// The same, but ignores the commit's error.
pub(crate) async fn careless(sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
    let _ = effect(sql, lease).await;
    Ok(())
}

/// The same, but commits with the handler's own client.
pub(crate) async fn by_hand(sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
    let completion = lease.completion::<FakeSql>().await?;
    let mut tx = sql.begin();
    tx.insert(lease.key().text());
    completion.execute(&mut tx).await?;
    Ok(sql.commit_by_hand(tx).await?)
}

/// A route with a step after its commit, on a store of its own.
pub(crate) fn with_late_step(options: impl FnOnce(IdempotentLayer) -> IdempotentLayer) -> Router {
    let world = World::new();
    world.app(options(world.layer()), async |sql, lease| {
        effect(sql, lease.clone()).await?;
        Ok(lease.run_step("mail", async |_| Ok::<_, BoxError>(())).await?)
    })
}
