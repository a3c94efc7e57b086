//! The settings of the simulated subscription, named like Pub/Sub's own.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use axum_core::body::Body;
use http::Request;

use super::PushSimulator;
use super::fault::PushFault;
use super::retries::Retries;
use crate::{Push, fail_test};
use pushonce::sizing::Sizing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Keeps the longest possible delay (600 s times this) to a week.
const MAX_FACTOR: f64 = 1000.0;

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) subscription: String,
    /// The minimum and the maximum backoff. `None` retries immediately.
    pub(super) retry: Option<(Duration, Duration)>,
    /// The range of the random factor for each backoff.
    pub(super) factor: RangeInclusive<f64>,
    pub(super) push_backoff: bool,
    pub(super) ack_deadline: Duration,
    pub(super) max_attempts: Option<u32>,
    pub(super) retention: Duration,
    pub(super) ordered: bool,
    pub(super) outstanding: usize,
    pub(super) reordering: Duration,
    pub(super) real_io: bool,
    pub(super) delivery_limit: usize,
    /// The rules of another sender.
    pub(super) retries: Option<Retries>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            subscription: "projects/test/subscriptions/test".to_owned(),
            retry: None,
            factor: 1.0..=1.0,
            push_backoff: false,
            ack_deadline: Duration::from_secs(10),
            max_attempts: None,
            retention: 7 * DAY,
            ordered: false,
            outstanding: 1000,
            reordering: Duration::ZERO,
            real_io: false,
            delivery_limit: 100_000,
            retries: None,
        }
    }
}

