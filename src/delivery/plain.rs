//! Tells an ordinary request from a damaged push, on a route whose key rule needs no envelope.

use bytes::Bytes;
use http::HeaderMap;
use serde_json::value::RawValue;

use crate::delivery::json::{Fields, object, text};
use crate::delivery::unwrapped;
use crate::delivery::{Delivery, Refused, cloud_event};
use crate::form::starts_like_json;
use crate::key_rule::KeyRule;

const ENVELOPE_MEMBERS: [&str; 3] = ["message", "subscription", "deliveryAttempt"];
const MESSAGE_MEMBERS: [&str; 8] = [
    "messageId",
    "message_id",
    "publishTime",
    "publish_time",
    "orderingKey",
    "ordering_key",
    "attributes",
    "data",
];

/// As [`Delivery::decode`], but a body that doesn't resemble an envelope is the data.
pub(crate) fn decode(headers: &HeaderMap, body: Bytes, rule: &KeyRule) -> Result<Delivery, Refused> {
    match Delivery::decode(headers, body.clone()) {
        // Pub/Sub has no empty messages, so that may be ordinary JSON with a `message.message_id`.
        Ok(push) if !push.is_empty_envelope() || rule.is_message_id() => Ok(push),
        _ if is_plain(headers, &body, rule) => Ok(Delivery::bare(body)),
        decoded => decoded,
    }
}

fn is_plain(headers: &HeaderMap, body: &[u8], rule: &KeyRule) -> bool {
    if unwrapped::is_unwrapped(headers) || cloud_event::is_announced(headers) {
        return false;
    }
    match serde_json::from_slice(body) {
        Ok(json) => !resembles_envelope(json),
        Err(_) => !starts_like_json(body) && !rule.fields().is_empty(),
    }
}

fn resembles_envelope(json: &RawValue) -> bool {
    let Some(outer) = members(json) else { return false };
    let has_other_members = outer.iter().any(|(name, _)| !ENVELOPE_MEMBERS.contains(&name.as_str()));
    outer.iter().any(|(name, value)| match name.as_str() {
        "subscription" => text("subscription", value)
            .is_ok_and(|name| name.starts_with("projects/") && name.contains("/subscriptions/")),
        "message" => resembles_message(value, has_other_members),
        _ => false,
    })
}

fn resembles_message(json: &RawValue, is_among_other_members: bool) -> bool {
    let Some(inner) = members(json) else { return !is_among_other_members && json.get() == "null" };
    let has = |wanted: &str| inner.iter().any(|(name, _)| name == wanted);
    let is_complete = (has("messageId") || has("message_id")) && (has("data") || has("attributes"));
    is_complete
        || (!is_among_other_members && inner.iter().all(|(name, _)| MESSAGE_MEMBERS.contains(&name.as_str())))
}

fn members(json: &RawValue) -> Option<Vec<(String, &RawValue)>> {
    object(json.get().as_bytes(), Refused::NotAnEnvelope).ok().map(|Fields(members)| members)
}
