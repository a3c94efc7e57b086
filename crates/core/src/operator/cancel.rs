//! Closes a key without a run, so that its work never begins or resumes.

use std::time::Duration;

use bytes::Bytes;

use crate::history::KeyHistory;
use crate::key::Key;
use crate::lease::{Amend, Entry, First, Stamp, Status, erase_steps, higher};
use crate::store::record::{Progress, Receipt, State, Verb};
use crate::store::{Record, StoreError, Stored};
use crate::verbs::{DEFAULT_LEASE, DEFAULT_TTL};

impl Entry {
    /// Makes the key done in any state, which fences out its holder. Returns the record that it found, and whether it has
    /// replaced that.
    pub async fn cancel(&self) -> Result<(Option<Stored>, bool), StoreError> {
        let cancelled = self.amend(First::Unread, |current, stamp| {
            if current.is_some_and(|stored| stored.record.verb == Verb::Mutex) {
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
}

/// It stands for every stored request of the key's current work. Its lease is how long a run may still be in flight.
pub(super) fn cancelled(current: Option<&Stored>, stamp: Stamp) -> Record {
    let blank = || Record::blank(Verb::Lock, DEFAULT_LEASE, DEFAULT_TTL);
    let receipt =
        Receipt { progress: Progress::Finished, at: stamp.now, message: None, delivery: None, result: None };
    let cancel = |mut found: Record| {
        found.end_retention();
        found.members.remove(|it| &mut it.parked);
        found.members.remove(|it| &mut it.trail);
        found.keep_story(stamp.now);
        found.members.cancelled_us = Some(stamp.now);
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

    /// Whether an operator has made the key done.
    pub fn is_cancelled(&self) -> bool {
        let marked = self.members.cancelled_us.filter(|_| self.state == State::Done);
        marked.is_some() && marked == self.receipt.as_ref().map(|receipt| receipt.at)
    }
}
