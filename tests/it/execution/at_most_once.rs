//! `at_most_once` marks a key before the work, and never runs the work again.

use pushonce::History;
use pushonce::guard::RunError;
use pushonce::store::record::{Ended, Progress, State};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;
use tracing::Level;

use crate::execution::fixture::{assert_duplicate, assert_in_progress, begin, is_unavailable, slow};
use crate::fixture::{Runs, World, events, secs};

#[tokio::test(start_paused = true)]
async fn at_most_once_runs_once_and_then_returns_none() {
    let world = World::paused();
    assert_eq!(world.at_most_once("k").run(async { Ok("mailed") }).await.unwrap(), Some("mailed"));
    assert_eq!(world.receipt("k").await.progress, Progress::Finished);
    let trips = world.chaos.take();
    assert_eq!((trips.reads, trips.swaps), (0, 2));
    assert_eq!(world.at_most_once("k").run(async { Ok("mailed") }).await.unwrap(), None);
    // For a `lock` the key is done too.
    assert_duplicate(&world.lock("k").run(async { Ok(()) }).await);
}

#[tokio::test(start_paused = true)]
async fn failures_panics_and_timeouts_are_logged_as_lost() {
    type Work = std::pin::Pin<Box<dyn Future<Output = Result<(), pushonce::store::BoxError>> + Send>>;
    let works: [fn() -> Work; 3] = [
        || Box::pin(async { Err("no".into()) }),
        || Box::pin(async { panic!("no") }),
        || Box::pin(std::future::pending()),
    ];
    for work in works {
        let (log, _guard) = Log::capture();
        let (world, again) = (World::paused(), Runs::default());
        let guarded = world.at_most_once("k").time_limit(secs(1));
        let failed = guarded.run(work()).await;
        assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
        assert_eq!(events(&log, "lost").len(), 1);
        assert_eq!(world.receipt("k").await.progress, Progress::Started);
        tokio::time::sleep(secs(60 * 60)).await;
        assert_eq!(world.at_most_once("k").run(again.work()).await.unwrap(), None);
        assert_eq!(again.count(), 0);
        let lost = events(&log, "lost");
        assert!(lost.len() == 2 && lost.iter().all(|line| line.level == Level::ERROR), "{lost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_of_finished_work_is_not_lost() {
    let (log, _guard) = Log::capture();
    let world = World::paused();
    for _ in 0..2 {
        world.at_most_once("k").run(async { Ok(()) }).await.unwrap();
    }
    assert!(events(&log, "lost").is_empty());
}

#[tokio::test(start_paused = true)]
async fn running_work_is_in_progress_and_not_lost() {
    let (world, again) = (World::paused(), Runs::default());
    let first = begin(world.at_most_once("k").run(slow(secs(60)))).await;
    assert_in_progress(world.at_most_once("k").run(again.work()).await);
    assert_eq!(first.await.unwrap().unwrap(), Some(()));
    assert_eq!(again.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn at_most_once_on_a_held_lock_is_in_progress() {
    let (world, again) = (World::paused(), Runs::default());
    let first = begin(world.lock("k").run(slow(secs(60)))).await;
    assert_in_progress(world.at_most_once("k").run(again.work()).await);
    first.await.unwrap().unwrap();
    assert_eq!(again.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_ttl_of_at_most_once_starts_at_the_claim() {
    let (world, runs) = (World::paused(), Runs::default());
    world.at_most_once("k").ttl(secs(60)).run(slow(secs(40))).await.unwrap();
    tokio::time::sleep(secs(19)).await;
    assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), None);
    tokio::time::sleep(secs(1)).await;
    assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_sees_the_history_of_a_lock() {
    let world = World::paused();
    world.lock("k").run(async { Err::<(), _>("no".into()) }).await.unwrap_err();
    let work = |lease: pushonce::Lease| async move { Ok(lease.history()) };
    let history = world.at_most_once("k").run_with(work).await.unwrap();
    assert_eq!(history, Some(History::Failed { runs: 1 }));
    let crashed = world.lock("lapsed").lease(secs(10)).time_limit(secs(1));
    crashed.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    tokio::time::sleep(secs(10)).await;
    let history = world.at_most_once("lapsed").run_with(work).await.unwrap();
    assert_eq!(history, Some(History::Unknown { runs: 1 }));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_runs_after_a_lost_answer() {
    for fault in [Fault::LoseAnswer, Fault::LoseBefore, Fault::Late(secs(1))] {
        let (world, runs) = (World::paused(), Runs::default());
        world.chaos.next(On::Claim, fault);
        assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), Some(()), "{fault:?}");
        tokio::time::sleep(secs(10)).await;
        assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), None, "{fault:?}");
        assert_eq!((runs.count(), world.receipt("k").await.progress), (1, Progress::Finished), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_at_most_once_claim_is_undone() {
    let (world, runs) = (World::paused(), Runs::default());
    world.chaos.always(On::Claim, Fault::LoseAnswer);
    world.chaos.always(On::Read, Fault::Fail);
    world.chaos.always(On::Release, Fault::Fail);
    let unknown = world.at_most_once("k").run(runs.work()).await;
    assert!(is_unavailable(&unknown), "{unknown:?}");
    world.chaos.heal();
    world.chaos.always(On::Release, Fault::Fail);
    // Before the undo, a redelivery sees a running holder.
    assert_in_progress(world.at_most_once("k").run(runs.work()).await);
    world.chaos.heal();
    world.until("k", State::Released).await;
    let record = world.record("k").await.unwrap();
    assert_eq!((record.ended, record.runs, record.receipt), (Ended::Fresh, 0, None));
    assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), Some(()));
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn at_most_once_is_never_uncertain() {
    let (world, calls) = (World::paused(), Runs::default());
    world.chaos.always(On::Complete, Fault::Fail);
    let hook = calls.clone();
    let guarded = world.at_most_once("k").on_uncertain(move |_| _ = hook.add());
    assert_eq!(guarded.run(async { Ok("mailed") }).await.unwrap(), Some("mailed"));
    assert_eq!(calls.count(), 0);
    world.chaos.heal();
    tokio::time::sleep(secs(60)).await;
    assert_eq!(world.receipt("k").await.progress, Progress::Finished);
}
