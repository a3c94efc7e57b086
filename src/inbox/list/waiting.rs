//! Finds the events that wait for a timer.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::sources::{self, CONCURRENT_READS, Sources, is_unreadable};
use crate::document::time;
use crate::inbox::state::assess::assess;
use crate::inbox::storage::backlog::Backlogs;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::timer::{self, TimerRecord};
use crate::inbox::{EventRow, Inbox};
use pushonce_core::key::Consumer;
use pushonce_core::key::spaces::Space;
use pushonce_core::retry::retry;
use pushonce_core::store::{Page, Store, StoreError};

/// The largest `limit` for which a listing uses the timer records. Above it, the listing reads every stored request.
const MAX_BY_TIMERS: usize = 1000;
const MAX_TIMER_PAGE_SIZE: usize = 4000;

impl Inbox {
    /// Lists the events that wait for a timer, earliest first, by reading every stored request. Overdue events are listed as
    /// [failures](Self::failures) instead.
    pub async fn waiting(&self) -> Result<Vec<EventRow>, StoreError> {
        self.next_waiting(None, usize::MAX).await
    }

    /// The first `limit` events of [`waiting`](Self::waiting).
    #[doc(hidden)]
    pub async fn next_waiting(
        &self,
        consumer: Option<&str>,
        limit: usize,
    ) -> Result<Vec<EventRow>, StoreError> {
        let (store, consumer) = (self.store.clone(), consumer.map(str::to_owned));
        Box::pin(Finder { store, consumer, backlogs: Arc::default() }.next(limit)).await
    }
}

#[derive(Clone)]
struct Finder {
    store: Store,
    consumer: Option<String>,
    backlogs: Arc<Backlogs>,
}

impl Finder {
    async fn next(&self, limit: usize) -> Result<Vec<EventRow>, StoreError> {
        let mut pages = sources::requests(&self.store).boxed();
        let Some(first) = pages.try_next().await? else { return Ok(Vec::new()) };
        if let Some(found) = self.next_by_timers(&first, limit).await? {
            return Ok(found);
        }
        let pages = stream::iter([Ok(first)]).chain(pages);
        let (mut pages, mut found) =
            (sources::examine(pages, |page| self.clone().assess_all(page.requests)), Vec::new());
        while let Some(page) = pages.try_next().await? {
            found.extend(page);
            if found.len() > limit {
                keep_next(&mut found, limit);
            }
        }
        keep_next(&mut found, limit);
        Ok(found)
    }

    /// Finds the events that are due first without reading every request, by using the timer records, which are sorted by
    /// time. Returns `None` if that isn't possible. For example, events that wait on Cloud Tasks have no timer records.
    async fn next_by_timers(
        &self,
        sample: &Sources,
        limit: usize,
    ) -> Result<Option<Vec<EventRow>>, StoreError> {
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
    async fn next_of(&self, consumer: &Consumer, limit: usize) -> Result<Vec<EventRow>, StoreError> {
        let (filter, mut page) = (timer::filter(consumer), Page { after: None, limit: limit + 1 });
        let (mut unread, mut found) = (BinaryHeap::new(), Vec::<EventRow>::new());
        loop {
            let listing = retry(StoreError::is_transient, || self.store.list(&filter, &page)).await?;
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
                    && found.last().is_none_or(|last| last.due_at() <= Some(time_or_max(known_us)))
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

    fn is_wanted(&self, request: &RequestRecord) -> bool {
        request.meta.wait.is_some() && (self.consumer.is_none() || request.consumer == self.consumer)
    }

    async fn read(&self, id: &str) -> Result<Option<RequestRecord>, StoreError> {
        unless_unreadable(records::read(&self.store, Space::Requests, id).await)
    }

    async fn assess_all(self, mut requests: Vec<RequestRecord>) -> Result<Vec<EventRow>, StoreError> {
        requests.retain(|request| self.is_wanted(request));
        let found =
            stream::iter(requests).map(|request| async { unless_unreadable(self.assess(request).await) });
        let found: Vec<_> = found.buffered(CONCURRENT_READS).boxed().try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn assess(&self, mut request: RequestRecord) -> Result<Option<EventRow>, StoreError> {
        if request.is_open() && request.check_replaced().await? {
            return Ok(None);
        }
        self.backlogs.check(&mut request).await?;
        let stored = request.read_work_key().await?;
        let key = request.named_key().filter(|_| assess(stored.as_ref(), Some(&request)).wait.is_some());
        Ok(key.and_then(|key| EventRow::of(Some(key), stored.as_ref(), Some(&request))))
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
fn keep_next(found: &mut Vec<EventRow>, limit: usize) {
    found.sort_by(|one, other| (one.due_at(), &one.id).cmp(&(other.due_at(), &other.id)));
    found.dedup_by(|one, other| one.id == other.id);
    found.truncate(limit);
}
