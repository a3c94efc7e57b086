//! `Sizing`: whether a subscription gives its messages enough delivery attempts.
//!
//! If Pub/Sub disconnects from a handler, the handler still holds the key of its message, at most for its time
//! limit and one lease more. Each delivery meanwhile gets 503 and costs a delivery attempt. When the
//! attempts run out, Pub/Sub dead-letters a healthy message.
//!
//! [`IdempotentLayer`](crate::IdempotentLayer) reads the variables of [`Sizing::from_env`]. The service doesn't start
//! if [`Sizing::findings`] refuses them, and logs [`Sizing::backoff_warning`].

mod backoff;

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::time::Duration;

use pushonce_core::__private::env::Env;
use pushonce_core::execution::{DEFAULT_LEASE, DEFAULT_TTL};

/// The most delivery attempts that a dead-letter policy takes.
const MAX_ATTEMPTS: u32 = 100;
const MIN_ATTEMPTS: u32 = 5;

/// The times of a service and of its push subscription. The defaults are those of the Terraform module.
///
/// ```
/// use std::time::Duration;
/// use pushonce::sizing::Sizing;
///
/// let hour = Duration::from_secs(3600);
/// assert_eq!(Sizing::default().attempts_needed(), 15);
/// assert_eq!(Sizing { time_limit: hour, ..Sizing::default() }.attempts_needed(), 25);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizing {
    /// How long a crashed holder keeps its key. Default 30 s.
    pub lease: Duration,
    /// How long a handler may run. Default 540 s.
    pub time_limit: Duration,
    /// How long a done key is remembered. Default 7 days.
    pub ttl: Duration,
    /// How long Pub/Sub waits for the response to a push. Default 600 s.
    pub ack_deadline: Duration,
    /// The minimum of the retry policy, from which [the pauses](Self::backoff_after) grow. Default 10 s.
    pub min_backoff: Duration,
    /// The longest pause between two deliveries. Default 600 s.
    pub max_backoff: Duration,
    /// After how many failed deliveries a message is dead-lettered. Default 100.
    pub max_delivery_attempts: u32,
    /// How long the subscription keeps a message that is not acked. Default 7 days.
    pub retention: Duration,
}

impl Default for Sizing {
    fn default() -> Self {
        Self {
            lease: DEFAULT_LEASE,
            time_limit: Duration::from_secs(540),
            ttl: DEFAULT_TTL,
            ack_deadline: Duration::from_secs(600),
            min_backoff: Duration::from_secs(10),
            max_backoff: Duration::from_secs(600),
            max_delivery_attempts: MAX_ATTEMPTS,
            retention: DEFAULT_TTL,
        }
    }
}

impl Sizing {
    /// Reads the variables that the Terraform module sets: `PUSHONCE_LEASE_SECONDS`, `PUSHONCE_TIME_LIMIT_SECONDS`,
    /// `PUSHONCE_TTL_SECONDS`, `PUSHONCE_ACK_DEADLINE_SECONDS`, `PUSHONCE_MIN_BACKOFF_SECONDS`, `PUSHONCE_MAX_BACKOFF_SECONDS`,
    /// `PUSHONCE_MAX_DELIVERY_ATTEMPTS` and `PUSHONCE_RETENTION_SECONDS`. Returns `None` if none is set.
    ///
    /// The default of the TTL is the longer of 7 days and the retention. That of the attempts is [as many as fit](Self::most_attempts).
    ///
    /// # Errors
    /// [`InvalidSizing`] if a variable is not a whole number above zero. Correct it.
    pub fn from_env() -> Result<Option<Self>, InvalidSizing> {
        Self::from_numbers(Env::read().sizing)
    }

    /// Reads the variables of [`from_env`](Self::from_env) from `lookup`.
    ///
    /// # Errors
    /// [`InvalidSizing`] if a variable is not a whole number above zero.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<OsString>) -> Result<Self, InvalidSizing> {
        Ok(Self::from_numbers(Env::from_lookup(lookup).sizing)?.unwrap_or_default())
    }

    fn from_numbers(numbers: [Result<Option<NonZeroU32>, String>; 8]) -> Result<Option<Self>, InvalidSizing> {
        let is_set = numbers.iter().any(|number| *number != Ok(None));
        let [lease, time_limit, ttl, ack_deadline, min_backoff, max_backoff, attempts, retention] =
            numbers.map(|number| number.map_err(InvalidSizing));
        let seconds = |number: NonZeroU32| Duration::from_secs(number.get().into());
        let default = Self::default();
        let retention = retention?.map_or(default.retention, seconds);
        let sizing = Self {
            lease: lease?.map_or(default.lease, seconds),
            time_limit: time_limit?.map_or(default.time_limit, seconds),
            ttl: ttl?.map_or(default.ttl.max(retention), seconds),
            ack_deadline: ack_deadline?.map_or(default.ack_deadline, seconds),
            min_backoff: min_backoff?.map_or(default.min_backoff, seconds),
            max_backoff: max_backoff?.map_or(default.max_backoff, seconds),
            retention,
            ..default
        };
        let max_delivery_attempts = attempts?.map_or(sizing.most_attempts(), NonZeroU32::get);
        Ok(is_set.then_some(Self { max_delivery_attempts, ..sizing }))
    }

    /// Pub/Sub's maximum of 100 delivery attempts, or fewer if the retention could end before the last one.
    pub fn most_attempts(&self) -> u32 {
        let longest = self.max_backoff.saturating_add(self.ack_deadline).as_secs().max(1);
        u32::try_from(self.retention.as_secs() / longest)
            .unwrap_or(u32::MAX)
            .clamp(MIN_ATTEMPTS, MAX_ATTEMPTS)
    }

    /// How long a key can be held after Pub/Sub has disconnected: the time limit and one lease.
    pub fn held(&self) -> Duration {
        self.time_limit.saturating_add(self.lease)
    }

    /// What is wrong, apart from too few attempts, which [`backoff_warning`](Self::backoff_warning) checks.
    pub fn findings(&self) -> Vec<Finding> {
        let Self { ttl, ack_deadline, max_delivery_attempts: attempts, retention, .. } = *self;
        let longest =
            self.retry_window().end().saturating_add(ack_deadline.saturating_mul(attempts.min(100)));
        let rules = [
            (retention <= longest).then(|| Finding {
                id: "retention",
                refused: true,
                text: format!(
                    "retention is {retention:?}: expected more than {longest:?}, which {attempts} delivery attempts \
                     can take, or a message expires instead of being dead-lettered; raise it or lower \
                     max_delivery_attempts"
                ),
            }),
            (ttl < retention).then(|| Finding {
                id: "ttl",
                refused: false,
                text: format!(
                    "ttl is {ttl:?}: expected at least the retention, {retention:?}, or a message that is delivered \
                     again after its key was forgotten runs again; raise the ttl or lower the retention"
                ),
            }),
        ];
        rules.into_iter().flatten().collect()
    }
}

/// Something that is wrong with a sizing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// `retention`, `ttl` or `backoff`.
    pub id: &'static str,
    /// Whether the service must not start with it. If not, it is a warning.
    pub refused: bool,
    /// One line with the current value, the expected one, and what to change.
    pub text: String,
}

/// Times that can't be read, or don't fit together. Correct what the message names, then start the service.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSizing(pub(crate) String);

pushonce_core::debug_as_text!(InvalidSizing);
