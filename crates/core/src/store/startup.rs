//! Startup: waits out a fresh IAM grant, and tells the startup probe whether each store has responded.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Mutex, MutexGuard, Weak};
use std::time::Duration;

use tokio::runtime::{self, Handle};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Backend, Store, StoreError, directory};
use crate::chain::chain;
use crate::key::Consumer;
use crate::key::spaces::Space;
use crate::outcome::Outcome;
use crate::sync::lock;
use crate::{random, task};

/// Datastore caches permissions for five minutes, after IAM has propagated them.
pub(super) const GRANT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const GRANT_RETRY: Duration = Duration::from_secs(5);
/// Bounds one attempt, for backends without a timeout of their own.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The stores of this process. `serve` gets only a router, so it finds them here.
static STORES: Mutex<Vec<Watched>> = Mutex::new(Vec::new());
static CHANGED: Notify = Notify::const_new();

struct Watched {
    backend: Weak<dyn Backend>,
    state: Readiness,
    attempt: Option<AbortOnDropHandle<()>>,
    /// Until then, the probe takes a denial for a new grant that doesn't apply yet.
    grant_deadline: Option<Instant>,
    /// Those of its layers, each with the fewest parts that its keys can have.
    consumers: BTreeMap<Consumer, usize>,
    /// Where it was checked, or its layers were built. `None` is outside any runtime.
    runtimes: HashSet<Option<runtime::Id>>,
}

/// What a store has to do before the startup probe passes. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// Respond to a read.
    NeedsRead,
    /// Pass the check that [`Store::ready`] couldn't finish.
    NeedsCheck,
    /// Nothing.
    Ready,
}

fn stores() -> MutexGuard<'static, Vec<Watched>> {
    let mut stores = lock(&STORES);
    stores.retain(|watched| watched.backend.strong_count() > 0);
    stores
}

fn this_runtime() -> Option<runtime::Id> {
    Handle::try_current().ok().map(|handle| handle.id())
}

/// Leaves out the stores that only other runtimes have built, such as those of other tests. A runtime that has built no
/// store serves a router from elsewhere, so it gets all stores.
fn of_this_runtime(stores: &mut [Watched]) -> impl Iterator<Item = &mut Watched> {
    let here = this_runtime();
    let has_none = stores.iter().all(|watched| !watched.runtimes.contains(&here));
    stores.iter_mut().filter(move |it| has_none || it.runtimes.contains(&here) || it.runtimes.contains(&None))
}

/// Makes the startup probe depend on this store, for as long as the store exists.
pub fn watch(store: &Store, state: Readiness) {
    let (backend, mut stores) = (store.downgrade(), stores());
    match stores.iter_mut().find(|watched| watched.backend.ptr_eq(&backend)) {
        Some(watched) => watched.state = watched.state.max(state),
        None => stores.push(Watched {
            backend,
            state,
            attempt: None,
            grant_deadline: None,
            consumers: BTreeMap::new(),
            runtimes: [this_runtime()].into(),
        }),
    }
    drop(stores);
    CHANGED.notify_waiters();
}

/// Makes the startup probe depend on a layer's store, and notes its consumer for [`register_consumers`].
pub fn watch_layer(store: &Store, consumer: &Consumer, key_parts: usize) {
    watch(store, Readiness::NeedsRead);
    let backend = store.downgrade();
    for watched in stores().iter_mut().filter(|watched| watched.backend.ptr_eq(&backend)) {
        watched.runtimes.insert(this_runtime());
        watched
            .consumers
            .entry(consumer.clone())
            .and_modify(|known| *known = key_parts.min(*known))
            .or_insert(key_parts);
    }
}

/// The consumers of the layers that this process has built on a store.
pub fn consumers_of(store: &Store) -> Vec<Consumer> {
    let (backend, stores) = (store.downgrade(), stores());
    let own = stores.iter().filter(|watched| watched.backend.ptr_eq(&backend));
    own.flat_map(|watched| watched.consumers.keys().cloned()).collect()
}

/// The fewest parts of this consumer's keys, as far as this process knows.
pub fn key_parts(store: &Store, consumer: &Consumer) -> usize {
    let (backend, stores) = (store.downgrade(), stores());
    let own = stores.iter().find(|watched| watched.backend.ptr_eq(&backend));
    own.and_then(|watched| watched.consumers.get(consumer).copied()).unwrap_or(1)
}

