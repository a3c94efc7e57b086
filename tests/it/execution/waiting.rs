//! A run waits for the holder of its key, for a limited time.

use std::time::Duration;

use pushonce::store::record::{Ended, State};
use pushonce_testing::chaos::{Fault, On};
use tokio::time::Instant;

use crate::execution::fixture::{assert_duplicate, assert_in_progress, begin, hang_up, slow};
use crate::fixture::{Runs, World, secs};

#[tokio::test(start_paused = true)]
async fn a_run_waits_five_seconds_for_a_holder() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.mutex("k").run(std::future::pending::<Result<(), _>>())).await;
    let began = Instant::now();
    assert_in_progress(world.mutex("k").run(runs.work()).await);
    assert!(began.elapsed() >= secs(5) && began.elapsed() < Duration::from_millis(5100));
    assert_eq!(runs.count(), 0);
    holder.abort();
}

#[tokio::test(start_paused = true)]
async fn a_second_copy_waits_and_becomes_a_duplicate() {
    let world = World::paused();
    let work = || slow(secs(3));
    let holder = begin(world.lock("k").run(work())).await;
    let began = Instant::now();
    assert_duplicate(&pushonce::lock("k", &world.store).run(work()).await);
    // The holder is in this process, and wakes the copy when it ends.
    assert_eq!(began.elapsed().as_secs(), 2);
    holder.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn at_most_sixteen_copies_wait() {
    let world = World::paused();
    let holder = begin(world.lock("k").run(std::future::pending::<Result<(), _>>())).await;
    let copy = || begin(world.lock("k").wait(secs(60)).run(async { Ok(()) }));
    let mut waiting = Vec::new();
    for _ in 0..16 {
        waiting.push(copy().await);
    }
    let refused = copy().await;
    assert!(refused.is_finished() && waiting.iter().all(|waiting| !waiting.is_finished()));
    // A caller that hangs up makes room for another.
    hang_up(waiting.remove(0)).await;
    assert!(!copy().await.is_finished());
    holder.abort();
}

#[tokio::test(start_paused = true)]
async fn a_waiting_run_starts_when_the_lease_lapses() {
    let (world, began) = (World::paused(), Instant::now());
    let dead = world.mutex("k").lease(Duration::from_millis(2020)).time_limit(Duration::from_millis(600));
    dead.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    let at = world.mutex("k").run(async move { Ok(began.elapsed()) }).await.unwrap();
    assert!(at >= Duration::from_millis(2020) && at <= Duration::from_millis(2025), "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_run_ends_with_its_caller() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.mutex("k").run(slow(secs(3)))).await;
    let waiter = begin(world.mutex("k").wait(secs(60)).run(runs.work())).await;
    hang_up(waiter).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    world.chaos.take();
    tokio::time::sleep(secs(2)).await;
    assert_eq!(world.chaos.take(), pushonce_testing::chaos::Trips::default());
    holder.await.unwrap().unwrap();
    tokio::time::sleep(secs(60)).await;
    assert_eq!((runs.count(), world.key_state("k").await), (0, Some(State::Released)));
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_released_if_its_caller_hung_up() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.mutex("k").run(slow(secs(3)))).await;
    // Delays the claim that wins, so that its caller can hang up meanwhile.
    world.chaos.next(On::Claim, Fault::Stall(secs(2)));
    let waiter = begin(world.mutex("k").wait(secs(60)).run(runs.work())).await;
    holder.await.unwrap().unwrap();
    world.until("k", State::Claimed).await;
    // The release is retried while the store fails.
    for _ in 0..20 {
        world.chaos.next(On::Release, Fault::Fail);
    }
    hang_up(waiter).await;
    world.until("k", State::Released).await;
    assert!(!world.chaos.has_next());
    tokio::time::sleep(secs(60)).await;
    let record = world.record("k").await.unwrap();
    assert_eq!((runs.count(), record.state), (0, State::Released));
    assert_eq!((record.runs, record.ended), (0, Ended::Fresh));
}
