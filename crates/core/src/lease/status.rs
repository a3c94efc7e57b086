//! What a record says about its key: the `Status`, and the `History` of its runs.

use std::time::Duration;

use crate::store::Stored;
use crate::store::record::{Ended, Progress, Record, State};

/// How earlier runs of the key ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// The store knows of no earlier run. A run that paused, to continue in another delivery, doesn't count.
    Fresh,
    /// The last run returned an error. It may still have had its effect.
    Failed {
        /// How many runs began and didn't complete the key.
        runs: u32,
    },
    /// The last run crashed, panicked, was cancelled or lost its lease, or an operator reset its key. It may have had
    /// its effect, and may even still be running.
    Unknown {
        /// How many runs began and didn't complete the key.
        runs: u32,
    },
}

impl History {
    /// Reads the history from a key's record.
    pub fn of(record: &Record) -> Self {
        let runs = record.runs;
        match record.ended {
            Ended::Fresh => Self::Fresh,
            Ended::Failed => Self::Failed { runs },
            Ended::Unknown => Self::Unknown { runs },
        }
    }
}

/// The state of a key. It depends on the record's age, which the store measures, so instances need not agree on the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// A run holds the key, and its lease has not expired.
    Held {
        /// What is left of its lease.
        left: Duration,
    },
    /// The lease has expired, and the key was neither completed nor released. It is free. Its holder may still be
    /// working, and can complete the key until another run claims it.
    Lapsed,
    /// A run released the key, or an operator reset it. It is free.
    Released,
    /// `at_most_once` marked the key, and the work failed or crashed. It doesn't run again within the TTL.
    Started {
        /// What is left of its ttl.
        left: Duration,
    },
    /// The key is done, and duplicates are skipped. The receipt says whether the work succeeded or rejected its
    /// message.
    Done {
        /// What is left of its ttl.
        left: Duration,
    },
    /// The key was done, but its TTL has passed. It is free.
    Expired,
}

impl Status {
    /// The status of a record.
    pub fn of(stored: &Stored) -> Self {
        let record = &stored.record;
        let left = |length| left_of(length, stored);
        match record.state {
            State::Claimed => left(record.lease).map_or(Self::Lapsed, |left| Self::Held { left }),
            State::Released => Self::Released,
            State::Done => match (left(record.ttl), at_work(stored)) {
                (None, _) => Self::Expired,
                (Some(_), Some(left)) => Self::Held { left },
                (Some(left), None) if is_started(record) => Self::Started { left },
                (Some(left), None) => Self::Done { left },
            },
        }
    }

    /// Whether no run holds the key, and no duplicate of it would be skipped.
    pub fn is_free(self) -> bool {
        matches!(self, Self::Lapsed | Self::Released | Self::Expired)
    }
}

impl Stored {
    /// Whether the ttl has passed since the last run, so that a new event starts from the beginning.
    #[doc(hidden)]
    pub fn is_past_ttl(&self) -> bool {
        match self.record.state {
            State::Done => Status::of(self) == Status::Expired,
            _ => self.full_age() >= self.record.lease.saturating_add(self.record.ttl),
        }
    }
}

/// Whether `at_most_once` has marked the key as done before its work, and that work has not finished.
pub fn is_started(record: &Record) -> bool {
    record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Started)
}

/// The remaining lease of at-most-once work that is still running. Its record is already done, so the lease counts from
/// the last heartbeat, while the TTL counts from the first write.
fn at_work(stored: &Stored) -> Option<Duration> {
    let left = stored.record.lease.checked_sub(stored.age).filter(|left| !left.is_zero());
    left.filter(|_| is_started(&stored.record))
}

/// What is left of a lease or a TTL. `None` if it has expired.
pub(super) fn left_of(length: Duration, stored: &Stored) -> Option<Duration> {
    length.checked_sub(stored.full_age()).filter(|left| !left.is_zero())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Status;
    use crate::store::record::{Progress, Receipt, Record, RunMode, State};
    use crate::store::{Stored, Version};

    #[test]
    fn a_mark_is_held_and_then_started_and_a_done_key_is_done() {
        let status = |progress, age| {
            let receipt = Some(Receipt { progress, at: 0, message: None, delivery: None, result: None });
            let blank = Record::blank(RunMode::AtMostOnce, Duration::from_secs(10), Duration::from_secs(100));
            let record = Record { state: State::Done, receipt, ..blank };
            Status::of(&Stored { record, version: Version::number(1), age: Duration::from_secs(age) })
        };
        let seconds = Duration::from_secs;
        assert_eq!(status(Progress::Started, 4), Status::Held { left: seconds(6) });
        assert_eq!(status(Progress::Started, 10), Status::Started { left: seconds(90) });
        assert_eq!(status(Progress::Finished, 4), Status::Done { left: seconds(96) });
        assert_eq!(status(Progress::Finished, 100), Status::Expired);
    }
}
