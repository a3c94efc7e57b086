//! Shared by the tests: pushes with secrets, and handlers.

pub(crate) use crate::fixture::{World, app};

use axum::Router;
use axum::routing::{MethodRouter, post};
use http::StatusCode;
use pushonce_testing::{Answer, Push};
use serde_json::json;

/// A secret in the data of each push.
pub(crate) const PAYLOAD: &str = "4111-1111-1111-1111";
/// A secret in its header `authorization`.
pub(crate) const TOKEN: &str = "eyJhbGciOi";
pub(crate) const SUBSCRIPTION: &str = "projects/p/subscriptions/s";

/// A handler that answers with this status.
pub(crate) fn answering(status: u16) -> MethodRouter {
    post(async move || StatusCode::from_u16(status).unwrap())
}

/// A message with the secrets, in its third delivery.
pub(crate) fn message(id: &str) -> Push {
    Push::json(&json!({ "card": PAYLOAD }))
        .id(id)
        .attempt(3)
        .subscription(SUBSCRIPTION)
        .header("authorization", &format!("Bearer {TOKEN}"))
        .attribute("secret", PAYLOAD)
}

pub(crate) async fn push(app: &Router, id: &str) -> Answer {
    message(id).send(app).await
}
