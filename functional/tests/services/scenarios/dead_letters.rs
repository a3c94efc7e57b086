//! Checks that a dead letter from a handler looks like one from Pub/Sub itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use functional::local_server;
use functional::wait::DEADLINE;
use http::StatusCode;
use pushonce::publish::Publisher;
use pushonce::store::record::{Progress, State};
use pushonce::{DeadLetter, Failure, IdempotentLayer};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::Value;

use crate::scenarios::pubsub::{Message, PubSub, Push};
use crate::scenarios::stage::{Stage, key, scenarios};

scenarios! {
    on one:
        a_handlers_dead_letter_looks_like_pubsubs_own
}

/// Publishes to the emulator over its REST interface.
fn over_rest(pubsub: PubSub) -> Arc<dyn Publisher> {
    FakeTopic::calling(async move |topic, message| {
        let mut sent = Message::new(&message.data);
        sent = message.attributes.iter().fold(sent, |sent, (name, value)| sent.attribute(name, value));
        sent = message.ordering_key.iter().fold(sent, |sent, key| sent.ordering_key(key));
        Ok(pubsub.publish(&topic, sent).await.into())
    })
}

/// Serves two routes until the test ends: one handler rejects the message, the other fails every time.
async fn serve(stage: &Stage) -> String {
    let publisher = over_rest(stage.pubsub.clone());
    let layer = IdempotentLayer::new("messages", stage.store.clone()).dead_letters(publisher, "dead");
    let rejects = post(async || Failure::new(DeadLetter::new("no such order"))).layer(layer);
    let app = Router::new()
        .route("/rejects", rejects)
        .route("/fails", post(async || StatusCode::INTERNAL_SERVER_ERROR));
    format!("http://{}", local_server::serve(app).await)
}

async fn a_handlers_dead_letter_looks_like_pubsubs_own(stage: &Stage) {
    let url = serve(stage).await;
    for topic in ["orders", "dead"] {
        stage.pubsub.topic(topic).await;
    }
    stage.pubsub.pull_from("dead-pull", "dead").await;
    // Both routes get the same message. It has no ordering key, because the emulator doesn't push ordering keys.
    for (subscription, path) in [("by-policy", "/fails"), ("by-handler", "/rejects")] {
        let options = Push::new().dead_letter("dead", 5);
        stage.subscribe(subscription, "orders", &format!("{url}{path}"), options).await;
    }
    let message = Message::new(b"\xff order").attribute("po_id", "po-1");
    let id = stage.pubsub.publish("orders", message).await;

    let one = stage.pubsub.pull("dead-pull", DEADLINE).await;
    let other = stage.pubsub.pull("dead-pull", DEADLINE).await;
    let of_handler = |letter: &Value| letter["attributes"].get("pushonce-dead-letter-reason").is_some();
    let (handlers, policys) = if of_handler(&one) { (one, other) } else { (other, one) };
    assert!(!of_handler(&policys), "{policys}");
    assert_eq!(handlers["data"], policys["data"]);
    assert!(handlers["data"].is_string(), "{handlers}");
    let (mut ours, mut theirs) = (attributes(&handlers), attributes(&policys));
    for (name, value) in [
        ("pushonce-dead-letter-reason", "no such order"),
        ("pushonce-dead-letter-consumer", "messages"),
        ("pushonce-dead-letter-key", &id),
        ("pushonce-source-message-id", &id),
    ] {
        assert_eq!(ours.remove(name).as_deref(), Some(value), "{name}");
    }
    for (name, of_ours, of_theirs) in [
        ("CloudPubSubDeadLetterSourceDeliveryCount", "1".to_owned(), "5".to_owned()),
        (
            "CloudPubSubDeadLetterSourceSubscription",
            stage.pubsub.name("by-handler"),
            stage.pubsub.name("by-policy"),
        ),
    ] {
        assert_eq!(ours.remove(name), Some(of_ours), "{name}");
        assert_eq!(theirs.remove(name), Some(of_theirs), "{name}");
    }
    // The library writes the zone as `+00:00`, as Pub/Sub does, but the emulator writes `Z`. Both name the same time.
    let name = "CloudPubSubDeadLetterSourceTopicPublishTime";
    let (ours_at, theirs_at) = (ours.remove(name).expect(name), theirs.remove(name).expect(name));
    assert_eq!(ours_at.replace("+00:00", "Z"), theirs_at);
    // Everything else must be equal.
    assert_eq!(ours, theirs);
    let record = stage.await_state(&key("messages", &id), State::Done).await.record;
    assert_eq!(record.receipt.map(|receipt| receipt.progress), Some(Progress::Rejected));
}

fn attributes(message: &Value) -> BTreeMap<String, String> {
    serde_json::from_value(message["attributes"].clone()).expect("every attribute is a string")
}