/// Settings. Without them, the subscription has Pub/Sub's defaults.
impl<S> PushSimulator<S> {
    /// The subscription's full name. Default `projects/test/subscriptions/test`.
    ///
    /// # Panics
    /// If the name doesn't have the form `projects/../subscriptions/..`.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.subscription.settings.subscription = name.into();
        if super::dead_letter::parts(&self.subscription.settings.subscription).is_none() {
            fail_test(format_args!(
                "{:?} is not the full name of a subscription",
                self.subscription.settings.subscription
            ));
        }
        self
    }

    /// Takes the retry policy, ack deadline, dead-letter policy and retention from `sizing`. Set the layer's
    /// own times on the layer.
    pub fn sizing(self, sizing: &Sizing) -> Self {
        self.retry_policy(sizing.min_backoff, sizing.max_backoff)
            .ack_deadline(sizing.ack_deadline)
            .dead_letter_after(sizing.max_delivery_attempts)
            .retention(sizing.retention)
    }

    /// The `retry_policy`. Each delay is as short as Pub/Sub's can be, which is the start of
    /// [`Sizing::backoff_after`]. Pub/Sub allows 0 to 600 seconds. Default: none, which retries after a millisecond.
    ///
    /// # Panics
    /// If the minimum is longer than the maximum.
    pub fn retry_policy(mut self, minimum: Duration, maximum: Duration) -> Self {
        if minimum > maximum {
            fail_test(format_args!("the minimum backoff {minimum:?} is longer than the maximum {maximum:?}"));
        }
        self.subscription.settings.retry = Some((minimum, maximum));
        self
    }

    /// Multiplies each delay of the retry policy by a random factor in this range, because Pub/Sub's delays
    /// are not exact. Default `1.0..=1.0`.
    ///
    /// # Panics
    /// If the range is empty, or not within 0 to 1000.
    pub fn backoff_factor(mut self, range: RangeInclusive<f64>) -> Self {
        let (least, most) = (*range.start(), *range.end());
        if !(0.0 <= least && least <= most && most <= MAX_FACTOR) {
            fail_test(format_args!(
                "invalid backoff factor {range:?}: expected a range within 0 to {MAX_FACTOR}"
            ));
        }
        self.subscription.settings.factor = range;
        self
    }

    /// Simulates the push backoff too. A nack then stops the *whole* subscription for 100 ms, and each
    /// further nack for twice as long, up to 60 s. An ack halves the next stop.
    ///
    /// Pub/Sub always does this beside the retry policy, but doesn't document the details, so it is off by
    /// default.
    pub fn push_backoff(mut self) -> Self {
        self.subscription.settings.push_backoff = true;
        self
    }

    /// How long to wait for a response before the push counts as nacked. Pub/Sub allows 10 to 600 seconds.
    /// Default 10 seconds.
    pub fn ack_deadline(mut self, deadline: Duration) -> Self {
        self.subscription.settings.ack_deadline = deadline;
        self
    }

    /// The dead-letter policy: forwards a message after this number of nacks. Only with this policy do pushes
    /// have a `deliveryAttempt`. Pub/Sub allows 5 to 100, and keeps to it approximately. Default: none.
    ///
    /// # Panics
    /// If it is zero.
    pub fn dead_letter_after(mut self, attempts: u32) -> Self {
        if attempts == 0 {
            fail_test("expected at least one delivery attempt");
        }
        self.subscription.settings.max_attempts = Some(attempts);
        self
    }

    /// How long a message is kept after it was published. Then it expires, and is not dead-lettered. Pub/Sub
    /// allows 10 minutes to 31 days. Default 7 days.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.subscription.settings.retention = retention;
        self
    }

    /// Turns on `enable_message_ordering`: messages with the same ordering key are sent one at a time, in the
    /// order of publishing. A nack delays the later ones. If an acked message is sent again, the later ones
    /// are too. Default: off.
    pub fn ordered(mut self) -> Self {
        self.subscription.settings.ordered = true;
        self
    }

    /// How many pushes may be unanswered at once. Pub/Sub adapts this number, up to about 1000. Default 1000.
    ///
    /// # Panics
    /// If it is zero.
    pub fn outstanding(mut self, most: usize) -> Self {
        if most == 0 {
            fail_test("expected at least one outstanding push");
        }
        self.subscription.settings.outstanding = most;
        self
    }

    /// Delays each first delivery by a random time up to this, so that messages overtake each other. Ordering
    /// keys still keep their order. Default: none.
    pub fn reordering(mut self, most: Duration) -> Self {
        self.subscription.settings.reordering = most;
        self
    }

    /// Adds a push token as `authorization: Bearer ..`. `token` is called for each delivery.
    pub fn token(mut self, token: impl FnMut(&Push) -> String + Send + 'static) -> Self {
        self.token = Some(Box::new(token));
        self
    }

    /// Repeats events like another sender. Also set [`requests`](Self::requests), or the simulator sends Pub/Sub
    /// pushes. If the sender gives up an event, the report has it in `expired`.
    pub fn retries(mut self, retries: Retries) -> Self {
        self.subscription.settings.ack_deadline = retries.answer;
        self.subscription.settings.retries = Some(retries);
        self
    }

    /// Sends these requests in place of pushes, for [`retries`](Self::retries) of another sender. `request` gets the
    /// push, the number of its attempt from 1, and the time, so that it can sign.
    pub fn requests(
        mut self,
        request: impl FnMut(&Push, u32, SystemTime) -> Request<Body> + Send + 'static,
    ) -> Self {
        self.requests = Some(Box::new(request));
        self
    }

    /// Makes this share of the deliveries fail, from 0 to 1. If you set several rates, they are tried in
    /// order, and the first that hits counts.
    ///
    /// # Panics
    /// If the rate is not within 0 to 1.
    pub fn fault_rate(mut self, fault: PushFault, rate: f64) -> Self {
        if !(0.0..=1.0).contains(&rate) {
            fail_test(format_args!("invalid fault rate {rate}: expected 0 to 1"));
        }
        self.faults.rates.push((fault, rate));
        self
    }

    /// Chooses the fault of each delivery. `plan` gets the message's id and the attempt, from 1. If it
    /// returns `None`, the [rates](Self::fault_rate) decide.
    pub fn faults(mut self, plan: impl FnMut(&str, u32) -> Option<PushFault> + Send + 'static) -> Self {
        self.faults.plan = Some(Box::new(plan));
        self
    }

    /// The seed of all random choices. The same seed, service and pushes give the same report. Default 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.subscription.rng = seed;
        self
    }

    /// For a service that does real I/O. Time runs while a push is unanswered, and jumps only between pushes.
    ///
    /// Use `#[tokio::test]` without `start_paused`, on one thread. Times are then exact to some milliseconds,
    /// and reports differ a little. Background work of the service sees time jump.
    ///
    /// # Panics
    /// [`run`](Self::run) panics if time is already paused or the runtime has several threads.
    pub fn real_io(mut self) -> Self {
        self.subscription.settings.real_io = true;
        self
    }

    /// Ends a run after this number of deliveries, so that every run ends. Default 100,000.
    pub fn delivery_limit(mut self, most: usize) -> Self {
        self.subscription.settings.delivery_limit = most;
        self
    }
}
