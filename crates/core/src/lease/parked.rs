//! A parked key: one that waits for a timer, as pure functions over its record.
//!
//! It stays claimed, under a holder that no run has and a lease that nobody renews. So a copy neither runs nor
//! completes it, and takes it over like a crashed run once the timer is overdue.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::machine::{Stamp, higher};
use super::{Amend, Entry, First, Status};
use crate::history::KeyHistory;
use crate::store::record::{Id, State};
use crate::store::{Record, StoreError, Stored};

/// A stored request. Its id alone could also name one that has replaced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    pub request: String,
    pub received_us: i64,
}

/// Times are microseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parked {
    #[serde(flatten)]
    pub waiter: Waiter,
    /// The waiter's newest timer, which was created before the key was parked.
    pub timer: Id,
    /// When the wait ends.
    pub due_us: u64,
    /// When that timer fires. A timer is limited to 14 days, so a longer wait is woken before `due_us`, and sets the next one.
    pub wake_us: u64,
    pub overdue_us: u64,
}

/// A later claim may have left this member in the record, so it is valid only while `holder` has the key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ParkedBy {
    #[serde(flatten)]
    parked: Parked,
    holder: Id,
}

#[doc(hidden)]
impl Record {
    /// What the key waits for, even if that is overdue.
    pub fn parked(&self) -> Option<Parked> {
        let ParkedBy { parked, holder } = self.members.parked.clone()?;
        (self.state == State::Claimed && self.holder == Some(holder)).then_some(parked)
    }
}

#[doc(hidden)]
impl Stored {
    /// What the key waits for, unless that is overdue.
    pub fn parked(&self) -> Option<Parked> {
        self.record.parked().filter(|_| matches!(Status::of(self), Status::Held { .. }))
    }
}

/// The record that replaces the release of a run.
pub(super) fn park(released: &Record, parked: &Parked, stamp: Stamp) -> Record {
    let (holder, lease) = (stamp.token, Duration::from_micros(parked.overdue_us.saturating_sub(stamp.now)));
    let mut next = Record {
        state: State::Claimed,
        holder: Some(holder),
        lease,
        aged: Duration::ZERO,
        ..released.clone()
    };
    next.members.parked = Some(ParkedBy { parked: parked.clone(), holder });
    KeyHistory::note_wait(&mut next, stamp.now);
    next.stamped(stamp)
}

/// A parked key as the claim sees it: released, if it is overdue or this claim may take it. `None` leaves it as it is.
pub(super) fn unpark(stored: &Stored, may_take: bool) -> Option<Box<Stored>> {
    stored.record.parked().filter(|_| may_take || Status::of(stored) == Status::Lapsed)?;
    let mut released = Box::new(stored.clone());
    released.record.state = State::Released;
    released.record.members.remove(|it| &mut it.parked);
    Some(released)
}

impl Entry {
    /// Frees the key if this event has parked it. Like after a reset, it is listed as no failure.
    pub async fn release_parked(&self, waiter: &Waiter) -> Result<(), StoreError> {
        let released = self.amend(First::Unread, |current, stamp| {
            let is_own =
                |stored: &&Stored| stored.record.parked().is_some_and(|parked| parked.waiter == *waiter);
            Ok(current.filter(is_own).map_or(Amend::Leave(()), |Stored { record, .. }| {
                let free =
                    Record { state: State::Released, holder: None, lease: Duration::ZERO, ..record.clone() };
                Amend::Write(Box::new(higher(free, stamp).stamped(stamp)), ())
            }))
        });
        released.await.map(drop)
    }
}
