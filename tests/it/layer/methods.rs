//! PUT, PATCH and DELETE on a guarded route.

use axum::routing::{any, post};
use http::Method;
use pushonce::sender::IdempotencyKey;
use pushonce_testing::support::log::Log;

use crate::fixture::{World, app, http, mentions, send};

#[tokio::test]
async fn each_guarded_method_runs_once() {
    let layer = || World::new().layer().guard_methods([Method::PUT, Method::PATCH]);
    for layer in [
        layer().key("/id"),
        layer().sender(pushonce::sender::header("idempotency-key")),
        layer().sender(IdempotencyKey::of_anyone()),
    ] {
        let app = app(any(async || ()), layer);
        for outcome in ["ran", "duplicate"] {
            for line in ["POST /", "PUT /", "PATCH /"] {
                let response = send(&app, http(line, &[("idempotency-key", "k")], r#"{"id":1}"#)).await;
                assert_eq!(response.outcome(), outcome, "{line}");
            }
        }
    }
}

#[tokio::test]
async fn an_unguarded_write_is_reported_once() {
    let (log, _guard) = Log::capture();
    let app = app(post(async || ()).put(async || ()).get(async || ()), World::new().layer());
    for (line, status, warnings) in
        [("GET /", 200, 0), ("DELETE /", 405, 0), ("PUT /", 200, 1), ("PUT /", 200, 1)]
    {
        assert_eq!(send(&app, http(line, &[], "")).await.status, status);
        assert_eq!(mentions(&log, "guard_methods"), warnings, "{line}");
    }
}
