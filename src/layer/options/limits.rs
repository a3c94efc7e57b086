//! The options for times and sizes.

use std::time::Duration;

use super::IdempotentLayer;

/// # Limit times and sizes
impl IdempotentLayer {
    /// Cancels a handler after this time and returns 504. Default 15 minutes.
    ///
    /// A retry must then wait for the lease to expire, because work that the cancelled handler started may still be running.
    /// While the store is down, a success waits for it until shortly before this time, so keep it below the request's timeout.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        (self.options.settings.time_limit, self.options.explicit.time_limit) = (limit, true);
        self
    }

    /// How long a message stays locked after its instance has crashed. Default 30 seconds.
    ///
    /// The lease is renewed while the handler runs, so the handler may take longer than this. The lease is capped, with a
    /// warning, at two thirds of the sender's retry window, so that a retry still arrives after it has expired.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.settings.lease = lease;
        self.options.explicit.lease = true;
        self
    }

    /// How long a copy of a message waits while another copy runs, before it gets 503. Default 5 seconds. Usually the run
    /// ends in time, so the waiting copy is acked as a duplicate instead of using up a delivery attempt. Zero disables all
    /// waiting, including the wait for an entity under [`serialize`](Self::serialize).
    ///
    /// It is capped, with a warning, at half of the sender's timeout.
    pub fn wait(mut self, most: Duration) -> Self {
        self.options.settings.wait = most;
        self.options.explicit.wait = true;
        self
    }

    /// The maximum size of a body; a larger one gets 413. The default is 16 MiB, which fits a 10 MB Pub/Sub message. For
    /// GitHub webhooks, the default is 25 MiB.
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
