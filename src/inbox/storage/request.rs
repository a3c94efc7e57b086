//! `StoredRequest`: what the inbox stores for one event, which is its message and its progress.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::base64_bytes;
use super::grant::Grant;
use super::http::{FUNCTION_PATH, Format, HttpRequest};
use super::progress::{ClosedAs, Metadata, StoredState, StoredVersion};
use super::wait::Awaited;
use crate::canonical;
use crate::document::{self, Document};
use pushonce_core::__private::{Blob, Identity, event_name};
use pushonce_core::key::{Consumer, Key, hex, join};
use pushonce_core::store::{Record, StoreError};

/// The request of an event that is not done: running, waiting, failing or a dead letter. `Debug` hides the data and the
/// attributes' values.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredRequest {
    /// `dl-` and 32 hex digits. Copies of one event have the same id.
    pub id: String,
    pub(crate) state: StoredState,
    /// Why it was stored.
    pub source: Source,
    /// Why it became a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The consumer of its route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// The text of its key.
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
    /// When it was stored.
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

    // The members below are its progress. `with_progress_of` must name each.
    /// Empty in a dead letter that came from a topic, or that is stored under its marker's id.
    #[serde(default, rename = "progress", skip_serializing_if = "is_default")]
    pub(crate) meta: Metadata,
    /// It is stored beside `meta`, whose unknown members don't survive a rewrite.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) by_value: Option<ByValue>,
    /// A hash of the event's entity, if the route uses `serialize` and the event has waited for a timer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) entity: Option<String>,
    /// A hash of the request's path, to detect two paths that use one key. `None` if `shared_consumer`, say, allows that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) route: Option<u32>,
    /// What tells the event from other work under its key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) identity: Identity,
    /// Whether the event was acked without a run, because other work had already used the same key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_skipped: bool,
    /// Takes the place of `id` in the key of a restart, so that all copies of the event restart under one key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) restart_id: Option<String>,
    /// The signal that the event most recently waited for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) signal: Option<Box<Awaited>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) version: Option<Box<StoredVersion>>,
    /// Set in a tombstone if a cancel or a newer event closed the request. `None` after an ordinary discard.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) closed_as: Option<ClosedAs>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) grants: Vec<Grant>,
    /// The chunks of a removed payload that still have to be erased.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) erasing: Vec<Blob>,
}

/// Hashes that identify a payload regardless of its formatting. Payloads without a canonical form are compared bytewise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ByValue {
    /// The payload's [`canonical::digest`] in hex, for comparison with the digest in a key's record.
    pub(crate) digest: String,
    /// A hash of the request's path and `digest`.
    pub(crate) fingerprint: String,
}

/// The parts of a request that can be moved to chunks, in the order in which they are read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    /// All fields except the three payloads below. They move to chunks only if the attributes, headers or key are large.
    Head,
    Data,
    Body,
    OriginalBody,
}

/// Why a request is stored. Every variant except `Unfinished` is a reason why its event became a dead letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Source {
    /// Pub/Sub gave up after the subscription's maximum number of delivery attempts.
    Attempts,
    /// The handler returned a [`DeadLetter`](crate::DeadLetter).
    Handler,
    /// The layer gave up after [`max_failures`](crate::IdempotentLayer::max_failures) failed runs.
    Failures,
    /// The event is running, waiting or failing, and its sender or a timer will run it again.
    #[default]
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

impl StoredRequest {
    pub(crate) fn new(id: String, source: Source, data: Option<Bytes>, received_at: DateTime<Utc>) -> Self {
        let data_len = data.as_ref().map_or(0, |data| data.len() as u64);
        Self { id, source, received_at, data, data_len, ..Self::default() }
    }

    /// This message, with the progress of `other`.
    pub(super) fn with_progress_of(self, other: Self) -> Self {
        let Self { meta, by_value, entity, route, identity, is_skipped, restart_id, signal, .. } = other;
        let Self { version, closed_as, grants, erasing, .. } = other;
        let half = Self { meta, by_value, entity, route, identity, is_skipped, restart_id, signal, ..self };
        Self { version, closed_as, grants, erasing, ..half }
    }

    /// Only what its sender sent, and why it is stored.
    pub(crate) fn without_progress(self) -> Self {
        self.with_progress_of(Self::default())
    }

    /// The method and the path of the stored request. `None` for a discarded one, and for a dead letter of a topic, whose
    /// replay needs [the path](crate::inbox::Replay::path) of its subscription's route.
    pub fn route(&self) -> Option<(&str, &str)> {
        self.http.as_ref().map(|request| (&*request.method, &*request.path))
    }

