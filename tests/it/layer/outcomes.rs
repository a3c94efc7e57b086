//! The answer, the log line and the record of each outcome.

use std::time::Duration;

use axum::routing::post;
use pushonce::IdempotentLayer;
use pushonce::guard::mutex;
use pushonce::key::key_fn;
use pushonce::store::StoreError;
use pushonce::store::record::{Ended, State};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::support::faulty_store::FaultyStore;
use serde_json::json;
use tracing::Level;

use crate::fixture::{Gate, Runs, World, app, assert_outcome, key, push, wrapped};
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn every_success_is_answered_200() {
    for status in [200, 201, 202, 203, 204, 205, 206, 207, 208, 226] {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let app = app(runs.answering(&[status]), world.layer());
        assert_eq!(push(&app, "m").await.result(), (200, "ran"), "{status}");
        let line = assert_outcome(&log, "ran", Level::INFO);
        assert_eq!((line.field("status"), line.field("handler_status")), ("200", &*status.to_string()));
        assert_eq!(world.state("m").await, Some((State::Done, Ended::Fresh, 0)));
        assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
        assert_eq!(runs.count(), 1);
    }
}

#[tokio::test]
async fn a_failure_keeps_its_status_and_runs_again() {
    for status in [100, 102, 199, 300, 302, 304, 400, 401, 404, 409, 415, 422, 429, 500, 503, 599] {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let app = app(runs.answering(&[status, 200]), world.layer());
        let expected = if status < 400 { 500 } else { status };
        assert_eq!(push(&app, "m").await.result(), (expected, "failed"));
        let line = assert_outcome(&log, "failed", Level::WARN);
        assert_eq!(line.field("handler_status"), status.to_string());
        assert_eq!(world.state("m").await, Some((State::Released, Ended::Failed, 1)));
        assert_eq!(push(&app, "m").await.result(), (200, "ran"), "{status}");
        assert_eq!(runs.count(), 2);
    }
}

#[tokio::test]
async fn a_duplicate_is_acked_and_names_the_first_run() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[200]), world.layer());
    push(&app, "m").await;
    let before = world.record(("orders", "m")).await;
    log.outcome();
    let answer = push(&app, "m").await;
    assert_eq!(answer.result(), (204, "duplicate"));
    assert!(answer.body.is_empty());
    let line = assert_outcome(&log, "duplicate", Level::DEBUG);
    let error = line.field("error");
    assert!(error.contains("by message m of projects/p/subscriptions/s"), "{error}");
    assert_eq!(world.record(("orders", "m")).await, before);
}

#[tokio::test(start_paused = true)]
async fn unrecorded_work_is_acked_as_uncertain() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[201, 500]), world.layer());
    world.chaos.always(On::Complete, Fault::Fail);
    assert_eq!(push(&app, "m").await.result(), (200, "uncertain"));
    let line = assert_outcome(&log, "uncertain", Level::ERROR);
    assert_eq!(line.field("handler_status"), "201");
    // This process knows that the work is done, so it does not run again. It is acked once the store has recorded it.
    assert_eq!(push(&app, "m").await.result(), (503, "unavailable"));
    world.chaos.heal();
    let deadline = Deadline::until("a copy is a duplicate");
    while push(&app, "m").await.result() != (204, "duplicate") {
        deadline.check();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn a_replaced_run_is_acked_as_uncertain() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let memory = world.memory.clone();
    // As if an operator or a purge had deleted the record during the work.
    let handler = async move || memory.forget(&key("m"));
    let app = app(post(handler), world.layer());
    assert_eq!(push(&app, "m").await.result(), (200, "uncertain"));
    assert_outcome(&log, "uncertain", Level::ERROR);
    assert_eq!(world.state("m").await, None);
}

#[tokio::test]
async fn a_panic_is_answered_500_and_runs_again() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let counted = runs.clone();
    let app = app(post(async move || assert!(counted.add() > 0, "no supplier")), world.layer());
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    let line = assert_outcome(&log, "failed", Level::ERROR);
    assert!(line.field("error").contains("no supplier"), "{line:?}");
    assert_eq!(world.state("m").await, Some((State::Released, Ended::Unknown, 1)));
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_answered_504_and_keeps_the_claim() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let app = app(post(std::future::pending::<()>), world.layer());
    assert_eq!(push(&app, "m").await.result(), (504, "failed"));
    assert_outcome(&log, "failed", Level::ERROR);
    assert_eq!(world.state("m").await, Some((State::Claimed, Ended::Fresh, 0)));
}

