//! `Memory`: a store in the memory of this process.

use std::collections::HashMap;
use std::collections::hash_map::Entry::{Occupied, Vacant};
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::advance::Advance;
use super::record::understood;
use super::{
    Backend, BoxFuture, Filter, Found, Listing, Page, Record, Standing, StoreError, Stored, Swap, Version,
};
use crate::key::Key;
use crate::sync::lock;
use crate::time::{Clock, micros, system_clock};

/// Many small maps, because a large map would stall claims while it grows.
const SHARDS: usize = 256;

/// A [`Backend`] in this process's memory.
///
/// Use it for tests, demos and services of one process. A restart loses all records, and other instances don't see
/// them. Expired records are dropped when their map grows.
#[derive(Debug)]
pub struct Memory {
    shards: Vec<Mutex<HashMap<Name, Entry>>>,
    // One count for all keys, so that a version is never used again after a deletion.
    versions: AtomicU64,
    clock: Arc<dyn Clock>,
    pub(super) advance: Advance,
}

/// A key in its map. A process has few consumers, so hashing only the text spreads the keys at half the cost.
#[derive(Debug, PartialEq, Eq)]
struct Name(Key);

impl Name {
    fn of(key: &Key) -> Self {
        Self(key.clone())
    }
}

impl Hash for Name {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0.text().as_bytes());
    }
}

#[derive(Debug)]
struct Entry {
    // Boxed, so that a map that grows moves less memory.
    record: Box<Record>,
    version: u64,
    written: Duration,
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Memory {
    /// An empty store on the machine's clock.
    pub fn new() -> Self {
        Self::with_clock(system_clock())
    }

    /// An empty store with another clock.
    pub fn with_clock(clock: Arc<dyn Clock>) -> Self {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Self { shards, versions: AtomicU64::new(0), clock, advance: Advance::default() }
    }

    /// How many records there are.
    pub fn len(&self) -> usize {
        self.shards.iter().map(|shard| lock(shard).len()).sum()
    }

    /// Whether the store has no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Deletes a record, as garbage collection or an operator would.
    #[cfg(feature = "testing")]
    pub fn forget(&self, key: &Key) {
        lock(self.shard(key)).remove(&Name::of(key));
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic().saturating_add(self.advance.get())
    }

    fn shard(&self, key: &Key) -> &Mutex<HashMap<Name, Entry>> {
        &self.shards[shard_of(key.text())]
    }

    fn stored(&self, entry: &Entry) -> Result<Stored, StoreError> {
        understood(entry.record.format)?;
        let age = self.monotonic().saturating_sub(entry.written);
        Ok(Stored { record: (*entry.record).clone(), version: Version::number(entry.version), age })
    }

    fn read_now(&self, key: &Key) -> Result<Option<Stored>, StoreError> {
        lock(self.shard(key)).get(&Name::of(key)).map(|entry| self.stored(entry)).transpose()
    }

    fn swap_now(&self, key: &Key, seen: Option<&Version>, next: &Record) -> Result<Swap, StoreError> {
        next.fits()?;
        let mut shard = lock(self.shard(key));
        if seen.is_none() && shard.len() == shard.capacity() {
            let now = micros(self.clock.wall() + self.advance.get());
            shard.retain(|other, entry| entry.record.expires > now || other.0 == *key);
            // Normally the insert below grows a map that is still full. A duplicate inserts nothing, so the map would stay
            // full, and every further duplicate would sweep it again. Grow it now.
            shard.reserve(1);
        }
        let (version, written) = (self.versions.fetch_add(1, Ordering::Relaxed) + 1, self.monotonic());
        match shard.entry(Name::of(key)) {
            Vacant(_) if seen.is_some() => return Ok(Swap::Lost(Standing::Absent)),
            Vacant(free) => _ = free.insert(Entry { record: Box::new(next.clone()), version, written }),
            Occupied(found) => {
                let entry = found.into_mut();
                if seen.and_then(Version::as_number) != Some(entry.version) {
                    return Ok(Swap::Lost(Standing::Is(Box::new(self.stored(entry)?))));
                }
                next.clone_into(&mut entry.record);
                (entry.version, entry.written) = (version, written);
            }
        }
        Ok(Swap::Written(Version::number(version)))
    }
}

impl Backend for Memory {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(std::future::ready(self.read_now(key)))
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move { self.swap_now(key, seen, next) })
    }

    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let mut shard = lock(self.shard(key));
            let is_current =
                shard.get(&Name::of(key)).is_some_and(|entry| seen.as_number() == Some(entry.version));
            Ok(is_current && shard.remove(&Name::of(key)).is_some())
        })
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(std::future::ready(Ok(self.purge(limit))))
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(std::future::ready(Ok(self.page(filter, page))))
    }
}

impl Memory {
    fn purge(&self, limit: usize) -> usize {
        let now = micros(self.clock.wall() + self.advance.get());
        let mut left = limit;
        for shard in &self.shards {
            lock(shard).retain(|_, entry| {
                let stays = left == 0 || entry.record.expires > now;
                left -= usize::from(!stays);
                stays
            });
        }
        limit - left
    }

    fn page(&self, filter: &Filter, page: &Page) -> Listing {
        let mut listing = Listing::default();
        let mut left = page.limit.max(1);
        let mut after = page.after.as_deref();
        let first = after.map_or(0, |shown| shard_of(shown.split_once(':').map_or(shown, |(_, text)| text)));
        for shard in &self.shards[first..] {
            let shard = lock(shard);
            let mut rest: Vec<_> = shard
                .iter()
                .map(|(Name(key), entry)| (key.in_full(), key, entry))
                .filter(|(shown, ..)| after.is_none_or(|after| shown.as_str() > after))
                .collect();
            rest.sort_unstable_by(|(one, ..), (other, ..)| one.cmp(other));
            for (shown, key, entry) in rest {
                if left == 0 {
                    return listing;
                }
                left -= 1;
                if filter.takes(&shown, &entry.record) {
                    listing.found.push(Found { key: key.shown(), stored: self.stored(entry) });
                }
                listing.next = Some(shown);
            }
            after = None;
        }
        listing.next = None;
        listing
    }
}

/// The map for keys with this text.
fn shard_of(text: &str) -> usize {
    text.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into())) % SHARDS
}
