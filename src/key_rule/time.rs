//! Rules that read when a message was published, or when its event happened.

use super::{KeyRule, Part};
use crate::delivery::Delivery;
use crate::pubsub::dead_letter::{PUBLISH_TIME, REDRIVEN_FROM};

/// When the original of a message was published, if pushonce has published this copy.
pub(crate) const FIRST_PUBLISHED: &str = "pushonce-publish-time";

#[derive(Clone, Copy)]
pub(super) enum Time {
    Published,
    OfEvent,
}

/// When Pub/Sub received the message, as a version for [`newest`](crate::IdempotentLayer::newest). It says nothing about
/// the order of changes if their publishers race or retry, so prefer a version in the data.
///
/// A next slice and a dead letter keep the time of their original.
pub fn publish_time() -> KeyRule {
    KeyRule::of(Part::Time(Time::Published))
}

/// The attribute `time` of a CloudEvent, as a version for [`newest`](crate::IdempotentLayer::newest).
pub fn event_time() -> KeyRule {
    KeyRule::of(Part::Time(Time::OfEvent))
}

impl Time {
    /// The time of a scheduled job's tick, and whether the delivery is a forced run that only names the next tick.
    #[cfg(feature = "calendar")]
    pub(super) fn of_tick(delivery: &Delivery) -> Option<(chrono::DateTime<chrono::Utc>, bool)> {
        use crate::sender::CloudScheduler;

        let scheduled = delivery.attribute(CloudScheduler::SCHEDULE_TIME);
        let text =
            scheduled.or_else(|| Self::Published.find(delivery)).or_else(|| Self::OfEvent.find(delivery))?;
        let time = pushonce_core::time::parse_with_offset(text.trim())?;
        Some((time.to_utc(), scheduled.is_some() && CloudScheduler::is_forced(delivery)))
    }

    /// The attribute and the value with which a published copy keeps this time.
    pub(super) fn carried(self, delivery: &Delivery) -> Option<(String, String)> {
        Some((self.attribute().to_owned(), self.find(delivery)?.to_owned()))
    }

    fn attribute(self) -> &'static str {
        match self {
            Self::Published => FIRST_PUBLISHED,
            Self::OfEvent => "ce-time",
        }
    }

    pub(super) fn find(self, delivery: &Delivery) -> Option<&str> {
        delivery.attribute(self.attribute()).or_else(|| match self {
            Self::OfEvent => delivery.event()?.attribute("time"),
            // Its own time would make an old event the newest.
            Self::Published if delivery.attribute(REDRIVEN_FROM).is_some() => None,
            Self::Published => delivery.attribute(PUBLISH_TIME).or_else(|| delivery.publish_time_text()),
        })
    }
}
