//! The hashes of a message's *origin*: its subscription, publish time and data, which each claim of a push stores.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::marker::parse_key;
use super::progress::{Binding, Flags};
use super::request::StoredRequest;
use crate::delivery::payload::hash_data;
use crate::pubsub::dead_letter::is_of_dead_letter;
use pushonce_core::__private::{Identity, Origin, stable_hash};
use pushonce_core::key::Key;

/// The hash of an unwrapped push's attributes, which can't be told from other headers.
pub(crate) const UNKNOWN_ATTRIBUTES: u32 = 0;

pub(crate) fn short(bytes: &[u8]) -> u32 {
    stable_hash(bytes) as u32
}

pub(crate) fn short_data(data: &[u8]) -> u32 {
    hash_data(data) as u32
}

pub(crate) fn hash_time(time: DateTime<Utc>) -> u32 {
    short(&time.timestamp_millis().to_be_bytes())
}

/// Ignores their order. `None` if there are none.
pub(crate) fn hash_attributes<'a>(attributes: impl Iterator<Item = (&'a str, &'a str)>) -> Option<u32> {
    let own = attributes.filter(|(name, _)| !is_of_dead_letter(name));
    own.map(|(name, value)| short(name.as_bytes()).wrapping_mul(short(value.as_bytes()) | 1))
        .reduce(u32::wrapping_add)
}

pub(crate) fn origin_of(entry: &StoredRequest) -> Option<Origin> {
    let (subscription, data) =
        (short(entry.subscription.as_ref()?.as_bytes()), short_data(entry.data.as_ref()?));
    Some(Origin { subscription, path: 0, time: hash_time(entry.published_at?), data })
}

/// What a forwarded message no longer says about itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Original {
    /// The key as `consumer:text`.
    pub(crate) key: String,
    pub(crate) message_id: String,
    /// When the delivery arrived, in microseconds since the Unix epoch.
    pub(crate) arrival_us: u64,
    /// The payload's short digest, if a success with another payload must not make the message done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) own_payload: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<Identity>,
}

impl Original {
    pub(crate) fn new(key: &Key, message_id: &str, arrival_us: u64) -> Self {
        Self {
            key: key.in_full(),
            message_id: message_id.to_owned(),
            arrival_us,
            own_payload: None,
            identity: None,
        }
    }

    pub(crate) fn key(&self) -> Option<Key> {
        parse_key(&self.key)
    }

    /// Makes a forwarded message an event of its key, as if its route had stored it during its last delivery.
    pub(crate) fn apply_to(&self, event: &mut StoredRequest) {
        let key = self.key();
        event.consumer = key.as_ref().map(|key| key.consumer().to_string());
        event.key = key.map(|key| key.text().to_owned());
        event.source_message_id = Some(self.message_id.clone());
        (event.meta.since_us, event.meta.last_arrival_us) = (Some(self.arrival_us), Some(self.arrival_us));
        event.meta.checked_digest.clone_from(&self.own_payload);
        event.meta.flags = Flags::new(Binding::Named, self.own_payload.is_some());
        event.note_run(None);
    }
}
