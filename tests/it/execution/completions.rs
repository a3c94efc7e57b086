//! A completion that fails is retried before the answer and then in the background. It never becomes a nack.

use std::time::Duration;

use pushonce::guard::{Guarded, Lock, RunError};
use pushonce::store::record::{Ended, State};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;
use tokio::time::Instant;
use tracing::Level;

use crate::execution::fixture::{assert_duplicate, begin, is_unavailable, slow, slow_failure};
use crate::fixture::{Runs, World, events, lines_with, secs};

/// A lock, and the number of its calls of `on_uncertain`.
fn watched(world: &World) -> (Guarded<Lock>, Runs) {
    let calls = Runs::default();
    let hook = calls.clone();
    (world.lock("k").on_uncertain(move |_| _ = hook.add()), calls)
}

#[tokio::test(start_paused = true)]
async fn a_completion_is_retried_before_the_answer() {
    for fault in
        [Fault::LoseBefore, Fault::LoseAnswer, Fault::Late(secs(1)), Fault::Fail, Fault::Stall(secs(2))]
    {
        let world = World::paused();
        world.chaos.next(On::Complete, fault);
        let (guarded, calls) = watched(&world);
        guarded.run(async { Ok(()) }).await.unwrap();
        assert_eq!((world.key_state("k").await, calls.count()), (Some(State::Done), 0), "{fault:?}");
        tokio::time::sleep(secs(10)).await;
        assert_eq!(world.key_state("k").await, Some(State::Done), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_during_an_outage_is_recorded_later() {
    let (log, _guard) = Log::capture();
    let (world, began) = (World::paused(), Instant::now());
    world.chaos.always(On::Complete, Fault::LoseBefore);
    let (guarded, calls) = watched(&world);
    assert_eq!(guarded.run(async { Ok("charged") }).await.unwrap(), "charged");
    assert!(began.elapsed() >= secs(5) && began.elapsed() < secs(6), "{:?}", began.elapsed());
    assert_eq!(calls.count(), 1);
    let [line] = events(&log, "uncertain").try_into().unwrap();
    assert!(line.level == Level::ERROR && line.field("key").contains(":k"), "{line:?}");
    tokio::time::sleep(secs(300)).await;
    assert_eq!(world.key_state("k").await, Some(State::Claimed));
    world.chaos.heal();
    tokio::time::sleep(secs(31)).await;
    assert_eq!((world.key_state("k").await, calls.count()), (Some(State::Done), 1));
}

#[tokio::test(start_paused = true)]
async fn a_pending_completion_blocks_a_rerun_in_its_process() {
    let (world, again) = (World::paused(), Runs::default());
    world.chaos.always(On::Complete, Fault::LoseBefore);
    world.lock("k").lease(secs(10)).run(async { Ok(()) }).await.unwrap();
    tokio::time::sleep(secs(60)).await;
    let refused = world.lock("k").run(again.work()).await;
    assert!(is_unavailable(&refused), "{refused:?}");
    world.lock("other").run(async { Ok(()) }).await.unwrap();
    world.chaos.heal();
    world.until("k", State::Done).await;
    assert!(matches!(world.lock("k").run(again.work()).await, Err(RunError::Skipped(_))));
    assert_eq!(again.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stored_completion_counts_before_its_holder_knows() {
    let world = World::paused();
    world.chaos.next(On::Complete, Fault::Stall(secs(2)));
    let holder = begin(world.lock("k").run(async { Ok(()) })).await;
    // The completion is stored, but the holder has no answer yet.
    world.until("k", State::Done).await;
    assert_duplicate(&world.lock("k").run(async { Ok(()) }).await);
    holder.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn retries_slow_down_during_an_outage() {
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::Fail);
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    tokio::time::sleep(secs(700)).await;
    world.chaos.take();
    tokio::time::sleep(secs(600)).await;
    // Each round has two tries. The pause between rounds is 15 to 30 s.
    let swaps = world.chaos.take().swaps;
    assert!((2 * 18..=2 * 41).contains(&swaps), "{swaps}");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_completion_blocks_a_rerun() {
    // The lease lapses during the first round of tries, or during the next one.
    for (lease, lapsed) in [(3, 4), (15, 17)] {
        let (world, again) = (World::paused(), Runs::default());
        world.chaos.always(On::Complete, Fault::LoseBefore);
        world.chaos.always(On::Read, Fault::Stall(secs(60)));
        let holder = begin(world.lock("k").lease(secs(lease)).run(async { Ok(()) })).await;
        tokio::time::sleep(secs(lapsed)).await;
        let refused = world.lock("k").run(again.work()).await;
        assert!(is_unavailable(&refused), "{refused:?}");
        holder.await.unwrap().unwrap();
        world.chaos.heal();
        world.until("k", State::Done).await;
        assert_eq!(again.count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_can_wait_for_a_pending_completion() {
    let world = World::paused();
    world.chaos.always(On::Complete, Fault::LoseBefore);
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    world.chaos.heal();
    assert_duplicate(&world.lock("k").wait(secs(60)).run(async { Ok(()) }).await);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_cannot_complete_and_is_uncertain() {
    let (log, _guard) = Log::capture();
    let world = World::paused();
    let (guarded, calls) = watched(&world);
    let work = slow(secs(30));
    world.chaos.always(On::Renew, Fault::Fail);
    let zombie = begin(guarded.lease(secs(10)).run(work)).await;
    tokio::time::sleep(secs(10)).await;
    world.other_instance().lock("k").run(async { Ok(()) }).await.unwrap();
    let record = world.record("k").await.unwrap();
    zombie.await.unwrap().unwrap();
    assert_eq!(world.record("k").await.unwrap(), record);
    let [line] = events(&log, "uncertain").try_into().unwrap();
    assert!(calls.count() == 1 && line.field("error").contains("another run took the key"), "{line:?}");
    // Only a release that comes too late says this, because it loses nothing.
    assert!(lines_with(&log, "no longer belonged to this run").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_release_that_comes_too_late_is_noted() {
    let (log, _guard) = Log::capture();
    let world = World::paused();
    world.chaos.always(On::Renew, Fault::Fail);
    let zombie = begin(world.lock("k").lease(secs(10)).run(slow_failure(secs(30)))).await;
    tokio::time::sleep(secs(10)).await;
    world.other_instance().lock("k").run(async { Ok(()) }).await.unwrap();
    assert!(zombie.await.unwrap().is_err());
    assert_eq!(lines_with(&log, "no longer belonged to this run").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_blocks_only_until_the_lease_lapses() {
    let (world, again) = (World::paused(), Runs::default());
    world.chaos.always(On::Release, Fault::Fail);
    let failed = world.lock("k").lease(secs(10)).run(async { Err::<(), _>("no".into()) }).await;
    assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
    tokio::time::sleep(secs(10)).await;
    world.lock("k").run(again.work()).await.unwrap();
    assert_eq!(again.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_cannot_release() {
    let world = World::paused();
    let zombie = slow_failure(secs(30));
    world.chaos.always(On::Renew, Fault::Fail);
    let zombie = begin(world.lock("k").lease(secs(10)).run(zombie)).await;
    tokio::time::sleep(secs(10)).await;
    let heir = slow(secs(60));
    let other = world.other_instance();
    other.chaos.always(On::Renew, Fault::Fail);
    let heir = begin(other.lock("k").run(heir)).await;
    let record = world.record("k").await.unwrap();
    assert!(matches!(zombie.await.unwrap(), Err(RunError::Work(_))));
    assert_eq!(world.record("k").await.unwrap(), record);
    heir.await.unwrap().unwrap();
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn a_release_is_retried_after_an_outage() {
    let (world, began) = (World::paused(), Instant::now());
    world.chaos.always(On::Release, Fault::Fail);
    let failed = world.lock("k").run(async { Err::<(), _>("no".into()) }).await;
    assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
    assert!(began.elapsed() < secs(6));
    world.chaos.heal();
    world.until("k", State::Released).await;
    let record = world.record("k").await.unwrap();
    assert_eq!((record.ended, record.runs), (Ended::Failed, 1));
}

#[tokio::test(start_paused = true)]
async fn a_failed_mutex_release_is_not_uncertain() {
    for fault in [Fault::LoseAnswer, Fault::LoseBefore] {
        let (world, calls) = (World::paused(), Runs::default());
        world.chaos.always(On::Release, fault);
        let hook = calls.clone();
        world.mutex("k").on_uncertain(move |_| _ = hook.add()).run(async { Ok(()) }).await.unwrap();
        assert_eq!(calls.count(), 0, "{fault:?}");
        world.chaos.heal();
        world.until("k", State::Released).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(world.record("k").await.unwrap().ended, Ended::Fresh, "{fault:?}");
    }
}
