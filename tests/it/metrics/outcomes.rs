//! Each delivery is counted once by its outcome, and its parts are timed.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::{Request, StatusCode};
use pushonce::key::{attribute, json_pointer, key_fn};
use pushonce::layer::PayloadCheck;
use pushonce::{DeadLetter, Failure, IdempotentLayer};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::deadline::Deadline;
use serde_json::json;

use crate::fixture::{Gate, yield_until};
use crate::metrics::fixture::{World, app, message, panics, posted, push, send, with_data, wrapped};
use crate::metrics::given_up::AllCancelled;
use crate::metrics::samples::{RECORDER, in_flight, listen, outcome_labels, outcomes, times};
use pushonce_testing::support::fake_topic::FakeTopic;

/// Sends pushes, and keeps the outcomes of their answers.
struct Pushes {
    app: Router,
    outcomes: Vec<String>,
}

impl Pushes {
    async fn push(&mut self, request: Request<Body>) {
        self.outcomes.push(send(&self.app, request).await.outcome().to_owned());
    }

    /// The expected counts, in the order of the table.
    fn counts(&self) -> Vec<(&'static str, u64)> {
        let count = |outcome: &str| self.outcomes.iter().filter(|seen| *seen == outcome).count() as u64;
        outcome_labels().map(|outcome| (outcome, count(outcome))).filter(|(_, count)| *count > 0).collect()
    }
}

fn message_of(id: &str) -> Request<Body> {
    wrapped(&json!({ "messageId": id }))
}

/// Installs the recorder, and returns a layer of this consumer with a store of its own.
fn layer(consumer: &str) -> (World, IdempotentLayer) {
    listen();
    let world = World::new();
    let layer = IdempotentLayer::new(consumer, world.store.clone());
    (world, layer)
}

#[tokio::test]
async fn runs_and_duplicates_are_counted_and_timed() {
    let recorder = &*RECORDER;
    let (_world, layer) = layer("ran");
    let mut pushes = Pushes { app: app(post(async || ()), layer), outcomes: Vec::new() };
    assert!(
        recorder.render().contains("pushonce_deliveries_total{consumer=\"ran\",outcome=\"uncertain\"} 0")
    );
    for id in ["m-1", "m-2", "m-1", "m-1"] {
        pushes.push(message_of(id)).await;
    }
    assert_eq!(pushes.counts(), [("ran", 2), ("duplicate", 2)]);
    assert_eq!(outcomes("ran"), pushes.counts());
    assert_eq!(times("pushonce_claim_seconds", "ran"), 4);
    for metric in ["pushonce_work_seconds", "pushonce_complete_seconds", "pushonce_lease_left_seconds"] {
        assert_eq!(times(metric, "ran"), 2, "{metric}");
    }
}

