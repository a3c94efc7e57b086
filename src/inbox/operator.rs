//! `Inbox`: what an operator can do.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};

use super::cancel::{Cancelled, cancel};
use super::close::{self, Discarded, sweep};
use super::erase::{Erased, erase_all};
use super::error::DiscardError;
use super::failure::OpenFailure;
use super::listing::{self, Failures, Lister};
use super::locked::unless_locked;
use super::query::{Collector, Depth};
use super::reopen;
use super::replay::Replay;
use super::search::{Unfinished, search};
use super::sources::{self, Sources};
use super::state::{EventState, assess};
use super::status::EventStatus;
use super::storage::backlog::Backlogs;
use super::storage::finding::{self, Finding};
use super::storage::letter::DeadLetterEntry;
use super::storage::lock::with_lock;
use super::storage::marker::Marker;
use super::storage::records::{self, RequestRecord, Space};
use super::storage::restarts::Restarts;
use super::topic::redrive::Redrive;
use super::waiting::{Finder, Waiting};
use crate::document::read_key;
use pushonce_core::__private::{KeyHistory, Repair};
use pushonce_core::key::Key;
use pushonce_core::lease::{Force, Reset};
use pushonce_core::store::{Store, StoreError, Stored};

const CONCURRENT_SWEEPS: usize = 32;

/// Lists and manages a store's unfinished events, with the same operations as the CLI. See [the module](crate::inbox).
///
/// If the store still fails after a few tries, a method returns a [`StoreError`]. Every method is safe to call again.
///
/// ```
/// use pushonce::{Store, inbox::Inbox};
///
/// async fn count_failures(store: &Store) -> pushonce::Result<usize> {
///     Ok(Inbox::new(store).failures().await?.found.len())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Inbox {
    store: Store,
    sweeps: bool,
}

