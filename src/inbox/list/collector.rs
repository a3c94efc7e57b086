//! Collects the rows of a query from pages that arrive in any order, and keeps those that sort first, up to its limit.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::sources::PAGE_SIZE;
use super::{Listing, Query};
use crate::inbox::{EventRow, EventStatus};
use pushonce_core::key::Key;

pub(super) struct Collector {
    query: Query,
    listing: Listing,
    /// The keys of the rows so far, so that a scan doesn't list a key twice.
    keys: HashSet<Key>,
    /// The ids of the closed events so far. A dead letter can be found through its marker, and again by a scan.
    closed: HashSet<String>,
    /// Running keys that a scan has found. They are added last, because a stored request may list the same run.
    pub(super) running: Vec<EventRow>,
}

impl Collector {
    pub(super) fn new(query: Query) -> Self {
        Self {
            query,
            listing: Listing::default(),
            keys: HashSet::new(),
            closed: HashSet::new(),
            running: Vec::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.listing.found.iter().filter(|event| !event.is_failure()).count() >= self.query.limit
    }

    pub(super) fn finish(mut self) -> Listing {
        keep_first(&mut self.listing.found, self.query.limit);
        self.listing
    }

    /// Adds a row without listing a key twice. A row with a stored request is always added, since events can share a key.
    pub(super) fn add_unlisted(&mut self, event: EventRow) {
        if event.id.is_some() || !event.key.as_ref().is_some_and(|key| self.keys.contains(key)) {
            self.add(event);
        }
    }

    pub(super) fn add(&mut self, event: EventRow) {
        let Self { query, listing, keys, closed, .. } = self;
        let is_failure = event.is_failure();
        let is_open = event.is_open || is_failure;
        let is_wanted =
            (query.is_wanted)(&event) && (is_open || event.id.clone().is_none_or(|id| closed.insert(id)));
        if (query.scans || query.max_records > 0) && (is_open || is_wanted) {
            keys.extend(event.key.clone());
        }
        if is_wanted {
            *listing.counts.entry((event.consumer.clone(), event.status)).or_default() += 1;
            listing.found.push(event);
        }
        if !is_failure && listing.found.len() / 2 > query.limit.max(PAGE_SIZE) {
            keep_first(&mut listing.found, query.limit);
        }
    }
}

fn keep_first(found: &mut Vec<EventRow>, limit: usize) {
    fn place(event: &EventRow) -> impl Ord + '_ {
        let rank = event.status.clamp(EventStatus::Failing, EventStatus::Stale);
        let due = event.due_at().filter(|_| !event.is_failure());
        ((!event.is_failure()).then_some(rank), due, Reverse(event.last_at), &event.key, &event.id)
    }
    found.sort_by(|one, other| place(one).cmp(&place(other)));
    found.truncate(found.partition_point(|event| event.is_failure()).saturating_add(limit));
}
