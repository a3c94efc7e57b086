//! What a record says about its key: the `Status`, and the `History` of its runs.

use std::fmt;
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

/// In words, with a rounded time.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Held { left } => write!(f, "held for another {}", round(left)),
            Self::Lapsed => f.write_str("lapsed: free, but its holder may still complete it"),
            Self::Released => f.write_str("released: free"),
            Self::Started { left } => write!(f, "started, and not run again for another {}", round(left)),
            Self::Done { left } => write!(f, "done for another {}", round(left)),
            Self::Expired => f.write_str("expired: free"),
        }
    }
}

/// The time in its largest useful unit, rounded up, so that an operator doesn't come back too early.
fn round(left: Duration) -> String {
    let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
    let units = [(24 * 60 * 60, "d"), (60 * 60, "h"), (60, "min"), (1, "s")];
    // Use a unit only for a count of two or more. Rounding 61 minutes up to 2 h would nearly double them.
    let fits = units.into_iter().find(|(length, _)| seconds >= 2 * length);
    let (length, unit) = fits.unwrap_or((1, "s"));
    format!("{} {unit}", seconds.div_ceil(length))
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

    use super::{Status, round};
    use crate::store::record::{Progress, Receipt, Record, RunMode, State};
    use crate::store::{Stored, Version};

    #[test]
    fn a_mark_is_held_and_then_started_and_a_done_key_is_done() {
        let status = |progress, age| {
            let receipt = Some(Receipt { progress, at: 0, message: None, delivery: None, result: None });
            let blank = Record::blank(RunMode::AtMostOnce, Duration::from_secs(10), Duration::from_secs(100));
            let record = Record { state: State::Done, receipt, ..blank };
            Status::of(&Stored { record, version: Version::number(1), age: Duration::from_secs(age) })
                .to_string()
        };
        assert_eq!(status(Progress::Started, 4), "held for another 6 s");
        assert_eq!(status(Progress::Started, 10), "started, and not run again for another 90 s");
        assert_eq!(status(Progress::Finished, 4), "done for another 96 s");
        assert_eq!(status(Progress::Finished, 100), "expired: free");
    }

    #[test]
    fn times_are_rounded_up() {
        for (millis, words) in [
            (1, "1 s"),
            (1_001, "2 s"),
            (119_000, "119 s"),
            (120_001, "3 min"),
            (900_000, "15 min"),
            (604_799_000, "7 d"),
        ] {
            assert_eq!(round(Duration::from_millis(millis)), words);
        }
    }
}