impl Inbox {
    /// The inbox of this store.
    pub fn new(store: impl Into<Store>) -> Self {
        Self { store: store.into(), sweeps: true }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Lists every stored request that needs attention, and every failed key without a stored request. Given write access to
    /// the store, it also deletes the requests that turn out to be done.
    pub async fn failures(&self) -> Result<Failures, StoreError> {
        self.list(None::<fn(u64)>, None).await
    }

    /// Like [`failures`](Self::failures), but reads every record, and so also finds crashed runs without a stored
    /// request. `on_page` gets the number of records read so far.
    pub async fn scan(&self, on_page: impl FnMut(u64) + Send) -> Result<Failures, StoreError> {
        self.list(Some(on_page), None).await
    }

    /// Passing `on_page` selects a scan of every record. Without it, only stored requests and markers are read.
    pub(super) async fn list(
        &self,
        on_page: Option<impl FnMut(u64) + Send>,
        others: Option<Arc<Collector>>,
    ) -> Result<Failures, StoreError> {
        let (store, lister) = (&self.store, Lister::new(self.sweeps, others));
        match on_page {
            Some(on_page) => {
                Box::pin(listing::failures(store, sources::scanned(store, on_page), lister)).await
            }
            None => Box::pin(listing::failures(store, sources::indexed(store), lister)).await,
        }
    }

    /// Reads the requests whose ids are in `ids` or in the key's record, and returns the ones that belong to `key`.
    pub(super) async fn named_by(
        &self,
        key: &Key,
        ids: Vec<String>,
    ) -> Result<Vec<RequestRecord>, StoreError> {
        self.named_in(key, read_key(&self.store, key).await?.as_ref(), ids).await
    }

    /// The same, if the caller has read the key's record.
    pub(super) async fn named_in(
        &self,
        key: &Key,
        stored: Option<&Stored>,
        mut ids: Vec<String>,
    ) -> Result<Vec<RequestRecord>, StoreError> {
        ids.extend(stored.iter().flat_map(|stored| KeyHistory::of(&stored.record).into_requests()));
        let mut seen = HashSet::new();
        ids.retain(|id| seen.insert(id.clone()));
        let found = try_join_all(ids.iter().map(|id| records::find(&self.store, id))).await?;
        Ok(found.into_iter().flatten().filter(|found| found.named_key().as_ref() == Some(key)).collect())
    }

    /// Returns the open requests of these keys in order of arrival, without their payloads. This reads every stored request.
    pub async fn requests_of(&self, keys: &[Key]) -> Result<Vec<DeadLetterEntry>, StoreError> {
        let is_wanted = |request: &RequestRecord| request.named_key().is_some_and(|key| keys.contains(&key));
        self.with_letters(keys, sources::find_requests(&self.store, is_wanted).await?).await
    }

    async fn with_letters(
        &self,
        keys: &[Key],
        mut found: Vec<RequestRecord>,
    ) -> Result<Vec<DeadLetterEntry>, StoreError> {
        for key in keys {
            found.extend(Space::Letters.read(&self.store, &records::id_of_key(key)).await?);
        }
        let events = found.into_iter().map(|found| found.request);
        let events = events
            .filter(|event| event.is_open() && event.named_key().is_some_and(|key| keys.contains(&key)));
        let mut letters: Vec<_> = events.map(|event| event.letter.without_data()).collect();
        letters.sort_by(|one, other| (one.received_at, &one.id).cmp(&(other.received_at, &other.id)));
        letters.dedup_by(|one, other| one.id == other.id);
        Ok(letters)
    }

    /// The status of the stored request with this id, such as `dl-3f0c…`. `None` if there is none, for example because the
    /// event is done and its request was deleted. For a key, use [`key_status`](Self::key_status).
    pub async fn status(&self, id: &str) -> Result<Option<EventStatus>, StoreError> {
        Ok(self.event(id).await?.map(|event| event.status))
    }

    /// The status of the key's most urgent stored event. If the key has no stored event, this is the status of its last run.
    /// Returns `None` if the store has neither.
    ///
    /// This normally reads every stored request. If the key is done, or its record already lists an open event, it reads
    /// only the first few hundred. It may then miss an older event, from before the key was reused for new work.
    pub async fn key_status(&self, key: &Key) -> Result<Option<EventStatus>, StoreError> {
        let mut found = self.events_of(key, Depth::Search).await?;
        if found.is_undecided() {
            found = self.events_of(key, Depth::All).await?;
        }
        Ok(found.summary().map(|event| event.status))
    }

    /// The stored event with this id, including its data. `None` if there is none, or if it was removed because it is done.
    pub async fn show(&self, id: &str) -> Result<Option<DeadLetterEntry>, StoreError> {
        let Some(found) = records::find(&self.store, id).await? else { return Ok(None) };
        let found = found.with_payload().await?.filter(|found| !found.is_done());
        Ok(found.map(|found| DeadLetterEntry { chunks: Default::default(), ..found.request.letter }))
    }

    /// The audit's findings about one key, oldest first. [`failures`](Self::failures) has those of all keys.
    pub async fn findings_of(&self, key: &Key) -> Result<Vec<Finding>, StoreError> {
        finding::read(&self.store, key).await
    }

    /// Removes a finding. Its key and its events stay as they are.
    pub async fn dismiss(&self, finding: &Finding) -> Result<(), StoreError> {
        finding::remove(&self.store, finding).await
    }

    /// Prepares a replay, which runs a stored request through its route again.
    pub fn replay(&self, id: impl Into<String>) -> Replay {
        Replay::new(self.store.clone(), id.into())
    }

    /// Prepares a redrive, which publishes the message to a topic again.
    pub fn redrive(&self, id: impl Into<String>) -> Redrive {
        Redrive::new(self.store.clone(), id.into())
    }

    /// Deletes an event's data and request. If the event was a dead letter, a late copy is acked without a run until the key
    /// is reset. If the event was only failing, its sender's next retry still runs.
    ///
    /// Unlike `pushonce discard`, it doesn't end the event's task. For that, call `Follow::ended` afterwards.
    pub async fn discard(&self, id: &str) -> Result<Discarded, DiscardError> {
        if Space::Requests.entry(&self.store, id).is_none() {
            return Ok(Discarded::Unknown);
        }
        Ok(with_lock(&self.store, id, close::discard(self.store.clone(), id.to_owned())).await??)
    }

    /// Frees the key like [`Store::reset`]. If the key has failed and has no stored request, this also removes it from the
    /// list of failures. Recorded steps and signals are kept.
    pub async fn reset(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        reopen::reset(&self.store, key, force, false).await
    }

    /// Like [`reset`](Self::reset), but drops the recorded steps and the signals, so that the next run starts over.
    #[doc(alias = "drop_steps")]
    pub async fn restart(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        reopen::reset(&self.store, key, force, true).await
    }

    /// Like [`reset`](Self::reset), but drops this one step or signal, so that the next run repeats it.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the key has no such step.
    pub async fn rerun_step(&self, key: &Key, step: &str, force: Force) -> Result<Reset, StoreError> {
        let reset = self.store.repair_step(key, force, Repair::Rerun(step)).await?;
        reopen::forget_signals(&self.store, key, reset, Some(step)).await.map(|()| reset)
    }

    /// Like [`reset`](Self::reset), but also marks `step` as done. Use it for a step whose value couldn't be stored. Later
    /// runs get `null` as the step's value.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the key has no such step.
    pub async fn skip_step(&self, key: &Key, step: &str, force: Force) -> Result<Reset, StoreError> {
        self.store.repair_step(key, force, Repair::Skip(step)).await
    }

    /// Lists the events that wait for a timer, earliest first, by reading every stored request. Overdue events are listed as
    /// [failures](Self::failures) instead.
    pub async fn waiting(&self) -> Result<Vec<Waiting>, StoreError> {
        self.next_waiting(None, usize::MAX, std::convert::identity).await
    }

    /// The event that is waiting under this key, if any. To run it at once, [replay](Self::replay) its request with
    /// [`now`](Replay::now).
    pub async fn waiting_for(&self, key: &Key) -> Result<Option<Waiting>, StoreError> {
        Finder::new(&self.store, None).under_key(key).await
    }

    /// Makes a key done without running the rest of its work, and deletes its steps, signals and stored requests. It also
    /// stops any of the key's events that [`from_start`](Replay::from_start) has moved to a separate key.
    ///
    /// If the key has no record yet, it is marked done for 7 days. An event that arrives in that time runs **none of its
    /// steps**. To skip only a later step, such as a reminder, send a [`signal`](Self::signal) instead.
    ///
    /// ```
    /// use pushonce::{inbox::Inbox, key::IntoKey};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// # let store = pushonce::Store::memory();
    /// Inbox::new(&store).cancel(&("exports", "acme", 42).into_key()?).await?;
    /// # Ok(()) }
    /// ```
    pub async fn cancel(&self, key: &Key) -> Result<Cancelled, StoreError> {
        unless_locked(&self.store, Box::pin(cancel(&self.store, key))).await
    }

    /// Removes the attempts, steps, findings, signals, results, stored responses, stored requests and dead letters of these keys.
    ///
    /// The keys and their event ids are kept, so that a late copy is still skipped as a duplicate. An unfinished key is
    /// [cancelled](Self::cancel). This reads every record of the store, so pass all keys in one call.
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
        Box::pin(erase_all(&self.store, keys, false)).await
    }

