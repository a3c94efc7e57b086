//! How idempotency keys work across a redrive.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::{Router, routing::post};
use base64::Engine as _;
use http::HeaderMap;
use pushonce::inbox::{Inbox, RedriveError, Redriven};
use pushonce::key::{KeyRule, attribute, message_id};
use pushonce::store::record::State;
use pushonce::store::{Memory, Page};
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Outcome};
use pushonce_core::execution::DEFAULT_LEASE;
use pushonce_submit::dead_letter::receiver;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualClock, Push};

use crate::dead_letter::fixture::{TOPIC, fake_topic, forwarded, keep, plain, published, rejected_key};
use crate::support::pushed;

/// A dead letter that Pub/Sub has forwarded, with this id.
fn payload(id: &str) -> Delivery {
    let body = include_str!("../../../../tests/payloads/19-dead-letter-forwarded.json")
        .replace("10950000123412341", id);
    Delivery::decode(&HeaderMap::new(), body.into()).unwrap()
}

/// A message fails twice, is forwarded twice, and both dead letters are redriven. Returns the outcomes of both
/// redrives, and how often the handler ran for them.
async fn redriven(rule: KeyRule) -> ([Option<Outcome>; 2], usize) {
    let store = Arc::new(Memory::new());
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    let charge = move || async move {
        if counted.fetch_add(1, Ordering::Relaxed) < 2 { Err(Failure::from("not yet")) } else { Ok(Ack) }
    };
    let layer = IdempotentLayer::new("orders", store.clone()).key(rule);
    let app: Router = Router::new().route("/", post(charge).layer(layer));
    let first = Push::json(&serde_json::json!({ "po": "PO-2026-000417", "qty": 3 }))
        .id("m-1")
        .attribute("po_id", "PO-2026-000417");
    for _ in 0..2 {
        assert_eq!(first.send(&app).await.outcome, Some(Outcome::Failed));
    }

    let letters = Inbox::new(store.clone());
    let (topics, publisher) = fake_topic();
    for id in ["10950000123412341", "10950000123412342"] {
        let received = receiver(store.clone()).keep(&payload(id)).await.unwrap();
        published(letters.redrive(&received.entry().id).to(&publisher, TOPIC).await.unwrap());
    }
    let messages = topics.messages();
    let data = base64::engine::general_purpose::STANDARD
        .decode("eyJwbyI6IlBPLTIwMjYtMDAwNDE3IiwicXR5IjozfQ==")
        .unwrap();
    assert!(messages.iter().all(|message| message.data == data && message.attributes.len() == 4));
    let mut outcomes = [None, None];
    for (at, message) in messages.iter().enumerate() {
        outcomes[at] = pushed(message, &format!("m-{}", at + 2)).send(&app).await.outcome;
    }
    (outcomes, runs.load(Ordering::Relaxed) - 2)
}

#[tokio::test]
async fn a_business_key_catches_the_second_redrive() {
    let outcomes = redriven(attribute("po_id")).await;
    assert_eq!(outcomes, ([Some(Outcome::Ran), Some(Outcome::Duplicate)], 1));
}

#[tokio::test]
async fn each_redrive_has_a_new_message_id() {
    let outcomes = redriven(message_id()).await;
    assert_eq!(outcomes, ([Some(Outcome::Ran), Some(Outcome::Ran)], 2));
}

#[tokio::test]
async fn a_redrive_waits_until_the_rejection_is_recorded() {
    let clock = ManualClock::new();
    let store = Arc::new(Memory::with_clock(Arc::new(clock.clone())));
    let (topics, again) = fake_topic();
    // Before the publish returns, the lease of the rejecting run expires, and an operator tries a redrive.
    let (records, publisher) = (Store::from(&store), again.clone());
    let dead = FakeTopic::calling(async move |_, message| {
        let id = keep(&records, &pushed(&message, "d-1")).await;
        clock.advance(DEFAULT_LEASE);
        let early = plain(records).redrive(&id).to(&publisher, TOPIC).await;
        assert!(matches!(early, Err(RedriveError::Unproven { .. })), "{early:?}");
        Ok(id.into())
    });
    let layer = || {
        let layer = IdempotentLayer::new("orders", store.clone()).key(attribute("po_id"));
        layer.dead_letters(dead.clone(), "projects/p/topics/orders-dead")
    };
    let rejects = || async { Failure::new(DeadLetter::new("no such article")) };
    let first: Router = Router::new().route("/", post(rejects).layer(layer()));
    let push = Push::json(&serde_json::json!({})).id("m-1").attribute("po_id", "po-1");
    let answer = push.send(&first).await;
    assert_eq!((answer.status.as_u16(), answer.outcome), (200, Some(Outcome::DeadLettered)), "{answer:?}");

    let letters = plain(store.clone().into());
    let listed = Inbox::new(store.clone()).letters(&Page::default()).await.unwrap().found;
    let id = &listed[0].as_ref().unwrap().id;
    published(letters.redrive(id).to(&again, TOPIC).await.unwrap());
    let second: Router = Router::new().route("/", post(async || Ack).layer(layer()));
    let outcome = pushed(&topics.messages()[0], "m-2").send(&second).await.outcome;
    assert_eq!((outcome, topics.count()), (Some(Outcome::Ran), 1));
}

#[tokio::test]
async fn a_message_cannot_forge_a_rejected_key() {
    let store: Store = Store::memory();
    let key = rejected_key(&store, "po-1").await;
    let (_, publisher) = fake_topic();
    // Forwarded messages keep the attributes that their publisher chose.
    let claims = |push: Push| {
        push.attribute("pushonce-dead-letter-consumer", "orders")
            .attribute("pushonce-dead-letter-key", "po-1")
    };
    for push in
        [claims(forwarded("d-1")), claims(forwarded("d-2")).attribute("pushonce-source-message-id", "m-2")]
    {
        let id = keep(&store, &push).await;
        let redrive = || plain(store.clone()).redrive(&id);
        let would = redrive().dry_run().to(&publisher, TOPIC).await.unwrap();
        assert!(matches!(would, Redriven::WouldPublish { key: None, .. }), "{would:?}");
        published(redrive().to(&publisher, TOPIC).await.unwrap());
        assert_eq!(store.read(&key).await.unwrap().unwrap().record.state, State::Done);
    }
}
