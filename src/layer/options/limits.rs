//! The options for times and sizes.

use std::time::Duration;

use super::IdempotentLayer;

/// # Limit times and sizes
impl IdempotentLayer {
    /// Cancels a handler after this time and returns 504. Default 15 minutes.
    ///
    /// Something that the handler started may still be running, so the message runs again only when the lease is over.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.options.settings.time_limit = limit;
        self
    }

    /// How long a message stays locked after its instance has crashed. Default 30 seconds.
    ///
    /// The lease is renewed for as long as the handler runs, so it need not be as long as the handler.
    /// It is capped, with a warning, at two thirds of the time in which the sender retries.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.settings.lease = lease;
        self.options.explicit.lease = true;
        self
    }

    /// How long a copy of a message waits while another copy runs, before it gets 503. Default 5 seconds. Usually the run
    /// ends in time, so the waiting copy is acked as a duplicate instead of using up a delivery attempt. With zero no
    /// message waits, not even for the entity of [`serialize`](Self::serialize).
    ///
    /// It is capped, with a warning, at half of the sender's timeout.
    pub fn wait(mut self, most: Duration) -> Self {
        self.options.settings.wait = most;
        self.options.explicit.wait = true;
        self
    }

    /// The size limit of a body. Default 16 MiB, enough for a message of 10 MB, and 25 MiB for GitHub. A larger body gets 413.
    pub fn body_limit(mut self, bytes: usize) -> Self {
        (self.options.limits.body, self.options.explicit.body_limit) = (bytes, true);
        self
    }

    /// The limit on all bodies that this process buffers at once. Default 256 MiB. A push that would exceed it gets 503.
    pub fn body_budget(mut self, bytes: usize) -> Self {
        self.options.limits.budget = bytes;
        self
    }
}
