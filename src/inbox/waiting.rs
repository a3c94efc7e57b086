//! Finds the events that wait for a timer.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::close::read_work_key;
use super::sources::{self, CONCURRENT_READS, Sources, is_unreadable, retry};
use super::state::pending_wait;
use super::status::EventStatus;
use super::storage::backlog::Backlogs;
use super::storage::letter::DeadLetterEntry;
use super::storage::records::{RequestRecord, Space};
use super::storage::restarts::Restarts;
use super::storage::timer::{self, TimerRecord};
use super::storage::wait::WaitReason;
use super::summary::{Summary, describe_wait};
use crate::document::{read_key, time};
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::{Page, Store, StoreError};

/// The largest `limit` for which a listing uses the timer records. Above it, the listing reads every stored request.
const MAX_BY_TIMERS: usize = 1000;
const MAX_TIMER_PAGE_SIZE: usize = 4000;

/// An event that is acked, and waits for its timer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Waiting {
    /// Its key.
    pub key: Key,
    /// When the event runs next. If it waits for a signal, this is the deadline of the wait.
    pub due_at: DateTime<Utc>,
    /// Why it waits.
    pub reason: WaitReason,
    /// The name of its sleep, or of its signal.
    pub step: Option<String>,
    /// Its stored request, without the data.
    pub request: DeadLetterEntry,
}

