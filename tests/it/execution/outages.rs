//! A store that is away for long, and instances that compete for a key.

use futures_util::future::join_all;
use pushonce::guard::{RunError, mutex};
use pushonce::store::StoreError;
use pushonce::store::record::State;
use pushonce::{Store, lock};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::faulty_store::FaultyStore;
use tokio::time::sleep;

use crate::execution::fixture::{assert_in_progress, begin, is_unavailable, slow};
use crate::fixture::{Runs, SECOND, World, secs};

#[tokio::test(start_paused = true)]
async fn pending_completions_are_flushed_when_the_store_is_back() {
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::Fail);
    let keys: Vec<_> = (0..20).map(|n| n.to_string()).collect();
    let ran = join_all(keys.iter().map(|key| world.lock(key.as_str()).run(slow(SECOND)))).await;
    assert!(ran.iter().all(Result::is_ok));
    sleep(secs(60)).await;
    assert_eq!(world.chaos.trips().reads, 0, "an error that wrote nothing needs no read");
    world.chaos.heal();
    sleep(secs(2)).await;
    for key in keys {
        assert_eq!(world.key_state(key).await, Some(State::Done));
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_does_not_take_over_its_own_running_key() {
    let (world, copies) = (World::paused(), Runs::default());
    let running = begin(world.lock("k").run(slow(secs(60)))).await;
    world.chaos.always(On::Renew, Fault::Fail);
    sleep(secs(35)).await;
    assert_in_progress(world.lock("k").run(copies.work()).await);
    running.await.unwrap().unwrap();
    assert_eq!((copies.count(), world.key_state("k").await), (0, Some(State::Done)));
}

#[tokio::test(start_paused = true)]
async fn a_busy_instance_does_not_starve_a_waiter_elsewhere() {
    let world = World::paused();
    for _ in 0..2 {
        let store = world.store.clone();
        begin(async move {
            for _ in 0..100 {
                mutex("k", &store).wait(secs(300)).run(slow(SECOND)).await.unwrap();
            }
        })
        .await;
    }
    mutex("k", world.other_instance().store).wait(secs(10)).run(slow(SECOND)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_burst_on_a_distant_store_is_not_rejected() {
    let world = World::paused();
    world.chaos.always(On::Any, Fault::Stall(SECOND / 10));
    let runs = (0..2_000).map(|n| tokio::spawn(world.lock(n.to_string()).run(slow(SECOND))));
    assert!(join_all(runs).await.into_iter().all(|ran| ran.unwrap().is_ok()));
}

#[tokio::test(start_paused = true)]
async fn handles_of_one_backend_share_its_limit() {
    let world = World::paused();
    world.chaos.always(On::Any, Fault::Stall(secs(60)));
    let runs: Vec<_> =
        (0..500).map(|n| tokio::spawn(lock(n.to_string(), &world.chaos).run(slow(SECOND)))).collect();
    assert!(join_all(runs).await.into_iter().all(|ran| is_unavailable(&ran.unwrap())));
    assert_eq!(world.memory.len(), 32);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_was_away_at_startup_is_checked_before_its_first_claim() {
    let (checks, runs) = (Runs::default(), Runs::default());
    let counted = checks.clone();
    let store = FaultyStore::over(Store::memory()).on_check(async move |()| match counted.add() {
        0 => Err(StoreError::unavailable("away")),
        1 => Err(StoreError::refused("autocommit is off")),
        _ => Ok(()),
    });
    let store = store.build();
    store.ready().await.unwrap();
    let refused = lock("a", &store).run(runs.work()).await;
    assert!(matches!(refused, Err(RunError::Store(StoreError::Refused { .. }))), "{refused:?}");
    for key in ["a", "b"] {
        lock(key, &store).run(runs.work()).await.unwrap();
    }
    assert_eq!((runs.count(), checks.count()), (2, 3));
}
