//! `Ack::with` leaves a result with the key.

use axum::routing::{MethodRouter, post};
use pushonce::guard::{RunError, Skip};
use pushonce::layer::End;
use pushonce::{Ack, Failure, Lease, lock};
use serde_json::{Value, json};
use tracing::Level;

use crate::fixture::{World, app, lines_with, message, push};
use crate::layer::follower::{Follower, calls_until, task};
use pushonce_testing::support::log::Log;

/// A handler that leaves this result.
fn leaving(result: Value) -> MethodRouter {
    post(async move || Ok::<_, Failure>(Ack::with(&result)))
}

async fn left(world: &World, id: &str) -> Option<Value> {
    world.record(("orders", id)).await?.receipt?.result
}

#[tokio::test]
async fn the_record_keeps_the_result_and_the_answer_does_not_show_it() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let app = app(leaving(json!({ "receipt": "secret" })), world.layer());
    let answer = push(&app, "m").await;
    assert_eq!((answer.result(), answer.body.len()), ((200, "ran"), 0));
    assert_eq!(left(&world, "m").await, Some(json!({ "receipt": "secret" })));
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert!(!format!("{log:?}").contains("secret"));
}

#[tokio::test]
async fn the_task_gets_the_result_also_from_a_duplicate() {
    let (world, follower) = (World::new(), Follower::default());
    let app = app(leaving(json!(7)), world.layer().follow(follower.clone()));
    for _ in 0..2 {
        message(&app, &task("m")).await;
        assert_eq!(follower.calls(), calls_until(End::Completed(Some(json!(7)))));
    }
}

#[tokio::test]
async fn a_duplicate_inside_a_handler_gets_the_result() {
    let world = World::new();
    let charge = |lease: Lease| async move { lease.set_result(json!({ "cents": 1999 })) };
    lock("po-1", &world.store).run_with(charge).await.unwrap();
    let again = lock("po-1", &world.store).run(async { Ok(()) }).await;
    let Err(RunError::Skipped(Skip::Duplicate { receipt: Some(receipt), .. })) = again else {
        panic!("{again:?}")
    };
    assert_eq!(receipt.result, Some(json!({ "cents": 1999 })));
}

#[tokio::test]
async fn a_result_that_can_not_be_kept_is_logged_and_repeats_nothing() {
    let unwritable =
        || post(async || Ok::<_, Failure>(Ack::with(std::collections::BTreeMap::from([((), 1)]))));
    for (handler, says) in [
        (leaving(json!("x".repeat(32 * 1024))), "the result has 32770 bytes, and the limit is 32768"),
        (unwritable(), "can't be written as JSON"),
    ] {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let app = app(handler, world.layer());
        assert_eq!(push(&app, "m").await.result(), (200, "ran"));
        assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
        assert_eq!(lines_with(&log, says)[0].level, Level::ERROR);
        assert_eq!(left(&world, "m").await, None);
    }
}