    /// Like [`erase`](Self::erase), but also deletes the keys, so that **a late copy runs again**. If a handler is running
    /// under a key, that key's data is erased but the key is not deleted.
    pub async fn forget(&self, keys: &[Key]) -> Result<Vec<Erased>, StoreError> {
        Box::pin(erase_all(&self.store, keys, true)).await
    }

    /// Returns the page's entries, except those that are done or wait for a timer. Deletes the requests of done events.
    pub(crate) async fn sweep_page(
        &self,
        records: Vec<Result<RequestRecord, StoreError>>,
    ) -> Vec<Result<DeadLetterEntry, StoreError>> {
        let backlogs = Backlogs::default();
        let entries = stream::iter(records)
            .map(|record| unless_done_or_waiting(record, &backlogs))
            .buffered(CONCURRENT_SWEEPS);
        entries.collect::<Vec<_>>().await.into_iter().filter_map(Result::transpose).collect()
    }
}

#[doc(hidden)]
impl Inbox {
    /// Stops listings from deleting the stored requests of done events. Use it for a dry run.
    #[must_use]
    pub fn without_sweeping(self) -> Self {
        Self { sweeps: false, ..self }
    }

    /// Returns the failures of one key. It finds the events through the key's record instead of listing the whole inbox, so
    /// it may miss events that never claimed the key.
    pub async fn failures_of(&self, key: &Key) -> Result<Vec<OpenFailure>, StoreError> {
        let requests = self.named_by(key, Vec::new()).await?;
        let ids: Vec<_> = requests.iter().map(|request| request.id.clone()).collect();
        let sources = Sources { requests, markers: vec![Marker::of_key(key)], ..Sources::default() };
        let mut found =
            listing::failures(&self.store, stream::iter([Ok(sources)]), Lister::default()).await?.found;
        found.sort_by_key(|failure| {
            (Reverse(failure.last_at), ids.iter().take_while(|id| failure.request_id() != Some(id)).count())
        });
        Ok(found)
    }

