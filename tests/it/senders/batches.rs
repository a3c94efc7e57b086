//! Requests with several events.

use std::sync::{Arc, Mutex};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _};
use axum::routing::post;
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::StatusCode;
use pushonce::sender::{EventGrid, SendGrid};
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use super::fixture::{counted, layer, layer_of, of, senders, sent, world};
use crate::fixture::{Runs, send};

#[tokio::test]
async fn each_event_of_a_batch_runs_once() {
    let (world, _clock) = world(0);
    let sender = senders().await.into_iter().find(|(name, _)| *name == "sendgrid").unwrap().1;
    let seen = Arc::<Mutex<Vec<Value>>>::default();
    let handler = {
        let seen = seen.clone();
        async move |Json(event): Json<Value>| seen.lock().unwrap().push(event)
    };
    let app = Router::new().route("/", post(handler).layer(layer(&world, "mail", &sender)));
    assert_eq!(sent(&app, "sendgrid-1").await.result(), (200, "ran"));
    assert_eq!(seen.lock().unwrap().len(), 2);
    assert!(seen.lock().unwrap().iter().all(|event| event["sg_event_id"].is_string()));
    assert_eq!(sent(&app, "sendgrid-2-retry").await.result(), (204, "duplicate"));
    assert_eq!(seen.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_batch_comes_again_until_all_of_it_is_done() {
    let runs = Arc::<Mutex<Vec<u64>>>::default();
    let handler = {
        let runs = runs.clone();
        async move |Json(event): Json<Value>| {
            let id: u64 = event["id"].as_str().unwrap().parse().unwrap();
            let mut runs = runs.lock().unwrap();
            runs.push(id);
            let fails = id == 7 && runs.iter().filter(|run| **run == 7).count() == 1;
            if fails { StatusCode::BAD_REQUEST } else { StatusCode::OK }
        }
    };
    let app = Router::new().route("/", post(handler).layer(layer_of("grid", EventGrid::new())));
    let events: Vec<_> = (0..40).map(|id| json!({ "id": id.to_string(), "topic": "orders" })).collect();
    let batch = || of(Push::json(Value::from(events.clone()).to_string()));
    // Event Grid would drop the whole batch after a 400.
    assert_eq!(send(&app, batch()).await.result(), (500, "failed"));
    assert!(send(&app, batch()).await.status < 300);
    assert_eq!(send(&app, batch()).await.status, 204);
    let mut ran = std::mem::take(&mut *runs.lock().unwrap());
    ran.sort_unstable();
    let mut expected: Vec<_> = (0..40).chain([7]).collect();
    expected.sort_unstable();
    assert_eq!(ran, expected);
}

#[tokio::test]
async fn an_event_of_sendgrid_without_an_id_runs_once() {
    let (pair, runs) = (EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).unwrap(), Runs::default());
    let app = counted(
        &runs,
        world(0).0.layer().sender(SendGrid::public_key(BASE64_STANDARD.encode(pair.public_key()))),
    );
    let body = r#"[{"sg_event_id":"b"},{"event":"unsubscribe"},{"event":"bounce"}]"#;
    let signature = pair.sign(&SystemRandom::new(), format!("1{body}").as_bytes()).unwrap();
    let batch = Push::json(body)
        .header("x-twilio-email-event-webhook-timestamp", "1")
        .header("x-twilio-email-event-webhook-signature", BASE64_STANDARD.encode(signature));
    for status in [200, 204] {
        assert_eq!((send(&app, of(batch.clone())).await.status, runs.count()), (status, 3));
    }
}

#[tokio::test]
async fn an_empty_batch_is_done() {
    let app = Router::new().route("/", post(async || ()).layer(layer_of("grid", EventGrid::new())));
    assert_eq!(send(&app, of(Push::json("[]"))).await.status, 200);
}

#[tokio::test]
async fn a_batch_runs_behind_a_concurrency_limit() {
    let limit = tower::limit::ConcurrencyLimitLayer::new(1);
    let route = post(async || ()).layer((layer_of("grid", EventGrid::new()), limit));
    let app = Router::new().route("/", route);
    let events: Vec<_> = (0..3).map(|id| json!({ "id": id.to_string(), "topic": "orders" })).collect();
    assert_eq!(send(&app, of(Push::json(Value::from(events).to_string()))).await.status, 200);
}

#[tokio::test]
async fn a_batch_of_nonsense_is_refused_as_a_whole() {
    let app = Router::new().route("/", post(async || ()).layer(layer_of("grid", EventGrid::new())));
    let zeros = format!("[{}0]", "0,".repeat(10_000));
    assert_eq!(send(&app, of(Push::json(zeros))).await.result(), (500, "refused"));
}
