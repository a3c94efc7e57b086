//! Reads JSON one level at a time. Nested values stay slices of the body.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::error::Category;
use serde_json::value::RawValue;

use crate::delivery::Refused;

/// The most members of an object with free names: ten times what Pub/Sub allows for attributes. The limit keeps a small
/// body from filling the memory.
pub(crate) const MAX_MEMBERS: usize = 1000;

/// Editors and shells on Windows begin a UTF-8 file with a byte order mark.
pub(crate) fn without_bom(json: &[u8]) -> &[u8] {
    json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)
}

/// Reads one level of an object. `otherwise` is the error if the text is JSON, but not such an object.
pub(crate) fn object<'a, T: Deserialize<'a>>(json: &'a [u8], otherwise: Refused) -> Result<T, Refused> {
    let json = without_bom(json);
    // Check UTF-8 once for the whole body, instead of once for each string.
    let json = simdutf8::compat::from_utf8(json).map_err(|error| {
        let valid = &json[..error.valid_up_to()];
        let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
        Refused::NotJson { line, column: valid.iter().rev().take_while(|byte| **byte != b'\n').count() }
    })?;
    match serde_json::from_str(json) {
        Ok(Object(value)) => Ok(value),
        Err(error) if error.classify() == Category::Data => Err(otherwise),
        Err(error) => Err(Refused::NotJson { line: error.line(), column: error.column() }),
    }
}

/// `Some` for a member that is present, even if it is `null`, because serde reads `null` as `None`.
pub(crate) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    value: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(value).map(Some)
}

/// A struct that is read from an object only. serde would also read it from an array.
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        object.deserialize_map(Members(PhantomData)).map(Object)
    }
}

struct Members<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// `None` if a value is absent or `null`. Some senders write `null` for an absent value.
pub(crate) fn known(value: Option<&RawValue>) -> Option<&RawValue> {
    value.filter(|value| value.get() != "null")
}

/// A string without its escapes. Borrowed if it has none.
pub(crate) fn text<'a>(field: &'static str, value: &'a RawValue) -> Result<Cow<'a, str>, Refused> {
    let plain = value.get().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    match plain.filter(|text| memchr::memchr(b'\\', text.as_bytes()).is_none()) {
        Some(text) => Ok(Cow::Borrowed(text)),
        None => serde_json::from_str(value.get())
            .map(Cow::Owned)
            .map_err(|_| Refused::Field { field, expected: "a string" }),
    }
}

/// The text between the quotes of a string, as a slice of `body`. `None` if the value is not a string.
pub(crate) fn quoted(body: &Bytes, value: &RawValue) -> Option<Bytes> {
    let inner = value.get().strip_prefix('"')?.strip_suffix('"')?;
    Some(body.slice_ref(inner.as_bytes()))
}

/// All members of an object, with their values not parsed yet.
pub(crate) struct Fields<'a>(pub(crate) Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        object.deserialize_map(Collect)
    }
}

struct Collect;

impl<'de> Visitor<'de> for Collect {
    type Value = Fields<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object of at most {MAX_MEMBERS} members")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = map.next_entry()? {
            if members.len() == MAX_MEMBERS {
                return Err(A::Error::custom("too many members"));
            }
            members.push(member);
        }
        Ok(Fields(members))
    }
}
