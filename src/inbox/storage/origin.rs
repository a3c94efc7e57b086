//! The hashes of a message's *origin*: its subscription, publish time and data, which each claim of a push stores.

use chrono::{DateTime, Utc};

use super::request::StoredRequest;
use crate::delivery::payload::hash_data;
use crate::pubsub::dead_letter::is_of_dead_letter;
use pushonce_core::__private::{Origin, stable_hash};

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
