//! Key rules that read the path, a header, the query or a form.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::key::{KeyRule, attribute, form_field, header, message_id, path_param, query_param};
use pushonce::sender::{self, EventGrid, IdempotencyKey, enqueue, enqueue_with_attributes};
use pushonce::{IdempotentLayer, Lease, Store};
use pushonce_core::key::spaces::Space;
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::log::Log;
use serde_json::json;

use crate::fixture::{World, http, mentions, send};

const ORDER: &str = r#"{"id":1}"#;
const TOPIC: &str = "projects/p/topics/t";

/// A route under `/t/{tenant}` that responds with its key.
fn tenants(layer: IdempotentLayer) -> Router {
    let route = post(async |lease: Lease| lease.key().text().to_owned()).layer(layer);
    Router::new().nest("/t/{tenant}", Router::new().route("/orders", route))
}

async fn order(app: &Router, tenant: &str) -> u16 {
    send(app, http(&format!("POST /t/{tenant}/orders"), &[], ORDER)).await.status
}

#[tokio::test]
async fn tenants_in_a_nested_path_stay_apart() {
    let (log, _guard) = Log::capture();
    let app = tenants(IdempotentLayer::new("apart", Store::memory()).key(path_param("tenant").and("/id")));
    for (tenant, status) in [("a", 200), ("b", 200), ("a", 204), ("b", 204), ("%61", 204), ("%ff", 422)] {
        assert_eq!(order(&app, tenant).await, status, "{tenant}");
    }
    assert_eq!(mentions(&log, "path_param(..)"), 0);
}

#[tokio::test]
async fn a_router_that_is_nested_twice_is_reported() {
    let (log, _guard) = Log::capture();
    let layer = IdempotentLayer::new("twice", Store::memory()).key("/id");
    let orders = Router::new().route("/orders", post(async || ()).layer(layer));
    let app = Router::new().nest("/t/a", orders.clone()).nest("/t/b", orders);
    assert_eq!((order(&app, "a").await, order(&app, "b").await), (200, 204));
    assert_eq!(mentions(&log, "a request to another path has used its key"), 1);
}