    /// The parts of the request that were not stored, such as credentials, as `header:NAME`, `query:NAME` or `path:NAME`.
    /// A replay lacks them unless you supply them. Older records don't list them.
    pub fn omitted(&self) -> &[String] {
        self.http.as_ref().map_or(&[], |request| &request.omitted)
    }

    /// Computes `by_value` if the request was stored without it. Does nothing without the payload.
    pub(crate) fn with_value_digest(mut self) -> Self {
        if let (None, Some(http), Some(data)) = (&self.by_value, &self.http, &self.data) {
            // A Pub/Sub push has the content type of its envelope, which says nothing about the data inside.
            let content_type = http.header("content-type").filter(|_| http.format != Format::Push);
            self.by_value = canonical::digest(content_type, data).map(|digest| {
                let digest = hex(&digest);
                ByValue { fingerprint: event_name(&join(&[http.path.clone(), digest.clone()])), digest }
            });
        }
        self
    }

    /// Whether both payloads have the same canonical form. False if either has none, even if their bytes are equal.
    pub(crate) fn has_same_value(&self, other: &Self) -> bool {
        self.by_value
            .as_ref()
            .zip(other.by_value.as_ref())
            .is_some_and(|(own, other)| own.digest == other.digest)
    }

    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        self.meta.fingerprint == other.meta.fingerprint
            || (self.by_value.is_some() && self.by_value == other.by_value)
    }

    /// Whether `later`, a newer read of the same id, is the same event. A deleted event's id can be reused.
    pub(crate) fn is_still(&self, later: &Self) -> bool {
        self.received_at == later.received_at || self.meta.key_tag == later.meta.key_tag
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.meta.name.clone().or_else(|| self.source_message_id.as_deref().map(event_name))
    }

    pub(crate) fn blobs(&self) -> Vec<Blob> {
        self.chunks.values().chain(&self.erasing).copied().collect()
    }

    /// Whether it has a route that a replay can reach.
    pub fn can_replay(&self) -> bool {
        self.route().map_or(self.subscription.is_some(), |(_, path)| !path.starts_with(FUNCTION_PATH))
    }

    /// The stored request's headers. Values are decoded as Latin-1, so each byte becomes one character.
    pub fn headers(&self) -> &[(String, String)] {
        self.http.as_ref().map_or(&[], |request| &request.headers)
    }

    /// The stored request's query string.
    pub fn query(&self) -> Option<&str> {
        self.http.as_ref()?.query.as_deref()
    }

    /// Its key, if it has a valid one.
    pub fn named_key(&self) -> Option<Key> {
        Key::new(Consumer::new(self.consumer.as_ref()?).ok()?, self.key.as_ref()?).ok()
    }
}

impl Document for StoredRequest {
    const NAME: &str = "a dead letter";

    fn decode(record: &Record) -> Result<Self, StoreError> {
        document::decode_json(record).map(Self::with_value_digest)
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl fmt::Debug for StoredRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRequest")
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
            let entry: StoredRequest = serde_json::from_str(bytes).unwrap();
            assert_eq!(serde_json::to_string(&entry).unwrap(), bytes);
            // Fields from a newer release are written back.
            let newer = bytes.replacen("\"data_len\":", "\"data_len\":8,\"colour\":\"blue\",\"x\":", 1);
            let entry: StoredRequest = serde_json::from_str(&newer).unwrap();
            assert!(serde_json::to_string(&entry).unwrap().contains(r#""colour":"blue""#));
        }
        let entry: StoredRequest = serde_json::from_str(HANDLER).unwrap();
        assert_eq!((entry.data.as_deref(), entry.has_data()), (Some(&br#"{"po":1}"#[..]), true));
        assert_eq!(entry.named_key().unwrap().to_string(), "orders:po-1");
    }

    #[test]
    fn debug_shows_no_payload() {
        let entry: StoredRequest = serde_json::from_str(HANDLER).unwrap();
        let text = format!("{entry:?}");
        assert!(text.contains("po_id") && !text.contains("po-1") && !text.contains("eyJ"), "{text}");
    }

    #[test]
    fn an_invalid_key_is_none() {
        for consumer in ["pushonce-tasks", "a b", ""] {
            let other = HANDLER.replace("orders\",\"key", &format!("{consumer}\",\"key"));
            let entry: StoredRequest = serde_json::from_str(&other).unwrap();
            assert_eq!(entry.named_key(), None, "{consumer}");
        }
    }
}
