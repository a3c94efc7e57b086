//! Closes a key without a run, so that its work never begins or resumes.

use std::time::Duration;

use bytes::Bytes;

use crate::execution::{DEFAULT_LEASE, DEFAULT_TTL};
use crate::history::KeyHistory;
use crate::key::Key;
use crate::lease::{Amend, Entry, First, Stamp, Status, erase_steps, higher};
use crate::store::record::{Progress, Receipt, RunMode, State};
use crate::store::{Record, StoreError, Stored};

impl Entry {
    /// Makes the key done in any state, which fences out its holder. Returns the record that it found, and whether it has
    /// replaced that.
    pub async fn cancel(&self) -> Result<(Option<Stored>, bool), StoreError> {
        let cancelled = self.amend(First::Unread, |current, stamp| {
            if current.is_some_and(|stored| stored.record.mode == RunMode::Mutex) {
                return Err(StoreError::refused("the key is a mutex, which is never done"));
            }
            let is_closed = current.is_some_and(|stored| {
                matches!(Status::of(stored), Status::Done { .. }) && !stored.record.is_rejected()
            });
            Ok(match is_closed {
                true => Amend::Leave((current.cloned(), false)),
                false => Amend::Write(Box::new(cancelled(current, stamp)), (current.cloned(), true)),
            })
        });
        let (found, is_replaced) = cancelled.await?.value;
        if let Some(found) = found.as_ref().filter(|_| is_replaced) {
            erase_steps(self, &found.record).await;
        }
        Ok((found, is_replaced))
    }

    /// Makes a cancel that came before any run last for its route's `ttl`, if that is longer. Returns the latest record.
    pub async fn fit_cancel(&self, seen: Stored, ttl: Duration) -> Result<Option<Stored>, StoreError> {
        let amended = self.amend(First::Is(seen), |current, stamp| {
            let is_short = |stored: &&Stored| {
                stored.record.lacks_ttl() && stored.record.ttl.max(stored.full_age()) < ttl
            };
            let Some(stored) = current.filter(is_short) else { return Ok(Amend::Leave(())) };
            let mut next = Record { ttl, aged: stored.full_age(), ..stored.record.clone() };
            next.members.lacks_ttl = None;
            KeyHistory::extend_last_success(&mut next);
            Ok(Amend::Write(Box::new(next.stamped(stamp)), ()))
        });
        Ok(amended.await?.latest)
    }
}

/// It stands for every stored request of the key's current work. Its lease is how long a run may still be in flight.
pub(super) fn cancelled(current: Option<&Stored>, stamp: Stamp) -> Record {
    let blank = || Record::blank(RunMode::Lock, DEFAULT_LEASE, DEFAULT_TTL);
    let receipt =
        Receipt { progress: Progress::Finished, at: stamp.now, message: None, delivery: None, result: None };
    let cancel = |mut found: Record| {
        found.end_retention();
        found.members.remove(|it| &mut it.parked);
        found.members.remove(|it| &mut it.trail);
        found.keep_story(stamp.now);
        found.members.cancelled_us = Some(stamp.now);
        found.members.lacks_ttl = (current.is_none() || found.members.lacks_ttl.is_some()).then_some(true);
        Record {
            state: State::Done,
            holder: None,
            lease: current.and_then(Stored::may_run_for).unwrap_or_default(),
            aged: Duration::ZERO,
            digest: None,
            receipt: Some(receipt),
            data: Bytes::new(),
            ..higher(found, stamp)
        }
    };
    KeyHistory::note_cancel(current.map_or_else(blank, |stored| stored.record.clone()), cancel).stamped(stamp)
}

impl Stored {
    /// How much longer a run may be in flight, even if the key was cancelled since.
    #[doc(hidden)]
    pub fn may_run_for(&self) -> Option<Duration> {
        match Status::of(self) {
            Status::Held { left } => self.parked().is_none().then_some(left),
            _ if self.record.is_cancelled() => self.record.lease.checked_sub(self.full_age()),
            _ => None,
        }
        .filter(|left| !left.is_zero())
    }
}

#[doc(hidden)]
impl Record {
    /// Logs that an event is skipped, if that is because of a cancel.
    pub fn warn_if_cancelled(&self, key: &Key) {
        if self.is_cancelled() {
            tracing::warn!(event = "cancelled", %key,
                "acked without a run, because its key is cancelled. If it should run, reset the key and send it again");
        }
    }

    /// Whether the key was cancelled before any run, so that no route has set its TTL.
    pub fn lacks_ttl(&self) -> bool {
        self.members.lacks_ttl.is_some() && self.is_cancelled()
    }

    /// Whether an operator has made the key done.
    pub fn is_cancelled(&self) -> bool {
        let marked = self.members.cancelled_us.filter(|_| self.state == State::Done);
        marked.is_some() && marked == self.receipt.as_ref().map(|receipt| receipt.at)
    }
}
