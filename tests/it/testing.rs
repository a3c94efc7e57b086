//! Tests of `pushonce_testing`: `Push`, its crashes, and `ManualClock`.

use pushonce::Store;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Router, routing::post};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use pushonce::key::attribute;
use pushonce::pubsub::Shape;
use pushonce::store::Memory;
use pushonce::{Ack, Delivery, Failure, IdempotentLayer, Lease, Outcome, lock};
use pushonce_testing::chaos::Chaos;
use pushonce_testing::{ManualClock, Push};
use serde_json::{Value, json};

fn read(push: &Push) -> Delivery {
    let (parts, body) = push.request::<Bytes>().into_parts();
    assert_eq!(body, push.body());
    Delivery::decode(&parts.headers, body).unwrap()
}

#[test]
fn every_shape_carries_the_same_message() {
    let push = Push::json(&json!({ "po_id": "1" }))
        .id("m-1")
        .attribute("po_id", "1")
        .attribute("origin", "Zürich")
        .ordering_key("po-1")
        .publish_time("2026-01-02T12:05:00.5Z")
        .subscription("projects/p/subscriptions/s")
        .attempt(2);
    let shapes = [
        (push.clone(), Shape::Wrapped),
        (push.clone().unwrapped(), Shape::Unwrapped),
        (push.clone().eventarc(), Shape::CloudEvent),
        (push.clone().structured(), Shape::CloudEvent),
    ];
    for (push, shape) in shapes {
        let delivery = read(&push);
        assert_eq!(delivery.shape(), shape);
        assert_eq!(delivery.message_id(), Some("m-1"), "{shape:?}");
        assert_eq!(delivery.attribute("po_id"), Some("1"), "{shape:?}");
        assert_eq!(delivery.attribute("origin"), Some("Zürich"), "{shape:?}");
        assert_eq!(delivery.attributes().count(), 2, "{shape:?}");
        assert_eq!(delivery.ordering_key(), Some("po-1"), "{shape:?}");
        assert_eq!(delivery.publish_time().unwrap().to_rfc3339(), "2026-01-02T12:05:00.500+00:00");
        assert_eq!(delivery.subscription(), Some("projects/p/subscriptions/s"), "{shape:?}");
        assert_eq!(delivery.attempt(), Some(2), "{shape:?}");
        assert_eq!(delivery.json::<Value>().unwrap(), json!({ "po_id": "1" }), "{shape:?}");
        assert_eq!(delivery.event().is_some(), shape == Shape::CloudEvent);
        assert_eq!(read(&push.again()).attempt(), Some(3), "{shape:?}");
    }
    let bare = read(&push.unwrapped_without_metadata());
    assert_eq!((bare.shape(), bare.message_id(), bare.attempt()), (Shape::Bare, None, None));
    assert_eq!(bare.json::<Value>().unwrap(), json!({ "po_id": "1" }));
}

#[test]
fn a_push_has_only_the_fields_that_were_set() {
    let push = Push::empty();
    let envelope: Value = serde_json::from_slice(&push.body()).unwrap();
    let names: Vec<_> = envelope["message"].as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(names, ["messageId", "message_id", "publishTime", "publish_time"]);
    assert!(envelope.get("deliveryAttempt").is_none());
    assert_eq!(read(&push.clone().again()).attempt(), None);
    // An unwrapped push has no content type.
    assert!(!push.clone().unwrapped().request::<Bytes>().headers().contains_key("content-type"));
    assert_ne!(read(&push).message_id(), read(&Push::empty()).message_id(), "ids are fresh");
    assert_eq!(read(&push).message_id(), read(&push).message_id(), "a push keeps its id");
    assert_eq!(read(&Push::bytes(vec![0xff, 0])).data().unwrap(), [0xff, 0][..]);
}

#[test]
#[should_panic(expected = "invalid header \"a b\"")]
fn an_attribute_with_an_invalid_header_name_panics() {
    let _ = Push::empty().attribute("a b", "1").unwrapped().request::<Bytes>();
}

#[tokio::test]
async fn an_answer_has_status_outcome_headers_and_body() {
    let handler = |headers: HeaderMap| async move {
        (StatusCode::CREATED, headers["authorization"].as_bytes().to_vec())
    };
    let bare = Router::new().route("/orders", post(handler));
    let push = Push::empty().path("/orders").header("authorization", "Bearer x");
    let answer = push.send(&bare).await;
    assert_eq!(
        (answer.status, answer.outcome, &answer.body[..]),
        (StatusCode::CREATED, None, &b"Bearer x"[..])
    );
    assert!(answer.acked() && !Push::empty().send(&bare).await.acked());

    let guarded = bare.layer(IdempotentLayer::new("orders", Arc::new(Memory::new())));
    let pushes: Vec<_> = (0..4).map(|_| tokio::spawn(push.send(&guarded))).collect();
    let mut outcomes = Vec::new();
    for push in pushes {
        let answer = push.await.unwrap();
        assert_eq!(answer.headers["pushonce-outcome"], answer.outcome.unwrap().name());
        outcomes.push(answer.outcome.unwrap());
    }
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == Outcome::Ran).count(), 1, "{outcomes:?}");
}

#[tokio::test]
async fn an_answer_says_why_the_handler_failed() {
    let handler = async || -> pushonce::Result { Err("the bank is down".into()) };
    let bare = Router::new().route("/", post(handler));
    let guarded = bare.clone().layer(IdempotentLayer::new("orders", Store::memory()));
    let errors = [bare, guarded].map(async |app| Push::empty().id("m").send(&app).await.error.unwrap());
    for error in errors {
        assert!(error.await.ends_with("the bank is down"));
    }
}

