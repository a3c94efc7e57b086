//! A guarded route `/{tenant}` that responds with its key.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt as _;
use pushonce::store::Memory;
use pushonce::{IdempotentLayer, Lease, Store};
use pushonce_testing::ManualClock;
use tower::ServiceExt as _;

/// A layer on an empty store, whose clock stands still.
pub(crate) fn layer() -> IdempotentLayer {
    let clock = Arc::new(ManualClock::new());
    IdempotentLayer::new("fuzzed", Store::new(Memory::with_clock(clock.clone())).with_clock(clock))
}

/// Returns the response's status and body.
pub(crate) fn call(layer: &IdempotentLayer, request: Request<Bytes>) -> (u16, String) {
    let handler =
        async |lease: Option<Lease>| lease.map(|lease| lease.key().text().to_owned()).unwrap_or_default();
    super::runtime(async {
        let app = Router::new().route("/{tenant}", post(handler).layer(layer.clone()));
        let (head, body) = app.oneshot(request.map(Body::from)).await.unwrap().into_parts();
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    })
}
