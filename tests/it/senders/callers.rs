//! Callers never share a key or see each other's data, whatever the key rule.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use http::{HeaderMap, Request, StatusCode};
use pushonce::key::{IntoKey, KeyRule, attribute, json_pointer, key_fn, message_id};
use pushonce::sender::{IdempotencyKey, enqueue};
use pushonce::store::Force;
use pushonce::{Ack, IdempotentLayer, Lease, Store};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;

use super::fixture::{counted, world};
use crate::fixture::{Runs, send};

fn accounts() -> IdempotencyKey {
    IdempotencyKey::of(|head| Some(head.headers.get("x-account")?.to_str().ok()?.to_owned()))
}

fn api(store: impl Into<Store>, sender: IdempotencyKey, rule: KeyRule) -> Router {
    let receipt = async |headers: HeaderMap| match headers["x-account"].to_str().unwrap() {
        "failing" => Err(StatusCode::BAD_GATEWAY),
        account => Ok(format!("receipt of {account}")),
    };
    Router::new().route("/", post(receipt).layer(IdempotentLayer::new("api", store).sender(sender).key(rule)))
}

/// Returns the status, the outcome and the body.
async fn order(app: &Router, account: &str, body: &'static str) -> String {
    let request = Request::post("/").header("x-account", account).header("idempotency-key", "private");
    let response = send(app, request.body(body.into()).unwrap()).await;
    format!("{} {} {}", response.status, response.result().1, String::from_utf8_lossy(&response.body))
}

const ORDER: &str = r#"{"id":1}"#;

#[tokio::test]
async fn each_caller_gets_its_own_response_under_every_rule() {
    let id = || json_pointer("/id");
    for rule in [
        id(),
        id().scope("s"),
        id().or(message_id()),
        id().and(message_id()),
        json_pointer("/none").or(message_id()),
        json_pointer("/none").and(message_id()).or(id()),
        key_fn(|_| Ok(Some("same".to_owned()))),
    ] {
        let app = api(Store::memory(), accounts(), rule.clone());
        for outcome in ["ran", "duplicate"] {
            for account in ["a", "b"] {
                assert_eq!(
                    order(&app, account, ORDER).await,
                    format!("200 {outcome} receipt of {account}"),
                    "{rule:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_key_that_has_the_caller_already_is_unchanged() {
    let store = Store::memory();
    order(&api(&store, accounts(), message_id().or(json_pointer("/id"))), "a", ORDER).await;
    let key = ("api", "1.a|6.POST /|7.private").into_key().unwrap();
    assert!(store.inspect(&key).await.unwrap().is_some());
}

#[tokio::test]
async fn a_live_record_without_a_caller_gives_409_until_it_expires() {
    for first in ["a", "failing"] {
        let (world, clock) = world(0);
        order(&api(world.store.clone(), IdempotencyKey::of_anyone(), "/id".into()), first, ORDER).await;
        let app = api(world.store.clone(), accounts(), "/id".into());
        for account in [first, "b"] {
            let response = order(&app, account, ORDER).await;
            assert!(response.starts_with("409 conflict") && !response.contains("receipt"), "{response}");
        }
        clock.advance(Duration::from_secs(8 * 24 * 3600));
        assert_eq!(order(&app, "b", ORDER).await, "200 ran receipt of b");
    }
}

#[tokio::test]
async fn a_reset_frees_a_record_without_a_caller() {
    let store = Store::memory();
    order(&api(&store, IdempotencyKey::of_anyone(), "/id".into()), "a", ORDER).await;
    let _ = store.reset(&("api", "1").into_key().unwrap(), Force::No).await.unwrap();
    assert_eq!(order(&api(&store, accounts(), "/id".into()), "b", ORDER).await, "200 ran receipt of b");
}

#[tokio::test]
async fn a_conflict_does_not_name_the_other_request() {
    let app = api(Store::memory(), IdempotencyKey::of_anyone(), "/id".into());
    order(&app, "a", ORDER).await;
    let response = order(&app, "b", r#"{"id":1,"more":2}"#).await;
    assert!(response.starts_with("422 conflict") && !response.contains("private"), "{response}");
}

#[tokio::test]
async fn callers_stay_apart_behind_a_queue() {
    let (topic, runs) = (FakeTopic::new(), Runs::default());
    let door = Router::new().route("/", post(enqueue(accounts(), topic.clone(), "projects/p/topics/t")));
    for account in ["a", "b", "a", "b"] {
        order(&door, account, ORDER).await;
    }
    let worker = counted(&runs, IdempotentLayer::new("api", Store::memory()).key("/id"));
    for push in topic.take() {
        assert!(push.send(&worker).await.acked());
    }
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn a_caller_cannot_probe_the_keys_of_another() {
    let app = api(Store::memory(), accounts(), "/id".into());
    order(&app, "a", ORDER).await;
    assert_eq!(order(&app, "b", r#"{"id":"5.owner|1.a|1.1"}"#).await, "200 ran receipt of b");
}

#[tokio::test]
async fn work_that_began_without_a_tenant_resumes_and_never_repeats() {
    let ((world, _clock), charges, runs) = (world(0), Runs::default(), Runs::default());
    let counter = charges.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        lease.run_step("charge", async |_| Ok::<_, std::convert::Infallible>(counter.add())).await?;
        runs.add();
        if runs.count() == 1 { Err("the email failed".into()) } else { Ok(Ack) }
    };
    let layer = IdempotentLayer::new("tasks", world.store.clone()).key(attribute("order"));
    let app = Router::new().route("/", post(handler).layer(layer));
    for (id, scope, year, status) in [
        ("1", "global", 2026, 500),
        ("2", "b@global", 2027, 409),
        ("1", "a@global", 2026, 200),
        ("2", "b@global", 2027, 204),
        ("1", "a@global", 2026, 204),
    ] {
        let (attributes, time) =
            (json!({ "order": "7", "task-scope": scope }), format!("{year}-01-01T00:00:00Z"));
        let push = json!({ "message": { "messageId": id, "publishTime": time, "attributes": attributes } });
        assert_eq!(
            send(&app, Request::post("/").body(push.to_string().into()).unwrap()).await.status,
            status,
            "{scope}"
        );
    }
    assert_eq!(charges.count(), 1);
}
