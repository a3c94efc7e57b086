//! Reads a step's value with the exact floats that were written.
//!
//! serde_json may parse a float one bit off. Its feature `float_roundtrip` would fix that for the whole program, and so
//! change the keys that handlers derive from parsed numbers.

use std::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use serde_json::value::RawValue;

/// Begins the names by which serde_json recognizes its own types.
pub(super) const SERDE_JSON_TYPE: &str = "$serde_json::";

pub(super) fn from_json<T: DeserializeOwned>(json: &RawValue) -> serde_json::Result<T> {
    // A number inside a string only costs the slower way.
    let mut numbers = json.get().split(|c: char| !matches!(c, '0'..='9' | '.' | 'e' | 'E' | '+' | '-'));
    if numbers.any(is_misread) { T::deserialize(Exact(json)) } else { serde_json::from_str(json.get()) }
}

fn is_misread(text: &str) -> bool {
    text.contains(['.', 'e', 'E'])
        && text
            .parse::<f64>()
            .is_ok_and(|exact| serde_json::from_str(text).is_ok_and(|read: f64| read != exact))
}

/// Lets serde_json parse one level, so that the visitor of each number knows its text.
struct Exact<'de>(&'de RawValue);

macro_rules! deserialize {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> serde_json::Result<V::Value> {
            self.0.$method($($name,)* ExactVisitor { json: self.0, visitor })
        }
    )*};
}

impl<'de> Deserializer<'de> for Exact<'de> {
    type Error = serde_json::Error;

    deserialize! {
        deserialize_any() deserialize_bool() deserialize_char() deserialize_str() deserialize_string()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit() deserialize_seq() deserialize_map() deserialize_identifier() deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str)
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        if self.0.get() == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        match name.starts_with(SERDE_JSON_TYPE) {
            true => self.0.deserialize_newtype_struct(name, visitor),
            false => visitor.visit_newtype_struct(self),
        }
    }
}

struct ExactVisitor<'de, V> {
    json: &'de RawValue,
    visitor: V,
}

macro_rules! visit {
    ($($method:ident($($name:ident: $type:ty)?))*) => {$(
        fn $method<E: Error>(self $(, $name: $type)?) -> Result<V::Value, E> {
            self.visitor.$method($($name)?)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for ExactVisitor<'de, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    visit! {
        visit_unit() visit_bool(value: bool)
        visit_i64(value: i64) visit_i128(value: i128) visit_u64(value: u64) visit_u128(value: u128)
        visit_str(value: &str) visit_borrowed_str(value: &'de str)
        visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8])
    }

    fn visit_f64<E: Error>(self, read: f64) -> Result<V::Value, E> {
        self.visitor.visit_f64(self.json.get().parse().unwrap_or(read))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_seq(Parts(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        // With its feature `arbitrary_precision`, serde_json presents a number as a map.
        match self.json.get().starts_with('{') {
            true => self.visitor.visit_map(Parts(members)),
            false => self.visitor.visit_map(members),
        }
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_enum(Parts(variant))
    }
}

/// Reads each part of a value as [`Exact`].
struct Parts<A>(A);

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Parts<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element()?.map(|json| seed.deserialize(Exact(json)).map_err(Error::custom)).transpose()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Parts<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        seed.deserialize(Exact(self.0.next_value()?)).map_err(Error::custom)
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Parts<A> {
    type Error = A::Error;
    type Variant = Parts<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, Parts(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Parts<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        seed.deserialize(Exact(self.0.newtype_variant()?)).map_err(Error::custom)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        Exact(self.0.newtype_variant()?).deserialize_tuple(length, visitor).map_err(Error::custom)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        Exact(self.0.newtype_variant()?).deserialize_struct("", fields, visitor).map_err(Error::custom)
    }
}