#[tokio::test]
async fn another_payload_is_counted_as_a_conflict() {
    let (_world, layer) = layer("conflict");
    let layer = layer.key(json_pointer("/id")).payload_check(PayloadCheck::Refuse);
    let mut pushes = Pushes { app: app(post(async || ()), layer), outcomes: Vec::new() };
    for (id, data) in [("m-1", r#"{"id":1,"sum":2}"#), ("m-2", r#"{"id":1,"sum":3}"#)] {
        pushes.push(wrapped(&with_data(id, data))).await;
    }
    assert_eq!(pushes.counts(), [("ran", 1), ("conflict", 1)]);
    assert_eq!(outcomes("conflict"), pushes.counts());
}

#[tokio::test(start_paused = true)]
async fn unrecorded_work_is_counted_as_uncertain() {
    let (world, layer) = layer("uncertain");
    let mut pushes = Pushes { app: app(post(async || ()), layer), outcomes: Vec::new() };
    world.chaos.always(On::Complete, Fault::Fail);
    pushes.push(message_of("m")).await;
    pushes.push(message_of("m")).await;
    world.chaos.heal();
    let deadline = Deadline::until("a copy is a duplicate");
    while pushes.outcomes.last().unwrap() != "duplicate" {
        deadline.check();
        tokio::time::sleep(Duration::from_secs(1)).await;
        pushes.push(message_of("m")).await;
    }
    assert_eq!(pushes.counts().first(), Some(&("duplicate", 1)));
    assert_eq!(outcomes("uncertain"), pushes.counts());
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_failure_is_counted_as_failed() {
    let (_world, layer) = layer("failed");
    let layer = layer.time_limit(Duration::from_secs(20));
    let mut all = 0;
    for route in [post(async || StatusCode::BAD_REQUEST), post(panics), post(std::future::pending::<()>)] {
        let app = app(route, layer.clone());
        all += 1;
        assert_eq!(push(&app, &format!("m-{all}")).await.outcome(), "failed");
    }
    assert_eq!(outcomes("failed"), [("failed", 3)]);
    assert_eq!(times("pushonce_work_seconds", "failed"), 3);
    // After a timeout nothing is written, because the claim stays.
    assert_eq!(times("pushonce_complete_seconds", "failed"), 2);
}

#[tokio::test]
async fn a_held_key_is_counted_as_in_progress() {
    let (_world, layer) = layer("held");
    let (app, gate) = Gate::app(layer.wait(Duration::ZERO));
    let first = gate.send(&app, message_of("m")).await;
    assert_eq!(push(&app, "m").await.outcome(), "in-progress");
    assert_eq!(in_flight("held"), 1.0);
    gate.open();
    assert_eq!(first.await.unwrap().outcome(), "ran");
    assert_eq!((outcomes("held"), in_flight("held")), (vec![("ran", 1), ("in-progress", 1)], 0.0));
}

#[tokio::test]
async fn failed_at_most_once_work_is_counted_as_lost() {
    let (_world, layer) = layer("lost");
    let route = post(async || StatusCode::INTERNAL_SERVER_ERROR);
    let mut pushes = Pushes { app: app(route, layer.at_most_once()), outcomes: Vec::new() };
    pushes.push(message_of("m")).await;
    pushes.push(message_of("m")).await;
    assert_eq!(pushes.counts(), [("lost", 2)]);
    assert_eq!(outcomes("lost"), pushes.counts());
}

#[tokio::test(start_paused = true)]
async fn a_store_outage_is_counted_and_its_claim_timed() {
    let (world, layer) = layer("down");
    world.chaos.always(On::Any, Fault::Fail);
    let app = app(post(async || ()), layer);
    assert_eq!(push(&app, "m").await.outcome(), "unavailable");
    assert_eq!(outcomes("down"), [("unavailable", 1)]);
    assert_eq!((times("pushonce_claim_seconds", "down"), times("pushonce_work_seconds", "down")), (1, 0));
}

#[tokio::test]
async fn a_refused_push_is_counted_but_not_timed() {
    let (world, layer) = layer("refused");
    let mut pushes = Pushes { app: app(post(async || ()), layer.clone()), outcomes: Vec::new() };
    pushes.push(posted("no envelope")).await;
    pushes.app = app(post(async || ()), layer.clone().body_limit(10));
    pushes.push(message_of("m")).await;
    pushes.app = app(post(async || ()), layer.clone().key(attribute("po_id")));
    pushes.push(message_of("m")).await;
    pushes.app = app(post(async || ()), layer.key(key_fn(|_| Err("no".into()))));
    pushes.push(message_of("m")).await;
    assert_eq!(pushes.counts(), [("misuse", 1), ("unkeyed", 1), ("refused", 2)]);
    assert_eq!(outcomes("refused"), pushes.counts());
    assert_eq!((times("pushonce_claim_seconds", "refused"), world.failures().await.len()), (0, 1));
}

#[tokio::test]
async fn unguarded_work_is_counted_and_timed() {
    let (_world, layer) = layer("unguarded");
    let app = app(post(async || ()), layer.key(attribute("po_id")).allow_unguarded());
    assert_eq!(message(&app, &json!({ "messageId": "m" })).await.outcome(), "unguarded");
    assert_eq!((outcomes("unguarded"), in_flight("unguarded")), (vec![("unguarded", 1)], 0.0));
    let counts =
        ["claim", "work", "lease_left"].map(|part| times(&format!("pushonce_{part}_seconds"), "unguarded"));
    assert_eq!(counts, [0, 1, 0]);
}

#[tokio::test]
async fn rejected_messages_are_counted_as_dead_lettered() {
    let (_world, layer) = layer("rejected");
    let layer = layer.dead_letters(FakeTopic::new(), "projects/p/topics/dead");
    let app = app(post(async || Failure::new(DeadLetter::new("no"))), layer);
    for outcome in ["dead-lettered", "duplicate"] {
        assert_eq!(push(&app, "m").await.outcome(), outcome);
    }
    assert_eq!(outcomes("rejected"), [("duplicate", 1), ("dead-lettered", 1)]);
    assert_eq!(times("pushonce_complete_seconds", "rejected"), 1);
}

#[tokio::test]
async fn unwanted_work_is_counted_as_skipped() {
    let (_world, layer) = layer("skipped");
    let app = app(post(async || ()), layer.follow(AllCancelled));
    let unwanted = json!({ "messageId": "m", "attributes": { "task-id": "t" } });
    assert_eq!(message(&app, &unwanted).await.outcome(), "skipped");
    assert_eq!((outcomes("skipped"), in_flight("skipped")), (vec![("skipped", 1)], 0.0));
}

#[tokio::test]
async fn only_post_requests_are_counted() {
    let (_world, layer) = layer("passed");
    let app = Router::new().route("/", axum::routing::get(async || ()).layer(layer));
    let request = Request::get("/").body(Body::empty()).unwrap();
    assert_eq!(send(&app, request).await.result(), (200, ""));
    assert_eq!(outcomes("passed"), []);
}

#[tokio::test]
async fn work_after_a_hang_up_is_counted() {
    let (world, layer) = layer("gone");
    let (app, gate) = Gate::app(layer);
    let caller = gate.send(&app, message_of("m")).await;
    caller.abort();
    assert!(caller.await.unwrap_err().is_cancelled());
    assert_eq!((outcomes("gone"), in_flight("gone")), (vec![], 1.0));
    gate.open();
    yield_until("nothing is in flight", || in_flight("gone") == 0.0).await;
    assert_eq!(outcomes("gone"), [("ran", 1)]);
    assert!(world.record(("gone", "m")).await.is_some());
}
