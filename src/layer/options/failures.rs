//! The options for failed events.

use std::sync::Arc;

use super::IdempotentLayer;
use crate::publish::Publisher;

/// # Keep failed events, and run them again
impl IdempotentLayer {
    /// Stores each event before it runs. Otherwise an event is stored when it first fails, and its sender has it until then.
    /// This is the default for a sender that never retries, such as GitHub. The event is kept until it is done, at most 30 days
    /// after its last arrival.
    ///
    /// A successful request costs two more writes, but the latency of only one. Credentials are not stored. A request that
    /// can't be stored gets 503 and doesn't run. Startup fails if the sender stores responses (`IdempotencyKey`).
    #[doc(alias("inbox"))]
    pub fn keep_requests(mut self) -> Self {
        self.options.keeps_requests = true;
        self
    }

    /// Makes a message a dead letter after this many failed runs. By default the sender decides when to give up; a message
    /// that a [timer](Self::timers) retries gets 20 runs.
    ///
    /// Errors, panics, timeouts and crashes count as failures. Waiting for a key, overload and shutdowns don't, and
    /// `Lease::sleep` resets the count. If the last allowed run panics, times out or crashes, the message becomes a dead
    /// letter only when it is delivered again. Startup fails if `runs` is zero.
    ///
    /// A push route rarely needs it, because it turns an outage that would heal by itself into work for a person. If
    /// `PUSHONCE_MAX_DELIVERY_ATTEMPTS` is set, a message that fails its last delivery attempt is a dead letter anyway.
    ///
    /// Failures are counted per key, so the copies of a message share the limit.
    #[doc(alias("max_attempts", "poison"))]
    pub fn max_failures(mut self, runs: u32) -> Self {
        self.options.max_failures = Some(runs);
        self
    }

    /// Stores this route's [failed events and dead letters](crate::inbox), and lets `pushonce replay` run them again. This is the default,
    /// except with `IdempotencyKey`, whose clients retry by themselves.
    ///
    /// A replay needs write access to the store, but no signature or token from the sender. The handler can detect a replay
    /// with [`Delivery::is_replay`](crate::Delivery::is_replay).
    pub fn allow_replay(mut self) -> Self {
        (self.options.allows_replay, self.options.explicit.replay) = (true, true);
        self
    }

    /// Turns [`allow_replay`](Self::allow_replay) off, for a route whose payloads must not be stored. A message that would be
    /// kept is nacked instead, unless [`dead_letters`](Self::dead_letters) takes it. The values of steps are still stored.
    ///
    /// Startup fails with an option that needs stored requests: `keep_requests`, `timers`, `newest`, or `max_failures` without
    /// a topic.
    pub fn deny_replay(mut self) -> Self {
        (self.options.allows_replay, self.options.explicit.replay) = (false, false);
        self
    }

    /// For a function whose events nothing can run again. A failed event is nacked for as long as its sender retries.
    #[doc(hidden)]
    pub fn never_give_up(mut self) -> Self {
        self.options.gives_up = false;
        self
    }

    /// Publishes rejected messages to the dead-letter topic `topic` (`projects/p/topics/t`).
    ///
    /// A handler rejects a message with a [`DeadLetter`](crate::DeadLetter). The message also becomes a
    /// [dead letter in the store](crate::inbox), unless the route has [`deny_replay`](Self::deny_replay).
    pub fn dead_letters(mut self, publisher: Arc<dyn Publisher>, topic: impl Into<Arc<str>>) -> Self {
        self.options.dead_letters = Some((publisher, topic.into()));
        self
    }
}