impl Summary {
    /// Converts a waiting event to a row. `Waiting` carries no error, so a failing event's row shows only its wait.
    pub fn of_waiting(Waiting { key, due_at, reason, step, request }: Waiting, now: DateTime<Utc>) -> Self {
        Self {
            status: if reason == WaitReason::Backoff { EventStatus::Failing } else { EventStatus::Waiting },
            consumer: request.consumer,
            key: Some(key),
            id: Some(request.id),
            event_id: request.source_message_id,
            detail: describe_wait((reason, due_at), step.as_deref(), Some(now)),
            step,
            since: Some(request.received_at),
            last_at: Some(request.received_at),
            wait: Some((reason, due_at)),
            is_open: true,
            is_final: true,
            is_redriven: false,
            failure: None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Finder {
    store: Store,
    consumer: Option<String>,
    backlogs: Arc<Backlogs>,
}

impl Finder {
    pub(super) fn new(store: &Store, consumer: Option<&str>) -> Self {
        Self { store: store.clone(), consumer: consumer.map(str::to_owned), backlogs: Arc::default() }
    }

    /// The `limit` events that are due first. `convert` is applied page by page, so it can drop fields to save memory.
    pub(super) async fn next<T: Send>(
        &self,
        limit: usize,
        convert: impl Fn(Waiting) -> T + Send + Sync,
    ) -> Result<Vec<T>, StoreError> {
        let mut pages = sources::requests(&self.store).boxed();
        let Some(first) = pages.try_next().await? else { return Ok(Vec::new()) };
        if let Some(found) = self.next_by_timers(&first, limit).await? {
            return Ok(found.into_iter().map(convert).collect());
        }
        let pages = stream::iter([Ok(first)]).chain(pages);
        let (mut pages, mut found) =
            (sources::examine(pages, |page| self.clone().assess_all(page.requests)), Vec::new());
        while let Some(page) = pages.try_next().await? {
            found.extend(page.into_iter().map(|waiting| (waiting.due_at, convert(waiting))));
            if found.len() > limit {
                found.sort_by_key(|(due_at, _)| *due_at);
                found.truncate(limit);
            }
        }
        found.sort_by_key(|(due_at, _)| *due_at);
        Ok(found.into_iter().map(|(_, converted)| converted).collect())
    }

    /// Finds the events that are due first without reading every request, by using the timer records, which are sorted by
    /// time. Returns `None` if that isn't possible. For example, events that wait on Cloud Tasks have no timer records.
    async fn next_by_timers(
        &self,
        sample: &Sources,
        limit: usize,
    ) -> Result<Option<Vec<Waiting>>, StoreError> {
        let sampled = || sample.requests.iter().filter(|request| self.is_wanted(request));
        let has_task =
            |request: &RequestRecord| request.meta.wait.as_ref().is_some_and(|wait| !wait.secrets.is_empty());
        if sample.is_last || limit > MAX_BY_TIMERS || !self.store.lists_in_order() || sampled().any(has_task)
        {
            return Ok(None);
        }
        let consumers: BTreeSet<_> = match &self.consumer {
            Some(name) => Consumer::new(name).into_iter().collect(),
            None => (sampled().filter_map(|request| Consumer::new(request.consumer.as_ref()?).ok()))
                .chain(self.store.consumers().await?)
                .collect(),
        };
        let found = try_join_all(consumers.iter().map(|consumer| self.next_of(consumer, limit))).await?;
        let mut found: Vec<_> = found.into_iter().flatten().collect();
        keep_next(&mut found, limit);
        Ok((found.len() == limit).then_some(found))
    }

    /// The `limit` events of one consumer that are due first. A long sleep uses a chain of timers, so an early timer may
    /// belong to an event that is due much later. This may therefore read more than `limit` timers.
    async fn next_of(&self, consumer: &Consumer, limit: usize) -> Result<Vec<Waiting>, StoreError> {
        let (filter, mut page) = (timer::filter(consumer), Page { after: None, limit: limit + 1 });
        let (mut unread, mut found) = (BinaryHeap::new(), Vec::<Waiting>::new());
        loop {
            let listing = retry(|| self.store.list(&filter, &page)).await?;
            // If more pages follow, their timers fire no earlier than this page's last timer. That time is the horizon.
            let last = listing.found.last().and_then(timer::named_time).filter(|_| listing.next.is_some());
            let horizon_us = last.unwrap_or(u64::MAX);
            for found in listing.found {
                let (named, timer) = (timer::named_time(&found), TimerRecord::listed(&self.store, found));
                unread.extend(
                    timer.map(|timer| Reverse((timer.due_us().or(named), timer.request_id().to_owned()))),
                );
            }
            loop {
                let known_us =
                    unread.peek().map_or(horizon_us, |Reverse((due, _))| due.unwrap_or(0).min(horizon_us));
                if found.len() == limit
                    && found.last().is_none_or(|last| last.due_at <= time_or_max(known_us))
                {
                    return Ok(found);
                }
                let is_next = |Reverse((due, _)): &Reverse<(Option<u64>, String)>| *due <= Some(horizon_us);
                let next = std::iter::from_fn(|| unread.peek().is_some_and(is_next).then(|| unread.pop())?);
                let ids: Vec<_> = next.take(CONCURRENT_READS).map(|Reverse((_, id))| id).collect();
                if ids.is_empty() {
                    break;
                }
                let requests = try_join_all(ids.iter().map(|id| self.read(id))).await?;
                found.extend(self.clone().assess_all(requests.into_iter().flatten().collect()).await?);
                keep_next(&mut found, limit);
            }
            let Some(next) = listing.next.filter(|_| last.is_some()) else { return Ok(found) };
            page = Page { after: Some(next), limit: (page.limit * 4).min(MAX_TIMER_PAGE_SIZE) };
        }
    }

    /// The event that is waiting under this key. Also finds an event that `--from-start` has moved to a separate key.
    pub(super) async fn under_key(&self, key: &Key) -> Result<Option<Waiting>, StoreError> {
        for key in [key.clone()].into_iter().chain(Restarts::own_keys(&self.store, key).await?) {
            let Some(parked) = read_key(&self.store, &key).await?.and_then(|key| key.record.parked()) else {
                continue;
            };
            if let Some(request) = Space::Requests.read(&self.store, &parked.waiter.request).await?
                && let Some(waiting) = self.assess(request).await?
            {
                return Ok(Some(waiting));
            }
        }
        Ok(None)
    }

    fn is_wanted(&self, request: &RequestRecord) -> bool {
        request.meta.wait.is_some() && (self.consumer.is_none() || request.consumer == self.consumer)
    }

    async fn read(&self, id: &str) -> Result<Option<RequestRecord>, StoreError> {
        unless_unreadable(Space::Requests.read(&self.store, id).await)
    }

    async fn assess_all(self, mut requests: Vec<RequestRecord>) -> Result<Vec<Waiting>, StoreError> {
        requests.retain(|request| self.is_wanted(request));
        let found =
            stream::iter(requests).map(|request| async { unless_unreadable(self.assess(request).await) });
        let found: Vec<_> = found.buffered(CONCURRENT_READS).boxed().try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn assess(&self, mut request: RequestRecord) -> Result<Option<Waiting>, StoreError> {
        if request.is_open() && request.check_replaced().await? {
            return Ok(None);
        }
        self.backlogs.check(&mut request).await?;
        let stored = read_work_key(&request).await?;
        let Some((wait, key)) = pending_wait(stored.as_ref(), &request).zip(request.named_key()) else {
            return Ok(None);
        };
        let (due_at, reason, step) = (time(wait.due_us), request.reason_of(wait), wait.step.clone());
        Ok(Some(Waiting { key, due_at, reason, step, request: request.request.letter.without_data() }))
    }
}

/// Treats an unreadable record as missing. The listing of failures already reports such records.
fn unless_unreadable<T>(read: Result<Option<T>, StoreError>) -> Result<Option<T>, StoreError> {
    read.or_else(|error| if is_unreadable(&error) { Ok(None) } else { Err(error) })
}

fn time_or_max(micros: u64) -> DateTime<Utc> {
    if micros == u64::MAX { DateTime::<Utc>::MAX_UTC } else { time(micros) }
}

/// Keeps the `limit` events that are due first, and drops duplicates, because an event may have several timers.
fn keep_next(found: &mut Vec<Waiting>, limit: usize) {
    found.sort_by(|one, other| (one.due_at, &one.request.id).cmp(&(other.due_at, &other.request.id)));
    found.dedup_by(|one, other| one.request.id == other.request.id);
    found.truncate(limit);
}
