//! `DeadLetterEntry`: the message of a stored event, as users see it.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::base64_bytes;
use super::http::HttpRequest;
use pushonce_core::__private::Blob;
use pushonce_core::key::{Consumer, Key};

/// A dead letter: the message that failed, and the reason. `Debug` hides the data and the attributes' values.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadLetterEntry {
    /// The entry's id: `dl-` and 32 hex digits. Copies of the same dead letter have the same id.
    pub id: String,
    /// Whether the entry is still kept, or has been redriven or discarded.
    pub state: DeadLetterState,
    /// Why it was stored.
    pub source: Source,
    /// The handler's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The consumer whose handler rejected the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// The message's idempotency key. The store marks the key as `rejected` until a redrive resets the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The message's original id. Pub/Sub doesn't report it for the messages that it forwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_message_id: Option<String>,
    /// The message's id in the dead-letter topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// The subscription that originally delivered the message, by its full name if the project is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// How often Pub/Sub had delivered the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// When the message was first published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published_at: Option<DateTime<Utc>>,
    /// When it was published to the dead-letter topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forwarded_at: Option<DateTime<Utc>>,
    /// When the dead letter was stored.
    pub received_at: DateTime<Utc>,
    /// The attributes that the publisher set, without those that were added when the message became a dead letter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// The message's ordering key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<String>,
    /// The message's data. `None` after a discard. Listings also leave it out if it is larger than about 38 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "base64_bytes")]
    pub data: Option<Bytes>,
    /// The length of the data in bytes, even if the data is not kept.
    pub data_len: u64,
    /// The republished message, if the dead letter was redriven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redriven: Option<Republished>,
    /// When it was discarded, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded_at: Option<DateTime<Utc>>,
    #[serde(default, rename = "request", skip_serializing_if = "Option::is_none")]
    pub(crate) http: Option<Box<HttpRequest>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) chunks: BTreeMap<Part, Blob>,
    /// Fields that a newer release wrote. They are written back unchanged.
    #[serde(flatten)]
    pub(crate) unknown: Map<String, Value>,
}

/// The parts of an entry that can be moved to chunks, in the order in which they are read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    /// All fields except the three payloads below. They move to chunks only if the attributes, headers or key are large.
    Head,
    Data,
    Body,
    OriginalBody,
}

/// What happened to a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DeadLetterState {
    /// It is stored, and has been neither redriven nor discarded.
    Kept,
    /// It was published again.
    Redriven,
    /// An operator discarded it. The entry is kept without its data until its 30-day retention ends.
    Discarded,
}

/// Why a message is stored. Every variant except `Unfinished` is a reason why the message became a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Source {
    /// Pub/Sub gave up after the subscription's maximum number of delivery attempts.
    Attempts,
    /// The handler returned a [`DeadLetter`](crate::DeadLetter).
    Handler,
    /// The layer gave up after [`max_failures`](crate::IdempotentLayer::max_failures) failed runs.
    Failures,
    /// Not a dead letter: the route [keeps each request](crate::IdempotentLayer::keep_requests) until it succeeds. The event
    /// may be running.
    Unfinished,
    /// The event was acked without a run, because another event with the same key had been rejected.
    Duplicate,
    /// The event was acked as a success, although one of its handler's steps had failed or was dropped before it finished.
    Incomplete,
    /// The route uses [`newest`](crate::IdempotentLayer::newest), and a newer event for the same entity began while this
    /// event was unfinished.
    Stale,
}

/// The new message of a redriven dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Republished {
    /// The id that Pub/Sub gave it.
    pub message_id: String,
    /// The topic that it was published to.
    pub topic: String,
    /// When it was published, by the clock of the process that redrove it.
    pub at: DateTime<Utc>,
}

impl DeadLetterEntry {
    pub(crate) fn new(id: String, source: Source, data: Option<Bytes>, received_at: DateTime<Utc>) -> Self {
        Self {
            id,
            state: DeadLetterState::Kept,
            source,
            reason: None,
            consumer: None,
            key: None,
            source_message_id: None,
            message_id: None,
            subscription: None,
            attempts: None,
            published_at: None,
            forwarded_at: None,
            received_at,
            attributes: BTreeMap::new(),
            ordering_key: None,
            data_len: data.as_ref().map_or(0, |data| data.len() as u64),
            data,
            redriven: None,
            discarded_at: None,
            http: None,
            chunks: BTreeMap::new(),
            unknown: Map::new(),
        }
    }

    /// The method and the path of the stored request. `None` for a discarded one, and for a dead letter of a topic, whose
    /// replay needs [the path](super::super::Replay::path) of its subscription's route.
    pub fn route(&self) -> Option<(&str, &str)> {
        self.http.as_ref().map(|request| (&*request.method, &*request.path))
    }

