//! If the caller hangs up, work that has begun still ends, and its result is recorded.

use pushonce::guard::RunError;
use pushonce::store::record::State;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;
use tracing::Instrument as _;

use crate::execution::fixture::{begin, hang_up, is_unavailable, slow_failure};
use crate::fixture::{Runs, World, events, secs};

#[tokio::test(start_paused = true)]
async fn a_hang_up_does_not_stop_the_work() {
    let (world, started, ended) = (World::paused(), Runs::default(), Runs::default());
    let work = {
        let (started, ended) = (started.clone(), ended.clone());
        async move {
            started.add();
            tokio::time::sleep(secs(10)).await;
            ended.add();
            Ok(())
        }
    };
    hang_up(begin(world.lock("k").run(work)).await).await;
    world.until("k", State::Done).await;
    assert_eq!((started.count(), ended.count()), (1, 1));
    let again = world.lock("k").run(started.work()).await;
    assert!(matches!(again, Err(RunError::Skipped(_))), "{again:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_hang_up_is_released() {
    let world = World::paused();
    hang_up(begin(world.lock("k").run(slow_failure(secs(10)))).await).await;
    world.until("k", State::Released).await;
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_during_the_claim_still_runs_the_work() {
    for fault in [Fault::Stall(secs(2)), Fault::LoseAnswer, Fault::LoseBefore, Fault::Late(secs(2))] {
        let world = World::paused();
        world.chaos.next(On::Claim, fault);
        hang_up(begin(world.lock("k").run(async { Ok(()) })).await).await;
        world.until("k", State::Done).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_claim_is_undone_after_a_hang_up() {
    let (world, runs) = (World::paused(), Runs::default());
    world.chaos.always(On::Claim, Fault::LoseAnswer);
    world.chaos.always(On::Read, Fault::Fail);
    world.chaos.always(On::Release, Fault::LoseBefore);
    hang_up(begin(world.lock("k").lease(secs(90)).run(runs.work())).await).await;
    tokio::time::sleep(secs(40)).await;
    assert_eq!(world.key_state("k").await, Some(State::Claimed));
    world.chaos.heal();
    world.until("k", State::Released).await;
    assert_eq!((runs.count(), world.record("k").await.unwrap().runs), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn an_uncertain_outcome_is_reported_after_a_hang_up() {
    let (log, _guard) = Log::capture();
    let (world, calls) = (World::paused(), Runs::default());
    world.chaos.always(On::Complete, Fault::Fail);
    let hook = calls.clone();
    let guarded = world.lock("k").on_uncertain(move |key| {
        assert_eq!(key.text(), "k");
        hook.add();
    });
    hang_up(begin(guarded.run(async { Ok(()) })).await).await;
    tokio::time::sleep(secs(20)).await;
    assert_eq!((calls.count(), events(&log, "uncertain").len()), (1, 1));
    world.chaos.heal();
    world.until("k", State::Done).await;
}

#[tokio::test(start_paused = true)]
async fn the_work_runs_in_the_span_of_its_caller() {
    let (_log, _guard) = Log::capture();
    // `Log` ignores spans.
    let _spans = tracing::subscriber::set_default(tracing_subscriber::registry());
    let world = World::paused();
    let span = tracing::info_span!("request");
    let inside =
        world.lock("k").run(async { Ok(tracing::Span::current().id()) }).instrument(span.clone()).await;
    assert!(span.id().is_some());
    assert_eq!(inside.unwrap(), span.id());
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_a_claim_ends_with_its_lease() {
    let world = World::paused();
    world.chaos.always(On::Swap, Fault::LoseBefore);
    assert!(is_unavailable(&world.lock("k").lease(secs(60)).run(async { Ok(()) }).await));
    world.chaos.take();
    tokio::time::sleep(secs(20)).await;
    assert!(world.chaos.take().swaps > 0);
    tokio::time::sleep(secs(100)).await;
    world.chaos.take();
    tokio::time::sleep(secs(600)).await;
    assert_eq!(world.chaos.take().swaps, 0);
}