    /// Like [`requests_of`](Self::requests_of), but usually faster, because it reads only the requests that each key's
    /// record lists. It may therefore miss events that never claimed their key. If a key lists no open request, this falls
    /// back to `requests_of`, unless that key's only work has succeeded.
    pub async fn current_requests_of(&self, keys: &[Key]) -> Result<Vec<DeadLetterEntry>, StoreError> {
        let mut found = Vec::new();
        for key in keys {
            let named = self.named_by(key, Restarts::ids(&self.store, key).await?).await?;
            if !named.iter().any(|request| request.is_open())
                && !read_key(&self.store, key).await?.is_some_and(|stored| stored.has_only_succeeded())
            {
                return self.requests_of(keys).await;
            }
            found.extend(named);
        }
        self.with_letters(keys, found).await
    }

    /// The first `limit` events of [`waiting`](Self::waiting). `convert` can shrink each event to save memory.
    pub async fn next_waiting<T: Send>(
        &self,
        consumer: Option<&str>,
        limit: usize,
        convert: impl Fn(Waiting) -> T + Send + Sync,
    ) -> Result<Vec<T>, StoreError> {
        Box::pin(Finder::new(&self.store, consumer).next(limit, convert)).await
    }

    /// Finds unfinished work by the sender's event id, or by the id of a stored request. Unless `is_whole`, it reads only the
    /// first few hundred stored requests and markers.
    pub async fn search(&self, id: &str, is_whole: bool) -> Result<Unfinished, StoreError> {
        search(&self.store, id, is_whole).await
    }
}

async fn unless_done_or_waiting(
    record: Result<RequestRecord, StoreError>,
    backlogs: &Backlogs,
) -> Result<Option<DeadLetterEntry>, StoreError> {
    let mut record = record?;
    backlogs.check(&mut record).await?;
    if let Some(key) = record.work_key().filter(|_| record.meta.wait.is_some())
        && assess(read_key(&record.at.store, &key).await?.as_ref(), Some(&record)).state
            == EventState::Waiting
    {
        return Ok(None);
    }
    let is_done = matches!(sweep(&record).await, Ok(true)) || record.is_done();
    Ok((!is_done).then_some(record.request.letter))
}
