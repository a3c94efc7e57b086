//! Reads CloudEvents over HTTP, as Eventarc sends them: with the attributes in headers, or all in one JSON object.

use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use http::HeaderMap;
use http::header::CONTENT_TYPE;

use crate::delivery::attributes::Attributes;
use crate::delivery::error::Refused;
use crate::delivery::json::{Fields, known, object, quoted, text};
use crate::delivery::message::Message;
use crate::delivery::payload::Payload;
use crate::delivery::unwrapped::utf8;
use crate::delivery::wrapped::{self, instant};
use crate::form::media_type;

/// The event type of Eventarc's Pub/Sub trigger. The data of such an event is Pub/Sub's envelope.
const PUBLISHED: &str = "google.cloud.pubsub.topic.v1.messagePublished";
const REQUIRED: [&str; 4] = ["ce-specversion", "ce-id", "ce-source", "ce-type"];

/// The attributes of a CloudEvent (specification 1.0.2), neither trimmed nor percent-decoded.
///
/// `Debug` shows only id, source and type.
#[derive(Clone)]
pub struct CloudEvent {
    id: String,
    source: String,
    kind: String,
    others: Attributes,
}

impl CloudEvent {
    /// The id, unique within its source.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The source of the event.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The attribute `type`.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The subject of the event within its source.
    pub fn subject(&self) -> Option<&str> {
        self.attribute("subject")
    }

    /// The time of the event. `None` if it is absent or is not RFC 3339.
    pub fn time(&self) -> Option<DateTime<Utc>> {
        self.attribute("time").and_then(instant)
    }

    /// Any other attribute or extension, such as `datacontenttype`. Leave out the prefix `ce-`.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.others.get(name)
    }

    /// All attributes, named as in binary mode: `ce-id`.
    #[doc(hidden)]
    pub fn headers(&self) -> impl Iterator<Item = (String, String)> {
        let required = [("id", &*self.id), ("source", &*self.source), ("type", &*self.kind)];
        let all = required.into_iter().chain(self.others.iter());
        all.map(|(name, value)| (format!("ce-{name}"), value.to_owned()))
    }

    /// Whether its data is a Pub/Sub message.
    pub(crate) fn is_published(&self) -> bool {
        self.kind == PUBLISHED
    }

    /// Checks the required attributes, and keeps all others.
    fn new(all: &Attributes) -> Result<Self, Refused> {
        let required = |name| match all.get(name) {
            Some(value) if !value.trim().is_empty() => Ok(value.to_owned()),
            _ => Err(Refused::Event { name }),
        };
        let mut others = Attributes::default();
        for (name, value) in all.iter().filter(|(name, _)| !matches!(*name, "id" | "source" | "type")) {
            others.insert(name, value.to_owned())?;
        }
        required("specversion")?;
        Ok(Self { id: required("id")?, source: required("source")?, kind: required("type")?, others })
    }

    /// The Pub/Sub message in the data, or a message that has only the data.
    fn message(&self, data: Payload) -> Result<Message, Refused> {
        if !self.is_published() {
            return Ok(Message { payload: data, ..Message::bare(Bytes::new()) });
        }
        let envelope = data.decode().map_err(|_| Refused::NotAnEnvelope)?;
        wrapped::decode(&envelope)?.ok_or(Refused::NotAnEnvelope)
    }
}

impl fmt::Debug for CloudEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudEvent")
            .field("id", &self.id)
            .field("source", &self.source)
            .field("type", &self.kind)
            .finish_non_exhaustive()
    }
}

/// Reads a CloudEvent, if the request is one. Looks at the content type first, because a structured event may repeat
/// its attributes as headers.
pub(crate) fn decode(headers: &HeaderMap, body: &Bytes) -> Result<Option<(CloudEvent, Message)>, Refused> {
    if is_structured(headers) {
        return structured(body).map(Some);
    }
    // Any required header is enough, so that the error can name a missing one.
    if !headers.keys().any(|name| REQUIRED.contains(&name.as_str())) {
        return Ok(None);
    }
    let mut all = Attributes::default();
    for (header, value) in headers {
        if let Some(name) = header.as_str().strip_prefix("ce-") {
            all.insert(name, utf8(header, value)?.to_owned())?;
        }
    }
    let event = CloudEvent::new(&all)?;
    let message = event.message(Payload::Raw(body.clone()))?;
    Ok(Some((event, message)))
}

/// Whether the headers announce a CloudEvent.
pub(crate) fn is_announced(headers: &HeaderMap) -> bool {
    is_structured(headers) || REQUIRED.iter().any(|name| headers.contains_key(*name))
}

fn is_structured(headers: &HeaderMap) -> bool {
    const STRUCTURED: &str = "application/cloudevents+json";
    // A shorter value, such as the usual `application/json`, can't match and needs no parsing.
    let content_type = headers.get(CONTENT_TYPE).filter(|value| value.len() >= STRUCTURED.len());
    let content_type = content_type.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default().trim();
    essence.eq_ignore_ascii_case(STRUCTURED)
}

fn structured(body: &Bytes) -> Result<(CloudEvent, Message), Refused> {
    let otherwise = Refused::Field { field: "the event", expected: "an object of at most 1000 members" };
    let Fields(members) = object(body, otherwise)?;
    let mut all = Attributes::default();
    let (mut data, mut base64) = (None, None);
    for (name, value) in members {
        let Some(value) = known(Some(value)) else { continue };
        match (name.as_str(), value.get().as_bytes().first()) {
            ("data", _) if data.is_none() => data = Some(value),
            ("data_base64", _) if base64.is_none() => base64 = Some(value),
            ("data" | "data_base64", _) => return Err(Refused::twice(&name)),
            (_, Some(b'"')) => all.insert(&name, text("attribute", value)?.into_owned())?,
            (_, Some(b'{' | b'[')) => {
                return Err(Refused::Field {
                    field: "attribute",
                    expected: "a string, a number or a boolean",
                });
            }
            _ => all.insert(&name, value.get().to_owned())?,
        }
    }
    let event = CloudEvent::new(&all)?;
    let payload = match (data, base64) {
        (None, None) => Payload::Raw(Bytes::new()),
        (Some(_), Some(_)) => return Err(Refused::twice("data")),
        (None, Some(value)) => Payload::Base64(
            quoted(body, value)
                .ok_or(Refused::Field { field: "data_base64", expected: "a string of base64" })?,
        ),
        (Some(value), None) => match quoted(body, value).filter(|_| !event.carries_json()) {
            None => Payload::Raw(body.slice_ref(value.get().as_bytes())),
            Some(plain) if !plain.contains(&b'\\') => Payload::Raw(plain),
            Some(_) => Payload::Raw(text("data", value)?.into_owned().into()),
        },
    };
    let message = event.message(payload)?;
    Ok((event, message))
}

impl CloudEvent {
    /// Whether `data` is JSON. If not, a string in it is the text of another media type.
    fn carries_json(&self) -> bool {
        let media = media_type(self.attribute("datacontenttype").unwrap_or("application/json"));
        media.ends_with("/json") || media.ends_with("+json")
    }
}
