//! The members that [`Record`] has no field for, because that public type can't grow.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::record::Record;

/// A member of [`Record::unknown`]. Older releases copy the ones that they don't know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Member {
    /// The last runs: an `AttemptLog`.
    Attempts,
    /// The time of the receipt, if an operator has made the key done.
    Cancelled,
    /// Identifies the payload in any spelling.
    CanonicalDigest,
    /// The token of the write that erased the key.
    Erased,
    /// The time of the receipt, if its run was acked although a step had not finished.
    Incomplete,
    /// The version of the failed key's marker, by which a success deletes that.
    Marker,
    /// The newest version that an entity has begun.
    Newest,
    /// A mutex's holder, and the waiter whose turn follows it.
    NextTurn,
    /// The event and the timer that a claimed key waits for.
    Parked,
    /// A short hash of the payload, which only decides about a warning.
    PayloadHint,
    /// Lets a redriven copy, which has another message id, use this key.
    Redriven,
    /// Requests that were stored before this time have lost their steps to new work.
    ReplacedAt,
    /// The id of the message that may resume after the ttl, or null.
    Retained,
    /// The holder whose event was skipped, because its entity had begun a newer version.
    Stale,
    /// The version of the event that has recorded a key's first step.
    StepsVersion,
    /// The names, times and endings of a done key's steps: a `Story`.
    Story,
    /// Where the last run stopped, for the audit of the next: a `Trail`.
    Trail,
    /// Whether a handler of this work may have continued after its run.
    Unobserved,
    /// What decides whether a stored request is done: a `KeyHistory`.
    Windows,
}

impl Member {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Attempts => "attempts",
            Self::Cancelled => "cancelled_us",
            Self::CanonicalDigest => "canonical_digest",
            Self::Erased => "erased",
            Self::Incomplete => "incomplete_us",
            Self::Marker => "marker",
            Self::Newest => "newest",
            Self::NextTurn => "next_turn",
            Self::Parked => "parked",
            Self::PayloadHint => "payload_hint",
            Self::Redriven => "redriven",
            Self::ReplacedAt => "replaced_us",
            Self::Retained => "retained",
            Self::Stale => "stale",
            Self::StepsVersion => "steps_version",
            Self::Story => "story",
            Self::Trail => "trail",
            Self::Unobserved => "unobserved",
            Self::Windows => "windows",
        }
    }
}

impl Record {
    pub(crate) fn has(&self, member: Member) -> bool {
        self.unknown.contains_key(member.name())
    }

    /// An unreadable member counts as none, because it must never block a key.
    pub(crate) fn get<T: DeserializeOwned>(&self, member: Member) -> Option<T> {
        T::deserialize(self.unknown.get(member.name())?).ok()
    }

    pub(crate) fn set(&mut self, member: Member, value: impl Serialize) {
        self.unknown.extend(serde_json::to_value(value).ok().map(|value| (member.name().to_owned(), value)));
    }

    /// Returns whether the record had it.
    pub(crate) fn remove(&mut self, member: Member) -> bool {
        self.unknown.remove(member.name()).is_some()
    }
}
