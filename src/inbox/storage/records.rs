//! Reads, changes and deletes the records of stored requests.
//!
//! The records live in two key spaces. `Space::Requests` has the requests that routes store, and is listed directly.
//! `Space::Letters` has dead letters from a topic or under a marker's id, which a listing finds through `marker.rs`.

use std::time::Duration;

use bytes::Bytes;

use super::progress::Closure;
use super::request::StoredRequest;
use crate::document::{Document as _, read_key, time};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::spaces::hash;
use pushonce_core::key::{Key, join};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::record::State;
use pushonce_core::store::{Filter, Found, Store, StoreError, Stored};
use pushonce_core::time::duration_micros;

pub(crate) const ID_PREFIX: &str = "dl-";
const ID_DIGITS: usize = 32;

/// The store's entry for this id, or `None` if the id is invalid.
pub(crate) fn entry(store: &Store, space: Space, id: &str) -> Option<Entry> {
    let digits = id.strip_prefix(ID_PREFIX)?;
    let is_valid =
        digits.len() == ID_DIGITS && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    Entry::in_space(store, space, id).ok().filter(|_| is_valid)
}

pub(crate) async fn read(store: &Store, space: Space, id: &str) -> Result<Option<RequestRecord>, StoreError> {
    match entry(store, space, id) {
        Some(at) => RequestRecord::read(at).await,
        None => Ok(None),
    }
}

pub(crate) fn filter(space: Space) -> Filter {
    Filter { prefix: format!("{}:", space.consumer()), state: Some(State::Done) }
}

/// Decodes a record of a listing. `None` if it has expired, or is no stored request.
pub(crate) fn decode(store: &Store, found: Found) -> Option<Result<RequestRecord, StoreError>> {
    let (consumer, id) = found.key.split_once(':')?;
    let space = Space::of(consumer).filter(|space| matches!(space, Space::Requests | Space::Letters))?;
    let at = entry(store, space, id)?;
    found.stored.and_then(|stored| RequestRecord::of(at, Some(stored))).transpose()
}

pub(crate) fn id_of(parts: &[String]) -> String {
    format!("{ID_PREFIX}{}", &hash(&join(parts))[..ID_DIGITS])
}

/// The id of a key's marker.
pub(crate) fn id_of_key(key: &Key) -> String {
    id_of(&["key".to_owned(), key.in_full()])
}

/// A dead letter may be stored under the id of its key's marker, in place of its event's id.
pub(crate) async fn letter_of_key(store: &Store, key: &Key) -> Result<Option<RequestRecord>, StoreError> {
    read(store, Space::Letters, &id_of_key(key)).await
}

pub(crate) async fn find(store: &Store, id: &str) -> Result<Option<RequestRecord>, StoreError> {
    match read(store, Space::Requests, id).await? {
        None => read(store, Space::Letters, id).await,
        found => Ok(found),
    }
}

/// A stored request as it was last read or written.
#[derive(Debug, Clone)]
pub(crate) struct RequestRecord {
    pub(crate) at: Entry,
    pub(crate) stored: Stored,
    /// With its chunks loaded, the request can be too large to write back. That is why `update` reads the record again.
    pub(crate) request: StoredRequest,
    /// Whether the event's wake is late only because older wakes are still running. `Backlogs::check` sets this.
    pub(crate) is_in_backlog: bool,
    /// Whether a newer event of the same entity has begun. [`check_version`](Self::check_version) sets this.
    pub(crate) is_overtaken: bool,
}

impl std::ops::Deref for RequestRecord {
    type Target = StoredRequest;

    fn deref(&self) -> &StoredRequest {
        &self.request
    }
}

impl RequestRecord {
    pub(crate) fn of(at: Entry, stored: Option<Stored>) -> Result<Option<Self>, StoreError> {
        let request = StoredRequest::unexpired(stored.as_ref())?;
        Ok(stored.zip(request).map(|(stored, request)| Self {
            at,
            stored,
            request,
            is_in_backlog: false,
            is_overtaken: false,
        }))
    }

    pub(crate) async fn read(at: Entry) -> Result<Option<Self>, StoreError> {
        let stored = read_key(&at.store, &at.key).await?;
        match Self::of(at, stored)? {
            Some(found) => found.with_head().await,
            None => Ok(None),
        }
    }

    /// Loads the headers and other fields that were too large for the record. `None` if the event has been deleted.
    pub(crate) async fn with_head(mut self) -> Result<Option<Self>, StoreError> {
        match self.request.read_head(&self.at).await {
            Ok(head) => self.request = head.unwrap_or(self.request),
            Err(_) if self.has_changed().await? => return Box::pin(Self::read(self.at)).await,
            Err(error) => return Err(error),
        }
        Ok(Some(self))
    }

    /// Loads all of the request's chunks. `None` if the event has been deleted meanwhile.
    pub(crate) async fn with_payload(self) -> Result<Option<Self>, StoreError> {
        let mut found = self;
        loop {
            match found.request.clone().read_chunks(&found.at).await {
                Ok(whole) => return Ok(Some(Self { request: whole.with_value_digest(), ..found })),
                Err(error) if !found.has_changed().await? => return Err(error),
                Err(_) => {}
            }
            let Some(latest) = Self::read(found.at).await? else { return Ok(None) };
            found = latest;
        }
    }

