//! `Members`: the optional parts of a key's record, which most records don't have.

use std::ops::{Deref, DerefMut};
use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::Version;
use super::record::Id;
use crate::history::KeyHistory;
use crate::lease::{AttemptLog, Content, EntityVersion, Origin, ParkedBy, Story, Trail};

/// What pushonce's features keep in a record. A store only encodes and decodes it.
// Boxed, because a record is copied several times for each message.
#[derive(Debug, Clone, Default)]
pub struct Members(Option<Box<Fields>>);

macro_rules! fields {
    ($($(#[$attribute:meta])* $name:ident: $kind:ty,)*) => {
        /// The fields are stored in alphabetical order, as are those of each value.
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub struct Fields {$(
            $(#[$attribute])*
            #[serde(skip_serializing_if = "Option::is_none", serialize_with = "sorted", deserialize_with = "if_readable")]
            pub(crate) $name: Option<$kind>,
        )*}
    };
}

fields! {
    /// The last runs.
    attempts: AttemptLog,
    /// A hash of the attributes of the push that `origin` describes.
    attributes: u32,
    /// The time of the receipt, if an operator has made the key done.
    cancelled_us: u64,
    /// Identifies the payload in any spelling.
    canonical_digest: String,
    /// The content of the key's event, followed by those of the events that it has corrected.
    contents: Vec<Content>,
    /// The token of the write that erased the key.
    erased: Id,
    /// The time of the receipt, if its run was acked although a step had not finished.
    incomplete_us: u64,
    /// The steps that come before others in their handler, although they have finished later.
    inserted: Vec<String>,
    /// Whether the key was cancelled without a record, so that its ttl is a guess.
    lacks_ttl: bool,
    /// The version of the failed key's marker, by which a success deletes that marker.
    marker: Version,
    /// The newest version that an entity has begun.
    newest: EntityVersion,
    /// `HOLDER:WAITER`: a mutex's holder, and the waiter whose turn follows it.
    next_turn: String,
    /// Where the push of the last claim has come from.
    origin: Origin,
    /// The event and the timer that a claimed key waits for.
    parked: ParkedBy,
    /// A short hash of the payload. Nothing reads it, and a claim or an erasure removes it.
    payload_hint: String,
    /// Lets a redriven copy, which has another message id, use this key.
    redriven: bool,
    /// Requests that were stored before this time have lost their steps to new work.
    replaced_us: u64,
    /// Keeps the record beyond its ttl. It has the id of the message that may then resume, if there is one.
    retained: Option<String>,
    /// The revision of the service that has last passed all finished steps.
    revision: String,
    /// The holder whose event was skipped, because its entity had begun a newer version.
    stale: Id,
    /// The version of the event that has recorded a key's first step.
    steps_version: String,
    /// The names, times and endings of a done key's steps.
    story: Story,
    /// Where the last run stopped, for the audit of the next.
    trail: Trail,
    /// Whether a handler of this work may have continued after its run.
    unobserved: bool,
    /// What decides whether a stored request is done.
    windows: KeyHistory,
}

fn sorted<S: Serializer>(member: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    serde_json::to_value(member).map_err(S::Error::custom)?.serialize(serializer)
}

/// An unreadable member counts as absent, because it must never block a key.
fn if_readable<'de, D: Deserializer<'de>, T: DeserializeOwned>(member: D) -> Result<Option<T>, D::Error> {
    Ok(T::deserialize(Value::deserialize(member)?).ok())
}

static EMPTY: LazyLock<Fields> = LazyLock::new(Fields::default);

impl Members {
    /// Whether no feature has stored anything.
    pub fn is_empty(&self) -> bool {
        self.0.as_deref().is_none_or(|fields| *fields == *EMPTY)
    }

    /// Removes a member, without allocating for a record that has none.
    pub(crate) fn remove<T>(&mut self, member: impl FnOnce(&mut Fields) -> &mut Option<T>) -> Option<T> {
        member(self.0.as_mut()?).take()
    }
}

impl Deref for Members {
    type Target = Fields;

    fn deref(&self) -> &Fields {
        self.0.as_deref().unwrap_or_else(|| &EMPTY)
    }
}

impl DerefMut for Members {
    fn deref_mut(&mut self) -> &mut Fields {
        self.0.get_or_insert_default()
    }
}

impl PartialEq for Members {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Serialize for Members {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        Ok(Self((fields != *EMPTY).then(|| Box::new(fields))))
    }
}
