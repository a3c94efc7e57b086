//! `drain` refuses new work, waits for a limited time, then cancels the work but still records its results.

use std::time::Duration;

use pushonce::guard::RunError;
use pushonce::store::record::State;
use pushonce::{Drained, drain};
use pushonce_core::__private::isolate_background;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;
use tokio::time::Instant;

use crate::execution::fixture::{begin, slow};
use crate::fixture::{Runs, SECOND, World, events, secs};

fn is_shutdown<T>(result: &Result<T, RunError>) -> bool {
    matches!(result, Err(RunError::Shutdown(_)))
}

#[tokio::test(start_paused = true)]
async fn a_drain_lets_work_finish_and_admits_no_more() {
    let _background = isolate_background();
    let (world, runs) = (World::paused(), Runs::default());
    let caller = begin(world.lock("k").run(slow(secs(3)))).await;
    let drained = begin(drain(secs(8))).await;
    world.chaos.take();
    assert!(is_shutdown(&world.lock("new").run(runs.work()).await));
    assert_eq!((runs.count(), world.chaos.take().swaps), (0, 0));
    let began = Instant::now();
    assert_eq!(drained.await.unwrap(), Drained { cancelled: false, left: 0 });
    assert!(began.elapsed() < secs(4), "{:?}", began.elapsed());
    caller.await.unwrap().unwrap();
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn a_drain_stops_long_work_and_keeps_its_claim() {
    let _background = isolate_background();
    let world = World::paused();
    let lapsing = begin(world.lock("lapsing").run(slow(secs(60)))).await;
    let began = Instant::now();
    assert_eq!(drain(secs(8)).await, Drained { cancelled: true, left: 0 });
    assert!(began.elapsed() <= secs(8), "{:?}", began.elapsed());
    assert!(is_shutdown(&lapsing.await.unwrap()));
    assert_eq!(world.key_state("lapsing").await, Some(State::Claimed));
}

#[tokio::test(start_paused = true)]
async fn a_drain_refuses_waiting_runs_at_once() {
    let _background = isolate_background();
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.mutex("k").run(slow(secs(3)))).await;
    let waiter = begin(world.mutex("k").wait(secs(60)).run(runs.work())).await;
    let (drained, began) = (begin(drain(secs(8))).await, Instant::now());
    assert!(is_shutdown(&waiter.await.unwrap()));
    assert!(began.elapsed() <= Duration::from_millis(250), "{:?}", began.elapsed());
    assert_eq!(drained.await.unwrap(), Drained { cancelled: false, left: 0 });
    holder.await.unwrap().unwrap();
    assert_eq!((runs.count(), world.key_state("k").await), (0, Some(State::Released)));
}

#[tokio::test(start_paused = true)]
async fn a_claim_during_a_drain_is_released_without_a_run() {
    let _background = isolate_background();
    let (world, runs) = (World::paused(), Runs::default());
    world.chaos.next(On::Claim, Fault::Stall(secs(2)));
    let caller = begin(world.lock("k").run(runs.work())).await;
    assert_eq!(drain(secs(8)).await, Drained { cancelled: false, left: 0 });
    assert!(is_shutdown(&caller.await.unwrap()));
    let record = world.record("k").await.unwrap();
    assert_eq!((runs.count(), record.state, record.runs), (0, State::Released, 0));
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_pending_completions() {
    let _background = isolate_background();
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::LoseBefore);
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    let drained = begin(drain(secs(8))).await;
    tokio::time::sleep(SECOND).await;
    world.chaos.heal();
    assert_eq!(drained.await.unwrap(), Drained { cancelled: false, left: 0 });
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn a_drain_counts_completions_that_were_not_stored() {
    let _background = isolate_background();
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::LoseBefore);
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    let began = Instant::now();
    assert_eq!(drain(secs(8)).await, Drained { cancelled: true, left: 1 });
    assert!(began.elapsed() >= secs(8) && began.elapsed() < secs(9), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn work_that_succeeds_at_cancellation_is_recorded() {
    let _background = isolate_background();
    let world = World::paused();
    world.chaos.next(On::Complete, Fault::Fail);
    let caller = begin(world.lock("k").run(slow(secs(7)))).await;
    let _ = drain(secs(8)).await;
    caller.await.unwrap().unwrap();
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn cancelled_at_most_once_work_is_logged_as_lost() {
    let _background = isolate_background();
    let (world, (log, _guard)) = (World::paused(), Log::capture());
    let caller = begin(world.at_most_once("k").run(slow(secs(60)))).await;
    let _ = drain(secs(8)).await;
    assert!(is_shutdown(&caller.await.unwrap()));
    // A run that was refused marks nothing.
    assert!(is_shutdown(&world.at_most_once("new").run(async { Ok(()) }).await));
    assert_eq!(events(&log, "lost").len(), 1);
}