    /// The fields that were not stored, which a replay lacks unless you supply them: `header:NAME`, `query:NAME` or
    /// `path:NAME`. Empty for a request that was stored without those names.
    pub fn omitted(&self) -> &[String] {
        self.http.as_ref().map_or(&[], |request| &request.omitted)
    }

    /// Whether the entry has the message's data, which a redrive needs.
    pub fn is_whole(&self) -> bool {
        self.data.is_some()
    }
}

#[doc(hidden)]
impl DeadLetterEntry {
    /// Whether it has a route that a replay can reach.
    pub fn can_replay(&self) -> bool {
        self.route()
            .map_or(self.subscription.is_some(), |(_, path)| !path.starts_with(super::http::FUNCTION_PATH))
    }

    /// The stored request's headers. Values are decoded as Latin-1, so each byte becomes one character.
    pub fn headers(&self) -> &[(String, String)] {
        self.http.as_ref().map_or(&[], |request| &request.headers)
    }

    pub fn query(&self) -> Option<&str> {
        self.http.as_ref()?.query.as_deref()
    }

    /// The key that the handler rejected, if the entry has a valid one.
    pub fn named_key(&self) -> Option<Key> {
        Key::new(Consumer::new(self.consumer.as_ref()?).ok()?, self.key.as_ref()?).ok()
    }
}

impl fmt::Debug for DeadLetterEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterEntry")
            .field("id", &self.id)
            .field("state", &self.state)
            .field("source", &self.source)
            .field("consumer", &self.consumer)
            .field("subscription", &self.subscription)
            .field("attempts", &self.attempts)
            .field("received_at", &self.received_at)
            .field("attributes", &self.attributes.keys())
            .field("data_len", &self.data_len)
            .field("redriven", &self.redriven)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for DeadLetterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kept => "kept",
            Self::Redriven => "redriven",
            Self::Discarded => "discarded",
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Attempts => "attempts",
            Self::Handler => "handler",
            Self::Failures => "failures",
            Self::Unfinished => "unfinished",
            Self::Duplicate => "duplicate",
            Self::Incomplete => "incomplete",
            Self::Stale => "stale",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDLER: &str = r#"{"id":"dl-00112233445566778899aabbccddeeff","state":"redriven","source":"handler","reason":"no such article","consumer":"orders","key":"po-1","source_message_id":"m-1","message_id":"d-1","subscription":"projects/p/subscriptions/orders-push","attempts":2,"published_at":"2026-01-02T11:22:33.044Z","received_at":"2026-01-02T15:30:00.700Z","attributes":{"po_id":"po-1","task-id":"t"},"ordering_key":"po-1","data":"eyJwbyI6MX0=","data_len":8,"redriven":{"message_id":"m-2","topic":"projects/p/topics/orders","at":"2026-01-03T08:00:00Z"}}"#;
    const DISCARDED: &str = r#"{"id":"dl-00112233445566778899aabbccddeeff","state":"discarded","source":"attempts","received_at":"2026-01-02T15:30:00Z","data_len":8,"discarded_at":"2026-01-03T08:00:00Z"}"#;
    const LEAST: &str = r#"{"id":"dl-00112233445566778899aabbccddeeff","state":"kept","source":"attempts","received_at":"2026-01-02T15:30:00Z","data":"","data_len":0}"#;

    // Never edit these bytes, because older and newer releases share one store.
    #[test]
    fn a_dead_letter_record_has_these_bytes() {
        for bytes in [HANDLER, DISCARDED, LEAST] {
            let entry: DeadLetterEntry = serde_json::from_str(bytes).unwrap();
            assert_eq!(serde_json::to_string(&entry).unwrap(), bytes);
            // Fields from a newer release are written back.
            let newer = bytes.replacen("\"data_len\":", "\"data_len\":8,\"colour\":\"blue\",\"x\":", 1);
            let entry: DeadLetterEntry = serde_json::from_str(&newer).unwrap();
            assert!(serde_json::to_string(&entry).unwrap().contains(r#""colour":"blue""#));
        }
        let entry: DeadLetterEntry = serde_json::from_str(HANDLER).unwrap();
        assert_eq!((entry.data.as_deref(), entry.is_whole()), (Some(&br#"{"po":1}"#[..]), true));
        assert_eq!(entry.named_key().unwrap().to_string(), "orders:po-1");
    }

    #[test]
    fn debug_shows_no_payload() {
        let entry: DeadLetterEntry = serde_json::from_str(HANDLER).unwrap();
        let text = format!("{entry:?}");
        assert!(text.contains("po_id") && !text.contains("po-1") && !text.contains("eyJ"), "{text}");
    }

    #[test]
    fn an_invalid_key_is_none() {
        for consumer in ["pushonce-tasks", "a b", ""] {
            let other = HANDLER.replace("orders\",\"key", &format!("{consumer}\",\"key"));
            let entry: DeadLetterEntry = serde_json::from_str(&other).unwrap();
            assert_eq!(entry.named_key(), None, "{consumer}");
        }
    }
}
