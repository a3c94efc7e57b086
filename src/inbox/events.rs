//! Lists events of any status, and looks up the events of a single key.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;

use super::close::{erase_event, read_work_key};
use super::operator::Inbox;
use super::query::{Collector, Depth, Events, PAGE_SIZE, Query};
use super::sources::{self, retry};
use super::status::{EventStatus, status};
use super::storage::backlog::Backlogs;
use super::storage::letter::Source;
use super::storage::records::{self, RequestRecord, Space};
use super::storage::restarts::Restarts;
use super::summary::Summary;
use crate::document::{read_key, time};
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::{Filter, Found, Page, StoreError, Stored};

/// A key with its stored events.
#[derive(Debug, Default)]
pub struct KeyEvents {
    /// The key's record.
    pub stored: Option<Stored>,
    /// The key's last run, summarized from the key's record alone. Stored requests are ignored.
    pub own: Option<Summary>,
    /// The key's stored events, in order of arrival.
    pub events: Vec<Summary>,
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

    /// The summary to show for the key as a whole. The first choice is the most urgent open event. The second is a closed
    /// event that explains how the key's failure ended, such as by a discard. The last choice is the key's last run.
    pub fn summary(&self) -> Option<&Summary> {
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

#[doc(hidden)]
impl Inbox {
    /// Lists the events that match `query`. During a scan, `on_page` gets the number of records read so far.
    pub async fn events(&self, query: Query, on_page: impl FnMut(u64) + Send) -> Result<Events, StoreError> {
        let (scans, mut left) = (query.scans, query.max_records);
        let collector = Arc::new(Collector::new(query));
        let failures = self.list(scans.then_some(on_page), Some(collector.clone())).await?;
        failures.found.into_iter().for_each(|failure| collector.add(failure.into()));
        collector.add_running_keys();
        let (all, mut after) = (Filter::default(), None);
        let mut has_unread_keys = left > 0;
        while has_unread_keys && left > 0 && !collector.is_full() {
            let page = Page { after, limit: left.min(PAGE_SIZE) };
            let listing = retry(|| self.store().list(&all, &page)).await?;
            (left, has_unread_keys, after) = (left - page.limit, listing.next.is_some(), listing.next);
            listing
                .found
                .into_iter()
                .filter_map(|found| self.unlisted(found))
                .for_each(|event| collector.add_unlisted(event));
        }
        Ok(Events {
            has_unread_keys,
            findings: failures.findings,
            unreadable: failures.unreadable,
            ..collector.take()
        })
    }

    /// Summarizes a record that the listing of failures leaves out: either a key that hasn't failed, or a dead letter from a
    /// topic that has been redriven or discarded. Returns `None` for other records.
    fn unlisted(&self, Found { key, stored, .. }: Found) -> Option<Summary> {
        let ((consumer, text), stored) = (key.split_once(':')?, stored.ok()?);
        if consumer == Space::Letters.consumer().as_str() {
            let letter =
                RequestRecord::of(Space::Letters.entry(self.store(), text)?, Some(stored)).ok()??;
            return Summary::of(letter.named_key(), None, Some(&letter)).filter(|event| !event.is_open);
        }
        let event = Summary::of_key(&Key::new(Consumer::new(consumer).ok()?, text).ok()?, &stored)?;
        (event.failure.is_none() && event.status != EventStatus::Waiting).then_some(event)
    }

    /// The keys under which other subscriptions have run the message of `key`.
    pub async fn other_runs(&self, key: &Key) -> Result<Vec<Key>, StoreError> {
        super::storage::subscriptions::Subscriptions::runs_of(self.store(), key).await
    }

    /// The event with this id, if it is stored.
    pub async fn event(&self, id: &str) -> Result<Option<Summary>, StoreError> {
        match records::find(self.store(), id).await? {
            Some(found) => Summary::read(found, &Backlogs::default()).await,
            None => Ok(None),
        }
    }

    /// Whether the key has both a dead letter and a later event with different data, such as a corrected order. A successful
    /// replay of either event also closes the other one, so the operator must choose which to run.
    pub async fn has_correction(&self, key: &Key) -> Result<bool, StoreError> {
        let mut named = self.named_by(key, Vec::new()).await?;
        named.retain(|request| request.is_open());
        if named.len() < 2 || named.iter().all(|request| request.source != Source::Duplicate) {
            return Ok(false);
        }
        let whole = try_join_all(named.into_iter().map(RequestRecord::with_payload)).await?;
        let whole: Vec<_> = whole.into_iter().flatten().collect();
        Ok(whole.windows(2).any(|pair| pair[0].data != pair[1].data && !pair[0].has_same_value(&pair[1])))
    }

    /// Closes a request whose key is cancelled, in case `cancel` missed it. Returns whether the event is now closed or gone.
    pub async fn close_if_cancelled(&self, id: &str) -> Result<bool, StoreError> {
        let Some(found) = records::find(self.store(), id).await?.filter(|found| found.is_open()) else {
            return Ok(true);
        };
        let is_cancelled =
            status(read_work_key(&found).await?.as_ref(), Some(&found)) == Some(EventStatus::Cancelled);
        if is_cancelled && found.replace_older_if_cancelled().await? {
            erase_event(&found).await?;
        }
        Ok(is_cancelled)
    }

    pub async fn events_of(&self, key: &Key, depth: Depth) -> Result<KeyEvents, StoreError> {
        let store = self.store();
        let stored = read_key(store, key).await?;
        let own = stored.as_ref().and_then(|stored| Summary::of_key(key, stored));
        let mut ids = Restarts::ids(store, key).await?;
        ids.extend(
            stored.as_ref().and_then(|stored| stored.record.parked()).map(|parked| parked.waiter.request),
        );
        let letter = Space::Letters.read(store, &records::id_of_key(key)).await?;
        let summarize = async |mut requests: Vec<RequestRecord>| {
            requests.extend(letter.clone());
            requests.sort_by(|one, other| (one.received_at, &one.id).cmp(&(other.received_at, &other.id)));
            requests.dedup_by(|one, other| one.id == other.id);
            let backlogs = Backlogs::default();
            let events =
                try_join_all(requests.into_iter().map(|request| Summary::read(request, &backlogs))).await?;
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
