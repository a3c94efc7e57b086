//! Publishes an event for a step of the service, which `docs/step-protocol.md` specifies.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use bytes::Bytes;
use http::StatusCode;
use pushonce::publish::{Destination as _, Topic};
use pushonce_core::__private::OutgoingEvent;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::Running;
use super::error::{ErrorResponse, reject};
use crate::output::chain;

/// The topics of a route, by their names in `publish`.
pub(in crate::proxy) type Topics = Arc<BTreeMap<String, Topic>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Publish {
    id: String,
    topic: String,
    data: Box<RawValue>,
    ordering_key: Option<String>,
}

pub(super) async fn publish(run: &Running, body: &[u8]) -> Result<Json<Value>, ErrorResponse> {
    let invalid = || {
        reject(
            StatusCode::BAD_REQUEST,
            "expected JSON with `data`, and with `id`, `topic` and any `ordering_key` as strings",
        )
    };
    let parsed = serde_json::from_slice(body).ok().filter(|Publish { id, .. }| !id.trim().is_empty());
    let Publish { id, topic, data, ordering_key } = parsed.ok_or_else(invalid)?;
    let topic = run.topics.get(&topic).ok_or_else(|| {
        let known: Vec<_> = run.topics.keys().collect();
        let why = format!("the route's `publish` has no such topic: its names are {known:?}");
        reject(StatusCode::BAD_REQUEST, &why)
    })?;
    let topic = ordering_key.map_or_else(|| topic.clone(), |key| topic.ordered(key));
    let data = Bytes::copy_from_slice(data.get().as_bytes());
    match topic.send(OutgoingEvent { id, data, traceparent: run.traceparent.clone() }).await {
        Ok(message_id) => Ok(Json(json!({ "message_id": message_id }))),
        Err(error) => Err(reject(StatusCode::BAD_GATEWAY, &chain(&*error))),
    }
}
