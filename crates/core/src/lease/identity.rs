//! Tells a duplicate from other work that has the same key.
//!
//! A claim stores two members, each of 128 bits. The *origin* of a push has short hashes of its subscription, path, publish
//! time and data. The *content* identifies the event's value. A part that is zero is unknown, and never differs.
//!
//! A writer that doesn't know these members copies them into its own claims, so they may describe an earlier claim.

use std::hash::Hasher;

use serde::{Deserialize, Serialize};

use super::{Amend, Entry, First, Status};
use crate::random::Id;
use crate::store::record::State;
use crate::store::{Record, StoreError, Stored};
use crate::timeouts::RETENTION_MARGIN;

/// How many contents a key remembers: that of its event, and those which that event has corrected.
const MAX_CONTENTS: usize = 4;

/// The hash of origins and contents. Its results are stored, so it must never change.
#[expect(deprecated, reason = "the only hasher of the standard library whose algorithm is fixed")]
pub fn stable_hasher() -> impl Hasher {
    std::hash::SipHasher::new()
}

pub fn stable_hash(bytes: &[u8]) -> u64 {
    let mut hasher = stable_hasher();
    hasher.write(bytes);
    hasher.finish()
}

/// Where a push has come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Id", into = "Id")]
pub struct Origin {
    pub subscription: u32,
    pub path: u32,
    pub time: u32,
    pub data: u32,
}

impl Origin {
    /// A hash of what a message keeps when Pub/Sub forwards it. Stores index it, so it must never change.
    pub fn tag(self) -> Option<i64> {
        let kept = Id::from(Self { path: 0, ..self }).bits().to_be_bytes();
        (self.subscription != 0 && self.time != 0).then(|| stable_hash(&kept).cast_signed())
    }
}

/// What an event says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Id", into = "Id")]
pub struct Content {
    /// A hash of its type, and of its data in any formatting.
    pub value: u64,
    /// A hash of its id. A sender may change the data between the retries of one event.
    pub event: u32,
    /// A hash of the rule that has chosen the data, or one of the constants below.
    pub rule: u32,
}

impl Content {
    /// The key is an id that pushonce has published with this very data.
    pub const PUBLISHED: u32 = 1;
    /// The key is an id that pushonce has published with other data, so a service in between has copied it.
    pub const COPIED: u32 = 2;
    /// The key is such an id, and nothing says which data it was published with.
    pub const UNSEALED: u32 = 3;

    /// Follows a key's contents from an operator's reset until the next claim.
    const ANY: Self = Self { value: 0, event: 0, rule: u32::MAX };

    fn differs(self, other: Self) -> bool {
        let is_comparable = match (self.rule, other.rule) {
            (Self::PUBLISHED, Self::PUBLISHED) => false,
            (own, other) => own == other || own.max(other) <= Self::UNSEALED,
        };
        is_comparable && self.value != other.value && (self.event == 0 || self.event != other.event)
    }
}

impl From<Id> for Origin {
    fn from(id: Id) -> Self {
        let [subscription, path, time, data] = [96, 64, 32, 0].map(|shift| (id.bits() >> shift) as u32);
        Self { subscription, path, time, data }
    }
}

impl From<Origin> for Id {
    fn from(Origin { subscription, path, time, data }: Origin) -> Self {
        Self::from_bits(
            [subscription, path, time, data]
                .into_iter()
                .fold(0, |bits, part| (bits << 32) | u128::from(part)),
        )
    }
}

impl From<Id> for Content {
    fn from(id: Id) -> Self {
        Self { value: (id.bits() >> 64) as u64, event: (id.bits() >> 32) as u32, rule: id.bits() as u32 }
    }
}

impl From<Content> for Id {
    fn from(Content { value, event, rule }: Content) -> Self {
        Self::from_bits((u128::from(value) << 64) | (u128::from(event) << 32) | u128::from(rule))
    }
}

/// What an event is compared by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// A hash of the push's attributes, if it has any. It tells the equal messages of one batch apart, and never decides
    /// what a duplicate is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<Content>,
    /// Whether the key is the id of the message or of its event, which nobody addresses by name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_default_key: bool,
    /// Whether that id is Pub/Sub's own, so that every delivery has the same publish time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_message_id: bool,
}

/// Why an event is no duplicate of the work under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherWork {
    /// Another message has the same id, as on a second topic.
    Message,
    /// Another message has the same copied event id.
    Part,
    /// Both its subscription and its path differ.
    Route,
    /// Its type or its data differs.
    Event,
}

fn differ(one: u32, other: u32) -> bool {
    one != 0 && other != 0 && one != other
}

impl Identity {
    /// Finds work that may run under a key of its own. A wrong verdict would run a duplicate, so any doubt means `None`.
    /// It holds for as long as the record exists, so that each delivery of an event gets the same key.
    pub fn separate_from(&self, key: &Record) -> Option<OtherWork> {
        let origins = self.origin.zip(key.members.origin);
        let is_part = |(own, first): (Content, &Content)| {
            (own.rule == Content::COPIED || first.rule == Content::COPIED) && own.differs(*first)
        };
        match () {
            () if !self.is_default_key => None,
            () if self.is_message_id
                && origins.is_some_and(|(own, first)| {
                    differ(own.time, first.time) && differ(own.data, first.data)
                }) =>
            {
                Some(OtherWork::Message)
            }
            () if self.content.zip(key.contents().first()).is_some_and(is_part) => Some(OtherWork::Part),
            () => self.is_other_route(key).then_some(OtherWork::Route),
        }
    }

