//! `Delivery`: one message or event from any sender, and the decoding that all senders share.

pub(crate) mod attributes;
mod cloud_event;
mod context;
mod error;
mod field;
pub(crate) mod json;
mod message;
pub(crate) mod payload;
pub(crate) mod plain;
pub(crate) mod pointer;
mod trace;
pub(crate) mod unwrapped;
mod wrapped;

pub use self::cloud_event::CloudEvent;
pub(crate) use self::context::Origin;
pub(crate) use self::error::{GZIP, describe_mismatch, is_gzip};
pub use self::error::{PayloadError, Refused};
pub(crate) use self::field::{Field, path_params};
pub(crate) use self::json::without_bom;
pub(crate) use self::trace::PUBLISHER_TRACE;
pub use self::trace::Trace;

use std::any::type_name;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use http::HeaderMap;
use http::header::{CONTENT_TYPE, USER_AGENT};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::canonical;
use crate::delivery::context::Context;
use crate::delivery::json::{Fields, object};
use crate::delivery::message::Message;
use crate::delivery::payload::Payload;
use pushonce_core::lease::ReceiptFields;

/// The request header of a replay or a wake. It has the id of a stored request, and a secret.
pub const GRANT_HEADER: &str = "pushonce-replay-grant";

/// Decoding this many bytes again is cheaper than keeping them while the handler runs.
const MAX_CACHED_BYTES: usize = 256 * 1024;

/// The format of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Shape {
    /// Pub/Sub's JSON envelope.
    Wrapped,
    /// The body is the data, and the headers have the rest: payload unwrapping with `write_metadata`.
    Unwrapped,
    /// The body is the data, and there is no message id: payload unwrapping without `write_metadata`.
    ///
    /// Set `write_metadata` on the subscription. Without it the layer needs a key rule. An object that looks like
    /// an envelope is read as one, so a publisher could choose the message id.
    Bare,
    /// A CloudEvent, as Eventarc sends it.
    CloudEvent,
    /// An event of another [sender](crate::sender).
    Event,
}

/// One push from Pub/Sub or Eventarc, or an event of another [sender](crate::sender).
///
/// As an extractor it reads the body, so beside `PubSub<T>` or `Json<T>`, take [`Metadata`](crate::Metadata) instead.
///
/// The first call of [`data`](Self::data) decodes the data, and all clones share the result. `Debug` shows neither the
/// data nor the values of attributes.
///
/// ```
/// use pushonce::{Ack, Delivery};
///
/// async fn upload(delivery: Delivery) -> pushonce::Result {
///     let name = delivery.attribute("name").ok_or("the message has no name")?;
///     println!("{name} has {} bytes", delivery.data()?.len());
///     Ok(Ack)
/// }
/// ```
#[derive(Clone)]
pub struct Delivery(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    shape: Shape,
    body: Bytes,
    message: Message,
    event: Option<CloudEvent>,
    data: OnceLock<Result<Bytes, PayloadError>>,
    context: Context,
}

impl Delivery {
    /// Reads a push from its headers and its whole body.
    ///
    /// Pub/Sub's headers decide the [`Shape`] first, then a CloudEvent's headers, then the body. Unknown fields are
    /// ignored.
    ///
    /// # Errors
    /// [`Refused`] if the request is not a push. Return 400.
    pub fn decode(headers: &HeaderMap, body: Bytes) -> Result<Self, Refused> {
        let (shape, event, message) = if unwrapped::is_unwrapped(headers) {
            (Shape::Unwrapped, None, unwrapped::decode(headers, &body)?)
        } else if let Some((event, message)) = cloud_event::decode(headers, &body)? {
            (Shape::CloudEvent, Some(event), message)
        } else if is_gzip(&body) {
            return Err(Refused::Compressed);
        } else if let Some(message) = wrapped::decode(&body)? {
            (Shape::Wrapped, None, message)
        } else {
            (Shape::Bare, None, Message::bare(body.clone()))
        };
        Ok(Self::of(shape, body, message, event))
    }

    /// An event of another sender, for your own [`Sender`](crate::sender::Sender). `id` must be the same in each retry.
    /// The handler gets `data` as the body of its request.
    pub fn new(id: Option<impl Into<Arc<str>>>, data: Bytes) -> Self {
        let message = Message { id: id.map(Into::into), ..Message::bare(data.clone()) };
        Self::of(Shape::Event, data, message, None)
    }

    /// A request whose body is its data.
    pub(crate) fn bare(body: Bytes) -> Self {
        Self::of(Shape::Bare, body.clone(), Message::bare(body), None)
    }

    fn of(shape: Shape, body: Bytes, message: Message, event: Option<CloudEvent>) -> Self {
        Self(Arc::new(Inner {
            shape,
            body,
            message,
            event,
            data: OnceLock::new(),
            context: Context::default(),
        }))
    }

    /// The same event with an attribute. Its name ignores case. The first value of a name stays.
    pub fn with_attribute(mut self, name: &str, value: impl Into<String>) -> Self {
        let attributes = &mut Arc::make_mut(&mut self.0).message.attributes;
        // An error means that there is another value.
        let _ = attributes.insert(&name.to_ascii_lowercase(), value.into());
        self
    }

