//! Compares a payload with that of a record, by its bytes and by its canonical form.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::key::hex;
use crate::store::record::Record;

/// Recognizes a record's payload in any formatting, also once other work has taken the record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PayloadValue {
    /// The digest of its bytes, in hex.
    raw: String,
    /// The result of [`bind_digest`].
    bound: String,
}

impl PayloadValue {
    pub(crate) fn of(record: &Record) -> Option<Self> {
        Some(Self { bound: record.members.canonical_digest.clone()?, raw: hex(&record.digest?) })
    }

    /// Whether it has the canonical form whose digest is this hex string.
    pub(crate) fn is(&self, canonical: &str) -> bool {
        let bound = parse(&self.raw).and_then(|raw| bind_digest(raw, parse(canonical).as_ref()));
        bound.is_some_and(|bound| bound == self.bound)
    }
}

fn parse(digest: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(digest).ok()
}

/// Bound to the raw digest, because a stored claim for another payload may have replaced only that one.
pub(super) fn bind_digest(raw: [u8; 32], canonical: Option<&[u8; 32]>) -> Option<String> {
    Some(hex(&Sha256::digest([raw, *canonical?].concat())))
}

/// Whether the record's payload has the canonical form whose digest is this hex string.
pub fn has_payload_value(record: &Record, canonical: &str) -> bool {
    PayloadValue::of(record).is_some_and(|value| value.is(canonical))
}

/// Whether both have a digest, and their payloads differ in more than their formatting.
pub fn has_other_payload(record: &Record, digest: Option<[u8; 32]>, canonical: Option<&[u8; 32]>) -> bool {
    record.digest.zip(digest).is_some_and(|(stored, asked)| {
        stored != asked
            && bind_digest(stored, canonical)
                .is_none_or(|bound| record.members.canonical_digest.clone() != Some(bound))
    })
}
