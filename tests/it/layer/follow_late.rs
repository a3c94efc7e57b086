//! `follow` with tasks that expire, with `at_most_once`, and with task updates that fail after the ack.

use std::time::Duration;

use axum::routing::post;
use pushonce::key::{IntoKey as _, attribute};
use pushonce::layer::End;
use pushonce::store::record::{Record, State};
use pushonce::store::{Backend as _, Swap};
use pushonce_testing::chaos::{Fault, On};
use serde_json::json;
use tracing::Level;

use crate::fixture::{Gate, Runs, World, app, message, wrapped};
use crate::layer::follower::{Call, DEFECTS, Follower, calls_until, task};
use pushonce_testing::support::log::Log;

const LEASE: Duration = Duration::from_secs(60);

/// The calls for the task `t` if its message is skipped.
fn skipped() -> [Call; 2] {
    [Call::Wanted("t".into()), Call::Ended("t".into(), End::Skipped)]
}

#[tokio::test]
async fn an_expired_task_is_skipped() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let follower = Follower::of(&world);
    follower.late();
    let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "skipped"));
    let line = log.outcome();
    assert_eq!((line.level, line.field("event"), line.field("key")), (Level::INFO, "skipped", "orders:t"));
    assert!(line.field("error").contains("expired"), "{line:?}");
    assert_eq!(follower.calls(), skipped());
    assert_eq!((runs.count(), world.state("t").await, world.chaos.take().swaps), (0, None, 0));
}

#[tokio::test(start_paused = true)]
async fn an_expired_task_is_updated_before_the_ack() {
    for defect in DEFECTS {
        let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
        follower.late();
        follower.at_ended(defect);
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"), "{defect:?}");
        assert_eq!(message(&app, &task("m")).await.result(), (204, "skipped"), "{defect:?}");
        assert_eq!(follower.ends(), vec![End::Skipped; 2], "{defect:?}");
        assert_eq!((runs.count(), world.chaos.take().swaps), (0, 0), "{defect:?}");
    }
}

#[tokio::test]
async fn an_expired_task_that_runs_is_in_progress() {
    let (world, follower) = (World::new(), Follower::default());
    let (app, gate) = Gate::app(world.layer().follow(follower.clone()));
    let first = gate.send(&app, wrapped(&task("m"))).await;
    follower.late();
    follower.calls();
    assert_eq!(message(&app, &task("m")).await.result(), (503, "in-progress"));
    assert_eq!(follower.calls(), [Call::Wanted("t".into())]);
    gate.open();
    assert_eq!((first.await.unwrap().status, follower.ends()), (200, vec![End::Completed(None)]));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "duplicate"));
    assert_eq!((follower.calls(), gate.arrivals()), (calls_until(End::Completed(None)), 1));
}

#[tokio::test(start_paused = true)]
async fn a_crashed_run_may_repeat_after_the_expiry() {
    let (world, runs, follower) = (World::paused(), Runs::default(), Follower::default());
    let layer = || world.layer().lease(LEASE).follow(follower.clone());
    // A timeout keeps the claim, as a crash does.
    let hung = app(post(std::future::pending::<()>), layer().time_limit(Duration::from_secs(1)));
    assert_eq!(message(&hung, &task("m")).await.result(), (504, "failed"));
    follower.late();
    let app = app(runs.answering(&[200]), layer());
    assert_eq!(message(&app, &task("m")).await.result(), (503, "in-progress"));
    assert_eq!(follower.ends(), []);
    tokio::time::sleep(LEASE).await;
    assert_eq!(message(&app, &task("m")).await.result(), (200, "ran"));
    assert_eq!((follower.calls(), runs.count()), (calls_until(End::Completed(None)), 1));
}

#[tokio::test]
async fn a_failed_run_may_repeat_after_the_expiry() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let app = app(runs.answering(&[500, 200]), world.layer().follow(follower.clone()));
    assert_eq!(message(&app, &task("m")).await.result(), (500, "failed"));
    follower.calls();
    follower.late();
    assert_eq!(message(&app, &task("m")).await.result(), (200, "ran"));
    assert_eq!((follower.calls(), runs.count()), (calls_until(End::Completed(None)), 2));
}

#[tokio::test]
async fn an_expired_task_that_never_ran_is_skipped() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let app = app(runs.answering(&[500, 200]), world.layer().follow(follower.clone()));
    message(&app, &task("m")).await;
    let key = ("orders", "t").into_key().unwrap();
    let stored = world.memory.read(&key).await.unwrap().unwrap();
    assert_eq!((stored.record.state, stored.record.runs), (State::Released, 1));
    let next = Record { runs: 0, ..stored.record };
    assert!(matches!(world.memory.swap(&key, Some(&stored.version), &next).await.unwrap(), Swap::Written(_)));
    follower.calls();
    follower.late();
    assert_eq!(message(&app, &task("m")).await.result(), (204, "skipped"));
    assert_eq!((follower.calls(), runs.count()), (skipped().to_vec(), 1));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_is_lost_only_after_its_lease() {
    let (world, follower) = (World::paused(), Follower::default());
    let layer = world.layer().lease(LEASE).wait(Duration::ZERO).at_most_once();
    let layer = layer.follow(follower.clone());
    let (app, gate) = Gate::app(layer);
    let first = gate.send(&app, wrapped(&task("m"))).await;
    let marked = tokio::time::Instant::now();
    // As if the holder had crashed.
    world.chaos.always(On::Claim, Fault::Fail);
    for after in [Duration::ZERO, LEASE - Duration::from_secs(1)] {
        tokio::time::sleep_until(marked + after).await;
        assert_eq!(message(&app, &task("m")).await.result(), (503, "in-progress"), "{after:?}");
        assert_eq!(follower.ends(), [], "{after:?}");
    }
    tokio::time::sleep_until(marked + LEASE).await;
    assert_eq!(message(&app, &task("m")).await.result(), (204, "lost"));
    assert_eq!(follower.ends(), [End::Lost]);
    // The first run is still alive, and its result counts.
    gate.open();
    first.await.unwrap();
    assert_eq!((follower.ends(), gate.arrivals()), (vec![End::Completed(None)], 1));
}

#[tokio::test]
async fn at_most_once_without_a_task_is_lost_at_once() {
    let (world, runs) = (World::new(), Runs::default());
    let layer = world.layer().key(attribute("po")).at_most_once().follow(Follower::default());
    let app = app(runs.answering(&[500]), layer);
    let plain = json!({ "messageId": "m", "attributes": { "po": "1" } });
    assert_eq!(message(&app, &plain).await.result(), (500, "lost"));
    assert_eq!(message(&app, &plain).await.result(), (204, "lost"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_task_update_is_retried_after_the_ack() {
    for defect in DEFECTS {
        let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        world.chaos.always(On::Complete, Fault::Fail);
        // The update fails once before the ack, and twice after it.
        for _ in 0..3 {
            follower.at_ended(defect);
        }
        assert_eq!(message(&app, &task("m")).await.result(), (200, "uncertain"), "{defect:?}");
        assert_eq!(follower.calls(), calls_until(End::Completed(None)), "{defect:?}");
        tokio::time::sleep(Duration::from_secs(600)).await;
        // The retries end with the first success.
        assert_eq!(follower.calls(), vec![Call::Ended("t".into(), End::Completed(None)); 3], "{defect:?}");
        assert_eq!(runs.count(), 1, "{defect:?}");
    }
}
