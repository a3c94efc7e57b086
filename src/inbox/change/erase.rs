//! Erases the data that is stored for a set of keys.
//!
//! An erase scans the store once, for chunks, requests, dead letters and links. It then marks each key as done, so that a
//! running handler can't write more data, and finally removes the key's events. An interrupted erase is safe to repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::cancel::Cancelled;
use super::close::erase_event;
use crate::document::{Document, read_key};
use crate::inbox::Inbox;
use crate::inbox::list::sources::{CONCURRENT_READS, is_unreadable};
use crate::inbox::storage::last_attempt::LastAttempt;
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::timer;
use pushonce_core::__private::{Blob, KeyHistory, Mailbox, VALUE_LIMIT};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Key, join};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::record::{Record, RunMode, State};
use pushonce_core::store::{Filter, Found, Pages, Store, StoreError, Stored};

const PAGE_SIZE: usize = 1000;
/// The pause before checking that a deleted record is gone, because Redis takes a millisecond to expire it.
const EXPIRY_DELAY: Duration = Duration::from_millis(3);
/// Chunks are written before their request's record, so a chunk younger than this may be part of an unfinished upload.
const UPLOAD_MARGIN: Duration = Duration::from_secs(600);

/// The result of [`Inbox::erase`](crate::inbox::Inbox::erase) for one key.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Erased {
    /// The key.
    pub key: Key,
    /// The state in which the key was found. It is [`Unfinished`](Cancelled::Unfinished) if this call cancelled the key, and
    /// [`NotBegun`](Cancelled::NotBegun) if nothing was stored. [`Running`](Cancelled::Running) means that a handler was
    /// running or a large request was being stored. In that case, erase the key again once that has finished.
    pub found: Cancelled,
    /// How many stored requests and dead letters the key had.
    pub requests: usize,
    /// Whether the store still has a record that contains the key's text.
    pub has_record: bool,
    /// The old keys under which some of this key's events are still stored, if the route has changed how it derives keys.
    /// Unrelated work may share an old key, so it is erased only if you pass it to `erase` too.
    pub earlier_keys: Vec<Key>,
    /// How many of `requests` still had their payload.
    #[doc(hidden)]
    pub open_requests: usize,
    /// How many open events in the whole store have no key, and so can't be erased by one.
    #[doc(hidden)]
    pub keyless: usize,
}

/// The records of a scan that may concern the keys to erase.
#[derive(Default)]
struct Scanned {
    chunks: Vec<Chunk>,
    /// The events of those keys, and all others that have chunks.
    events: Vec<RequestRecord>,
    /// Each link to one of those keys, after that key.
    links: Vec<(Key, Key)>,
    keyless: usize,
}

struct Chunk {
    name: String,
    is_recent: bool,
}

struct Holdings {
    key: Key,
    events: Vec<RequestRecord>,
    chunks: Vec<Key>,
    /// Chunks that no request refers to, for example because a delivery crashed before it wrote the request's record.
    orphans: Vec<Key>,
    /// Whether one of `orphans` is so recent that a delivery may still be storing its request. The erase deletes that chunk
    /// too, so it must cancel the key to stop the delivery from running with an incomplete request.
    has_upload: bool,
    links: Vec<Key>,
}

impl Holdings {
    /// The key, and the separate keys under which `--from-start` has run its events.
    fn work_keys(&self) -> Vec<Key> {
        let own = self.events.iter().filter(|event| event.binding() == Binding::Restart);
        own.filter_map(|event| event.work_key()).chain([self.key.clone()]).collect()
    }

    fn owners(&self) -> Vec<Key> {
        self.events.iter().map(|event| event.at.key.clone()).chain(self.work_keys()).collect()
    }
}

impl Inbox {
    /// Removes the attempts, steps, findings, signals, results, stored responses, stored requests and dead letters of these keys.
    ///
    /// The keys and their event ids are kept, so that a late copy is still skipped as a duplicate. An unfinished key is
    /// [cancelled](Self::cancel). This reads every record of the store, so pass all keys in one call. If other
    /// subscriptions have run a key's message too, their runs are erased as well, and follow the keys in the result.
    ///
    /// ```
    /// use pushonce::{inbox::Inbox, key::IntoKey};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// # let store = pushonce::Store::memory();
    /// let keys = [("orders", "po-1").into_key()?, ("receipts", "po-1").into_key()?];
    /// Inbox::new(&store).erase(&keys).await?;
    /// # Ok(()) }
    /// ```
    pub async fn erase(&self, keys: &[Key]) -> Result<Vec<Erased>, StoreError> {
        Box::pin(erase_all(&self.store, &self.with_other_runs(keys).await?, false)).await
    }

