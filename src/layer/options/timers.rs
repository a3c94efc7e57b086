//! The options for work that waits or takes long.

use std::sync::Arc;
use std::time::Duration;

use super::{IdempotentLayer, Options};
use crate::follow::Follow;
use crate::publish::Publisher;
use crate::timer::queue::Queue;
use crate::timer::route::RouteTimers;

/// # Sleep, retry later, or run after the response
impl IdempotentLayer {
    /// Lets the handler wait for a [timer](crate::timer), with [`Lease::sleep`](crate::Lease::sleep) and
    /// [`RetryAfter`](crate::RetryAfter). It implies [`keep_requests`](Self::keep_requests).
    ///
    /// A message that waits is acked with 202. From then on pushonce, not the sender, retries its failures with backoff, up
    /// to [`max_failures`](Self::max_failures) (20 by default).
    ///
    /// Startup fails with [`at_most_once`](Self::at_most_once), with a sender that stores responses (`IdempotencyKey`), and
    /// on Cloud Run without a Cloud Tasks queue.
    #[doc(alias("sleep", "delay", "schedule"))]
    pub fn timers(mut self) -> Self {
        let Options { timers, store, consumer_name, reads_env, .. } = &mut self.options;
        timers.get_or_insert_with(|| RouteTimers::choose(store, consumer_name, *reads_env));
        self.keep_requests()
    }

    /// Stores each event and returns 202 at once. A timer then runs it, with retries. It implies [`timers`](Self::timers).
    ///
    /// An event is not deferred if it has no key, or if its sender needs the handler's response, as for a webhook handshake.
    /// If the timer can't be created, the event runs before the response, subject to [`concurrency`](Self::concurrency).
    #[doc(alias("background", "async"))]
    pub fn deferred(mut self) -> Self {
        self.options.is_deferred = true;
        self.timers()
    }

    /// Runs at most this many wakes at once on each instance. Default: 128 with the in-process timer, and no limit with
    /// Cloud Tasks.
    ///
    /// Further wakes wait, oldest first. Waiting is not a failure, and doesn't count toward
    /// [`time_limit`](Self::time_limit). The limit doesn't apply to replays or to a sender's deliveries; add
    /// [`deferred`](Self::deferred) to run deliveries as wakes. With the in-process timer, layers that have the same
    /// consumer name and store share the smallest of their limits.
    ///
    /// ```
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// let layer = IdempotentLayer::new("builds", Store::memory()).deferred().concurrency(2);
    /// assert!(layer.check().is_ok());
    /// ```
    ///
    /// Startup fails if `wakes` is zero, or if the route has no timers.
    #[doc(alias("max_in_flight", "workers", "parallelism"))]
    pub fn concurrency(mut self, wakes: usize) -> Self {
        self.options.concurrency = Some(wakes);
        self
    }

    /// Updates the status of a task (a job submitted with `pushonce_submit::Tasks`, for example) as its message is handled.
    ///
    /// An [attribute](Follow::attribute) of the message holds the task id; a message without that attribute has no task. The
    /// [`key`](Self::key) rule still decides which messages are duplicates, but it uses the task id in place of the message
    /// id. If the rule finds no key, the task id is the key.
    pub fn follow(mut self, follow: impl Follow) -> Self {
        self.options.follow = Some(Arc::new(follow));
        self
    }

    /// Splits long work across several deliveries. Once `slice` has elapsed, no new [step](crate::Lease::run_step) begins.
    /// When the running steps have ended, the handler is dropped, the message is published to `topic`, and this delivery is
    /// acked. The published copy resumes the work at the first step that did not begin.
    ///
    /// A push subscription of the topic must call this route. Don't use the topic that the message came from, because
    /// its other subscriptions would get the message too. Choose a slice so short that the longest step can still end
    /// within ten minutes, which is how long Pub/Sub waits.
    pub fn slices(
        mut self,
        slice: Duration,
        publisher: Arc<dyn Publisher>,
        topic: impl Into<Arc<str>>,
    ) -> Self {
        self.options.settings.slice = Some(slice);
        self.options.next_slices = Some((publisher, topic.into()));
        self
    }

    /// Like [`timers`](Self::timers), but creates the timers in a queue that a test controls.
    #[doc(hidden)]
    pub fn timers_in(mut self, queue: Arc<dyn Queue>) -> Self {
        let Options { timers, store, consumer_name, .. } = &mut self.options;
        *timers = Some(Ok(RouteTimers::remote(store, consumer_name, queue, false)));
        self.timers()
    }
}
