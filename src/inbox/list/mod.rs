//! Listing and finding events. Nothing here writes to the store.

pub(super) mod by_key;
mod collector;
mod failures;
mod letters;
pub(super) mod search;
pub(super) mod sources;
mod waiting;

use std::collections::BTreeMap;

use self::collector::Collector;
use self::sources::PAGE_SIZE;
use super::storage::marker::parse_key;
use super::storage::records;
use super::{EventRow, EventStatus, Finding, Inbox};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Entry;
use pushonce_core::store::{Filter, Found, Page, StoreError};

/// Which events to list.
#[expect(missing_debug_implementations)]
pub struct Query {
    /// The filter.
    pub is_wanted: Box<dyn Fn(&EventRow) -> bool + Send + Sync>,
    /// The maximum number of events to return. Failures don't count toward it, and are always returned.
    pub limit: usize,
    /// Whether to scan every record for failures, instead of reading only the stored requests and markers.
    pub scans: bool,
    /// The maximum number of records to scan for keys that have no failure and no stored request, such as done keys.
    pub max_records: usize,
}

/// The result of [`Inbox::failures`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The failures, newest first. A query adds running events, waiting ones by their due time, and closed ones.
    pub found: Vec<EventRow>,
    /// The audit's findings, newest first. Their keys have not failed, so they are not in `found`.
    pub findings: Vec<Finding>,
    /// An error for each record that can't be read. Such a record doesn't stop the rest from being listed.
    pub unreadable: Vec<StoreError>,
    /// The number of a query's events by consumer and status, including those beyond its limit.
    pub counts: BTreeMap<(Option<String>, EventStatus), usize>,
    /// Whether a query stopped before the store's last record, so that some keys may be missing.
    pub has_unread_keys: bool,
    /// The requests that [`Inbox::tidy`] can remove.
    pub(super) leftovers: Vec<Entry>,
}

impl Inbox {
    /// Lists every stored request that needs attention, and every failed key without a stored request.
    pub async fn failures(&self) -> Result<Listing, StoreError> {
        Box::pin(failures::list(&self.store, sources::indexed(&self.store), None)).await
    }

    /// Like [`failures`](Self::failures), but reads every record, and so also finds crashed runs without a stored
    /// request. `on_page` gets the number of records read so far.
    pub async fn scan(&self, on_page: impl FnMut(u64) + Send) -> Result<Listing, StoreError> {
        Box::pin(failures::list(&self.store, sources::scanned(&self.store, on_page), None)).await
    }

    /// Lists the events that match `query`. During a scan, `on_page` gets the number of records read so far.
    #[doc(hidden)]
    pub async fn events(&self, query: Query, on_page: impl FnMut(u64) + Send) -> Result<Listing, StoreError> {
        let (store, scans, mut left) = (&self.store, query.scans, query.max_records);
        let mut rows = Collector::new(query);
        let mut failures = match scans {
            true => {
                Box::pin(failures::list(store, sources::scanned(store, on_page), Some(&mut rows))).await?
            }
            false => Box::pin(failures::list(store, sources::indexed(store), Some(&mut rows))).await?,
        };
        failures.found.drain(..).for_each(|failure| rows.add(failure));
        std::mem::take(&mut rows.running).into_iter().for_each(|key| rows.add_unlisted(key));
        let (all, mut after, mut has_unread_keys) = (Filter::default(), None, left > 0);
        while has_unread_keys && left > 0 && !rows.is_full() {
            let page = Page { after, limit: left.min(PAGE_SIZE) };
            let listed =
                pushonce_core::retry::retry(StoreError::is_transient, || store.list(&all, &page)).await?;
            (left, has_unread_keys, after) = (left - page.limit, listed.next.is_some(), listed.next);
            listed
                .found
                .into_iter()
                .filter_map(|found| self.unlisted(found))
                .for_each(|row| rows.add_unlisted(row));
        }
        let Listing { found, counts, .. } = rows.finish();
        Ok(Listing { found, counts, has_unread_keys, ..failures })
    }

    /// The row of a record that the listing of failures leaves out: either a key that hasn't failed, or a dead letter from a
    /// topic that has been redriven or discarded.
    fn unlisted(&self, found: Found) -> Option<EventRow> {
        let Some(key) = parse_key(&found.key) else {
            let letter =
                records::decode(&self.store, found)?.ok().filter(|found| found.is_in(Space::Letters))?;
            return EventRow::of(letter.named_key(), None, Some(&letter)).filter(|event| !event.is_open);
        };
        EventRow::of_key(&key, &found.stored.ok()?)
            .filter(|row| !row.is_failure() && row.status != EventStatus::Waiting)
    }
}
