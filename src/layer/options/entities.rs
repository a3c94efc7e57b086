//! The options for the events of one entity.

use super::IdempotentLayer;
use crate::key_rule::KeyRule;

/// # Keep the events of one entity in order
impl IdempotentLayer {
    /// Runs the messages of one entity, such as a customer, one at a time and in any order. `rule` finds the entity's id.
    ///
    /// By default only the messages of this consumer wait for each other. To make the messages of several layers wait for
    /// each other, give their rules the same [`scope`](KeyRule::scope).
    ///
    /// In each instance, up to 16 messages wait for an entity, for at most five minutes. Further messages are nacked.
    ///
    /// The entity is held by a lease. If a run is frozen until its lease expires, the next message can overlap it. The
    /// frozen run then begins no step and commits no transaction through its lease, but its other writes still land. So
    /// read inside the transaction, or write conditionally.
    pub fn serialize(mut self, rule: impl Into<KeyRule>) -> Self {
        if self.options.serialize.replace(rule.into()).is_some() {
            self.options.explicit.repeated = Some("serialize");
        }
        self
    }

    /// Skips an event if a newer event of the same [entity](Self::serialize) has already begun to run, and acks it as
    /// [`Stale`](crate::Outcome::Stale). Use it only if each event has the entity's whole state.
    ///
    /// `version` is a rule that finds a number or an RFC 3339 time, such as `"/created"` or
    /// [`event_time`](crate::key::event_time). An event gets 422 if it has no version, or if its time is more than a day ahead.
    /// Events with equal versions all run: see [`Lease::is_tie`](crate::Lease::is_tie). If a stale event has already
    /// finished some steps, it becomes a dead letter, unless the route has [`supersede`](Self::supersede).
    ///
    /// ```
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// let layer = IdempotentLayer::new("sync", Store::memory()).serialize("/data/object/id").newest("/created");
    /// assert!(layer.check().is_ok());
    /// ```
    ///
    /// Startup fails if `serialize` is not set, if `version` joins several values, or if the sender stores responses
    /// (`IdempotencyKey`).
    #[doc(alias("out_of_order", "last_write_wins", "stale"))]
    pub fn newest(mut self, version: impl Into<KeyRule>) -> Self {
        self.options.newest = Some(version.into());
        self
    }

    /// Lets a newer event replace an unfinished older one, even if the older one has finished some steps. The older event is
    /// closed as [`Stale`](crate::Outcome::Stale) instead of becoming a dead letter. It is closed at once if its request is
    /// stored, and otherwise at its next retry. An event for which the handler returned a `DeadLetter` stays a dead letter.
    /// If two events have the same version, the one that started later wins.
    ///
    /// ```
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// // A booking that is moved gets only its last reminder.
    /// let layer = IdempotentLayer::new("bookings", Store::memory()).serialize("/id").newest("/version");
    /// assert!(layer.supersede().timers().check().is_ok());
    /// ```
    ///
    /// It fails startup without [`newest`](Self::newest).
    #[doc(alias("debounce", "reschedule", "replace"))]
    pub fn supersede(mut self) -> Self {
        self.options.supersedes = true;
        self
    }
}
