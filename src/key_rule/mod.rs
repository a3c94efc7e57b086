//! `KeyRule`: which part of a delivery is the key. This file builds and describes rules, and `find.rs` applies them.

#[cfg(feature = "calendar")]
pub mod calendar;
#[cfg(not(feature = "calendar"))]
#[path = "no_calendar.rs"]
mod calendar;
mod fallback;
mod find;
pub(crate) mod request;
pub(crate) mod time;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use self::calendar::Calendar;
use self::time::Time;
use crate::canonical;
use crate::delivery::{Delivery, Field, pointer};
use pushonce_core::store::BoxError;

/// The attribute of a message that [`enqueue`](crate::sender::enqueue) or a handler has published: the event's own id.
pub(crate) const EVENT_ID: &str = "pushonce-event-id";

/// The attribute beside [`EVENT_ID`] with a hash of the data. If that doesn't match, a service has copied both attributes
/// into a message of its own.
pub(crate) const EVENT_SEAL: &str = "pushonce-event-seal";

/// The value of [`EVENT_SEAL`].
pub(crate) fn seal(data: &[u8]) -> String {
    format!("{:016x}", canonical::short_hash(data))
}

/// The attribute with the key of work that continues in another delivery: consumer, colon and text.
pub const CONTINUED_KEY: &str = "pushonce-key";

/// The attribute with the SHA-256 of the tenant that submitted a task, or of the caller whose request was enqueued.
pub const TENANT: &str = "pushonce-tenant";

/// Finds the text of a key in a delivery.
///
/// Make one with [`message_id`], [`attribute`], [`json_pointer`] or [`key_fn`]. [`and`](Self::and) joins several, and
/// [`or`](Self::or) takes the first that finds something. A [`RequestRule`](crate::key::RequestRule) reads the path, a
/// header, the query or a form.
///
/// ```
/// use pushonce::key::attribute;
///
/// // Cloud Storage may publish one change of an object twice, with two message ids.
/// let change = attribute("bucketId")
///     .and(attribute("objectId"))
///     .and(attribute("objectGeneration"))
///     .and(attribute("eventType"));
/// # let _ = change;
/// ```
///
/// Include everything that tells two events apart. A build id alone would skip the message that the build is done,
/// because an earlier one said that it was queued. Don't use a hash of the body: two ticks of a schedule have the same
/// body, and both must run.
#[derive(Clone, Debug)]
#[must_use = "a rule finds no key until a layer or `resolve` uses it"]
pub struct KeyRule {
    scope: Option<Arc<str>>,
    parts: Vec<Part>,
    /// Whether it reads a CloudEvent's attributes even if it finds a key without them.
    prefers_event: bool,
}

type Closure = dyn Fn(&Delivery) -> Result<Option<String>, BoxError> + Send + Sync;

#[derive(Clone)]
enum Part {
    MessageId,
    Attribute(Arc<str>),
    /// The pointer as given, and its path or what is wrong with it.
    Pointer(Arc<str>, Result<Arc<[String]>, &'static str>),
    Closure(Arc<Closure>),
    Field(Field),
    Time(Time),
    #[cfg_attr(not(feature = "calendar"), expect(dead_code))]
    Period(Arc<Calendar>),
    /// The first rule that finds something, and the count of `watch_fallback`.
    Either(Arc<(KeyRule, KeyRule, AtomicU32)>),
}

impl Part {
    fn either(first: KeyRule, second: KeyRule) -> Self {
        Self::Either(Arc::new((first, second, AtomicU32::new(0))))
    }
}

/// Pub/Sub's id of the message. This is the default.
///
/// The id is the same on each redelivery, also through an Eventarc trigger. If the producer publishes the message
/// again, the id is another one. For a CloudEvent without a Pub/Sub message, the key is its source and id.
pub fn message_id() -> KeyRule {
    KeyRule::of(Part::MessageId)
}

/// An attribute of the message (see [`Delivery::attribute`]), without the blanks at its ends. HTTP removes them from an
/// unwrapped push, and both shapes of a message must have the same key.
///
/// If the whole rule finds nothing, it also reads the attributes of a CloudEvent, such as `subject` or `ce-subject`. One
/// that wraps a Pub/Sub message has only the second form.
pub fn attribute(name: impl AsRef<str>) -> KeyRule {
    KeyRule::of(Part::Attribute(name.as_ref().into()))
}

/// A string, number or boolean in the data, by its JSON Pointer (RFC 6901), such as `/order/id`.
///
/// Null, an object and an array give no key, and neither does data that is not JSON. `5`, `5.0` and `"5"` are
/// the same key.
pub fn json_pointer(pointer: impl AsRef<str>) -> KeyRule {
    let pointer = pointer.as_ref();
    KeyRule::of(Part::Pointer(pointer.into(), pointer::parse(pointer).map(Into::into)))
}

/// A key that a closure finds. Return `Ok(None)` if a message has no key. After an error or a panic the response is 500.
pub fn key_fn<F>(find: F) -> KeyRule
where
    F: Fn(&Delivery) -> Result<Option<String>, BoxError> + Send + Sync + 'static,
{
    KeyRule::of(Part::Closure(Arc::new(find)))
}

impl From<&str> for KeyRule {
    /// [`json_pointer`]: `"/order/id"`.
    fn from(pointer: &str) -> Self {
        json_pointer(pointer)
    }
}

impl From<[&str; 2]> for KeyRule {
    /// Joins two [`json_pointer`]s: `["/shop", "/id"]`.
    fn from([first, second]: [&str; 2]) -> Self {
        json_pointer(first).and(json_pointer(second))
    }
}

impl FromStr for KeyRule {
    type Err = KeyRuleError;

