//! `Lease::publish` is a step whose event the next handler deduplicates.

use axum::routing::post;
use pushonce::publish::Topic;
use pushonce::{Ack, IdempotentLayer, Lease};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;

use crate::fixture::{Runs, World, app, message, send, wrapped};

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

#[tokio::test]
async fn an_event_that_is_published_twice_runs_once_downstream() {
    let (world, sent, runs) = (World::new(), FakeTopic::new(), Runs::default());
    let topic = Topic::new(sent.clone(), "projects/p/topics/t").unwrap();
    let handler = async move |lease: Lease| -> pushonce::Result {
        lease.publish("announce", topic.ordered("o1"), &json!({ "order": 1 })).await?;
        lease.publish("audit", &topic, "text").await?;
        if runs.add() == 0 { Err("later".into()) } else { Ok(Ack) }
    };
    let first = app(post(handler), world.layer());
    for (forgets, expected) in [(false, 500), (true, 200), (false, 200)] {
        let mut request = wrapped(&json!({ "messageId": "m" }));
        request.headers_mut().insert("traceparent", TRACE.parse().unwrap());
        assert_eq!(send(&first, request).await.status, expected);
        if forgets {
            world.forget("m");
        }
    }
    let sent = sent.messages();
    assert!(sent.len() == 4 && sent[..2] == sent[2..], "{sent:?}");
    assert_eq!((&sent[0].data[..], sent[0].ordering_key.as_deref()), (&br#"{"order":1}"#[..], Some("o1")));
    assert_eq!((&*sent[1].attributes["googclient_traceparent"], &sent[1].ordering_key), (TRACE, &None));

    let next = app(post(async || ()), IdempotentLayer::new("next", world.store.clone()));
    for (index, (event, expected)) in sent.iter().zip(["ran", "ran", "duplicate", "duplicate"]).enumerate() {
        let push = json!({ "messageId": index.to_string(), "attributes": event.attributes });
        assert_eq!(message(&next, &push).await.outcome(), expected);
    }
}

#[tokio::test]
async fn an_unsealed_event_id_with_another_payload_is_listed() {
    let (log, _guard) = pushonce_testing::support::log::Log::capture();
    let next = app(post(async || ()), World::new().layer());
    for (id, data, warnings) in [("1", "YQ==", 0), ("2", "YQ==", 0), ("3", "Yg==", 1)] {
        message(
            &next,
            &json!({ "messageId": id, "data": data, "attributes": { "pushonce-event-id": "a".repeat(64) } }),
        )
        .await;
        assert_eq!(crate::fixture::mentions(&log, "another event has used its key"), warnings, "{id}");
    }
}
