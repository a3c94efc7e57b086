//! Events that are put into a queue before they are handled.

use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use pushonce::key::attribute;
use pushonce::sender::{EventarcAdvanced, GitHub, enqueue};
use pushonce::{Delivery, IdempotentLayer};
use pushonce_testing::support::fake_topic::FakeTopic;

use super::fixture::{GITHUB, changed, counted, forge, sent, world};
use crate::fixture::{Runs, send};

fn door(topic: &Arc<FakeTopic>) -> Router {
    let queue = enqueue(GitHub::secret(GITHUB), topic.clone(), "projects/p/topics/github");
    Router::new().route("/", post(queue))
}

#[tokio::test]
async fn an_event_that_comes_twice_runs_once_behind_the_queue() {
    let (topic, (world, _clock)) = (FakeTopic::new(), world(0));
    let door = door(&topic);
    assert_eq!(sent(&door, "github-1").await.status, 200);
    assert_eq!(sent(&door, "github-2-redelivery").await.status, 200);

    let runs = Runs::default();
    let counted = runs.clone();
    let handler = async move |event: Delivery| {
        counted.add();
        assert_eq!(event.attribute("x-github-event"), Some("push"));
        assert!(event.json::<serde_json::Value>().unwrap()["ref"].is_string());
    };
    let layer = IdempotentLayer::new("build", world.store.clone());
    let worker = Router::new().route("/", post(handler).layer(layer));
    let pushes = topic.take();
    assert_eq!(pushes.len(), 2);
    for push in pushes {
        assert!(!format!("{push:?}").contains("signature"));
        assert!(push.send(&worker).await.acked());
    }
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn nothing_is_acked_before_the_queue_has_it() {
    let topic = FakeTopic::new();
    topic.down(true);
    assert_eq!(sent(&door(&topic), "github-1").await.status, 503);
    topic.down(false);
    assert_eq!(send(&door(&topic), changed("github-1", forge)).await.status, 401);
    assert!(topic.take().is_empty());
}

#[tokio::test]
async fn an_attribute_can_be_the_key() {
    let (world, _clock) = world(0);
    let sender: Arc<dyn pushonce::sender::Sender> = Arc::new(GitHub::secret(GITHUB));
    let layer = super::fixture::layer(&world, "github", &sender).key(attribute("X-GitHub-Event"));
    let app = counted(&Runs::default(), layer);
    assert_eq!(sent(&app, "github-1").await.outcome(), "ran");
    assert!(world.record(("github", "push")).await.is_some());
}

#[tokio::test]
async fn a_cloud_event_keeps_its_id_and_type() {
    let topic = FakeTopic::new();
    let queue = enqueue(EventarcAdvanced, topic.clone(), "projects/p/topics/events");
    let door = Router::new().route("/", post(queue));
    assert_eq!(sent(&door, "eventarc-advanced-1").await.status, 200);
    assert_eq!(sent(&door, "eventarc-advanced-2-retry").await.status, 200);
    let (world, _clock) = world(0);
    let worker = Router::new().route(
        "/",
        post(async |event: Delivery| {
            assert_eq!(event.attribute("ce-type"), Some("example.kestrel.order.paid"));
        })
        .layer(world.layer()),
    );
    let mut outcomes = Vec::new();
    for push in topic.take() {
        outcomes.push(push.send(&worker).await.outcome.unwrap().name());
    }
    assert_eq!(outcomes, ["ran", "duplicate"]);
    let unnamed = changed("eventarc-advanced-1", |push| drop(push.headers.remove("ce-id")));
    assert_eq!(send(&door, unnamed).await.status, 500, "an event without an id");
}
