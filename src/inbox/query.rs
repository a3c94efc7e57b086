//! The options of a listing, and the collector that sorts and limits its results.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Mutex, PoisonError};

use chrono::{DateTime, Utc};

use super::status::EventStatus;
use super::storage::finding::Finding;
use super::summary::Summary;
use pushonce_core::key::Key;
use pushonce_core::store::StoreError;

pub(super) const PAGE_SIZE: usize = 500;

/// Which events to list.
#[expect(missing_debug_implementations)]
pub struct Query {
    pub is_wanted: Box<dyn Fn(&Summary) -> bool + Send + Sync>,
    /// The maximum number of events to return. Failures don't count toward it, and are always returned.
    pub limit: usize,
    /// Whether to scan every record for failures, instead of reading only the stored requests and markers.
    pub scans: bool,
    /// The maximum number of records to scan for keys that have no failure and no stored request, such as done keys.
    pub max_records: usize,
}

#[derive(Debug, Default)]
pub struct Events {
    /// Failures, then running, waiting and closed events. Waiting events are sorted by due time, the others newest first.
    pub found: Vec<Summary>,
    /// The number of matching events by consumer and status, including those beyond the limit.
    pub counts: BTreeMap<(Option<String>, EventStatus), usize>,
    /// Whether the listing stopped before the store's last record, so that some keys may be missing.
    pub has_unread_keys: bool,
    /// All findings, whatever the query.
    pub findings: Vec<Finding>,
    pub unreadable: Vec<StoreError>,
}

/// Collects a listing's events from pages that arrive in any order, and keeps those that sort first, up to the limit.
pub(super) struct Collector {
    query: Query,
    /// The events collected so far, and the set of their keys, which keeps a scan from listing a key twice.
    state: Mutex<(Events, HashSet<Key>)>,
    /// Running keys that a scan has found. They are held back until the end, because a stored request may list the same run.
    running: Mutex<Vec<Summary>>,
    /// The ids of the closed events collected so far. A dead letter can be found through its marker, and again by a scan.
    closed: Mutex<HashSet<String>>,
}

impl Collector {
    pub(super) fn new(query: Query) -> Self {
        Self { query, state: Mutex::default(), running: Mutex::default(), closed: Mutex::default() }
    }

    /// Adds each running key that is not already listed with an event. Call this after all stored requests are added.
    pub(super) fn add_running_keys(&self) {
        let running = std::mem::take(&mut *self.running.lock().unwrap_or_else(PoisonError::into_inner));
        running.into_iter().for_each(|event| self.add_unlisted(event));
    }

    pub(super) fn is_full(&self) -> bool {
        let (events, _) = &*self.state.lock().unwrap_or_else(PoisonError::into_inner);
        events.found.iter().filter(|event| event.failure.is_none()).count() >= self.query.limit
    }

    pub(super) fn take(&self) -> Events {
        let mut events = std::mem::take(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner).0);
        keep_first(&mut events.found, self.query.limit);
        events
    }

    pub(super) fn add_running(&self, keys: Vec<Summary>) {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).extend(keys);
    }

    /// Adds a row without listing a key twice. A row with a stored request is always added, since events can share a key.
    pub(super) fn add_unlisted(&self, event: Summary) {
        let is_listed = |key| self.state.lock().unwrap_or_else(PoisonError::into_inner).1.contains(key);
        if event.id.is_some() || !event.key.as_ref().is_some_and(is_listed) {
            self.add(event);
        }
    }

    pub(super) fn add(&self, event: Summary) {
        let (events, keys) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let is_failure = event.failure.is_some();
        let is_open = event.is_open || is_failure;
        let is_new =
            |id: &String| self.closed.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone());
        let is_wanted = (self.query.is_wanted)(&event) && (is_open || event.id.as_ref().is_none_or(is_new));
        keys.extend(
            event
                .key
                .clone()
                .filter(|_| (self.query.scans || self.query.max_records > 0) && (is_open || is_wanted)),
        );
        if is_wanted {
            *events.counts.entry((event.consumer.clone(), event.status)).or_default() += 1;
            events.found.push(event);
        }
        if !is_failure && events.found.len() / 2 > self.query.limit.max(PAGE_SIZE) {
            keep_first(&mut events.found, self.query.limit);
        }
    }
}

fn keep_first(found: &mut Vec<Summary>, limit: usize) {
    fn place(event: &Summary) -> impl Ord + '_ {
        let rank = event.status.clamp(EventStatus::Failing, EventStatus::Stale);
        let due: Option<DateTime<Utc>> = event.wait.filter(|_| event.failure.is_none()).map(|(_, due)| due);
        (event.failure.is_none().then_some(rank), due, Reverse(event.last_at), &event.key, &event.id)
    }
    found.sort_by(|one, other| place(one).cmp(&place(other)));
    found.truncate(found.partition_point(|event| event.failure.is_some()).saturating_add(limit));
}

/// Where to look for a key's events. `Named` reads only the requests whose ids are in the key's record. It misses events
/// that never claimed the key, and older events from before the key was reused for new work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Named,
    /// Like `Search`, but like `Named` for a key that is done or cancelled.
    SearchUnlessDone,
    /// Also searches the first few hundred stored requests.
    Search,
    /// Also searches every stored request.
    All,
}
