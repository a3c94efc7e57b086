//! `at_most_once` in the layer: a message whose handler fails is lost.

use std::time::Duration;

use axum::routing::post;
use pushonce::key::attribute;
use pushonce::store::record::{Progress, State};
use tracing::Level;

use crate::fixture::{Runs, World, app, assert_outcome, panics, push};
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn a_failure_is_lost_and_never_runs_again() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[500, 200]), world.layer().at_most_once());
    assert_eq!(push(&app, "m").await.result(), (500, "lost"));
    assert_outcome(&log, "lost", Level::ERROR);
    assert_eq!(push(&app, "m").await.result(), (204, "lost"));
    assert_outcome(&log, "lost", Level::ERROR);
    assert_eq!(runs.count(), 1);
    let record = world.record(("orders", "m")).await.unwrap();
    assert_eq!((record.state, record.receipt.unwrap().progress), (State::Done, Progress::Started));
}

#[tokio::test(start_paused = true)]
async fn a_panic_or_a_timeout_is_lost() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let panicking = app(post(panics), world.layer().at_most_once());
    assert_eq!(push(&panicking, "m-1").await.result(), (500, "lost"));
    let layer = world.layer().at_most_once().time_limit(Duration::from_secs(1));
    let late = app(post(std::future::pending::<()>), layer);
    assert_eq!(push(&late, "m-2").await.result(), (504, "lost"));
    assert!(log.outcomes().iter().all(|line| line.level == Level::ERROR));
    for id in ["m-1", "m-2"] {
        assert_eq!(push(&panicking, id).await.result(), (204, "lost"));
    }
}

#[tokio::test]
async fn a_success_is_recorded_and_skips_duplicates() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[200]), world.layer().at_most_once());
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn a_failure_without_a_key_is_not_lost() {
    let (world, runs) = (World::new(), Runs::default());
    let layer = world.layer().at_most_once().key(attribute("po")).allow_unguarded();
    let app = app(runs.answering(&[500, 200]), layer);
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    assert_eq!(push(&app, "m").await.result(), (200, "unguarded"));
}