#[tokio::test]
async fn a_push_can_be_sent_to_any_service() {
    let service = tower::service_fn(|request: Request<Body>| async move {
        Ok::<_, std::io::Error>(Response::new(request.into_body()))
    });
    let push = Push::json("x");
    assert_eq!(push.send(&service).await.body, push.body());
    let service = tower::ServiceBuilder::new()
        .layer(IdempotentLayer::new("plain", Arc::new(Memory::new())))
        .service(service);
    assert_eq!(push.send(&service).await.outcome, Some(Outcome::Ran));
    assert_eq!(push.send(&service).await.outcome, Some(Outcome::Duplicate));
}

#[tokio::test]
async fn a_manual_clock_lets_a_ttl_pass() {
    let clock = ManualClock::new();
    let store = Arc::new(Memory::with_clock(Arc::new(clock.clone())));
    let layer = IdempotentLayer::new("orders", store).ttl(Duration::from_secs(60));
    let app = Router::new().route("/", post(|| async { Ack }).layer(layer));
    let push = Push::empty();
    assert_eq!(push.send(&app).await.outcome, Some(Outcome::Ran));
    clock.advance(Duration::from_secs(59));
    assert_eq!(push.send(&app).await.outcome, Some(Outcome::Duplicate));
    clock.advance(Duration::from_secs(1));
    assert_eq!(push.send(&app).await.outcome, Some(Outcome::Ran));
}

/// A card service that charges once for each idempotency key, and each time if it gets none.
#[derive(Clone, Default)]
struct Cards {
    charges: Arc<Mutex<Vec<String>>>,
    keys: Arc<Mutex<BTreeMap<String, u32>>>,
}

impl Cards {
    fn charge(&self, order: &str, key: Option<String>) {
        if let Some(key) = key {
            let mut keys = self.keys.lock().unwrap();
            let calls = keys.entry(key).or_default();
            *calls += 1;
            if *calls > 1 {
                return;
            }
        }
        self.charges.lock().unwrap().push(order.to_owned());
    }

    fn charged(&self, order: &str) -> usize {
        self.charges.lock().unwrap().iter().filter(|charged| *charged == order).count()
    }
}

fn memory() -> Arc<Chaos> {
    Chaos::new(Arc::new(Memory::with_clock(Arc::new(ManualClock::new()))))
}

fn orders(chaos: &Arc<Chaos>) -> IdempotentLayer {
    IdempotentLayer::new("orders", chaos.clone()).key(attribute("po_id"))
}

fn order() -> Push {
    Push::json(&json!({ "amount": "12.50" })).attribute("po_id", "po-1").attempt(1)
}

async fn keyed(State(cards): State<Cards>, lease: Lease) -> Ack {
    cards.charge("po-1", Some(lease.effect_id("charge")));
    Ack
}

async fn unkeyed(State(cards): State<Cards>) -> Ack {
    cards.charge("po-1", None);
    Ack
}

async fn crash_and_retry(app: &Router) -> Option<Outcome> {
    assert_eq!(order().crash_at_end().send(app).await.status, 500);
    order().again().send(app).await.outcome
}

#[tokio::test]
async fn a_vendor_with_idempotency_keys_charges_once() {
    let (cards, chaos) = (Cards::default(), memory());
    let app = Router::new().route("/", post(keyed).layer(orders(&chaos))).with_state(cards.clone());
    assert_eq!(crash_and_retry(&app).await, Some(Outcome::Ran));
    assert_eq!(cards.charged("po-1"), 1);
    assert_eq!(cards.keys.lock().unwrap().values().copied().collect::<Vec<_>>(), [2], "one key, two calls");
    // The second run was recorded.
    assert_eq!(order().send(&app).await.outcome, Some(Outcome::Duplicate));
    assert_eq!(cards.charged("po-1"), 1);
}

#[tokio::test]
async fn a_vendor_without_idempotency_keys_charges_twice() {
    let (cards, chaos) = (Cards::default(), memory());
    let app = Router::new().route("/", post(unkeyed).layer(orders(&chaos))).with_state(cards.clone());
    assert_eq!(crash_and_retry(&app).await, Some(Outcome::Ran));
    assert_eq!(cards.charged("po-1"), 2);
}

#[tokio::test]
async fn at_most_once_does_not_rerun_after_a_crash() {
    let (cards, chaos) = (Cards::default(), memory());
    let layer = orders(&chaos).at_most_once();
    let app = Router::new().route("/", post(unkeyed).layer(layer)).with_state(cards.clone());
    assert_eq!(crash_and_retry(&app).await, Some(Outcome::Lost));
    assert_eq!(cards.charged("po-1"), 1);
}

#[tokio::test]
async fn the_crash_affects_only_the_layers_key() {
    let (cards, chaos) = (Cards::default(), memory());
    let store: Store = chaos.clone().into();
    let handler = move |State(cards): State<Cards>| {
        let store = store.clone();
        async move {
            let inner = cards.clone();
            let charge = async move {
                inner.charge("inner", None);
                Ok(())
            };
            let ran = lock(("inner", "po-1"), &store).run(charge).await;
            // The crashed run has completed the inner key, so this run skips it.
            if ran.is_err() {
                cards.charge("skipped", None);
            }
            Ok::<_, Failure>(Ack)
        }
    };
    let layer = orders(&chaos).serialize(attribute("po_id"));
    let app = Router::new().route("/", post(handler).layer(layer)).with_state(cards.clone());
    assert_eq!(crash_and_retry(&app).await, Some(Outcome::Ran));
    assert_eq!((cards.charged("inner"), cards.charged("skipped")), (1, 1));
}
