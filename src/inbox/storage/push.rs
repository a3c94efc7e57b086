//! Rebuilds the push of a message that Pub/Sub has forwarded to a dead-letter topic, which keeps no HTTP request.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::SecondsFormat;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::http::{Format, HttpRequest};
use super::request::StoredRequest;
use crate::delivery::unwrapped::is_transport;

/// How a subscription pushes its messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushFormat {
    /// In Pub/Sub's JSON envelope.
    #[default]
    Wrapped,
    /// With payload unwrapping and `write_metadata`.
    Unwrapped,
    /// With payload unwrapping, and without metadata.
    Bare,
    /// As Eventarc's event for a message of this topic.
    Eventarc(String),
}

/// What a replay tells the route about a dead letter of a topic. It travels with the grant, and is never stored.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Push {
    pub(crate) format: PushFormat,
    /// The query of the push endpoint.
    pub(crate) query: Option<String>,
    /// The message's original id, or the dead letter's if no run is known.
    pub(crate) message_id: String,
    /// The unfinished key that the message resumes, as `consumer:text`.
    pub(crate) key: Option<String>,
}

impl Push {
    pub(crate) fn request(&self, letter: &StoredRequest, host: Option<&str>) -> HttpRequest {
        let (id, data) = (self.message_id.as_str(), letter.data.clone().unwrap_or_default());
        let time = letter.published_at.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true));
        let (attempt, source) = (letter.attempts.map(|attempts| attempts.to_string()), self.source());
        let envelope = || {
            let message = without_nulls(json!({
                "attributes": Some(&letter.attributes).filter(|all| !all.is_empty()),
                "data": BASE64_STANDARD.encode(&data),
                "messageId": id,
                "message_id": id,
                "orderingKey": letter.ordering_key,
                "publishTime": time,
                "publish_time": time,
            }));
            let envelope = json!({ "deliveryAttempt": letter.attempts, "message": message, "subscription": letter.subscription });
            without_nulls(envelope).to_string().into()
        };
        // The length is set when the request is restored.
        let mut headers = vec![("content-length", Some("0")), ("host", host)];
        let (format, body) = match self.format {
            PushFormat::Bare => (Format::Bare, data.clone()),
            PushFormat::Unwrapped => {
                let is_sent = |name: &str| name == "content-type" || !is_transport(name);
                let sent = letter.attributes.iter().filter(|(name, _)| is_sent(&name.to_ascii_lowercase()));
                headers.extend(sent.map(|(name, value)| (name.as_str(), Some(value.trim()))));
                headers.extend([
                    ("x-goog-pubsub-message-id", Some(id)),
                    ("x-goog-pubsub-subscription-name", letter.subscription.as_deref()),
                    ("x-goog-pubsub-publish-time", time.as_deref()),
                    ("x-goog-pubsub-ordering-key", letter.ordering_key.as_deref()),
                    ("x-goog-pubsub-delivery-attempt", attempt.as_deref()),
                ]);
                (Format::Push, data.clone())
            }
            PushFormat::Wrapped | PushFormat::Eventarc(_) => {
                headers.push(("content-type", Some("application/json")));
                (Format::Push, envelope())
            }
        };
        if source.is_some() {
            headers.extend([
                ("ce-specversion", Some("1.0")),
                ("ce-id", Some(id)),
                ("ce-source", source.as_deref()),
                ("ce-type", Some("google.cloud.pubsub.topic.v1.messagePublished")),
                ("ce-time", time.as_deref()),
            ]);
        }
        let to_latin1 = |(name, value): (&str, Option<&str>)| {
            Some((name.to_ascii_lowercase(), value?.bytes().map(char::from).collect()))
        };
        HttpRequest::post(
            self.query.clone(),
            headers.into_iter().filter_map(to_latin1).collect(),
            format,
            body,
        )
    }

    fn source(&self) -> Option<String> {
        let PushFormat::Eventarc(topic) = &self.format else { return None };
        Some(format!("//pubsub.googleapis.com/{topic}"))
    }
}

fn without_nulls(mut object: Value) -> Value {
    object.as_object_mut().into_iter().for_each(|members| members.retain(|_, value| !value.is_null()));
    object
}
