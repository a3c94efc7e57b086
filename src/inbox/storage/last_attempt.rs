//! Links a message that Pub/Sub has forwarded to a dead-letter topic to its stored request. Forwarding gives the message a
//! new id, so the link is keyed by the message's content instead.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::letter::DeadLetterEntry;
use super::records::id_of;
use super::request::StoredRequest;
use crate::document::{Document, read_key};
use pushonce_core::key::{Consumer, Key, hex};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{Store, StoreError};

/// Pub/Sub makes at least this many delivery attempts before it forwards a message to a dead-letter topic.
const MIN_FORWARDED_ATTEMPT: u32 = 5;
/// How long a forwarded message may take to reach the dead-letter receiver. This is a subscription's default retention.
const TTL: Duration = Duration::from_secs(7 * 24 * 60 * 60);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LastAttempt {
    /// The id of the stored request.
    request: String,
    attempt: u32,
}

impl Document for LastAttempt {
    const NAME: &str = "a message's last attempt";
}

impl LastAttempt {
    /// Saves the link from the message to its stored request, once the message has had enough attempts to be forwarded.
    pub(crate) async fn write(
        store: &Store,
        copy: &DeadLetterEntry,
        stored: &StoredRequest,
    ) -> Result<(), StoreError> {
        // The Pub/Sub emulator sends no delivery count, so fall back to the stored request's count of arrivals.
        let attempt = copy.attempts.unwrap_or(stored.meta.retries.saturating_add(1));
        let at = (attempt >= MIN_FORWARDED_ATTEMPT).then(|| entry(store, copy));
        let (Some(at), last) = (at.flatten(), Self { request: stored.id.clone(), attempt }) else {
            return Ok(());
        };
        let written = at.amend(First::Nothing, |current, stamp| {
            Ok(Amend::Write(Box::new(last.new_record(current, TTL, stamp)?.stamped(stamp)), ()))
        });
        written.await.map(drop)
    }

    /// Returns the id of a forwarded message's stored request. Normally the message's last delivery wrote the link. A link
    /// with a lower attempt number may belong to a different message with the same content and publish time, so it is
    /// ignored.
    pub(crate) async fn find(
        store: &Store,
        forwarded: &DeadLetterEntry,
    ) -> Result<Option<String>, StoreError> {
        let (Some(at), Some(attempts)) = (entry(store, forwarded), forwarded.attempts) else {
            return Ok(None);
        };
        let last = Self::unexpired(read_key(store, &at.key).await?.as_ref())?;
        Ok(last.filter(|last| last.attempt >= attempts).map(|last| last.request))
    }
}

fn entry(store: &Store, message: &DeadLetterEntry) -> Option<Entry> {
    let mut parts = vec![
        message.subscription.as_ref()?.rsplit('/').next()?.to_owned(),
        message.published_at?.timestamp_millis().to_string(),
        hex(&Sha256::digest(message.data.as_ref()?)),
    ];
    parts.extend(own_attributes(&message.attributes).flat_map(|(name, value)| [name.clone(), value.clone()]));
    Some(Entry {
        store: store.clone(),
        key: Key::new(Consumer::reserved("last-attempts"), id_of(&parts)).ok()?,
    })
}

fn own_attributes(all: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    all.iter().filter(|(name, _)| !crate::pubsub::dead_letter::is_of_dead_letter(name))
}
