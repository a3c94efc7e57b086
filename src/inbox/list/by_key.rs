//! Looks up one event, or the events of a key.

use std::collections::{HashMap, HashSet};

use futures_util::future::{try_join, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::failures::check_if_stale;
use super::sources::{self, CONCURRENT_READS};
use crate::document::{read_key, time};
use crate::inbox::state::assess::assess;
use crate::inbox::storage::backlog::Backlogs;
use crate::inbox::storage::finding;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::restarts::Restarts;
use crate::inbox::storage::subscriptions::Subscriptions;
use crate::inbox::{EventRow, EventStatus, Finding, Inbox, Source, StoredRequest};
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::Key;
use pushonce_core::store::{StoreError, Stored};

type RequestsByKey = HashMap<Key, Vec<StoredRequest>>;

/// Where to look for a key's events. `Named` reads only the requests whose ids are in the key's record. It misses events
/// that never claimed the key, and older events from before the key was reused for new work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Only those.
    Named,
    /// Like `Search`, but like `Named` for a key that is done or cancelled.
    SearchUnlessDone,
    /// Also searches the first few hundred stored requests.
    Search,
    /// Also searches every stored request.
    All,
}

/// A key with its stored events.
#[derive(Debug, Default)]
pub struct KeyEvents {
    /// The key's record.
    pub stored: Option<Stored>,
    /// The key's last run, from the key's record alone.
    pub own: Option<EventRow>,
    /// The key's stored events, in order of arrival.
    pub events: Vec<EventRow>,
    /// Whether the search has left stored requests unread that may belong to the key.
    pub is_cut: bool,
}

impl KeyEvents {
    /// Whether an unread request could change the key's status. An open event is enough to decide the status. So is a done
    /// or cancelled key that is within its TTL.
    pub fn is_undecided(&self) -> bool {
        let is_remembered = self.stored.as_ref().is_some_and(|stored| !stored.is_past_ttl());
        self.is_cut && !(self.events.iter().any(|event| event.is_open) || (self.is_closed() && is_remembered))
    }

    fn is_closed(&self) -> bool {
        self.own.as_ref().is_some_and(|own| matches!(own.status, EventStatus::Done | EventStatus::Cancelled))
    }

    /// The row to show for the key as a whole. The first choice is the most urgent open event. The second is a closed
    /// event that explains how the key's failure ended, such as by a discard. The last choice is the key's last run.
    pub fn row(&self) -> Option<&EventRow> {
        let open = self.events.iter().filter(|event| event.is_open && event.status <= EventStatus::Stale);
        let closed = self.events.iter().filter(|event| !event.is_open).max_by_key(|event| event.last_at);
        let reset_at =
            self.stored.as_ref().and_then(|stored| KeyHistory::of(&stored.record).last_reset()).map(time);
        let closed = closed.filter(|closed| {
            self.own.as_ref().is_none_or(|own| match own.status {
                EventStatus::Discarded => closed.status == EventStatus::Stale || closed.last_at > reset_at,
                EventStatus::Cancelled => closed.status == EventStatus::Cancelled,
                _ if closed.status == EventStatus::Done => false,
                status => status.needs_attention() && closed.last_at >= own.last_at,
            })
        });
        open.min_by_key(|event| event.status).or(closed).or(self.own.as_ref())
    }
}

impl Inbox {
    /// The status of the stored request with this id, such as `dl-3f0c…`. `None` if there is none, for example because the
    /// event is done and its request was deleted.
    pub async fn status(&self, id: &str) -> Result<Option<EventStatus>, StoreError> {
        Ok(self.event(id).await?.map(|event| event.status))
    }

    /// The stored event with this id, including its data. `None` if there is none, or if it was removed because it is done.
    pub async fn show(&self, id: &str) -> Result<Option<StoredRequest>, StoreError> {
        let Some(found) = records::find(&self.store, id).await? else { return Ok(None) };
        let found = found.with_payload().await?.filter(|found| !found.is_done());
        Ok(found
            .map(|found| StoredRequest { chunks: Default::default(), ..found.request.without_progress() }))
    }

    /// The audit's findings about one key, oldest first. [`failures`](Self::failures) has those of all keys.
    pub async fn findings_of(&self, key: &Key) -> Result<Vec<Finding>, StoreError> {
        finding::read(&self.store, key).await
    }
}

#[doc(hidden)]
impl Inbox {
    /// Like [`requests_of`](Self::requests_of), but usually faster, because it reads only the requests that each key's
    /// record lists. It may therefore miss events that never claimed their key. If a key lists no open request, this falls
    /// back to `requests_of`, unless that key's only work has succeeded.
    pub async fn current_requests_of(&self, keys: &[Key]) -> Result<RequestsByKey, StoreError> {
        let read = async |key: Key| {
            let (ids, stored) =
                try_join(Restarts::ids(&self.store, &key), read_key(&self.store, &key)).await?;
            let named = self.named_in(&key, stored.as_ref(), ids).await?;
            let is_known = named.iter().any(|request| request.is_open())
                || stored.is_some_and(|key| key.has_only_succeeded());
            Ok::<_, StoreError>(is_known.then_some(named))
        };
        let named: Vec<_> =
            stream::iter(keys.to_vec()).map(read).buffered(CONCURRENT_READS).try_collect().await?;
        match named.into_iter().collect::<Option<Vec<_>>>() {
            Some(found) => self.with_letters(keys, found.into_iter().flatten().collect()).await,
            None => self.requests_of(keys).await,
        }
    }

