//! Checks in a step's first run that a retry would get the same value.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer, ser};
use serde_json::Error;
use serde_json::value::RawValue;

use super::exact::{self, SERDE_JSON_TYPE};

const CHANGES: &str =
    "it is read back as another value, as `Some(())`, `Some(None)` and `Some(f64::NAN)` are";

/// Says which step's value doesn't survive JSON. An extension of the response, for `pushonce-testing`.
#[derive(Debug, Clone)]
pub struct LossyStep(pub String);

impl LossyStep {
    pub(super) fn find<T: Serialize + DeserializeOwned>(
        name: &str,
        value: &T,
        json: &RawValue,
    ) -> Option<Self> {
        let why = find_loss(value, json)?;
        Some(Self(format!(
            "the value of the step `{name}` doesn't survive JSON, so a retry would fail or take another branch: {why}. \
             Return a plainer type, or add `#[serde(default)]` to a field that is skipped"
        )))
    }
}

/// The reason doesn't quote the value.
fn find_loss<T: Serialize + DeserializeOwned>(value: &T, json: &RawValue) -> Option<String> {
    let original = Fingerprint::of(value)?;
    match exact::from_json::<T>(json) {
        Ok(read) => Fingerprint::of(&read).is_some_and(|read| read != original).then(|| CHANGES.to_owned()),
        Err(error) => Some(match error.to_string() {
            text if text.starts_with("missing field") => format!("it can't be read back: {text}"),
            _ => "it can't be read back".to_owned(),
        }),
    }
}

/// Stands in for `PartialEq`, which a value need not have. It is a sum, because a set or a map may change its order.
#[derive(Default)]
struct Fingerprint {
    sum: u64,
    is_nested: bool,
}

impl Fingerprint {
    /// `None` for raw JSON, as the proxy has it, which needs no check.
    fn of(value: &impl Serialize) -> Option<u64> {
        let mut fingerprint = Self::default();
        value.serialize(&mut fingerprint).ok().map(|()| fingerprint.sum)
    }

    fn add(&mut self, part: impl Hash) -> &mut Self {
        self.sum = self.sum.wrapping_add(BuildHasherDefault::<DefaultHasher>::default().hash_one(part));
        self.is_nested = true;
        self
    }
}

/// An untagged enum may read a number into another type, so only its value counts.
macro_rules! leaves {
    ($($method:ident($($name:ident: $type:ty),*) => $part:expr;)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<(), Error> {
            self.add($part);
            Ok(())
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($name:ident: $type:ty),*) => $part:expr;)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<Self, Error> {
            Ok(self.add($part))
        }
    )*};
}

impl Serializer for &mut Fingerprint {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(value: bool) => value;
        serialize_i8(value: i8) => i128::from(value);
        serialize_i16(value: i16) => i128::from(value);
        serialize_i32(value: i32) => i128::from(value);
        serialize_i64(value: i64) => i128::from(value);
        serialize_i128(value: i128) => value;
        serialize_u8(value: u8) => u128::from(value);
        serialize_u16(value: u16) => u128::from(value);
        serialize_u32(value: u32) => u128::from(value);
        serialize_u64(value: u64) => u128::from(value);
        serialize_u128(value: u128) => value;
        serialize_f32(value: f32) => value.to_bits();
        serialize_f64(value: f64) => value.to_bits();
        serialize_char(value: char) => value.to_string();
        serialize_str(value: &str) => value;
        serialize_bytes(value: &[u8]) => value;
        serialize_none() => "None";
        serialize_unit() => "()";
        serialize_unit_struct(_name: &'static str) => "()";
        serialize_unit_variant(_name: &'static str, _index: u32, variant: &'static str) => variant;
    }

    containers! {
        serialize_seq(_length: Option<usize>) => "[]";
        serialize_tuple(_length: usize) => "[]";
        serialize_tuple_struct(_name: &'static str, _length: usize) => "[]";
        serialize_map(_length: Option<usize>) => "{}";
        serialize_tuple_variant(_name: &'static str, _index: u32, variant: &'static str, _length: usize) => variant;
        serialize_struct_variant(_name: &'static str, _index: u32, variant: &'static str, _length: usize) => variant;
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Error> {
        match !self.is_nested && name.starts_with(SERDE_JSON_TYPE) {
            true => Err(ser::Error::custom("raw JSON")),
            false => Ok(self.add("{}")),
        }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self.add("Some"))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self.add(variant))
    }
}

macro_rules! parts {
    ($($kind:ident: $($method:ident($($name:ident)?))+;)*) => {$(
        impl ser::$kind for &mut Fingerprint {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.add($name);)?
                value.serialize(&mut **self)
            })+

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}