    /// Parses a rule as the CLI takes it: a JSON pointer, `message-id`, `attribute:NAME`, `path:NAME`, `header:NAME`,
    /// `query:NAME`, `form:NAME`, `publish-time` or `event-time`. With the feature `calendar`, also `hour:ZONE`,
    /// `day:ZONE`, `week:ZONE` or `month:ZONE`.
    fn from_str(text: &str) -> Result<Self, KeyRuleError> {
        macro_rules! expected {
            ($period:literal) => {
                concat!("expected /order/id, message-id, attribute:NAME, path:NAME, header:NAME, query:NAME or form:NAME, \
                    or publish-time or event-time, or ", $period, "a period such as day:Europe/Berlin: hour, day, week or month, in lower case")
            };
        }
        let reason = if cfg!(feature = "calendar") {
            expected!("")
        } else {
            expected!("with the feature `calendar` ")
        };
        let rule = match text.strip_prefix("attribute:") {
            Some(name) => attribute(name),
            None if text.starts_with('/') => json_pointer(text),
            None if text.trim() == "message-id" => message_id(),
            None if text.trim() == "publish-time" => time::publish_time(),
            None if text.trim() == "event-time" => time::event_time(),
            None => (Field::parse(text).map(Self::of_field))
                .or_else(|| Calendar::parse(text))
                .ok_or(KeyRuleError::Rule { reason })?,
        };
        rule.check().map(|()| rule)
    }
}

impl Default for KeyRule {
    /// [`message_id`].
    fn default() -> Self {
        message_id()
    }
}

impl KeyRule {
    fn of(part: Part) -> Self {
        Self { scope: None, parts: vec![part], prefers_event: false }
    }

    pub(crate) fn of_field(field: Field) -> Self {
        Self::of(Part::Field(field))
    }

    /// Joins this rule with another. Both must find something. `a` and `bc` give another key than `ab` and `c`. The
    /// scope is this rule's, or the other's if this one has none.
    ///
    /// Write `.and(json_pointer("/b"))` for a pointer, and `.and(header("x-tenant").into())` for a part of the request.
    // Not `impl Into<Self>`, with which the second form wouldn't compile.
    pub fn and(mut self, other: Self) -> Self {
        self.scope = self.scope.or(other.scope);
        self.parts.extend(other.parts);
        self
    }

    /// Uses the other rule if this one finds nothing, for producers that put the id in different places. Both rules
    /// must give the same text for the same thing.
    pub fn or(self, other: Self) -> Self {
        Self::of(Part::either(self, other))
    }

    /// As [`or`](Self::or), but an attribute of a CloudEvent goes before the other rule. `or` can't do that, because it
    /// would change existing keys.
    #[doc(hidden)]
    pub fn with_fallback(self, other: Self) -> Self {
        Self { prefers_event: true, ..self.or(other) }
    }

    /// Adds a name to each key, so that the keys of two scopes are never the same.
    pub fn scope(mut self, name: impl AsRef<str>) -> Self {
        self.scope = Some(name.as_ref().into());
        self
    }

    /// The rule for people, such as `json_pointer("/id")`.
    pub(crate) fn shown(&self) -> String {
        self.parts.iter().map(|part| format!("{part:?}")).collect::<Vec<_>>().join(" and ")
    }

    /// What the rule reads from the request.
    pub(crate) fn fields(&self) -> Vec<Field> {
        let fields = self.parts.iter().flat_map(|part| match part {
            Part::Field(field) => vec![field.clone()],
            Part::Either(rules) => [rules.0.fields(), rules.1.fields()].concat(),
            _ => Vec::new(),
        });
        fields.collect()
    }

    /// The attributes that the rule reads. `None` if a closure may read any.
    pub(crate) fn attributes(&self) -> Option<Vec<Arc<str>>> {
        let names = self.parts.iter().map(|part| match part {
            Part::Attribute(name) => Some(vec![name.clone()]),
            Part::Either(rules) => Some([rules.0.attributes()?, rules.1.attributes()?].concat()),
            Part::Closure(_) => None,
            _ => Some(Vec::new()),
        });
        Some(names.collect::<Option<Vec<_>>>()?.concat())
    }

