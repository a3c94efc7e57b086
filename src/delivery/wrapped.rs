//! Reads a wrapped push: a JSON envelope around one message.

use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::delivery::attributes::Attributes;
use crate::delivery::error::Refused;
use crate::delivery::json::{Object, known, object, present, quoted, text};
use crate::delivery::message::Message;
use crate::delivery::payload::Payload;

#[derive(Deserialize)]
#[serde(bound = "D: Deserialize<'de>")]
struct Envelope<'a, D> {
    #[serde(borrow, default, deserialize_with = "present")]
    message: Option<Object<Inner<'a, D>>>,
    #[serde(default, deserialize_with = "present")]
    subscription: Option<D>,
    #[serde(borrow, default, deserialize_with = "present", rename = "deliveryAttempt")]
    attempt: Option<&'a RawValue>,
}

/// Pub/Sub sends both spellings of id and time at once. serde's `alias` would reject them as a duplicate, so each
/// spelling is a field.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Inner<'a, D> {
    message_id: Option<D>,
    #[serde(rename = "message_id")]
    message_id_snake: Option<D>,
    publish_time: Option<D>,
    #[serde(rename = "publish_time")]
    publish_time_snake: Option<D>,
    ordering_key: Option<D>,
    #[serde(rename = "ordering_key")]
    ordering_key_snake: Option<D>,
    #[serde(borrow)]
    attributes: Option<&'a RawValue>,
    data: Option<D>,
}

/// A member that should be a string: any JSON value, or the bytes of a string that has no escapes.
trait Text: Sized {
    /// The inside of the string, or `None` for another kind of value.
    fn slice(self, body: &Bytes) -> Option<Bytes>;
    /// A string whose field has two spellings. If both are there, they must be equal.
    fn either(field: &'static str, spellings: [Option<Self>; 2]) -> Result<Option<Arc<str>>, Refused>;
}

impl Text for &RawValue {
    fn slice(self, body: &Bytes) -> Option<Bytes> {
        quoted(body, self)
    }

    fn either(field: &'static str, spellings: [Option<Self>; 2]) -> Result<Option<Arc<str>>, Refused> {
        match spellings.map(known) {
            [Some(one), Some(other)] if one.get() != other.get() => {
                let (one, other) = (text(field, one)?, text(field, other)?);
                if one == other { Ok(Some(one.into())) } else { Err(Refused::twice(field)) }
            }
            [Some(one), _] | [None, Some(one)] => text(field, one).map(|text| Some(text.into())),
            [None, None] => Ok(None),
        }
    }
}

impl Text for &[u8] {
    fn slice(self, body: &Bytes) -> Option<Bytes> {
        Some(body.slice_ref(self))
    }