#[tokio::test]
async fn a_held_key_is_answered_503_with_retry_after() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let (app, gate) = Gate::app(world.layer().lease(Duration::from_secs(90)).wait(Duration::ZERO));
    let first = gate.send(&app, wrapped(&json!({ "messageId": "m" }))).await;
    let before = world.record(("orders", "m")).await;
    let second = push(&app, "m").await;
    assert_eq!(second.result(), (503, "in-progress"));
    let after: u64 = second.headers["retry-after"].to_str().unwrap().parse().unwrap();
    assert!((80..=91).contains(&after), "{after}");
    let line = assert_outcome(&log, "in-progress", Level::WARN);
    assert_eq!((line.field("delivery_attempt"), line.field("key")), ("3", "orders:m"));
    assert!(line.field("error").contains("for at most"), "{line:?}");
    assert_eq!(world.record(("orders", "m")).await, before);
    gate.open();
    assert_eq!((first.await.unwrap().result(), gate.arrivals()), ((200, "ran"), 1));
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_at_most_ten_minutes() {
    let world = World::new();
    let (app, gate) = Gate::app(world.layer().lease(Duration::from_secs(3600)));
    gate.send(&app, wrapped(&json!({ "messageId": "m" }))).await;
    assert_eq!(push(&app, "m").await.headers["retry-after"], "600");
    assert_eq!(gate.arrivals(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_waits_becomes_a_duplicate() {
    let world = World::new();
    let (app, gate) = Gate::app(world.layer().wait(Duration::from_secs(5)));
    let first = gate.send(&app, wrapped(&json!({ "messageId": "m" }))).await;
    let second = tokio::spawn(async move { push(&app, "m").await });
    tokio::time::sleep(Duration::from_secs(2)).await;
    gate.open();
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
    assert_eq!((second.await.unwrap().result(), gate.arrivals()), ((204, "duplicate"), 1));
}

#[tokio::test(start_paused = true)]
async fn a_store_outage_is_answered_503_without_a_run() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[200]), world.layer());
    world.chaos.always(On::Any, Fault::Fail);
    assert_eq!(push(&app, "m").await.result(), (503, "unavailable"));
    let line = assert_outcome(&log, "unavailable", Level::ERROR);
    assert!(line.field("error").contains("a planned fault"), "{line:?}");
    assert_eq!((runs.count(), world.state("m").await), (0, None));
}

#[tokio::test]
async fn a_record_of_a_newer_version_is_answered_503() {
    let (runs, (log, _guard)) = (Runs::default(), Log::capture());
    let newer = || StoreError::NewerFormat { found: 200, limit: 200 };
    let store = FaultyStore::over(pushonce::Store::memory()).on_read(async move |_| Err(newer())).on_swap(
        async move |write| {
            assert!(write.seen.is_none(), "only a create may be sent, which the existing record refuses");
            Err(newer())
        },
    );
    let app = app(runs.answering(&[200]), IdempotentLayer::new("orders", store.build()));
    assert_eq!(push(&app, "m").await.result(), (503, "unavailable"));
    let line = assert_outcome(&log, "unavailable", Level::ERROR);
    assert!(line.field("error").contains("deploy the newer version"), "{line:?}");
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn a_key_that_another_verb_holds_is_misuse() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[200]), world.layer());
    let inside = app.clone();
    mutex(("orders", "m"), &world.store)
        .run(async move {
            assert_eq!(push(&inside, "m").await.result(), (500, "misuse"));
            Ok(())
        })
        .await
        .unwrap();
    assert_outcome(&log, "misuse", Level::ERROR);
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn a_failing_key_rule_is_misuse() {
    for panics in [false, true] {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let rule =
            key_fn(move |_| if panics { panic!("no such field") } else { Err("no such field".into()) });
        let app = app(runs.answering(&[200]), world.layer().key(rule));
        assert_eq!(push(&app, "m").await.result(), (500, "misuse"));
        assert_outcome(&log, "misuse", Level::ERROR);
        assert_eq!((runs.count(), world.memory.len(), world.failures().await.len()), (0, 1, 1));
    }
}
