//! Large, slow and broken bodies of requests and answers.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pushonce::key::json_pointer;
use pushonce::store::record::{Ended, State};
use pushonce::{Delivery, PubSub};
use serde_json::{Value, json};
use tracing::Level;

use crate::fixture::{Runs, World, app, assert_outcome, file, message, posted, push, send, with_data};
use crate::layer::process;
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn a_body_over_the_limit_is_answered_413() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[200]), world.layer().body_limit(1000));
    let sized = Body::from(vec![b' '; 1001]);
    let streamed = Body::from_stream(stream::iter((0..11).map(|_| Ok::<_, io::Error>(vec![b' '; 100]))));
    for body in [sized, streamed] {
        assert_eq!(send(&app, posted(body)).await.result(), (413, "refused"));
        let line = assert_outcome(&log, "refused", Level::ERROR);
        let error = line.field("error");
        assert!(
            error.contains("`body_limit` is 1000") && error.contains("1001") | error.contains("1100"),
            "{error}"
        );
    }
    assert_eq!((runs.count(), world.memory.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_is_answered_408() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let app = app(Runs::default().answering(&[200]), world.layer());
    let slow = stream::iter([Ok::<_, io::Error>("{")]).chain(stream::pending());
    let began = tokio::time::Instant::now();
    assert_eq!(send(&app, posted(Body::from_stream(slow))).await.result(), (408, "refused"));
    assert_eq!(began.elapsed().as_secs(), 30);
    assert_eq!(log.outcome().level, Level::ERROR);
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_without_a_layer_is_answered_408() {
    let app = Router::new().route("/", post(async |_: Delivery| ()));
    let slow = stream::iter([Ok::<_, io::Error>("{")]).chain(stream::pending());
    assert_eq!(send(&app, posted(Body::from_stream(slow))).await.status, 408);
}

#[test]
fn unfinished_bodies_do_not_block_others() {
    process::alone("layer::bodies::unfinished_bodies_do_not_block_others", &[], async {
        let world = World::new();
        let layer = world.layer().body_limit(1_000_000).body_budget(4_000_000);
        let app = app(Runs::default().answering(&[200]), layer);
        let hoarded = (0..12).map(|_| {
            let most = stream::iter([Ok::<_, io::Error>(vec![b' '; 999_999])]);
            let (app, body) = (app.clone(), Body::from_stream(most.chain(stream::pending())));
            tokio::spawn(async move { send(&app, posted(body)).await.status })
        });
        let hoarded: Vec<_> = hoarded.collect();
        tokio::task::yield_now().await;
        // The body of a good push waits for room, and is not refused.
        let large = format!(r#"{{"message":{{"messageId":"m"}}}}{}"#, " ".repeat(900_000));
        assert_eq!(send(&app, posted(large)).await.result(), (200, "ran"));
        for hoarded in hoarded {
            assert!([408, 503].contains(&hoarded.await.unwrap()));
        }
    });
}

#[tokio::test]
async fn an_invalid_body_is_answered_400_and_not_logged() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let app = app(runs.answering(&[200]), world.layer());
    let broken = stream::iter([Ok("{\"message\":{\"secret\":"), Err(io::Error::other("reset"))]);
    let bodies = [
        Body::from_stream(broken),
        Body::empty(),
        "[]".into(),
        "{\"message\":{\"secret\":".into(),
        "{\"message\":\"secret\"}".into(),
        "{\"message\":{\"data\":\"c2VjcmV0\"}}".into(),
    ];
    for body in bodies {
        let answer = send(&app, posted(body)).await;
        assert_eq!(answer.result(), (400, "refused"));
        let line = assert_outcome(&log, "refused", Level::ERROR);
        assert!(!line.field("error").is_empty());
        assert!(!format!("{line:?}{answer:?}").contains("secret"), "{line:?}{answer:?}");
    }
    assert_eq!((runs.count(), world.memory.len()), (0, 0));
}

#[tokio::test]
async fn every_kind_of_handler_can_read_10_mb() {
    let text = "x".repeat(10_000_000 - 2);
    let data = format!("\"{text}\"");
    let body = json!({ "message": with_data("m", &data) }).to_string();
    let length = body.len();
    let handlers = [
        post(async move |body: Bytes| assert_eq!(body.len(), length)),
        post(async move |Json(body): Json<Value>| assert_eq!(body["message"]["messageId"], "m")),
        post(async move |PubSub(text): PubSub<String>| assert_eq!(text.len(), 10_000_000 - 2)),
        post(async move |delivery: Delivery| assert_eq!(delivery.data().unwrap().len(), 10_000_000)),
    ];
    for handler in handlers {
        let world = World::new();
        assert_eq!(send(&app(handler, world.layer()), posted(body.clone())).await.result(), (200, "ran"));
    }
    let bare = Router::new()
        .route("/", post(async |PubSub(text): PubSub<String>| assert_eq!(text.len(), 10_000_000 - 2)));
    assert_eq!(send(&bare, posted(body)).await.status, 200);
}

#[tokio::test]
async fn axums_json_accepts_a_push_without_a_content_type() {
    let handler = || post(async |Json(order): Json<Value>| assert_eq!(order["status"], "SHIPPED"));
    let world = World::new();
    let unwrapped = app(handler(), world.layer());
    assert_eq!(send(&unwrapped, file("14-unwrapped-no-content-type.http")).await.result(), (200, "ran"));
    // An unwrapped push without metadata.
    let bare = app(handler(), world.layer().key(json_pointer("/po")));
    let body = r#"{"po":"PO-1","status":"SHIPPED"}"#;
    let request = http::Request::post("/").body(body.into()).unwrap();
    assert_eq!(send(&bare, request).await.result(), (200, "ran"));
}

#[tokio::test]
async fn the_handler_sees_the_bytes_that_were_sent() {
    let world = World::new();
    let sent: Arc<str> = format!(
        "\n {{\"extra\": 1, \"message\": {{\"messageId\":\"m\",\"data\":\"{}\"}}}} ",
        BASE64_STANDARD.encode([0, 255, 254])
    )
    .into();
    let handler = post({
        let expected = sent.clone();
        async move |axum::Extension(delivery): axum::Extension<Delivery>, body: Bytes| {
            assert_eq!((&*body, &delivery.body()[..]), (expected.as_bytes(), expected.as_bytes()));
            assert_eq!(delivery.data().unwrap(), &[0, 255, 254][..]);
        }
    });
    assert_eq!(send(&app(handler, world.layer()), posted(sent.to_string())).await.result(), (200, "ran"));
}

#[tokio::test]
async fn a_broken_answer_is_a_failure() {
    let failing = || {
        let broken = [Ok("half"), Err(io::Error::other("the export broke off"))];
        Body::from_stream(stream::iter(broken))
    };
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let counted = runs.clone();
    let handler = post(async move || if counted.add() == 0 { failing() } else { Body::empty() });
    let app = app(handler, world.layer());
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    let line = log.outcome();
    assert!(line.field("error").contains("the export broke off"), "{line:?}");
    assert_eq!(world.state("m").await, Some((State::Released, Ended::Failed, 1)));
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
}

#[tokio::test]
async fn a_success_is_recorded_even_if_its_response_is_too_large() {
    let app = app(post(async || vec![0; 1_048_577]), World::new().layer());
    let answer = push(&app, "m").await;
    assert_eq!((answer.result(), answer.body.len()), ((200, "ran"), 0));
    assert_eq!(answer.headers["pushonce-body-omitted"], "true");
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
}

#[tokio::test]
async fn a_streamed_answer_ends_before_its_key_is_recorded() {
    let (world, runs) = (World::new(), Runs::default());
    let (counted, store) = (runs.clone(), world.memory.clone());
    let handler = post(async move || {
        Body::from_stream(stream::once(async move {
            let key = pushonce::key::IntoKey::into_key(("orders", "m")).unwrap();
            let stored = pushonce::store::Backend::read(&*store, &key).await.unwrap().unwrap();
            assert_eq!(stored.record.state, State::Claimed);
            counted.add();
            Ok::<_, io::Error>("exported")
        }))
    });
    let answer = message(&app(handler, world.layer()), &json!({ "messageId": "m" })).await;
    assert_eq!((answer.result(), &answer.body[..]), ((200, "ran"), &b"exported"[..]));
    assert_eq!((runs.count(), world.state("m").await.unwrap().0), (1, State::Done));
}