    /// Like [`erase`](Self::erase), but also deletes the keys, so that **a late copy runs again**. If a handler is running
    /// under a key, that key's data is erased but the key is not deleted.
    pub async fn forget(&self, keys: &[Key]) -> Result<Vec<Erased>, StoreError> {
        Box::pin(erase_all(&self.store, &self.with_other_runs(keys).await?, true)).await
    }

    /// The keys, followed by those under which other subscriptions have run the same messages.
    #[doc(hidden)]
    pub async fn with_other_runs(&self, keys: &[Key]) -> Result<Vec<Key>, StoreError> {
        let mut all = keys.to_vec();
        for some in keys.chunks(CONCURRENT_READS) {
            let runs = try_join_all(some.iter().map(|key| self.other_runs(key))).await?;
            all.extend(runs.into_iter().flatten().filter(|run| !keys.contains(run)));
        }
        Ok(all)
    }
}

async fn erase_all(store: &Store, keys: &[Key], forgets: bool) -> Result<Vec<Erased>, StoreError> {
    let mut all: Vec<_> = keys
        .iter()
        .map(|key| Holdings {
            key: key.clone(),
            events: Vec::new(),
            chunks: Vec::new(),
            orphans: Vec::new(),
            has_upload: false,
            links: Vec::new(),
        })
        .collect();
    let Scanned { chunks, events, links, keyless } = scan(store, keys).await?;
    for holdings in &mut all {
        holdings.links =
            links.iter().filter(|(key, _)| *key == holdings.key).map(|(_, link)| link.clone()).collect();
        let is_own = |event: &&RequestRecord| event.named_key().as_ref() == Some(&holdings.key);
        holdings.events = events.iter().filter(is_own).cloned().collect();
        let prefixes: Vec<_> = holdings.owners().iter().map(|owner| Blob::key_prefix(Some(owner))).collect();
        let (own, others): (Vec<_>, Vec<_>) =
            chunks.iter().partition(|chunk| prefixes.iter().any(|prefix| chunk.name.starts_with(prefix)));
        let infix = Blob::key_infix(&holdings.key);
        // A chunk's name contains a hash of the key it was written for. If its request has since moved to a different key,
        // the chunk is still in use, and must not be erased as an orphan.
        let is_named = |chunk: &str| {
            events.iter().flat_map(|found| found.chunks.values()).any(|blob| blob.has_chunk(chunk))
        };
        let orphans =
            others.into_iter().filter(|chunk| chunk.name.contains(&infix) && !is_named(&chunk.name));
        let key_of = |chunk: &Chunk| Space::Chunks.key(chunk.name.split_once(':')?.1).ok();
        holdings.has_upload = orphans.clone().any(|chunk| chunk.is_recent);
        holdings.chunks = own.into_iter().filter_map(key_of).collect();
        holdings.orphans = orphans.filter_map(key_of).collect();
    }
    let closed = stream::iter(all).map(|holdings| Box::pin(close_key(store, holdings)));
    let closed: Vec<_> = closed.buffered(CONCURRENT_READS).boxed().try_collect().await?;
    let mut waiting = BTreeMap::<_, Vec<_>>::new();
    for Closed { holdings, .. } in &closed {
        for event in holdings.events.iter().filter(|event| event.meta.wait.is_some()) {
            waiting.entry(holdings.key.consumer()).or_default().push(event);
        }
    }
    for (consumer, events) in waiting {
        timer::delete_for(store, consumer, &events).await?;
    }
    let erased = stream::iter(closed).map(|closed| Box::pin(erase_key(store, closed, forgets)));
    let mut erased: Vec<_> = erased.buffered(CONCURRENT_READS).boxed().try_collect().await?;
    for one in &mut erased {
        one.earlier_keys.retain(|key| !keys.contains(key));
        one.keyless = keyless;
    }
    Ok(erased)
}

