//! The options that say what a duplicate is.

use std::time::Duration;

use http::{Method, StatusCode};

use super::{IdempotentLayer, PayloadCheck};
use pushonce_core::store::record::Verb;

/// # Decide what counts as a duplicate
impl IdempotentLayer {
    /// How long a completed key is remembered, so that duplicates are skipped. The default is 7 days, as long as Pub/Sub
    /// keeps a message. For Stripe's event ids, it is 30 days. A TTL shorter than the sender's retry window logs a warning.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.settings.ttl = ttl;
        self.options.explicit.ttl = true;
        self
    }

    /// Whether a duplicate's payload is compared with the recorded one. If the key is the message id, a different payload
    /// means that two messages share an id, so the second gets 500 under both `Alert` and `Refuse`.
    ///
    /// By default a different payload doesn't change the response, but logs a warning, at most once a minute, that the key
    /// may be too coarse. An explicit [`Off`](PayloadCheck::Off) silences that warning.
    pub fn payload_check(mut self, check: PayloadCheck) -> Self {
        (self.options.check, self.options.explicit.check) = (check, true);
        self
    }

    /// Declares that requests to several paths share this consumer's keys on purpose, so that an order runs once
    /// whichever route it reaches.
    ///
    /// By default, if an event is skipped because another path has used its key, it is logged and listed as a dead letter.
    pub fn shared_consumer(mut self) -> Self {
        self.options.shares_consumer = true;
        self
    }

    /// Also guards these methods, such as PUT and PATCH. Default: POST, or the methods of the [sender](Self::sender).
    ///
    /// An added method becomes part of the key, so a PUT is not a duplicate of a POST. Two updates of the same resource need
    /// different keys, so include a version or a request id in the key rule.
    pub fn guard_methods(mut self, methods: impl IntoIterator<Item = Method>) -> Self {
        self.options.methods.extend(methods);
        self
    }

    /// Runs the handler even for a message without a key. Such a message runs on every delivery and has no
    /// [`Lease`](crate::Lease), but it still waits for other messages of its [entity](Self::serialize). By default it gets
    /// 422, which is a nack, and the handler does not run.
    pub fn allow_unguarded(mut self) -> Self {
        self.options.allow_unguarded = true;
        self
    }

    /// Marks each key as used before its handler runs, and never runs it again. A failure or a crash loses the work.
    pub fn at_most_once(mut self) -> Self {
        self.options.settings.verb = Verb::AtMostOnce;
        self
    }

    /// The status for a duplicate, and for any other request that is acked without a run: 200, 201, 202 or 204. The default
    /// is 204, or 200 for a `SignedWebhook`. Startup fails if the sender stores responses (`IdempotencyKey`).
    pub fn duplicate_status(mut self, status: StatusCode) -> Self {
        self.options.duplicate_status = Some(status);
        self
    }
}
