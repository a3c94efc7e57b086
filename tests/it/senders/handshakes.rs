//! Requests that are answered without the handler.

use std::sync::Arc;

use http::{Method, Request};
use pushonce::sender::{EventGrid, GitHub, Sender, Slack};
use pushonce_testing::support::hmac::signed;
use pushonce_testing::support::log::Log;
use pushonce_testing::support::payload::Push;

use super::fixture::{GITHUB, SLACK, counted, layer, layer_of, of, sent, world};
use crate::fixture::{Runs, http, mentions, send};

#[tokio::test]
async fn event_grid_is_validated() {
    let runs = Runs::default();
    let app = counted(&runs, layer_of("grid", EventGrid::new()));
    let answer = sent(&app, "event-grid-0-validation").await;
    assert_eq!(answer.status, 200);
    assert_eq!(answer.body, r#"{"validationResponse":"512d38b6-c7b8-40c8-89fe-f46f9e9622b6"}"#);

    let options = Request::builder().method(Method::OPTIONS).uri("/");
    let options =
        options.header("webhook-request-origin", "eventgrid.azure.net").body(Default::default()).unwrap();
    let answer = send(&app, options).await;
    assert_eq!(
        (answer.status, &answer.headers["webhook-allowed-origin"]),
        (200, &"eventgrid.azure.net".parse().unwrap())
    );
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn event_grid_needs_its_secret() {
    let (world, _clock) = world(0);
    let validation = Push::file("senders/event-grid-0-validation.http");
    let by_header: Arc<dyn Sender> = Arc::new(EventGrid::header("x-secret", "s3cret"));
    let app = counted(&Runs::default(), layer(&world, "header", &by_header));
    assert_eq!(send(&app, of(validation.clone())).await.result(), (500, "unauthorized"));
    assert_eq!(send(&app, of(validation.clone().header("x-secret", "s3cret"))).await.status, 200);

    let by_query: Arc<dyn Sender> = Arc::new(EventGrid::query("code", "s3cret"));
    let app = counted(&Runs::default(), layer(&world, "query", &by_query));
    for (uri, status) in
        [("/?code=s3cret", 200), ("/?a=b&code=s3cret", 200), ("/?code=other", 500), ("/", 500)]
    {
        let mut request = of(validation.clone());
        *request.uri_mut() = uri.parse().unwrap();
        assert_eq!(send(&app, request).await.status, status, "{uri}");
    }
}

#[tokio::test]
async fn slack_gets_its_challenge_if_it_is_signed() {
    let (runs, time) = (Runs::default(), "1797498000");
    let app = counted(&runs, layer_of("slack", Slack::secret(SLACK)));
    let body = r#"{"type":"url_verification","challenge":"3eZbrw1aB"}"#;
    let push = Push::json(body).header("x-slack-request-timestamp", time);
    assert_eq!(send(&app, of(push.clone())).await.status, 401);
    let signature = format!("v0={}", signed(SLACK, &format!("v0:{time}:{body}")));
    let answer = send(&app, of(push.header("x-slack-signature", signature))).await;
    assert_eq!((answer.status, &*answer.body), (200, &b"3eZbrw1aB"[..]));
    assert_eq!(answer.headers["content-type"], "text/plain");
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn only_signed_forms_of_slack_reach_the_handler() {
    let (runs, (log, _guard)) = (Runs::default(), Log::capture());
    let app = counted(&runs, world(0).0.layer().sender(Slack::secret(SLACK)));
    let (form, time) = ("application/x-www-form-urlencoded", "1797498000");
    for (media, body, secret, expected) in [
        (form, "command=%2Fhi&trigger_id=1", SLACK, (200, "unguarded")),
        (form, "payload=%7B%22type%22%3A%22block_actions%22%7D", SLACK, (200, "unguarded")),
        (form, "command=%2Fhi", "wrong", (401, "unauthorized")),
        (form, "ssl_check=1&command=%2Fhi", "wrong", (200, "")),
        ("application/json", r#"{"type":"app_rate_limited"}"#, SLACK, (200, "")),
    ] {
        let signature = format!("v0={}", signed(secret, &format!("v0:{time}:{body}")));
        let headers =
            [("content-type", media), ("x-slack-request-timestamp", time), ("x-slack-signature", &signature)];
        assert_eq!(send(&app, http("POST /", &headers, body)).await.result(), expected, "{body}");
    }
    assert_eq!((runs.count(), mentions(&log, "app_rate_limited")), (2, 1));
}

#[tokio::test]
async fn github_gets_an_answer_to_its_ping() {
    let runs = Runs::default();
    let app = counted(&runs, layer_of("github", GitHub::secret(GITHUB)));
    let signature = format!("sha256={}", signed(GITHUB, "{}"));
    let ping = Push::json("{}").header("x-github-event", "ping").header("x-hub-signature-256", signature);
    assert_eq!((send(&app, of(ping)).await.status, runs.count()), (200, 0));
}

#[tokio::test]
async fn github_may_send_a_form() {
    let body = "payload=%7B%22ref%22%3A%22refs%2Fheads%2Fmain%22%7D";
    let push = Push::json(body)
        .replace("content-type", "application/x-www-form-urlencoded")
        .header("x-github-event", "push")
        .header("x-github-delivery", "1")
        .header("x-hub-signature-256", format!("sha256={}", signed(GITHUB, body)));
    let handler = async |axum::Json(event): axum::Json<serde_json::Value>| {
        assert_eq!(event["ref"], "refs/heads/main");
    };
    let app = axum::Router::new()
        .route("/", axum::routing::post(handler).layer(layer_of("github", GitHub::secret(GITHUB))));
    assert_eq!(send(&app, of(push)).await.result(), (200, "ran"));
}