async fn scan(store: &Store, keys: &[Key]) -> Result<Scanned, StoreError> {
    let filter = Filter { prefix: Filter::RESERVED.to_owned(), state: None };
    let (mut pages, mut scanned) = (Pages::new(store, filter, PAGE_SIZE), Scanned::default());
    while let Some(page) = pages.next().await? {
        for found in page {
            match scanned.add(store, keys, found).await {
                Err(error) if !is_unreadable(&error) => return Err(error),
                _ => {}
            }
        }
    }
    // Redis may list a record twice.
    scanned.events.sort_by(|one, other| one.at.key.cmp(&other.at.key));
    scanned.events.dedup_by(|one, other| one.at.key == other.at.key);
    Ok(scanned)
}

impl Scanned {
    async fn add(&mut self, store: &Store, keys: &[Key], found: Found) -> Result<(), StoreError> {
        if found.key.starts_with(&Blob::key_prefix(None)) {
            let is_recent =
                |chunk: &Stored| !chunk.record.data.is_empty() && chunk.full_age() < UPLOAD_MARGIN;
            self.chunks
                .push(Chunk { is_recent: found.stored.as_ref().is_ok_and(is_recent), name: found.key });
            return Ok(());
        }
        if let (Some((consumer, id)), Ok(stored)) = (found.key.split_once(':'), &found.stored)
            && Space::of(consumer) == Some(Space::Links)
        {
            let linked = LastAttempt::unexpired(Some(stored))?.and_then(|link| link.original?.key());
            self.links.extend(linked.filter(|key| keys.contains(key)).zip(Space::Links.key(id).ok()));
        }
        let Some(Ok(event)) = records::decode(store, found) else { return Ok(()) };
        let Some(event) = event.with_head().await? else { return Ok(()) };
        self.keyless += usize::from(event.key.is_none() && event.is_open());
        if !event.chunks.is_empty() || event.named_key().is_some_and(|key| keys.contains(&key)) {
            self.events.push(event.without_data());
        }
        Ok(())
    }
}

/// A key that is marked as done, so that no handler can write more data.
struct Closed {
    holdings: Holdings,
    /// What its work keys had before.
    records: Vec<Stored>,
    has_pending: bool,
    earlier_keys: Vec<Key>,
}

async fn close_key(store: &Store, mut holdings: Holdings) -> Result<Closed, StoreError> {
    let entry = |key: Key| Entry { store: store.clone(), key };
    let has_pending = holdings.has_upload || holdings.events.iter().any(|request| request.is_pending());
    let mut records = Vec::new();
    for key in holdings.work_keys() {
        let at = entry(key);
        if let Some(found) = at.erase(has_pending && at.key == holdings.key).await? {
            erase_result(&at, &found).await?;
            records.push(found);
        }
        Mailbox::of(store, &at.key)?.erase().await?;
        Marker::of_findings(&at.key).delete(store).await?;
    }
    // The key's record may refer to requests that the listing missed: newer ones, or ones stored under another key.
    let mut earlier_keys = Vec::new();
    for id in
        records.iter().flat_map(|found| KeyHistory::of(&found.record).into_requests()).collect::<Vec<_>>()
    {
        let is_known = holdings.events.iter().any(|known| known.id == id);
        let Some(found) = records::read(store, Space::Requests, &id).await?.filter(|_| !is_known) else {
            continue;
        };
        match found.named_key() {
            Some(key) if key == holdings.key => holdings.events.push(found),
            Some(key) if found.is_open() && !earlier_keys.contains(&key) => earlier_keys.push(key),
            _ => {}
        }
    }
    Ok(Closed { holdings, records, has_pending, earlier_keys })
}