    /// The same event with the number of its delivery attempt, from 1.
    pub fn with_attempt(mut self, attempt: Option<u32>) -> Self {
        Arc::make_mut(&mut self.0).message.attempt = attempt;
        self
    }

    /// The same event with all headers that are not about the request itself as attributes.
    pub(crate) fn with_headers(mut self, headers: &HeaderMap) -> Result<Self, Refused> {
        Arc::make_mut(&mut self.0).message.attributes = unwrapped::attributes(headers)?;
        Ok(self)
    }

    /// The same CloudEvent with its attributes as those of its message, for key rules.
    pub(crate) fn with_event_attributes(&self) -> Option<Self> {
        let event = self.event()?;
        Some(event.headers().fold(self.clone(), |delivery, (name, value)| {
            // The `type` of the envelope must not stand in for one that a Pub/Sub message lacks.
            let plain = name.strip_prefix("ce-").filter(|_| !event.is_published());
            plain
                .into_iter()
                .chain([&*name])
                .fold(delivery, |delivery, name| delivery.with_attribute(name, &*value))
        }))
    }

    /// Whether this is an envelope with neither data nor attributes.
    pub(crate) fn is_empty_envelope(&self) -> bool {
        matches!(&self.0.message.payload, Payload::Base64(data) if data.is_empty())
            && self.attributes().next().is_none()
    }

    pub(crate) fn with_message_id(mut self, id: Arc<str>) -> Self {
        Arc::make_mut(&mut self.0).message.id = Some(id);
        self
    }

    /// Whether Google's Pub/Sub emulator has sent this push. The emulator uses Java's HTTP client, and counts no attempts.
    pub(crate) fn is_from_emulator(&self, headers: &HeaderMap) -> bool {
        self.attempt().is_none()
            && self.subscription().is_some()
            && headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Java/"))
    }

    /// The format of the push.
    pub fn shape(&self) -> Shape {
        self.0.shape
    }

    /// Pub/Sub's id of the message: unique within its topic, and the same on every delivery. Or the id of an event of
    /// another sender. `None` if it is absent or blank.
    pub fn message_id(&self) -> Option<&str> {
        self.0.message.id.as_deref().filter(|id| !id.chars().all(char::is_whitespace))
    }

    /// When the message was published. `None` if that is absent or is not RFC 3339.
    pub fn publish_time(&self) -> Option<DateTime<Utc>> {
        wrapped::instant(self.publish_time_text()?)
    }

    pub(crate) fn publish_time_text(&self) -> Option<&str> {
        std::str::from_utf8(self.0.message.publish_time.as_deref()?).ok()
    }

    /// The ordering key, if the message has one.
    pub fn ordering_key(&self) -> Option<&str> {
        self.0.message.ordering_key.as_deref().filter(|key| !key.is_empty())
    }

    /// The full name of the subscription.
    pub fn subscription(&self) -> Option<&str> {
        self.0.message.subscription.as_deref()
    }

    /// The delivery attempt, from 1. Pub/Sub counts attempts only if the subscription has a dead-letter topic, and the
    /// number is approximate.
    pub fn attempt(&self) -> Option<u32> {
        self.0.message.attempt
    }

