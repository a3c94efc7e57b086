//! `Cached`: remembers done keys in this process, so that their duplicates cost no call to the store.

mod places;

use std::fmt;
use std::num::NonZeroUsize;
use std::time::Duration;

use self::places::{Places, Ticket};
use super::members::Member;
use super::record::{Progress, Record, State};
use super::{Backend, BoxFuture, Filter, Listing, Page, Standing, Store, StoreError, Stored, Swap, Version};
use crate::key::Key;
use crate::time::Stopwatch;

/// How many keys are remembered by default.
const DEFAULT_ENTRIES: usize = 16_384;
/// How long a key is remembered. After this time, every process sees a reset.
const MAX_AGE: Duration = Duration::from_secs(30);
/// The most bytes of text and data that are remembered with a key.
const MAX_ENTRY_BYTES: usize = 1024;

/// A [`Backend`] around another one. It remembers done keys in this process, so that duplicates of recent messages
/// cost no call to the store.
///
/// ```
/// use pushonce::{Store, store::{Cached, connect}};
///
/// let store = Store::new(Cached::new(connect("memory:")?));
/// # Ok::<(), pushonce::store::ConnectError>(())
/// ```
///
/// **What it remembers**: keys whose work succeeded, if this process read or recorded them, for at most 30 seconds and
/// never past their ttl. After a [reset](Store::reset), the key is free at once in the process that made it. Other
/// processes may skip duplicates for up to 30 seconds more.
///
/// **What it serves**: a claim of a key that it remembers. Everything else goes to the store.
///
/// **What it costs**: memory for 16,384 keys ([`entries`](Self::entries)), usually half a KiB each. A new key may
/// replace an older one. A record with more than 1 KiB of key and data, or with fields of a newer version, is not
/// remembered.
pub struct Cached {
    pub(crate) inner: Store,
    places: Places,
}

impl Cached {
    /// Remembers the done keys of a store.
    pub fn new(inner: impl Into<Store>) -> Self {
        Self { inner: inner.into(), places: Places::new(DEFAULT_ENTRIES) }
    }

    /// Remembers at most this many keys. Default 16,384.
    #[must_use]
    pub fn entries(self, entries: NonZeroUsize) -> Self {
        Self { places: Places::new(entries.get()), ..self }
    }

    /// Remembers a record if its work has succeeded, without its story, which no claim needs. Returns whether it did.
    fn remember(&self, key: &Key, stored: &Stored, since: Stopwatch, ticket: Ticket) -> bool {
        let age = stored.record.aged.saturating_add(stored.age);
        let keep = stored.record.ttl.saturating_sub(age).min(MAX_AGE);
        if !is_finished(&stored.record) || !fits(key, &stored.record) {
            return false;
        }
        let mut stored = stored.clone();
        stored.record.remove(Member::Story);
        self.places.remember(key, stored, since, keep, ticket)
    }

    fn writing<'a>(&'a self, key: &'a Key) -> Writing<'a> {
        let since = Stopwatch::start(self.inner.clock());
        Writing { cached: self, key, since, ticket: self.places.outdate(key), known: false }
    }

    async fn read_now(&self, key: &Key) -> Result<Option<Stored>, StoreError> {
        let (since, ticket) = (Stopwatch::start(self.inner.clock()), self.places.ticket(key));
        let found = self.inner.read(key).await?;
        let known = found.as_ref().is_some_and(|stored| self.remember(key, stored, since, ticket));
        if !known {
            self.places.forget(key);
        }
        Ok(found)
    }

    async fn swap_now(&self, key: &Key, seen: Option<&Version>, next: &Record) -> Result<Swap, StoreError> {
        // Only a claim is served from memory. The create of a released record undoes a claim, and must reach the
        // store.
        if seen.is_none()
            && next.state != State::Released
            && let Some(known) = self.places.known(key)
        {
            return Ok(Swap::Lost(Standing::Is(Box::new(known))));
        }
        let writing = self.writing(key);
        let swap = self.inner.swap(key, seen, next).await?;
        // The record of a lost swap is not remembered, because it may come from another cache below. The times of both
        // would add up to more than 30 seconds.
        if let Swap::Written(version) = &swap {
            writing.wrote(next, version);
        }
        Ok(swap)
    }
}

/// A write in progress. When it ends or is dropped, the key is forgotten, because a read may meanwhile have found the
/// old record. Only a write whose result was remembered keeps the key.
struct Writing<'a> {
    cached: &'a Cached,
    key: &'a Key,
    since: Stopwatch,
    ticket: Ticket,
    known: bool,
}

impl Writing<'_> {
    fn wrote(mut self, record: &Record, version: &Version) {
        if !is_finished(record) {
            return;
        }
        let stored = Stored { record: record.clone(), version: version.clone(), age: Duration::ZERO };
        self.known = self.cached.remember(self.key, &stored, self.since.clone(), self.ticket);
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        if !self.known {
            self.cached.places.outdate(self.key);
        }
    }
}

/// Whether the work has succeeded, so that the record can be remembered.
fn is_finished(record: &Record) -> bool {
    record.state == State::Done
        && record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished)
}

/// Whether the record is small and has no unknown fields.
fn fits(key: &Key, record: &Record) -> bool {
    let names = record.receipt.iter().flat_map(|receipt| [&receipt.message, &receipt.delivery]).flatten();
    let room = key.text().len() + record.data.len() + names.map(|name| name.len()).sum::<usize>();
    let known = [Member::CanonicalDigest, Member::Windows, Member::Story].map(Member::name);
    room <= MAX_ENTRY_BYTES && record.unknown.keys().all(|name| known.contains(&name.as_str()))
}

impl Backend for Cached {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(self.read_now(key))
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(self.swap_now(key, seen, next))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.inner.check()
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        self.inner.purge_expired(limit)
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        self.inner.list(filter, page)
    }

    fn outlives_process(&self) -> bool {
        Backend::inner(self).is_some_and(Backend::outlives_process)
    }

    fn inner(&self) -> Option<&dyn Backend> {
        Some(&*self.inner)
    }
}

impl fmt::Debug for Cached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { inner, places } = self;
        f.debug_struct("Cached").field("inner", inner).field("entries", &places.len()).finish()
    }
}