    /// Reads the record of the key under which the event runs.
    pub(crate) async fn read_work_key(&self) -> Result<Option<Stored>, StoreError> {
        match self.work_key() {
            Some(key) => read_key(&self.at.store, &key).await,
            None => Ok(None),
        }
    }

    async fn has_changed(&self) -> Result<bool, StoreError> {
        let latest = read_key(&self.at.store, &self.at.key).await?;
        Ok(latest.is_none_or(|latest| latest.version != self.stored.version))
    }

    /// Drops the payload to save memory in a listing. `delete` still works on the result.
    pub(crate) fn without_data(mut self) -> Self {
        self.request = self.request.without_data();
        self.stored.record.data = Bytes::new();
        self
    }

    pub(crate) fn is_in(&self, space: Space) -> bool {
        Space::of(self.at.key.consumer().as_str()) == Some(space)
    }

    /// Whether the request was stored by the route that received it, rather than by the receiver of a dead-letter topic.
    pub(crate) fn is_from_route(&self) -> bool {
        self.is_in(Space::Requests) || self.request.route().is_some()
    }

    /// Whether a success of its key may delete it. A dead letter from a topic names its key in attributes that a publisher
    /// can forge, so it stays unless its origin confirms that key. A redriven one stays as the record of its redrive.
    pub(crate) fn is_deleted_when_done(&self) -> bool {
        self.is_from_route() || (self.is_open() && self.is_linked())
    }

    /// Whether a dead letter from a topic has its key from what its route wrote, which a publisher can't forge.
    pub(crate) fn is_linked(&self) -> bool {
        !self.is_from_route() && self.meta.since_us.is_some()
    }

    /// The time at which the record was read: the time of its last write, plus the age that the store reports.
    pub(crate) fn now_us(&self) -> u64 {
        self.stored.record.written.saturating_add(duration_micros(self.stored.age))
    }

    /// Whether its message was published at least this long ago.
    pub(crate) fn is_older_than(&self, ttl: Duration) -> bool {
        let age = time(self.now_us()) - self.published_at.unwrap_or(self.received_at);
        age.to_std().is_ok_and(|age| age >= ttl)
    }

    /// A delivery has a limited time to handle the request, after which the event counts as stuck. Returns how much of that
    /// time is left. `None` if the time is up, or if no delivery is handling the request.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        let until = Duration::from_millis(self.request.meta.busy_until_age_ms?);
        until.checked_sub(self.stored.full_age())
    }

    /// Changes an open event without extending its retention. `change` is passed the request and the record's age. Returns
    /// `None` if the event is closed or gone.
    pub(crate) async fn update(
        &self,
        change: impl Fn(&mut StoredRequest, Duration) + Send + Sync,
    ) -> Result<Option<Self>, StoreError> {
        let updated = self.at.amend(First::Unread, |current, stamp| {
            let Some((stored, mut request)) =
                StoredRequest::find(current)?.filter(|(_, request)| request.is_open())
            else {
                return Ok(Amend::Leave(false));
            };
            change(&mut request, stored.full_age());
            Ok(Amend::Write(request.updated_record(stored, stamp)?, true))
        });
        let updated = updated.await?;
        Self::of(self.at.clone(), updated.latest.filter(|_| updated.value))
    }

    /// Deletes the event with its chunks. Returns false if the record has changed since it was read, as when a copy arrives.
    pub(crate) async fn delete(&self) -> Result<bool, StoreError> {
        let mut tombstone = self.request.clone().close(Closure::Done);
        if tombstone.erasing.is_empty() && !tombstone.needs_redirect() {
            return self.at.delete(&self.stored).await;
        }
        // A tombstone must stay, to list the chunks until they are erased, or to tell a late redelivery which key to use.
        tombstone.strip_head();
        let written = self.at.amend(First::Is(self.stored.clone()), |current, stamp| {
            Ok(match current.filter(|current| current.version == self.stored.version) {
                Some(stored) => Amend::Write(tombstone.updated_record(stored, stamp)?, true),
                None => Amend::Leave(false),
            })
        });
        let written = written.await?;
        match Self::of(self.at.clone(), written.latest.filter(|_| written.value))? {
            Some(tombstone) => tombstone.finish_erasing().await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Erases the chunks that this tombstone lists, then deletes the tombstone if it is no longer needed.
    pub(crate) async fn finish_erasing(&self) -> Result<(), StoreError> {
        if self.request.erasing.is_empty() {
            return Ok(());
        }
        for blob in &self.request.erasing {
            blob.erase(&self.at).await?;
        }
        if self.request.is_done() && !self.request.needs_redirect() {
            return self.at.delete(&self.stored).await.map(drop);
        }
        let cleared = self.at.amend(First::Unread, |current, stamp| {
            Ok(
                match StoredRequest::find(current)?
                    .filter(|(_, request)| request.erasing == self.request.erasing)
                {
                    Some((stored, request)) => Amend::Write(
                        StoredRequest { erasing: Vec::new(), ..request }.updated_record(stored, stamp)?,
                        (),
                    ),
                    None => Amend::Leave(()),
                },
            )
        });
        cleared.await.map(drop)
    }
}