    /// An attribute of the message.
    ///
    /// An unwrapped push has its attributes as headers. So there names ignore case, and values have no blanks at their
    /// ends. Two kinds of attributes are hidden: those with the name of a header of HTTP, Google or a proxy (`from`,
    /// `date`, `content-type`, `traceparent`, `x-goog-...`), and those whose header has two values.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        match self.0.shape {
            Shape::Unwrapped | Shape::Event => self.0.message.attributes.get_lowercase(name),
            _ => self.0.message.attributes.get(name),
        }
    }

    /// The names and values of all attributes, in the order in which they came.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.message.attributes.iter()
    }

    /// The CloudEvent, if the push is one.
    pub fn event(&self) -> Option<&CloudEvent> {
        self.0.event.as_ref()
    }

    /// The body of the request.
    pub fn body(&self) -> &Bytes {
        &self.0.body
    }

    /// The data of the message, or of a CloudEvent without a message: up to 10 MB, and empty if there is none.
    ///
    /// # Errors
    /// [`PayloadError`] if the data in the envelope is not base64. Return a failure, never an ack.
    pub fn data(&self) -> Result<Bytes, PayloadError> {
        self.0.data.get_or_init(|| self.0.message.payload.decode()).clone()
    }

    /// The data for a key rule. Large data is not kept, because the handler may never ask for it.
    pub(crate) fn glance(&self) -> Result<Bytes, PayloadError> {
        match self.0.data.get() {
            None if self.0.body.len() > MAX_CACHED_BYTES => self.0.message.payload.decode(),
            _ => self.data(),
        }
    }

    /// The names of the attributes and of the members of the data, for people. Leaves out names that may be data, such as
    /// an email address or a number.
    pub(crate) fn names(&self) -> String {
        let plain = |name: &&str| {
            name.len() <= 40 && name.chars().all(|c| c.is_ascii_alphabetic() || "_-.".contains(c))
        };
        let list = |names: &mut dyn Iterator<Item = &str>| match names.take(10).collect::<Vec<_>>().join(", ")
        {
            none if none.is_empty() => "none".to_owned(),
            names => names,
        };
        let attributes = list(&mut self.attributes().map(|(name, _)| name).filter(plain));
        let Ok(data) = self.data() else {
            return format!("the attributes: {attributes}; data that is not base64");
        };
        let invalid =
            |line: usize, column: usize| format!("data that is not JSON from line {line}, column {column}");
        let data = match object::<Fields<'_>>(&data, Refused::NotAnEnvelope) {
            Ok(Fields(members)) => {
                let members = list(&mut members.iter().map(|(name, _)| name.as_str()).filter(plain));
                format!("the JSON members: {members}")
            }
            Err(_) if data.is_empty() => "no data".to_owned(),
            Err(_) if std::str::from_utf8(&data).is_err() => "data that is not UTF-8".to_owned(),
            Err(Refused::NotJson { line, column }) => invalid(line, column),
            Err(_) => match serde_json::from_slice::<IgnoredAny>(without_bom(&data)) {
                Err(error) => invalid(error.line(), error.column()),
                Ok(_) if data.trim_ascii_start().starts_with(b"\"") => {
                    "a JSON string: was the data encoded twice?".to_owned()
                }
                Ok(_) => "data that is no JSON object".to_owned(),
            },
        };
        format!("the attributes: {attributes}; {data}")
    }

    /// Parses the data as JSON. Ignores the content type, because many senders give none or a wrong one.
    ///
    /// # Errors
    /// [`PayloadError`] if the data is not the JSON of a `T`. Return a failure, so that a corrected version of the
    /// service can still read the message.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, PayloadError> {
        let data = self.data()?;
        let text = simdutf8::basic::from_utf8(without_bom(&data)).map_err(|_| PayloadError::NotUtf8)?;
        serde_json::from_str(text).map_err(|error| PayloadError::Json {
            expected: type_name::<T>(),
            line: error.line(),
            column: error.column(),
            detail: Arc::new(error),
        })
    }

    /// The message and subscription, for the receipt of the key.
    pub(crate) fn receipt_fields(&self) -> ReceiptFields {
        let message = self.0.message.id.clone().filter(|_| self.message_id().is_some());
        let event = || self.event().map(|event| event.id().into());
        let message = message.or_else(event);
        ReceiptFields { message, delivery: self.0.message.subscription.clone(), result: None }
    }

    /// The SHA-256 of the data, without the attributes.
    pub(crate) fn digest(&self) -> Result<[u8; 32], PayloadError> {
        self.0.message.payload.digest()
    }

    /// A cheaper and shorter hash of the data.
    pub(crate) fn short_hash(&self) -> Result<u64, PayloadError> {
        self.0.message.payload.short_hash()
    }

    /// The digest of the data's canonical form, if it has one.
    pub(crate) fn canonical_digest(&self, headers: &HeaderMap) -> Option<[u8; 32]> {
        // The content type of a push says nothing about its data.
        let content_type =
            headers.get(CONTENT_TYPE).filter(|_| matches!(self.0.shape, Shape::Bare | Shape::Event));
        canonical::digest(content_type.map(|value| value.to_str().unwrap_or_default()), &self.glance().ok()?)
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("shape", &self.0.shape)
            .field("message_id", &self.message_id())
            .field("subscription", &self.subscription())
            .field("attempt", &self.attempt())
            .field("attributes", &self.0.message.attributes)
            .field("event", &self.0.event)
            .field("body_len", &self.0.body.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::message_id;

    #[test]
    fn data_is_decoded_at_the_first_call_only() {
        let body = r#"{"message":{"messageId":"1","data":"eA==","attributes":{"a":"b"}}}"#;
        let delivery = Delivery::decode(&HeaderMap::new(), body.into()).unwrap();
        assert_eq!(message_id().resolve(&delivery).unwrap().as_deref(), Some("1"));
        delivery.digest().unwrap();
        assert!(delivery.0.data.get().is_none(), "decoded too early");
        assert_eq!(delivery.data().unwrap().as_ptr(), delivery.data().unwrap().as_ptr());
    }

    #[test]
    fn the_digest_covers_the_data_alone() {
        let digest = |body: &str| {
            Delivery::decode(&HeaderMap::new(), body.to_owned().into()).unwrap().digest().unwrap()
        };
        let first = digest(r#"{"message":{"messageId":"1","data":"/w==","attributes":{"a":"b"}}}"#);
        assert_eq!(first, digest(r#"{"message":{"messageId":"2","data":"\/w","attributes":null}}"#));
        assert_ne!(first, digest(r#"{"message":{"messageId":"1","data":"/g==","attributes":{"a":"b"}}}"#));
        assert_eq!(
            digest(r#"{"message":{"messageId":"1"}}"#),
            digest(r#"{"po":1,"message":{"messageId":"1","data":""}}"#)
        );
    }
}
