//! Panics in user code and in the store are caught.

use pushonce::Store;
use std::panic::panic_any;

use pushonce::error::Panicked;
use pushonce::guard::RunError;
use pushonce::store::record::{Ended, State};
use pushonce::{History, lock};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::faulty_store::FaultyStore;

use crate::execution::fixture::{begin, find, hang_up, is_unavailable};
use crate::fixture::{Runs, World, secs};

/// Panics when it is dropped.
#[derive(Debug)]
struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        panic!("a bomb");
    }
}

impl std::fmt::Display for Bomb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a bomb")
    }
}

impl std::error::Error for Bomb {}

async fn released_as_unknown(world: &World, failed: Result<(), RunError>, said: &str) {
    let failed = failed.unwrap_err();
    assert!(matches!(failed, RunError::Work(_)), "{failed:?}");
    assert_eq!(find::<Panicked>(&failed).unwrap().message, said);
    let record = world.record("k").await.unwrap();
    assert_eq!((record.state, record.ended), (State::Released, Ended::Unknown));
    let history = world.lock("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!(history, History::Unknown { runs: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_panic_releases_the_key_as_unknown() {
    let world = World::paused();
    let failed = world.lock("k").run(async { panic!("no {}", "luck") }).await;
    released_as_unknown(&world, failed, "no luck").await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_closure_releases_the_key() {
    let world = World::paused();
    let failed = world
        .lock("k")
        .run_with(|lease| {
            assert!(lease.fence() == 0, "in the closure");
            async { Ok(()) }
        })
        .await;
    released_as_unknown(&world, failed, "in the closure").await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_payload_may_panic_when_dropped() {
    let world = World::paused();
    let failed = world.lock("k").run(async { panic_any(Bomb) }).await;
    released_as_unknown(&world, failed, "no message").await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_work_may_panic_when_dropped() {
    let world = World::paused();
    let work = async {
        let _bomb = Bomb;
        std::future::pending::<Result<(), _>>().await
    };
    let late = world.lock("k").time_limit(secs(1)).run(work).await.unwrap_err();
    assert!(find::<pushonce::error::TimedOut>(&late).is_some(), "{late:?}");
    tokio::time::sleep(secs(30)).await;
    world.lock("k").run(async { Ok(()) }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unused_value_may_panic_when_dropped() {
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::Fail);
    hang_up(begin(world.lock("k").run(async { Ok(Bomb) })).await).await;
    tokio::time::sleep(secs(10)).await;
    world.chaos.heal();
    world.until("k", State::Done).await;
}

#[tokio::test(start_paused = true)]
async fn an_unused_error_may_panic_when_dropped() {
    let world = World::paused();
    world.chaos.always(On::Release, Fault::Fail);
    hang_up(begin(world.lock("k").run(async { Err::<(), _>(Bomb.into()) })).await).await;
    tokio::time::sleep(secs(10)).await;
    world.chaos.heal();
    world.until("k", State::Released).await;
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_panics_does_not_change_the_result() {
    let (world, calls) = (World::paused(), Runs::default());
    world.chaos.always(On::Complete, Fault::Fail);
    let hook = calls.clone();
    let guarded = world.lock("k").on_uncertain(move |_| {
        hook.add();
        panic!("in the hook");
    });
    assert_eq!(guarded.run(async { Ok("done") }).await.unwrap(), "done");
    assert_eq!(calls.count(), 1);
    world.chaos.heal();
    world.until("k", State::Done).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_panic_does_not_lose_finished_work() {
    for written in [false, true] {
        let world = World::paused();
        let completions = Runs::default();
        // It panics once, before or after it has written the completion.
        let store = FaultyStore::over(&world.store).on_swap(move |write| {
            let panics = write.next.state == State::Done && completions.add() == 0;
            assert!(!panics || written, "a flaw of the store");
            async move { write.send().await.inspect(|_| assert!(!panics, "a flaw of the store")) }
        });
        let store = store.build();
        let done = lock("k", &store).run(async { Ok("done") }).await;
        assert_eq!(done.unwrap(), "done", "written: {written}");
        assert_eq!(world.key_state("k").await, Some(State::Done), "written: {written}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_panic_during_the_claim_is_unavailable() {
    let store = FaultyStore::over(Store::memory())
        .on_swap(|_| -> std::future::Ready<_> { panic!("a flaw of the store") });
    let (store, runs) = (store.build(), Runs::default());
    assert!(is_unavailable(&lock("k", &store).run(runs.work()).await));
    assert_eq!(runs.count(), 0);
}

#[derive(Debug)]
struct Cycle;

impl std::fmt::Display for Cycle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("its own source")
    }
}

impl std::error::Error for Cycle {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self)
    }
}

#[test]
fn an_error_that_is_its_own_source_has_an_outcome() {
    assert_eq!(pushonce::error::outcome_of(&Cycle).outcome.name(), "failed");
}
