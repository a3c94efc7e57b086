//! The JSON document of a key: its record, and the key itself.

use serde::{Deserialize, Serialize};

use super::{Record, StoreError, record};
use crate::key::Key;

/// Writes the document of a key.
pub fn encode(key: &Key, record: &Record) -> Result<String, StoreError> {
    #[derive(Serialize)]
    struct Written<'a> {
        key: &'a str,
        #[serde(flatten)]
        record: &'a Record,
    }
    record.fits()?;
    serde_json::to_string(&Written { key: &key.shown(), record }).map_err(|error| StoreError::Refused {
        what: "the record cannot be encoded".to_owned(),
        source: Some(error.into()),
    })
}

/// Reads the record from the document that the store has under the key's name.
pub fn decode(key: &Key, document: &str) -> Result<Record, StoreError> {
    let (found, record) = parse(document)?;
    belongs(key, &found)?;
    Ok(record)
}

/// Reads the key and the record from a document.
pub fn parse(document: &str) -> Result<(String, Record), StoreError> {
    #[derive(Deserialize)]
    struct Read {
        key: String,
        #[serde(flatten)]
        record: Record,
    }
    let Read { key, record } = serde_json::from_str(document).map_err(|error| {
        record::readable(document.as_bytes()).err().unwrap_or(StoreError::Corrupt { what: error.to_string() })
    })?;
    record::understood(record.format)?;
    Ok((key, record))
}

/// Checks that a document belongs to this key.
///
/// # Errors
/// [`StoreError::Corrupt`] if it belongs to another key.
pub fn belongs(key: &Key, shown: &str) -> Result<(), StoreError> {
    if shown != key.shown() {
        return Err(StoreError::Corrupt { what: "it belongs to another key of the same name".to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::IntoKey as _;

    const DOCUMENT: &str = r#"{"key":"orders:a\u0000b","format":100,"state":"claimed","verb":"lock","fence":7,
        "token":"01","lease_us":1,"ttl_us":2,"ended":"fresh","written_us":3,"expires_us":4,"colour":"blue"}"#;

    #[test]
    fn the_key_is_no_unknown_field_of_the_record() {
        let key = ("orders", "a\0b").into_key().unwrap();
        let record = decode(&key, DOCUMENT).unwrap();
        assert_eq!(record.unknown.keys().collect::<Vec<_>>(), ["colour"]);
        assert_eq!(decode(&key, &encode(&key, &record).unwrap()).unwrap(), record);
    }

    #[test]
    fn a_document_of_another_key_is_corrupt() {
        let other = ("orders", "ab").into_key().unwrap();
        assert!(matches!(decode(&other, DOCUMENT), Err(StoreError::Corrupt { .. })));
        assert!(matches!(decode(&other, r#"{"format":200}"#), Err(StoreError::NewerFormat { .. })));
    }
}
