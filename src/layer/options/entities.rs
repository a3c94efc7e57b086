//! The options for the events of one entity.

use super::IdempotentLayer;
use crate::key_rule::KeyRule;

/// # Keep the events of one entity in order
impl IdempotentLayer {
    /// Runs the messages of one entity one at a time, in any order. `rule` finds the entity.
    ///
    /// Layers whose rules have the same [`scope`](KeyRule::scope) share their entities. Without a scope, the entities
    /// belong to this consumer alone.
    ///
    /// Up to 16 messages of an entity wait in each instance, for at most five minutes. All others are nacked.
    pub fn serialize(mut self, rule: impl Into<KeyRule>) -> Self {
        if self.options.serialize.replace(rule.into()).is_some() {
            self.options.explicit.repeated = Some("serialize");
        }
        self
    }

    /// Skips an event if a newer event of the same [entity](Self::serialize) has already begun to run, and acks it as
    /// [`Stale`](crate::Outcome::Stale). Use it only if each event has the entity's whole state. It implies
    /// [`allow_replay`](Self::allow_replay).
    ///
    /// `version` finds a number or an RFC 3339 time: `"/created"`, or a rule such as
    /// [`event_time`](crate::event_time). An event without one, or with a time more than a day ahead, gets 422. Equal
    /// versions run: see [`Lease::is_tie`](crate::Lease::is_tie). A stale event with finished steps becomes a dead letter,
    /// unless the route has [`supersede`](Self::supersede).
    ///
    /// ```
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// let layer = IdempotentLayer::new("sync", Store::memory()).serialize("/data/object/id").newest("/created");
    /// assert!(layer.check().is_ok());
    /// ```
    ///
    /// Startup fails without `serialize`, with a joined `version`, or with a sender that stores responses
    /// (`IdempotencyKey`).
    #[doc(alias("out_of_order", "last_write_wins", "stale"))]
    pub fn newest(mut self, version: impl Into<KeyRule>) -> Self {
        self.options.newest = Some(version.into());
        self.allow_replay()
    }

    /// Lets a newer event replace an unfinished older one, even if that has finished some steps. The older event is closed
    /// as [`Stale`](crate::Outcome::Stale), without a dead letter: at once if it is stored, and otherwise at its next retry.
    /// A dead letter that the handler itself returned stays listed. If two events have the same version, the one that began
    /// to run last wins.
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
