//! Tests `pushonce push` with a real service.

use axum::Router;
use axum::routing::post;
use functional::local_server::LocalServer;
use pushonce::{Delivery, Failure, IdempotentLayer, Store};
use serde_json::{Value, json};

use crate::command::program::run;

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_delivered_as_often_as_asked() {
    let handler = async |delivery: Delivery| match delivery.json::<Value>() {
        Ok(data) if data == json!({ "id": "po-1" }) && delivery.attribute("region") == Some("eu") => Ok(()),
        _ => Err(Failure::from("not this one")),
    };
    let layer = IdempotentLayer::new("charge", Store::memory()).key("/id");
    let app = Router::new().route("/charge", post(handler).layer(layer));
    let server = LocalServer::start(app).await;
    let url = server.url("/charge");
    let push = |arguments: &[&str]| run(&[&["push", &url], arguments].concat(), b"");

    let twice = push(&[r#"{"id":"po-1"}"#, "--attribute", "region=eu", "--times", "2"]);
    assert_eq!((twice.code, &*twice.out), (0, "200 ran\n204 duplicate\n"), "{}", twice.err);
    let failed = push(&[r#"{"id":"po-2"}"#]);
    assert_eq!(failed.code, 1);
    assert!(failed.out.starts_with("500 failed"), "{}", failed.out);
    let unkeyed = run(&["push", url.trim_start_matches("http://")], b"");
    assert!(unkeyed.out.starts_with("422 unkeyed  "), "the reason is shown: {}", unkeyed.out);
}

#[test]
fn a_service_that_does_not_listen_is_named() {
    // Nothing listens on port 1.
    let ran = run(&["push", "http://127.0.0.1:1/charge", "{}"], b"");
    assert_eq!((ran.code, &*ran.out), (2, ""));
    assert!(ran.err.contains("http://127.0.0.1:1/charge doesn't respond"), "{}", ran.err);
    let deployed = run(&["push", "https://orders.example.com/", "{}"], b"");
    assert!(deployed.err.contains("gcloud pubsub topics publish"), "{}", deployed.err);
}