    /// Finds work that must neither be skipped in silence, nor resume the key's steps.
    pub fn conflict_with(&self, key: &Stored) -> Option<OtherWork> {
        let record = &key.record;
        match () {
            () if !key.is_in_use() || record.is_cancelled() => None,
            () if self.is_other_route(record) => Some(OtherWork::Route),
            () if self.has_content_of(record) == Some(false) => Some(OtherWork::Event),
            () => self.separate_from(record),
        }
    }

    /// Whether the key's work is this event, or has succeeded as its correction. `None` if either has no content, or after a
    /// reset, unless this event has been corrected.
    pub fn has_content_of(&self, key: &Record) -> Option<bool> {
        let (own, known) = (self.content?, key.contents());
        if *known.last()? == Content::ANY {
            return self.is_corrected_in(key).then_some(false);
        }
        // A retry of the corrected event must not finish the key in place of its correction.
        let count = if key.state == State::Done && !key.is_rejected() { known.len() } else { 1 };
        Some(known[..count].iter().any(|known| !own.differs(*known)))
    }

    /// Whether another event has taken this one's place under the key.
    pub fn is_corrected_in(&self, key: &Record) -> bool {
        let is_own =
            |known: &Content| *known != Content::ANY && self.content.is_some_and(|own| !own.differs(*known));
        key.contents().iter().position(is_own).is_some_and(|position| position > 0)
    }

    fn is_other_route(&self, key: &Record) -> bool {
        self.origin.zip(key.members.origin).is_some_and(|(own, first)| {
            differ(own.subscription, first.subscription)
                && differ(own.path, first.path)
                && key.holder_route() != Some(own.path)
        })
    }

    /// Describes the event in `claimed`, which replaces `previous`.
    pub(super) fn write(&self, claimed: &mut Record, previous: Option<&Stored>) {
        let earlier = claimed.members.remove(|it| &mut it.origin);
        let corrected = claimed.members.remove(|it| &mut it.contents);
        claimed.members.remove(|it| &mut it.payload_hint);
        if earlier.is_none() || !self.is_default_key || self.is_message_id {
            claimed.members.remove(|it| &mut it.attributes);
            if self.attributes.is_some() {
                claimed.members.attributes = self.attributes;
            }
        }
        let origin = match (self.origin, earlier) {
            // A copy has a new publish time, and its original may still be delivered again.
            (Some(own), Some(Origin { time, data, .. })) if self.is_default_key && !self.is_message_id => {
                Some(Origin { time, data, ..own })
            }
            (Some(own), None) if self.is_default_key && !self.is_message_id => {
                Some(Origin { time: 0, ..own })
            }
            (own, _) => own,
        };
        // Work without an origin may be a second route's or a moved one's. If this claim named its own subscription, the
        // work's own route would start over under another key.
        let is_in_doubt = |own: Origin| {
            previous.filter(|previous| previous.is_in_use()).is_some_and(|previous| match earlier {
                Some(earlier) => earlier.subscription == 0,
                None => own.path != 0 && previous.record.is_of_other_route(Some(own.path)),
            })
        };
        if let Some(own) = origin {
            claimed.members.origin =
                Some(if is_in_doubt(own) { Origin { subscription: 0, ..own } } else { own });
        }
        if let Some(own) = self.content {
            let corrected =
                corrected.filter(|_| previous.is_some_and(Stored::is_in_use)).into_iter().flatten();
            let corrected = corrected.filter(|earlier| own.differs(*earlier));
            claimed.members.contents = Some([own].into_iter().chain(corrected).take(MAX_CONTENTS).collect());
        }
    }
}

impl Record {
    /// Lets any event take the place of the key's own. Returns false if that was so already.
    pub(crate) fn admit_any_content(&mut self) -> bool {
        let contents = self.members.contents.as_mut().filter(|contents| !contents.contains(&Content::ANY));
        contents.map(|contents| contents.push(Content::ANY)).is_some()
    }

    fn contents(&self) -> &[Content] {
        self.members.contents.as_deref().unwrap_or_default()
    }
}

#[doc(hidden)]
impl Record {
    /// Where the push of the last claim has come from, and the hash of its attributes.
    pub fn origin(&self) -> Option<(Origin, Option<u32>)> {
        Some((self.members.origin?, self.members.attributes))
    }

    /// The id of the message that has last claimed the key.
    pub fn last_message(&self) -> Option<&str> {
        let retained = self.members.retained.as_ref().and_then(Option::as_deref);
        let received = self.receipt.as_ref().and_then(|receipt| receipt.message.as_deref());
        if self.state == State::Done { received } else { retained.or(received) }
    }
}

#[doc(hidden)]
impl Stored {
    /// Whether work has begun under the key, and its TTL has not ended.
    pub fn is_in_use(&self) -> bool {
        let record = &self.record;
        !self.is_past_ttl() && (record.state != State::Released || record.runs > 0 || !record.data.is_empty())
    }
}

impl Entry {
    /// Keeps the record for longer than another key that is claimed now, because only this record leads there.
    #[doc(hidden)]
    pub async fn outlast_other_key(&self, seen: Stored) -> Result<(), StoreError> {
        let amended = self.amend(First::Is(seen), |current, stamp| {
            let is_old = |stored: &&Stored| {
                let left = (stored.record.lifetime() + RETENTION_MARGIN).saturating_sub(stored.age);
                left < stored.record.ttl && !matches!(Status::of(stored), Status::Held { .. })
            };
            let Some(stored) = current.filter(is_old) else { return Ok(Amend::Leave(())) };
            let mut next = Record { aged: stored.full_age(), ..stored.record.clone() };
            next.members.retained.get_or_insert(None);
            Ok(Amend::Write(Box::new(next.stamped(stamp)), ()))
        });
        amended.await.map(drop)
    }
}
