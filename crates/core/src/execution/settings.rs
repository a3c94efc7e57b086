//! The settings that all modes share, and their limits.

use std::time::Duration;

use crate::store::record::RunMode;
use crate::timeouts::COMPLETION_TIMEOUT;

/// How soon the key of a crashed holder is free. Longer work renews its lease.
pub const DEFAULT_LEASE: Duration = Duration::from_secs(30);
/// 7 days: Pub/Sub keeps a message for that long by default, and may deliver it again.
pub const DEFAULT_TTL: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Longer than the 10 minutes that a push request may take.
pub const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(15 * 60);
/// How long a run waits for the holder of its key.
const DEFAULT_WAIT: Duration = Duration::from_secs(5);
/// How long a run waits for its entity.
pub const SERIALIZE_WAIT: Duration = Duration::from_secs(5 * 60);
/// An ordinary write gets this long, however late the work has ended.
const MIN_COMPLETION_TIMEOUT: Duration = Duration::from_millis(500);
/// No store responds in less than this.
const MIN_DURATION: Duration = Duration::from_millis(1);
/// Longer times could overflow a store's timestamps.
const MAX_DURATION: Duration = Duration::from_secs(100 * 366 * 24 * 60 * 60);

/// The mode of a run, and its times.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The mode.
    pub mode: RunMode,
    /// How soon the key is free if its holder crashes.
    pub lease: Duration,
    /// How long a recorded key skips duplicates.
    pub ttl: Duration,
    /// When the work is cancelled.
    pub time_limit: Duration,
    /// How long to wait while another run holds the key.
    pub wait: Duration,
    /// After this time no new step begins, and another delivery continues.
    pub slice: Option<Duration>,
    /// When the request of a layer would time out, if that is known.
    pub request_timeout: Option<Duration>,
    /// Whether a success waits for the store until shortly before that, instead of at most five seconds.
    pub outlasts_outage: bool,
}

impl Settings {
    /// The defaults.
    pub fn new(mode: RunMode) -> Self {
        let (lease, ttl, time_limit) = (DEFAULT_LEASE, DEFAULT_TTL, DEFAULT_TIME_LIMIT);
        Self {
            mode,
            lease,
            ttl,
            time_limit,
            wait: DEFAULT_WAIT,
            slice: None,
            request_timeout: None,
            outlasts_outage: false,
        }
    }

    /// How long the response waits for the record of a success, if its request has already taken `elapsed`.
    pub(super) fn completion_timeout(&self, elapsed: Duration) -> Duration {
        let Some(limit) = self.request_timeout.filter(|limit| elapsed < *limit) else {
            return COMPLETION_TIMEOUT;
        };
        let left = (limit - limit / 10).saturating_sub(elapsed).max(MIN_COMPLETION_TIMEOUT);
        if self.outlasts_outage { left } else { left.min(COMPLETION_TIMEOUT) }
    }

    /// Checks the limits of each time.
    ///
    /// # Errors
    /// [`InvalidSetting`] for a time below a millisecond or above a hundred years. A wait may be zero.
    pub fn checked(&self) -> Result<(), InvalidSetting> {
        for (name, value) in [("lease", self.lease), ("ttl", self.ttl), ("time_limit", self.time_limit)] {
            if value < MIN_DURATION || value > MAX_DURATION {
                return Err(InvalidSetting { name, value });
            }
        }
        if self.wait > MAX_DURATION { Err(InvalidSetting { name: "wait", value: self.wait }) } else { Ok(()) }
    }
}

/// A time outside of the limits. Nothing was started. Fix the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is {value:?}: expected at least a millisecond and at most a hundred years")]
pub struct InvalidSetting {
    name: &'static str,
    value: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn days(days: u64) -> Duration {
        Duration::from_secs(days * 86_400)
    }

    #[test]
    fn the_defaults_are_as_documented() {
        let lock = Settings::new(RunMode::Lock);
        assert_eq!((lock.lease, lock.ttl), (Duration::from_secs(30), days(7)));
        assert_eq!((lock.time_limit, lock.wait), (Duration::from_secs(900), Duration::from_secs(5)));
    }

    #[test]
    fn times_have_limits_and_a_wait_may_be_zero() {
        type Set = fn(&mut Settings, Duration);
        let sets: [Set; 3] = [
            |settings, value| settings.lease = value,
            |settings, value| settings.ttl = value,
            |settings, value| settings.time_limit = value,
        ];
        let (least, most, bit) = (Duration::from_millis(1), days(36_600), Duration::from_nanos(1));
        let with = |set: Set, value| {
            let mut settings = Settings::new(RunMode::Lock);
            set(&mut settings, value);
            settings.checked()
        };
        for set in sets {
            assert!(with(set, least).is_ok() && with(set, most).is_ok());
            assert!(with(set, least - bit).is_err() && with(set, most + bit).is_err());
        }
        let wait: Set = |settings, value| settings.wait = value;
        assert!(with(wait, Duration::ZERO).is_ok() && with(wait, most).is_ok());
        assert!(with(wait, most + bit).is_err());
    }
}
