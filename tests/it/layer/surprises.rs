//! The warnings about an ordering key and a fallback, and `Metadata`.

use axum::Router;
use axum::routing::post;
use pushonce::key::{json_pointer, message_id};
use pushonce::{Failure, Metadata, PubSub, RetryAfter};
use pushonce_testing::support::log::Log;
use pushonce_testing::{ManualTimer, Push};
use serde_json::json;

use crate::fixture::{SECOND, World, app, mentions};

#[tokio::test]
async fn an_ack_that_undoes_an_ordering_key_is_logged_once() {
    let (log, _guard) = Log::capture();
    let app = app(post(async || Failure::new(RetryAfter::new(SECOND))), World::new().layer().timers());
    let _timer = ManualTimer::new(&app);
    let ordered = || Push::empty().ordering_key("wallet-7");
    for (push, warnings) in [(Push::empty(), 0), (ordered(), 1), (ordered(), 1)] {
        assert_eq!((push.send(&app).await.status.as_u16(), mentions(&log, "ordering key")), (202, warnings));
    }
}

#[tokio::test]
async fn a_rule_that_always_falls_back_is_logged_once() {
    let rule = || json_pointer("/shop").or(message_id());
    for (first, warnings) in [(json!({ "shop": 1 }), 0), (json!({}), 1)] {
        for layer in [World::new().layer().key(rule()), World::new().layer().serialize(rule())] {
            let ((log, _guard), app) = (Log::capture(), app(post(async || ()), layer));
            Push::json(&first).send(&app).await;
            for _ in 0..30 {
                Push::json(&json!({ "shop_id": "a secret" })).send(&app).await;
            }
            assert_eq!(
                ["its fallback", "shop_id", "a secret"].map(|it| mentions(&log, it)),
                [warnings, warnings, 0]
            );
        }
    }
}

#[tokio::test]
async fn metadata_is_extracted_beside_the_data() {
    let handler = async |message: Metadata, PubSub(name): PubSub<String>| {
        let (kind, id) = (message.attribute("eventType").unwrap(), message.message_id().unwrap());
        format!("{kind} {id} {} {name}", message.publish_time().unwrap().date_naive())
    };
    let push = Push::json("a.csv").id("7").attribute("eventType", "OBJECT_DELETE");
    for push in [push.clone(), push.clone().unwrapped(), push.clone().eventarc()] {
        let answer = push.send(&app(post(handler), World::new().layer())).await;
        assert_eq!(answer.body, "OBJECT_DELETE 7 2026-01-01 a.csv");
    }
    assert_eq!(push.send(&Router::new().route("/", post(handler))).await.status, 500);
}

#[tokio::test]
async fn metadata_has_the_attributes_of_a_cloud_event() {
    let handler =
        async |event: Metadata| format!("{:?}", ["ce-type", "subject"].map(|name| event.attribute(name)));
    let push = Push::json(&json!({})).cloud_event("finalized").header("ce-subject", "a.csv");
    assert_eq!(
        push.send(&app(post(handler), World::new().layer())).await.body,
        r#"[Some("finalized"), Some("a.csv")]"#
    );
}
