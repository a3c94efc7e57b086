//! Pub/Sub's backoff, and how many delivery attempts it needs.
//!
//! Google documents only that the backoff is exponential. This is the formula of its emulator, which pauses in public
//! production logs confirm for a minimum of 10 s. `terraform/modules/sizing/main.tf` has it too.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Finding, MAX_ATTEMPTS, Sizing};

/// The share of the minimum backoff that every pause has.
const FIXED_SHARE: f64 = 0.4;
const GROWTH: f64 = 1.3;
/// The growing part of a pause is multiplied by a random factor between this and 1.
const LEAST_FACTOR: f64 = 0.6;

impl Sizing {
    /// The range of Pub/Sub's pause after a message's failed attempt with this number, from 1. Each pause is about 1.3
    /// times as long as the last. Push backoff can lengthen it.
    pub fn backoff_after(&self, attempt: u32) -> RangeInclusive<Duration> {
        let (min, max) = (self.min_backoff.as_secs_f64(), self.max_backoff.as_secs_f64());
        let fixed = FIXED_SHARE * min;
        let growth = GROWTH.powf(attempt.saturating_sub(1).into()).min(f64::MAX);
        let growing = (min * growth).min(max - fixed).max(0.0);
        let pause =
            |factor: f64| Duration::try_from_secs_f64(fixed + factor * growing).unwrap_or(Duration::MAX);
        pause(LEAST_FACTOR)..=pause(1.0)
    }

    /// The time from a message's first delivery attempt to its last, if each fails at once.
    ///
    /// ```
    /// let window = pushonce::sizing::Sizing::default().retry_window();
    /// assert_eq!((window.start().as_secs(), window.end().as_secs()), (31_387, 52_048));
    /// ```
    pub fn retry_window(&self) -> RangeInclusive<Duration> {
        let earlier = self.max_delivery_attempts.saturating_sub(1) as usize;
        self.delivery_times().take(earlier + 1).last().unwrap_or(Duration::ZERO..=Duration::ZERO)
    }

    /// How many delivery attempts outlast a [held](Self::held) key, even with Pub/Sub's shortest pauses: those that find
    /// it held, one that fails, and the one that works. More than 100 means that Pub/Sub has too few.
    pub fn attempts_needed(&self) -> u32 {
        self.attempts_within(self.held()) + 2
    }

    /// A warning with the id `backoff`, if there are fewer attempts than [`attempts_needed`](Self::attempts_needed).
    pub fn backoff_warning(&self) -> Option<Finding> {
        let (attempts, needed) = (self.max_delivery_attempts, self.attempts_needed());
        let remedy = match self.most_attempts().max(needed) {
            advised @ ..=100 => format!("raise it to {advised}"),
            _ => format!(
                "raise it (Pub/Sub takes {MAX_ATTEMPTS} at most), raise the backoff or lower the time limit"
            ),
        };
        (attempts < needed).then(|| Finding {
            id: "backoff",
            refused: false,
            text: format!(
                "max_delivery_attempts is {attempts}: expected at least {needed}, because Pub/Sub can use up {attempts} in \
                 {}s, and a key can be held for {:?}; {remedy}",
                self.retry_window().start().as_secs(),
                self.held()
            ),
        })
    }

    /// The most deliveries that can come within this time after the first.
    fn attempts_within(&self, time: Duration) -> u32 {
        self.delivery_times().take_while(|sent| *sent.start() < time).map(|_| 1).sum()
    }

    /// When each delivery of a failing message comes, counted from the first.
    fn delivery_times(&self) -> impl Iterator<Item = RangeInclusive<Duration>> {
        let times = (1..).scan(Duration::ZERO..=Duration::ZERO, |sent, attempt| {
            let pause = self.backoff_after(attempt);
            let next = sent.start().saturating_add(*pause.start())..=sent.end().saturating_add(*pause.end());
            Some(std::mem::replace(sent, next))
        });
        times.take(MAX_ATTEMPTS as usize)
    }
}