    fn either(field: &'static str, spellings: [Option<Self>; 2]) -> Result<Option<Arc<str>>, Refused> {
        match spellings {
            [Some(one), Some(other)] if one != other => Err(Refused::twice(field)),
            // `object` has checked that the whole body is UTF-8.
            [one, other] => Ok(one.or(other).and_then(|text| str::from_utf8(text).ok()).map(Arc::from)),
        }
    }
}

/// Reads an envelope. `None` for an object that has neither `message` nor `subscription`.
pub(crate) fn decode(body: &Bytes) -> Result<Option<Message>, Refused> {
    // serde_json scans a string several times faster as bytes, but then accepts control characters and copies a string
    // with escapes. So other bodies, and all errors, take the general path.
    if is_plain(body.trim_ascii_end())
        && let Ok(envelope) = object(body, Refused::NotAnEnvelope)
    {
        return to_message::<&[u8]>(body, envelope);
    }
    decode_any(body)
}

fn decode_any(body: &Bytes) -> Result<Option<Message>, Refused> {
    to_message::<&RawValue>(body, object(body, Refused::NotAnEnvelope)?)
}

/// Whether the JSON has neither control characters nor escapes.
fn is_plain(json: &[u8]) -> bool {
    // Unlike `all`, `min` is vectorized.
    json.iter().copied().min() >= Some(b' ') && memchr::memchr(b'\\', json).is_none()
}

fn to_message<D: Text>(body: &Bytes, envelope: Envelope<'_, D>) -> Result<Option<Message>, Refused> {
    let Some(Object(inner)) = envelope.message else {
        return match envelope.subscription {
            Some(_) => Err(Refused::NotAnEnvelope),
            None => Ok(None),
        };
    };
    let id = D::either("messageId", [inner.message_id, inner.message_id_snake])?;
    let attributes = match known(inner.attributes) {
        None => Attributes::default(),
        Some(fields) => {
            let otherwise =
                Refused::Field { field: "attributes", expected: "an object of at most 1000 strings" };
            Attributes::from_json(object(fields.get().as_bytes(), otherwise)?)?
        }
    };
    let data = match inner.data {
        None => Bytes::new(),
        Some(data) => {
            data.slice(body).ok_or(Refused::Field { field: "data", expected: "a string of base64" })?
        }
    };
    Ok(Some(Message {
        id: Some(id.ok_or(Refused::NotAnEnvelope)?),
        publish_time: inner.publish_time.or(inner.publish_time_snake).and_then(|time| time.slice(body)),
        ordering_key: D::either("orderingKey", [inner.ordering_key, inner.ordering_key_snake])?,
        attributes,
        payload: Payload::Base64(data),
        subscription: D::either("subscription", [envelope.subscription, None])?,
        attempt: envelope.attempt.and_then(|attempt| attempt.get().parse().ok()),
    }))
}

/// Reads a time. An invalid one is ignored, because nothing depends on it.
pub(crate) fn instant(text: &str) -> Option<DateTime<Utc>> {
    pushonce_core::time::parse_with_offset(text).map(|time| time.to_utc())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_strings_as_bytes_changes_no_result() {
        let read = |result: Result<Option<Message>, Refused>| match result {
            Ok(Some(Message {
                id,
                payload: Payload::Base64(data),
                publish_time,
                ordering_key,
                subscription,
                ..
            })) => {
                format!("{id:?} {data:?} {publish_time:?} {ordering_key:?} {subscription:?}")
            }
            other => format!("{:?}", other.map(|message| message.is_some())),
        };
        let mut bodies = Vec::new();
        let values = [r#""Wlpa""#, r#""""#, r#""W\/pa""#, r#""é""#, "null", "7", "[90]", "[]", "{}"];
        for (one, other) in values.into_iter().flat_map(|one| values.map(|other| (one, other))) {
            for members in [
                format!(r#""messageId":{one},"message_id":{other}"#),
                format!(r#""messageId":"1","publishTime":{one},"publish_time":{other}"#),
                format!(r#""messageId":"1","orderingKey":{one},"ordering_key":{other}"#),
            ] {
                bodies.push(Bytes::from(format!(r#"{{"message":{{{members}}},"subscription":"s"}}"#)));
            }
            bodies
                .push(Bytes::from(format!(r#"{{"message":{{"messageId":{one}}},"subscription":{other}}}"#)));
            bodies.push(Bytes::from(format!(r#"{{"subscription":{other}}}"#)));
        }
        for data in values {
            let whole = format!(r#"{{"message":{{"data":{data},"messageId":"1"}},"subscription":"s"}}"#);
            for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut changed = whole.clone().into_bytes();
                changed[at] = byte;
                bodies.push(Bytes::from(changed));
            }
        }
        for body in &bodies {
            assert_eq!(read(decode(body)), read(decode_any(body)), "{body:?}");
        }
    }

    #[test]
    fn the_data_of_a_large_message_is_not_copied() {
        let data = "Wlpa".repeat(3_333_334);
        let body =
            Bytes::from(format!(r#"{{"message":{{"messageId":"1","data":"{data}"}},"subscription":"s"}}"#));
        let Payload::Base64(text) = decode(&body).unwrap().unwrap().payload else { panic!("not base64") };
        assert_eq!(text.len(), data.len());
        assert!(body.as_ptr_range().contains(&text.as_ptr()), "the data was copied");
    }
}