    /// The rule's calendar period by itself, and the longest that the period can be.
    pub(crate) fn period(&self) -> Option<(Self, Duration)> {
        self.parts.iter().find_map(|part| match part {
            Part::Period(calendar) => Some((Self::of(part.clone()), calendar.length())),
            Part::Either(rules) => rules.0.period().or_else(|| rules.1.period()),
            _ => None,
        })
    }

    /// The scope, if one was set.
    pub(crate) fn scope_name(&self) -> Option<&str> {
        self.scope.as_deref()
    }

    /// Whether the other rule, or one of its fallbacks, reads the same. What a closure reads is unknown.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let is_branch = match &other.parts[..] {
            [Part::Either(rules)] => self.is_same(&rules.0) || self.is_same(&rules.1),
            _ => false,
        };
        is_branch || (self.attributes().is_some() && self.shown() == other.shown())
    }

    /// Whether it finds one value, and doesn't join several.
    pub(crate) fn is_single(&self) -> bool {
        match (&self.scope, &self.parts[..]) {
            (None, [Part::Either(rules)]) => rules.0.is_single() && rules.1.is_single(),
            (scope, parts) => scope.is_none() && parts.len() == 1,
        }
    }

    /// `None` if it has a fallback or a closure.
    pub(crate) fn count_parts(&self) -> Option<usize> {
        let is_fixed = !self.parts.iter().any(|part| matches!(part, Part::Either(_) | Part::Closure(_)));
        is_fixed.then(|| self.parts.len() + usize::from(self.scope.is_some()))
    }

    /// Whether the message id is the whole key.
    pub(crate) fn is_message_id(&self) -> bool {
        matches!(self.parts[..], [Part::MessageId])
    }

    pub(crate) fn always_has_message_id(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::MessageId))
    }

    /// Whether the same message may have another key when it is published again.
    pub(crate) fn is_of_delivery(&self) -> bool {
        self.parts.iter().any(|part| match part {
            Part::MessageId | Part::Closure(_) | Part::Time(_) => true,
            Part::Attribute(_) | Part::Pointer(..) | Part::Field(_) | Part::Period(_) => false,
            Part::Either(rules) => rules.0.is_of_delivery() || rules.1.is_of_delivery(),
        })
    }

    /// Checks the rule when the layer is built, not at the first message.
    pub(crate) fn check(&self) -> Result<(), KeyRuleError> {
        if self.scope_name().is_some_and(is_blank) {
            return Err(KeyRuleError::Rule { reason: "the scope is blank" });
        }
        self.parts.iter().try_for_each(|part| match part {
            Part::Pointer(_, Err(reason)) => Err(KeyRuleError::Rule { reason }),
            Part::Attribute(name) if is_blank(name) => {
                Err(KeyRuleError::Rule { reason: "the name of an attribute is blank" })
            }
            Part::Field(field) if field.is_credential() => Err(KeyRuleError::Rule {
                reason: "this header holds a credential, and keys are stored and logged: use one that names the account",
            }),
            Part::Field(field) => field.check().map_err(|reason| KeyRuleError::Rule { reason }),
            Part::Period(calendar) => calendar.check().map_err(|reason| KeyRuleError::Rule { reason }),
            Part::Either(rules) => rules.0.check().and_then(|()| rules.1.check()),
            _ => Ok(()),
        })
    }
}

fn is_blank(text: &str) -> bool {
    text.chars().all(char::is_whitespace)
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MessageId => f.write_str("message_id()"),
            Self::Attribute(name) => write!(f, "attribute({name:?})"),
            Self::Pointer(text, _) => write!(f, "json_pointer({text:?})"),
            Self::Field(field) => write!(f, "{field:?}"),
            Self::Time(Time::Published) => f.write_str("publish_time()"),
            Self::Time(Time::OfEvent) => f.write_str("event_time()"),
            Self::Period(calendar) => calendar.fmt(f),
            Self::Closure(_) => f.write_str("key_fn(..)"),
            Self::Either(rules) => write!(f, "({} or {})", rules.0.shown(), rules.1.shown()),
        }
    }
}

/// The rule could not be applied. Nothing was claimed. Return 500, and correct the rule.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyRuleError {
    /// The closure returned an error.
    #[error("the closure of the key rule failed; return `Ok(None)` if a message has no key")]
    Failed {
        /// The error.
        source: BoxError,
    },
    /// The closure panicked.
    #[error("the closure of the key rule panicked; return `Ok(None)` if a message has no key")]
    Panicked,
    /// The rule can never find a key.
    #[error("the key rule is wrong: {reason}")]
    Rule {
        /// What is wrong.
        reason: &'static str,
    },
}
