//! The failure index: one marker for each failed key without a stored request, and one for each dead letter of a topic. A
//! store can list the markers without scanning its other records.
//!
//! A marker is only a pointer. A listing checks the key or dead letter that it points to, so an outdated marker is harmless.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::records;
use crate::document::{Document, read_key};
use pushonce_core::__private::event_name;
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::record::{Record, RunMode, State};
use pushonce_core::store::{Store, StoreError, Stored, Version};

/// Extra TTL for a marker. With a day to spare, a key that keeps failing needn't have its marker extended on every failure.
const EXTENSION: Duration = Duration::from_secs(24 * 60 * 60);
/// A longer key might not fit in the marker, so it is left out. Only its dead letter or a full scan then shows the failure.
const MAX_KEY_BYTES: usize = 8 * 1024;
const MAX_EVENTS: usize = 16;

/// A pointer to a failed key, or to a dead letter of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The marker's id. If the failure has a dead letter in `Space::Letters`, the dead letter has the same id.
    pub id: String,
    /// The key as `consumer:text`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// Short hashes of the ids of the last events that failed under the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    events: Vec<String>,
    /// Set in a marker that points to nothing, and holds the audit's findings about a key instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) findings: Option<Box<Findings>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Findings {
    /// The key as `consumer:text`.
    pub(super) key: String,
    pub(super) entries: Vec<FindingEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FindingEntry {
    pub(super) step: String,
    pub(super) detail: String,
    pub(super) at_us: u64,
}

impl Document for Marker {
    const NAME: &str = "a failure's marker";
}

impl Marker {
    pub fn of_key(key: &Key) -> Self {
        Self { id: records::id_of_key(key), key: Some(key.in_full()), events: Vec::new(), findings: None }
    }

    pub fn of_letter(id: &str) -> Self {
        Self { id: id.to_owned(), key: None, events: Vec::new(), findings: None }
    }

    /// Sets the marker's event id, so that a search for that id finds the key.
    pub(crate) fn for_event(self, id: Option<&str>) -> Self {
        Self { events: id.map(event_name).into_iter().collect(), ..self }
    }

    pub(crate) fn has_event(&self, id: &str) -> bool {
        self.events.contains(&event_name(id))
    }

    pub fn key(&self) -> Option<Key> {
        parse_key(self.key.as_ref()?)
    }

    /// Stores the marker for at least `ttl`, and returns its version.
    pub async fn write(mut self, store: &Store, ttl: Duration) -> Result<Option<Version>, StoreError> {
        self.key.take_if(|key| key.len() > MAX_KEY_BYTES);
        let at = self.entry(store)?;
        let written = at.amend(First::Nothing, |current, stamp| {
            let left = current.map(|stored| stored.record.ttl.saturating_sub(stored.full_age()));
            let mut events =
                Self::unexpired(current).ok().flatten().map_or_else(Vec::new, |found| found.events);
            let added: Vec<_> = self.events.iter().filter(|event| !events.contains(event)).cloned().collect();
            if left >= Some(ttl) && added.is_empty() {
                return Ok(Amend::Leave(()));
            }
            events.extend(added);
            events.drain(..events.len().saturating_sub(MAX_EVENTS));
            let ttl = ttl.saturating_add(EXTENSION).max(left.unwrap_or_default());
            let next = Self { events, ..self.clone() }.new_record(current, ttl, stamp)?;
            Ok(Amend::Write(Box::new(next.stamped(stamp)), ()))
        });
        Ok(written.await?.latest.map(|stored| stored.version))
    }

    pub async fn delete(&self, store: &Store) -> Result<(), StoreError> {
        let at = self.entry(store)?;
        match read_key(store, &at.key).await?.filter(|stored| !stored.record.data.is_empty()) {
            Some(stored) => at.delete(&stored).await.map(drop),
            None => Ok(()),
        }
    }

    /// Like `delete`, but saves a read if the stored marker is still at `version`.
    pub(crate) async fn delete_version(&self, store: &Store, version: &Version) -> Result<(), StoreError> {
        let record =
            Record { state: State::Done, ..Record::blank(RunMode::Lock, Duration::ZERO, Duration::ZERO) };
        let (at, seen) =
            (self.entry(store)?, Stored { record, version: version.clone(), age: Duration::ZERO });
        if at.delete(&seen).await? { Ok(()) } else { self.delete(store).await }
    }

    /// Deletes a key's marker. If an open dead letter has the marker's own id, the marker stays so listings find it.
    pub(crate) async fn delete_unless_kept(&self, store: &Store) -> Result<(), StoreError> {
        if records::read(store, Space::Letters, &self.id).await?.is_none_or(|found| !found.is_open()) {
            self.delete(store).await
        } else {
            Ok(())
        }
    }

    pub(super) fn entry(&self, store: &Store) -> Result<Entry, StoreError> {
        Entry::in_space(store, Space::Markers, &self.id)
    }
}

pub(crate) fn parse_key(full: &str) -> Option<Key> {
    let (consumer, text) = full.split_once(':')?;
    Key::new(Consumer::new(consumer).ok()?, text).ok()
}