    /// Returns the open requests of these keys in order of arrival, without their payloads. This reads every stored request.
    pub async fn requests_of(&self, keys: &[Key]) -> Result<RequestsByKey, StoreError> {
        let (mut pages, mut found) = (sources::requests(&self.store).boxed(), Vec::new());
        let wanted = HashSet::<_>::from_iter(keys);
        while let Some(page) = pages.try_next().await? {
            found.extend(
                page.requests
                    .into_iter()
                    .filter(|it| it.named_key().is_some_and(|key| wanted.contains(&key))),
            );
        }
        self.with_letters(keys, found).await
    }

    async fn with_letters(
        &self,
        keys: &[Key],
        mut found: Vec<RequestRecord>,
    ) -> Result<RequestsByKey, StoreError> {
        for some in keys.chunks(CONCURRENT_READS) {
            found.extend(
                try_join_all(some.iter().map(|key| records::letter_of_key(&self.store, key)))
                    .await?
                    .into_iter()
                    .flatten(),
            );
        }
        let mut by_key = RequestsByKey::from_iter(keys.iter().map(|key| (key.clone(), Vec::new())));
        for found in in_order(found).into_iter().filter(|found| found.is_open()) {
            if let Some(own) = found.named_key().and_then(|key| by_key.get_mut(&key)) {
                own.push(found.request.without_data());
            }
        }
        Ok(by_key)
    }

    /// Reads the requests whose ids are in `ids` or in the key's record `stored`, and returns the ones that belong to `key`.
    async fn named_in(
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

    /// The keys under which other subscriptions have run the message of `key`.
    pub async fn other_runs(&self, key: &Key) -> Result<Vec<Key>, StoreError> {
        Subscriptions::runs_of(&self.store, key).await
    }

    /// The event with this id, if it is stored.
    pub async fn event(&self, id: &str) -> Result<Option<EventRow>, StoreError> {
        match records::find(&self.store, id).await? {
            Some(found) => read_row(found, &Backlogs::default()).await,
            None => Ok(None),
        }
    }

    /// Whether the key has both a dead letter and a later event with different data, such as a corrected order. A successful
    /// replay of either event also closes the other one, so the operator must choose which to run.
    pub async fn has_correction(&self, key: &Key) -> Result<bool, StoreError> {
        let mut named = self.named_in(key, read_key(&self.store, key).await?.as_ref(), Vec::new()).await?;
        named.retain(|request| request.is_open());
        if named.len() < 2 || named.iter().all(|request| request.source != Source::Duplicate) {
            return Ok(false);
        }
        let whole = try_join_all(named.into_iter().map(RequestRecord::with_payload)).await?;
        let whole: Vec<_> = whole.into_iter().flatten().collect();
        Ok(whole.windows(2).any(|pair| pair[0].data != pair[1].data && !pair[0].has_same_value(&pair[1])))
    }

    pub async fn events_of(&self, key: &Key, depth: Depth) -> Result<KeyEvents, StoreError> {
        let store = &self.store;
        let stored = read_key(store, key).await?;
        let own = stored.as_ref().and_then(|stored| EventRow::of_key(key, stored));
        let mut ids = Restarts::ids(store, key).await?;
        ids.extend(
            stored.as_ref().and_then(|stored| stored.record.parked()).map(|parked| parked.waiter.request),
        );
        let letter = records::letter_of_key(store, key).await?;
        let summarize = async |mut requests: Vec<RequestRecord>| {
            requests.extend(letter.clone());
            let backlogs = Backlogs::default();
            let events =
                try_join_all(in_order(requests).into_iter().map(|request| read_row(request, &backlogs)))
                    .await?;
            Ok::<_, StoreError>(events.into_iter().flatten().collect())
        };
        let mut requests = self.named_in(key, stored.as_ref(), ids).await?;
        let mut found = KeyEvents { stored, own, events: summarize(requests.clone()).await?, is_cut: false };
        let is_whole = match depth {
            Depth::Named => return Ok(found),
            Depth::SearchUnlessDone if found.is_closed() && !found.stored.iter().any(Stored::is_past_ttl) => {
                let may_have_others =
                    |key: &Stored| key.record.may_have_requests() && !key.has_only_succeeded();
                return Ok(KeyEvents { is_cut: found.stored.iter().any(may_have_others), ..found });
            }
            Depth::SearchUnlessDone | Depth::Search => false,
            Depth::All => true,
        };
        let (count, mut pages) = (requests.len(), sources::searched(sources::requests(store), is_whole));
        while let Some(page) = pages.try_next().await? {
            found.is_cut = !page.is_last;
            requests.extend(
                page.requests.into_iter().filter(|request| request.named_key().as_ref() == Some(key)),
            );
        }
        if requests.len() > count {
            found.events = summarize(requests).await?;
        }
        Ok(found)
    }
}

/// Sorts by arrival, and drops a request that was found twice.
fn in_order(mut requests: Vec<RequestRecord>) -> Vec<RequestRecord> {
    requests.sort_by(|one, other| (one.received_at, &one.id).cmp(&(other.received_at, &other.id)));
    requests.dedup_by(|one, other| one.id == other.id);
    requests
}

async fn read_row(mut request: RequestRecord, backlogs: &Backlogs) -> Result<Option<EventRow>, StoreError> {
    backlogs.check(&mut request).await?;
    let stored = request.read_work_key().await?;
    match assess(stored.as_ref(), Some(&request)).status.needs_attention() {
        true => request.check_version().await?,
        false => check_if_stale(stored.as_ref(), &mut request).await?,
    }
    Ok(EventRow::of(request.named_key(), stored.as_ref(), Some(&request)))
}