#[tokio::test]
async fn a_value_is_decoded_and_must_be_unambiguous() {
    let multipart = [("content-type", "multipart/form-data; boundary=\"b\"")];
    let upload = "--b\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a;name=id\"\r\n\r\nfile\r\n\
                  --b\r\ncontent-disposition: form-data; name=\"id\"\r\n\r\n7\r\n--b--\r\n";
    for (rule, query, headers, body, expected) in [
        (header("X-Id"), "", &[("x-id", "7")][..], "", Ok("7")),
        (header("x-id"), "", &[("x-id", "7"), ("x-id", "8")], "", Err(r#"header("x-id")"#)),
        (query_param("a b"), "x=1&a+b=%C3%A4+%2B", &[], "", Ok("ä +")),
        (query_param("id"), "id=1&id=1", &[], "", Ok("1")),
        (query_param("id"), "id=1&id=2", &[], "", Err("query_param")),
        (query_param("id"), "id=%ff", &[], "", Err("query_param")),
        (query_param("id"), "id=+", &[], "", Err("query_param")),
        (form_field("Sid"), "Sid=0", &[], "Status=sent&Sid=SM1", Ok("SM1")),
        (form_field("id"), "", &[], r#"{"url":"?a&id=1&"}"#, Err("form_field")),
        (form_field("id"), "", &multipart, upload, Ok("7")),
        (form_field("f"), "", &multipart, upload, Err("form_field")),
        (header("x-id").or(query_param("id")).and("/id").scope("s"), "id=q", &[], ORDER, Ok("1.s|1.q|1.1")),
        (path_param("tenant").and("/po"), "", &[], ORDER, Err(r#"key: json_pointer("/po") finds"#)),
    ] {
        let app = tenants(World::new().layer().key(rule.clone()));
        let response = send(&app, http(&format!("POST /t/a/orders?{query}"), headers, body)).await;
        match expected {
            Ok(key) => assert_eq!((response.status, response.text()), (200, key), "{rule:?}"),
            Err(part) => {
                assert!(response.status == 422 && response.text().contains(part), "{rule:?}: {response:?}");
            }
        }
    }
}

#[tokio::test]
async fn each_event_of_a_batch_gets_the_tenant_for_its_key_and_entity() {
    let world = World::new();
    let layer = world.layer().sender(EventGrid::new()).key(path_param("tenant").and("/id"));
    let app = tenants(layer.serialize(query_param("shop")));
    for tenant in ["a", "b"] {
        let batch = http(&format!("POST /t/{tenant}/orders?shop=s"), &[], r#"[{"id":1},{"id":2}]"#);
        assert_eq!(send(&app, batch).await.status, 200);
        for id in [1, 2] {
            assert!(world.state(&format!("1.{tenant}|1.{id}")).await.is_some());
        }
    }
    assert!(world.record(Space::Entities.key("6.orders|1.s").unwrap()).await.is_some());
}

#[tokio::test]
async fn callers_stay_apart_under_a_request_rule() {
    let callers = IdempotencyKey::of(|head| Some(head.headers["x-account"].to_str().ok()?.to_owned()));
    let app = tenants(World::new().layer().sender(callers).key(query_param("id")));
    for (caller, outcome) in [("a", "ran"), ("b", "ran"), ("a", "duplicate")] {
        let response = send(&app, http("POST /t/x/orders?id=1", &[("x-account", caller)], "")).await;
        assert_eq!((response.outcome(), response.text()), (outcome, &*format!("5.owner|1.{caller}|1.1")));
    }
}

#[tokio::test]
async fn a_tenant_reaches_the_worker_as_an_attribute() {
    let (topic, (log, _guard)) = (FakeTopic::new(), Log::capture());
    let queue = enqueue_with_attributes(
        sender::header("x-id"),
        topic.clone(),
        TOPIC,
        [("tenant", path_param("tenant"))],
    );
    let lossy = enqueue(sender::header("x-id"), FakeTopic::new(), TOPIC);
    let door = Router::new().route("/{tenant}", post(queue)).route("/lossy/{tenant}", post(lossy));
    for (path, status) in [("a", 200), ("b", 200), ("a", 200), ("%20", 422), ("lossy/a", 200)] {
        assert_eq!(send(&door, http(&format!("POST /{path}"), &[("x-id", "1")], ORDER)).await.status, status);
    }
    assert_eq!(mentions(&log, "enqueue_with_attributes"), 1);
    let worker = tenants(World::new().layer().key(attribute("tenant").and(message_id())));
    let mut keys = Vec::new();
    for push in topic.take() {
        keys.push(push.path("/t/worker/orders").send(&worker).await.text());
    }
    assert_eq!(keys, ["1.a|1.1", "1.b|1.1", ""]);
}

#[test]
fn rules_that_cannot_work_fail_startup() {
    let layer = || World::new().layer();
    let sliced = || layer().slices(Duration::from_secs(60), FakeTopic::new(), TOPIC);
    for (layer, cause) in [
        (layer().key(header("x tenant")), "HTTP header"),
        (layer().key(header("Authorization")), "credential"),
        (layer().key(path_param("{tenant}")), "path parameter"),
        (layer().serialize(form_field(" ")), "blank"),
        (sliced().key(message_id().or(path_param("tenant").into())), "next slice"),
        (sliced().serialize(header("x-tenant")), "next slice"),
        (sliced().guard_methods([http::Method::PUT]), "next slice"),
    ] {
        let error = layer.check().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn the_argument_of_and_is_inferred() {
    let rule = KeyRule::from("/a").and("/b".into()).or(Default::default());
    World::new().layer().key(rule).check().unwrap();
}

#[tokio::test]
async fn a_replaced_rule_is_reported_once() {
    // Built before the log starts, as with `serve`.
    let app = tenants(World::new().layer().key(path_param("tenant")).key("/id"));
    let (log, _guard) = Log::capture();
    assert_eq!((order(&app, "a").await, order(&app, "a").await), (200, 204));
    assert_eq!(mentions(&log, "`.key(..)` was called twice"), 1);
}

#[tokio::test]
async fn the_key_of_a_slice_is_ignored_without_slices() {
    let push =
        Push::json(&json!({ "id": "child" })).attribute("pushonce-key", "orders:parent").path("/t/a/orders");
    assert_eq!(push.send(&tenants(World::new().layer().key("/id"))).await.text(), "child");
}
