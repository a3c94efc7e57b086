//! Operators inspect, reset and purge keys.

use pushonce::Store;
use std::time::Duration;

use pushonce::guard::{RunError, at_most_once, mutex};
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::{Backend, Filter, Force, Inspected, Page, Reset, Status};
use pushonce::{History, lock};

use crate::fixture::{DAY, World, key};

const LEASE: Duration = Duration::from_secs(60);
const TTL: Duration = Duration::from_secs(3600);

impl World {
    async fn status(&self, key: &Key) -> Status {
        self.store.inspect(key).await.unwrap().unwrap().status
    }

    /// Completes a key with `lock`.
    async fn done(&self, key: &Key) {
        let guard = lock(key, &self.store).lease(LEASE).ttl(TTL);
        guard.run(async { Ok(()) }).await.unwrap();
    }

    async fn history(&self, key: &Key) -> Result<History, RunError> {
        let guard = lock(key, &self.store).lease(LEASE).ttl(TTL);
        guard.run_with(|lease| async move { Ok(lease.history()) }).await
    }
}

#[tokio::test]
async fn the_status_of_a_key_follows_its_record() {
    let (w, clock) = World::manual();
    let key = key("po-1");
    assert!(w.store.inspect(&key).await.unwrap().is_none());

    let (store, inspected) = (w.store.clone(), key.clone());
    let during = clock.clone();
    let guard = lock(&key, &w.store).lease(LEASE).ttl(TTL);
    let statuses = guard.run_with(|_| async move {
        during.advance(Duration::from_secs(20));
        let held = store.inspect(&inspected).await?.unwrap();
        during.advance(Duration::from_secs(40));
        let lapsed = store.inspect(&inspected).await?.unwrap();
        assert_eq!((held.age, lapsed.age), (Duration::from_secs(20), LEASE));
        Ok([held.status, lapsed.status])
    });
    let [held, lapsed] = statuses.await.unwrap();
    assert_eq!(held, Status::Held { left: Duration::from_secs(40) });
    assert_eq!(lapsed, Status::Lapsed);

    assert_eq!(w.status(&key).await, Status::Done { left: TTL });
    clock.advance(TTL);
    assert_eq!(w.status(&key).await, Status::Expired);
    let failed = lock(&key, &w.store).run(async { Err::<(), _>("no".into()) }).await;
    assert!(failed.is_err());
    assert_eq!(w.status(&key).await, Status::Released);
    let marked = at_most_once(&key, &w.store).ttl(TTL);
    assert!(marked.run(async { Err::<(), _>("no".into()) }).await.is_err());
    let Inspected { status, record, .. } = w.store.inspect(&key).await.unwrap().unwrap();
    assert_eq!(status, Status::Started { left: TTL });
    assert_eq!(
        record.receipt.map(|receipt| receipt.progress),
        Some(pushonce::store::record::Progress::Started)
    );
}

#[tokio::test]
async fn a_reset_key_runs_again_with_its_history() {
    let (w, _) = World::manual();
    let key = key("po-1");
    w.done(&key).await;
    assert!(w.history(&key).await.is_err(), "a duplicate ran");
    assert_eq!(w.store.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    assert_eq!(w.store.reset(&key, Force::No).await.unwrap(), Reset::Free);
    assert_eq!(w.history(&key).await.unwrap(), History::Unknown { runs: 1 });
    assert!(w.history(&key).await.is_err(), "the run after the reset was not recorded");
}

#[tokio::test]
async fn a_run_cannot_record_after_a_reset() {
    let (w, _) = World::manual();
    let key = key("po-1");
    let (store, held) = (w.store.clone(), key.clone());
    let zombie = lock(&key, &w.store).lease(LEASE).ttl(TTL);
    let fences = zombie.run_with(|lease| async move {
        assert!(matches!(store.reset(&held, Force::No).await?, Reset::Held { .. }));
        assert_eq!(store.reset(&held, Force::Yes).await?, Reset::Freed);
        Ok((lease.fence(), store.inspect(&held).await?.unwrap().record.fence))
    });
    // The work succeeds all the same, with the outcome `uncertain`.
    let (held, reset) = fences.await.unwrap();
    assert!(reset > held);
    assert_eq!(w.status(&key).await, Status::Released);
    assert_eq!(w.history(&key).await.unwrap(), History::Unknown { runs: 1 });
}

#[tokio::test]
async fn mutex_and_at_most_once_keys_can_be_reset() {
    let (w, _) = World::manual();
    let (entity, mark) = (key("entity"), key("mark"));
    let (store, held) = (w.store.clone(), entity.clone());
    let guard = mutex(&entity, &w.store);
    let forced = guard.run(async move { Ok(store.reset(&held, Force::Yes).await?) });
    assert_eq!(forced.await.unwrap(), Reset::Freed);
    // The key is released, so any verb may take it.
    w.done(&entity).await;

    let marked = || at_most_once(&mark, &w.store).lease(LEASE).ttl(TTL);
    assert!(marked().run(async { Err::<(), _>("no".into()) }).await.is_err());
    // The work has ended, so the key is not held.
    assert_eq!(w.store.reset(&mark, Force::No).await.unwrap(), Reset::Freed);
    let (store, held) = (w.store.clone(), mark.clone());
    let spared = marked().run(async move { Ok(store.reset(&held, Force::No).await?) }).await.unwrap();
    assert_eq!(spared, Some(Reset::Held { left: LEASE }));
    assert_eq!(w.store.reset(&mark, Force::No).await.unwrap(), Reset::Freed);
    marked().run(async { Ok(()) }).await.unwrap();
}

#[tokio::test]
async fn memory_is_purged_by_its_clock() {
    let (w, clock) = World::manual();
    w.done(&key("old")).await;
    clock.advance(DAY);
    w.done(&key("new")).await;
    assert_eq!(w.memory.purge_expired(usize::MAX).await.unwrap(), 0);
    clock.advance(TTL);
    assert_eq!(w.memory.purge_expired(usize::MAX).await.unwrap(), 1);
    let listing = w.memory.list(&Filter::default(), &Page::default()).await.unwrap();
    assert_eq!(listing.found.iter().map(|found| &*found.key).collect::<Vec<_>>(), ["orders:new"]);
}

#[tokio::test]
async fn a_reset_keeps_the_finished_steps_and_a_restart_drops_them() {
    let (store, key) = (Store::memory(), ("orders", "po-1").into_key().unwrap());
    let steps = async || store.inspect(&key).await.unwrap().unwrap().record.steps().unwrap().len();
    let ran = lock(&key, &store).run_with(|lease| async move {
        lease.run_step("charge", async |_| Ok::<_, std::io::Error>(12)).await?;
        Err::<(), _>("later".into())
    });
    ran.await.unwrap_err();
    assert_eq!((store.reset(&key, Force::No).await.unwrap(), steps().await), (Reset::Free, 1));
    assert_eq!((store.restart(&key, Force::No).await.unwrap(), steps().await), (Reset::Freed, 0));
    assert_eq!(store.restart(&key, Force::No).await.unwrap(), Reset::Free);
}
