//! Tracks how far a consumer's wakes are behind schedule, so that an event that is merely queued isn't listed as stuck.
//!
//! Wakes run roughly in order of their due times, and a late wake saves its due time in the consumer's backlog record. While
//! that record exists, a listing compares each event's deadline with the oldest saved time, not with the current time.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::records::RequestRecord;
use super::wait::OVERDUE_LEASES;
use crate::document::{self, Document};
use pushonce_core::key::Consumer;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{Store, StoreError};
use pushonce_core::time::{duration_micros, micros};

/// A wake counts as late after this many lease durations. `Backlog` also groups late wakes into windows of this length.
const LATE_LEASES: u32 = 3;

/// The oldest due time among the late wakes of the current window (`due_us`) and of the previous one (`earlier_due_us`).
/// Some entities and instances lag more than others, so saving only the most recent wake would understate the backlog.
#[derive(Debug, Serialize, Deserialize)]
struct Backlog {
    window_us: u64,
    due_us: u64,
    earlier_due_us: u64,
}

impl Document for Backlog {
    const NAME: &str = "a backlog";
}

/// Limits a route's writes to the backlog record, by remembering when this process last wrote and which due time it saved.
#[derive(Debug, Default)]
pub(crate) struct Reporter(Mutex<(u64, u64)>);

impl Reporter {
    /// Saves the due time of a late wake. Store errors are ignored: at worst, a listing shows waiting events as stuck.
    pub(crate) async fn report(&self, store: &Store, consumer: &Consumer, lease: Duration, due_us: u64) {
        let (now, lease_us) = (micros(store.clock().wall()), duration_micros(lease));
        let window = lease_us.saturating_mul(LATE_LEASES.into());
        {
            let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let is_known =
                now.saturating_sub(last.0) < lease_us / 2 && last.1.saturating_sub(due_us) < lease_us;
            if now.saturating_sub(due_us) < window || is_known {
                return;
            }
            *last = (now, due_us);
        }
        let Some(at) = entry(store, consumer.as_str()) else { return };
        let written = at.amend(First::Unread, |current, stamp| {
            let next = match Backlog::unexpired(current).unwrap_or_default() {
                Some(found) if now.saturating_sub(found.window_us) < window => {
                    Backlog { due_us: found.due_us.min(due_us), ..found }
                }
                found => Backlog {
                    window_us: now,
                    due_us,
                    earlier_due_us: found.map_or(due_us, |found| found.due_us),
                },
            };
            let record = next.new_record(current, lease.saturating_mul(OVERDUE_LEASES), stamp)?;
            Ok(Amend::Write(Box::new(record.stamped(stamp)), ()))
        });
        drop(written.await);
    }
}

/// Caches each consumer's backlog for the duration of a listing.
#[derive(Default)]
pub(crate) struct Backlogs(tokio::sync::Mutex<HashMap<String, Option<u64>>>);

impl Backlogs {
    /// Sets `request.is_in_backlog` if the request's wake is overdue, but its consumer is still working on earlier wakes.
    pub(crate) async fn check(&self, request: &mut RequestRecord) -> Result<(), StoreError> {
        let overdue_us = request.meta.wait.as_ref().map(|wait| wait.overdue_us);
        let Some((overdue_us, consumer)) = overdue_us.zip(request.consumer.clone()) else { return Ok(()) };
        if request.now_us() < overdue_us || !request.is_pending() {
            return Ok(());
        }
        let mut known = self.0.lock().await;
        if let (false, Some(at)) = (known.contains_key(&consumer), entry(&request.at.store, &consumer)) {
            let backlog = Box::pin(document::load::<Backlog>(&at)).await?;
            known.insert(consumer.clone(), backlog.map(|found| found.due_us.min(found.earlier_due_us)));
        }
        request.is_in_backlog = known.get(&consumer).copied().flatten().is_some_and(|time| time < overdue_us);
        Ok(())
    }
}

fn entry(store: &Store, consumer: &str) -> Option<Entry> {
    Entry::in_space(store, Space::Backlog, consumer).ok()
}