async fn erase_key(store: &Store, closed: Closed, forgets: bool) -> Result<Erased, StoreError> {
    let Closed { holdings, records, has_pending, earlier_keys } = closed;
    let entry = |key: Key| Entry { store: store.clone(), key };
    let mut taken = Vec::new();
    for event in &holdings.events {
        if !erase_event(event).await? {
            taken.push(&event.at.key);
        }
    }
    for chunk in holdings.chunks.iter().chain(&holdings.orphans) {
        delete(&entry(chunk.clone())).await?;
    }
    Marker::of_key(&holdings.key).delete(store).await?;

    let is_unfinished = !records.iter().all(Stored::has_succeeded)
        || (has_pending && records.iter().all(Stored::is_past_ttl));
    let found = match () {
        () if records.iter().any(|found| found.may_run_for().is_some()) => Cancelled::Running,
        () if is_unfinished && holdings.has_upload => Cancelled::Running,
        () if is_unfinished => Cancelled::Unfinished,
        () if records.is_empty() && holdings.events.is_empty() && holdings.chunks.is_empty() => {
            Cancelled::NotBegun
        }
        () => Cancelled::AlreadyDone,
    };
    // `forget` keeps the key's record while a handler is running, because the handler would only recreate it.
    let mut has_record = found != Cancelled::NotBegun;
    if forgets && found != Cancelled::Running {
        has_record = false;
        Mailbox::of(store, &holdings.key)?.forget(None).await?;
        let owners = holdings.owners().into_iter().filter(|owner| !taken.contains(&owner));
        for key in owners.chain(Space::Tenants.key(holdings.key.in_full()).ok()).chain(holdings.links.clone())
        {
            delete(&entry(key.clone())).await?;
            tokio::time::sleep(EXPIRY_DELAY).await;
            has_record |= read_key(store, &key).await?.is_some();
        }
    }
    let (requests, open_requests) =
        (holdings.events.len(), holdings.events.iter().filter(|event| event.is_open()).count());
    Ok(Erased { requests, open_requests, key: holdings.key, found, has_record, earlier_keys, keyless: 0 })
}

/// Erases the chunks of the key's stored response, and the copies of its result in the records of `pushonce-submit`.
async fn erase_result(at: &Entry, found: &Stored) -> Result<(), StoreError> {
    let result = found.record.receipt.as_ref().and_then(|receipt| receipt.result.as_ref());
    // A large stored response refers to its chunks in `blob`. A handler's result may have an unrelated field of that name,
    // so ignore a `blob` that doesn't parse.
    let blob = result
        .map(|result| &result["blob"])
        .filter(|blob| blob["bytes"].as_u64() <= Some(VALUE_LIMIT as u64));
    if let Some(Ok(blob)) = blob.map(Blob::deserialize) {
        blob.erase(at).await?;
    }
    let task = Entry::in_space(&at.store, Space::Tasks, at.key.text())?;
    let Some(task) = remove_result(&task).await? else { return Ok(()) };
    let part = |name| Some(task.get(name)?.as_str()?.to_owned());
    if let Some(parts) = part("scope").zip(part("idempotency_key")) {
        let text = join(&<[String; 2]>::from(parts));
        remove_result(&Entry::in_space(&at.store, Space::Idempotency, text)?).await?;
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Submitted(Map<String, Value>);

impl Document for Submitted {
    const NAME: &str = "a task";
}

async fn remove_result(at: &Entry) -> Result<Option<Map<String, Value>>, StoreError> {
    let removed = at.amend(First::Unread, |current, stamp| {
        let Some((stored, mut document)) = Submitted::find(current)? else { return Ok(Amend::Leave(None)) };
        Ok(match document.0.remove("result") {
            Some(_) => Amend::Write(document.updated_record(stored, stamp)?, Some(document.0)),
            None => Amend::Leave(Some(document.0)),
        })
    });
    Ok(removed.await?.value)
}

/// Deletes a record. If the store can't delete, overwrites the record with an empty, expired one.
async fn delete(at: &Entry) -> Result<(), StoreError> {
    let Some(stored) = read_key(&at.store, &at.key).await? else { return Ok(()) };
    if matches!(at.store.delete(&at.key, &stored.version).await, Ok(true)) {
        return Ok(());
    }
    let emptied = at.amend(First::Is(stored.clone()), |current, stamp| {
        if current.is_none_or(|current| current.version != stored.version) {
            return Ok(Amend::Leave(()));
        }
        let blank = Record::blank(RunMode::Lock, Duration::ZERO, Duration::ZERO);
        let empty = Record { state: State::Done, fence: stored.record.fence, ..blank }.stamped(stamp);
        Ok(Amend::Write(Box::new(Record { expires: stamp.now, ..empty }), ()))
    });
    emptied.await.map(drop)
}
