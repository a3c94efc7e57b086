//! Clients of an API that send an `Idempotency-Key`.

use std::time::Duration;

use axum::routing::{get, post};
use axum::{Json, Router};
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderName, StatusCode};
use pushonce::key::KeyInLogs;
use pushonce::sender::IdempotencyKey;
use pushonce::{Ack, Failure, IdempotentLayer};
use pushonce_testing::support::log::Log;
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use super::fixture::{changed, layer_of, of, request, sent};
use crate::fixture::{Answer, Runs, send};

fn api(consumer: &str) -> IdempotentLayer {
    layer_of(consumer, IdempotencyKey::of_anyone())
}

/// A route that answers 201 with a number that rises with each run.
fn charges(runs: &Runs) -> Router {
    let runs = runs.clone();
    let handler = async move || {
        let charge = runs.add();
        (StatusCode::CREATED, [(LOCATION, format!("/charges/{charge}"))], Json(json!({ "charge": charge })))
    };
    Router::new().route("/", post(handler).layer(api("charges")))
}

fn problem(answer: &Answer) -> Value {
    assert_eq!(answer.headers[CONTENT_TYPE], "application/problem+json", "{answer:?}");
    serde_json::from_slice(&answer.body).unwrap()
}

#[tokio::test]
async fn a_repeat_gets_the_first_answer() {
    let runs = Runs::default();
    let app = charges(&runs);
    let first = sent(&app, "idempotency-key-1").await;
    assert_eq!(first.result(), (201, "ran"));
    let again = sent(&app, "idempotency-key-2-retry").await;
    assert_eq!(again.result(), (201, "duplicate"));
    assert_eq!((&again.body, &again.headers[LOCATION]), (&first.body, &first.headers[LOCATION]));
    assert_eq!(again.headers["idempotent-replayed"], "true");
    assert!(!first.headers.contains_key("idempotent-replayed"));
    // The same key without quotes.
    let bare = changed("idempotency-key-1", |push| {
        let key = push.headers["idempotency-key"].to_str().unwrap().trim_matches('"').to_owned();
        *push = push.clone().replace("idempotency-key", &key);
    });
    assert_eq!(send(&app, bare).await.result(), (201, "duplicate"));
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn another_body_under_the_same_key_is_refused() {
    let runs = Runs::default();
    let app = charges(&runs);
    sent(&app, "idempotency-key-1").await;
    let answer = sent(&app, "idempotency-key-3-other-body").await;
    assert_eq!((answer.result(), runs.count()), ((422, "conflict"), 1));
    assert_eq!(problem(&answer)["code"], "IDEMPOTENCY_CONFLICT");
}

#[tokio::test]
async fn a_request_without_a_key_is_refused() {
    let runs = Runs::default();
    let app = charges(&runs);
    for key in [None, Some("\"\""), Some("\"open"), Some(&*"k".repeat(256))] {
        let answer = send(
            &app,
            changed("idempotency-key-1", |push| {
                push.headers.remove("idempotency-key");
                if let Some(key) = key {
                    *push = push.clone().header("idempotency-key", key);
                }
            }),
        );
        let answer = answer.await;
        assert_eq!((answer.status, problem(&answer)["status"].as_u64()), (400, Some(400)), "{key:?}");
    }
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn a_failed_charge_is_kept_and_a_failure_is_not() {
    let runs = Runs::default();
    let declined = runs.before(async || (StatusCode::PAYMENT_REQUIRED, "card declined"));
    let app = Router::new().route("/", declined.layer(api("declined")));
    assert_eq!(sent(&app, "idempotency-key-1").await.result(), (402, "ran"));
    let again = sent(&app, "idempotency-key-2-retry").await;
    assert_eq!((again.result(), &*again.body, runs.count()), ((402, "duplicate"), &b"card declined"[..], 1));

    let retried = Runs::default();
    let handler = {
        let runs = retried.clone();
        post(async move || if runs.add() == 0 { Err(Failure::new("the bank is down")) } else { Ok(Ack) })
    };
    let app = Router::new().route("/", handler.layer(api("retried")));
    assert_eq!(sent(&app, "idempotency-key-1").await.result(), (500, "failed"));
    assert_eq!(sent(&app, "idempotency-key-2-retry").await.result(), (200, "ran"));
}

#[tokio::test]
async fn callers_do_not_share_their_keys() {
    let by_user =
        IdempotencyKey::of(|request| Some(request.headers.get("x-user")?.to_str().ok()?.to_owned()));
    let runs = Runs::default();
    let app = super::fixture::counted(&runs, layer_of("charges", by_user));
    let of_user = |user: &'static str| {
        changed("idempotency-key-1", move |push| {
            *push = push.clone().header("x-user", user);
        })
    };
    assert_eq!(send(&app, of_user("ada")).await.outcome(), "ran");
    assert_eq!(send(&app, of_user("ada")).await.outcome(), "duplicate");
    assert_eq!(send(&app, of_user("bob")).await.outcome(), "ran");
    let stranger = send(&app, request("idempotency-key-1")).await;
    assert_eq!((stranger.status, problem(&stranger)["code"].as_str()), (401, Some("UNAUTHENTICATED")));
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn any_answer_can_be_kept() {
    let cookie = HeaderName::from_static("set-cookie");
    for (consumer, body) in
        [("bytes", vec![0, 159, 146, 150]), ("empty", vec![]), ("large", vec![b'x'; 64 * 1024])]
    {
        let (sent_body, cookie) = (body.clone(), cookie.clone());
        let handler = post(async move || ([(cookie, "session=1")], sent_body));
        let app = Router::new().route("/", handler.layer(api(consumer)));
        assert_eq!(sent(&app, "idempotency-key-1").await.body, body);
        let again = sent(&app, "idempotency-key-1").await;
        assert_eq!(again.result(), (200, "duplicate"), "{consumer}");
        assert_eq!(again.body, body, "{consumer}");
        assert!(!again.headers.contains_key("set-cookie"), "a cookie is not stored");
    }
}

#[tokio::test]
async fn reads_need_no_key() {
    let route = get(async || "all charges").post(async || "charged");
    let app = Router::new().route("/", route.layer(api("charges")));
    let mut read = of(Push::json(""));
    *read.method_mut() = http::Method::GET;
    assert_eq!(&*send(&app, read).await.body, b"all charges");
}

#[tokio::test(start_paused = true)]
async fn a_second_request_waits_for_the_first_answer() {
    let handler = post(async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        "charged"
    });
    let layer = api("charges").wait(Duration::from_secs(5));
    let app = Router::new().route("/", handler.layer(layer));
    let (first, second) =
        tokio::join!(sent(&app, "idempotency-key-1"), sent(&app, "idempotency-key-2-retry"));
    assert_eq!((first.status, second.status), (200, 200));
    assert_eq!(first.body, second.body);
}

#[tokio::test]
async fn an_answer_that_accepted_nothing_is_not_kept() {
    for status in [400, 401, 422, 429, 503] {
        let runs = Runs::default();
        let route = runs.answering(&[status, 201]);
        let app = Router::new().route("/", route.layer(api("charges")));
        assert_eq!(sent(&app, "idempotency-key-1").await.status, status);
        assert_eq!(sent(&app, "idempotency-key-2-retry").await.result(), (201, "ran"), "{status}");
    }
}

#[tokio::test]
async fn each_account_has_its_own_keys() {
    let runs = Runs::default();
    let refund = Router::new().route("/refund", runs.answering(&[200]).layer(api("refund")));
    let app = Router::new().nest("/accounts/{id}", refund);
    let of_account = |uri: &str| {
        let mut request = request("idempotency-key-1");
        *request.uri_mut() = uri.parse().unwrap();
        request
    };
    for (uri, outcome) in [
        ("/accounts/1/refund", "ran"),
        ("/accounts/2/refund", "ran"),
        ("/accounts/2/refund?part=1", "ran"),
        ("/accounts/1/refund", "duplicate"),
    ] {
        assert_eq!(send(&app, of_account(uri)).await.outcome(), outcome, "{uri}");
    }
}

#[tokio::test]
async fn a_lost_request_is_no_success() {
    let route = post(async || -> pushonce::Result { Err("the bank is down".into()) });
    let app = Router::new().route("/", route.layer(api("charges").at_most_once()));
    assert_eq!(sent(&app, "idempotency-key-1").await.outcome(), "lost");
    let again = sent(&app, "idempotency-key-2-retry").await;
    assert_eq!((again.result(), problem(&again)["code"].as_str()), ((409, "lost"), Some("IDEMPOTENCY_LOST")));
}

#[tokio::test]
async fn a_hashed_key_is_not_in_the_log() {
    let (log, _guard) = Log::capture();
    let layer = api("charges").key_in_logs(KeyInLogs::Hashed);
    let app = Router::new().route("/", post(async || "charged").layer(layer));
    for file in ["idempotency-key-1", "idempotency-key-2-retry"] {
        sent(&app, file).await;
        let line = format!("{:?}", log.outcome());
        assert!(!line.contains("8e03978e-40d5-43e8-bc93-6894a57f9324"), "{line}");
    }
}

#[test]
fn parameters_of_the_header_are_ignored() {
    let read = |value: &str| {
        let headers = [(http::HeaderName::from_static("idempotency-key"), value.parse().unwrap())];
        pushonce::sender::key_header::read(&headers.into_iter().collect()).ok().flatten()
    };
    for value in [r#""k";v=1"#, r#""k"; a; b=?0"#, r#""k";v="x;,\"y";w=:YQ==:, "k""#] {
        assert_eq!(read(value).as_deref(), Some("k"), "{value}");
    }
    assert_eq!(read("k;v=1").as_deref(), Some("k;v=1"), "a value without quotes stays whole");
    assert_eq!([r#""k";"#, r#""k";V=1"#, r#""k";v="x"#, r#""k";v=1 x"#].map(read), [None, None, None, None]);
}