/// Adds the consumers of this runtime's layers to their stores' directories, in the background.
pub fn register_consumers() {
    for watched in of_this_runtime(&mut stores()) {
        let consumers = watched.consumers.keys().cloned().collect();
        if let Some(backend) = watched.backend.upgrade() {
            drop(task::spawn(async move { directory::register(&backend.into(), consumers).await }));
        }
    }
}

/// Whether every store of this runtime has responded once. Asks the others and waits up to `limit`. An attempt outlives its probe,
/// because connecting can take longer than a probe waits.
pub async fn probe(limit: Duration) -> bool {
    for watched in of_this_runtime(&mut stores()).filter(|watched| watched.state != Readiness::Ready) {
        if watched.attempt.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let backend = watched.backend.upgrade();
            let deadline = *watched.grant_deadline.get_or_insert_with(|| Instant::now() + GRANT_TIMEOUT);
            watched.attempt =
                backend.map(|backend| task::upkeep(attempt(backend.into(), watched.state, deadline)));
        }
    }
    let all_ready = async {
        loop {
            let changed = CHANGED.notified();
            if of_this_runtime(&mut stores()).all(|watched| watched.state == Readiness::Ready) {
                break;
            }
            changed.await;
        }
    };
    timeout(limit, all_ready).await.is_ok()
}

async fn attempt(store: Store, state: Readiness, grant_deadline: Instant) {
    const FAILS: &str = "the startup probe fails until the store responds: check its URL, the network and the service's roles";
    let request = async {
        match Space::Startup.key("probe") {
            Ok(key) if state == Readiness::NeedsRead => store.read(&key).await.map(drop),
            _ => store.check().await,
        }
    };
    match timeout(ATTEMPT_TIMEOUT, request)
        .await
        .unwrap_or_else(|_| Err(StoreError::unavailable("no response")))
    {
        Ok(()) => watch(&store, Readiness::Ready),
        Err(error) if store.is_access_denied(&error) && Instant::now() < grant_deadline => {
            tracing::warn!(error = chain(&error), "{FAILS}. A new IAM grant can take minutes to apply");
        }
        Err(error) => log_unavailable(&error, FAILS),
    }
}

/// Logs the event that the Terraform module alerts on. An instance that doesn't start gets no push that would log it.
pub(super) fn log_unavailable(error: &StoreError, message: &str) {
    tracing::error!(event = Outcome::Unavailable.name(), error = chain(error), "{message}");
}

/// Checks the store, and retries for up to `limit` while access is denied.
pub(super) async fn check_until_granted(store: &Store, limit: Duration) -> Result<(), StoreError> {
    let deadline = Instant::now() + limit;
    loop {
        match store.check().await {
            Err(error) if store.is_access_denied(&error) && Instant::now() < deadline => {
                tracing::warn!(
                    error = chain(&error),
                    "retrying, because a new IAM grant can take minutes to apply"
                );
                tokio::time::sleep(random::jitter(GRANT_RETRY)).await;
            }
            checked => return checked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use crate::store::{BoxFuture, Record, Stored, Swap, Version};

    /// A fake whose check fails with this error until this time.
    #[derive(Debug)]
    struct FailsUntil(&'static str, Instant);

    impl Backend for FailsUntil {
        fn read<'a>(&'a self, _: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
            unreachable!()
        }

        fn swap<'a>(
            &'a self,
            _: &'a Key,
            _: Option<&'a Version>,
            _: &'a Record,
        ) -> BoxFuture<'a, Result<Swap, StoreError>> {
            unreachable!()
        }

        fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
            Box::pin(async {
                if Instant::now() < self.1 { Err(StoreError::refused(self.0)) } else { Ok(()) }
            })
        }

        fn is_access_denied(&self, _: &StoreError) -> bool {
            self.0 == "denied"
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_missing_grant_is_waited_out_and_not_for_ever() {
        for (error, minutes, starts) in
            [("denied", 7, true), ("denied", 11, false), ("no database", 1, false)]
        {
            let store = Store::new(FailsUntil(error, Instant::now() + Duration::from_secs(60 * minutes)));
            assert_eq!(check_until_granted(&store, GRANT_TIMEOUT).await.is_ok(), starts, "{error} {minutes}");
        }
    }
}
