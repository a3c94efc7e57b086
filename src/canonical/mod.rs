//! The digest that a payload keeps when a client serializes it again for a retry.

pub mod json;

use sha2::{Digest as _, Sha256};

use crate::delivery::without_bom;
use crate::form::{media_type, multipart};
use pushonce_core::__private::stable_hash;

/// Larger JSON is compared byte by byte, because sorting takes several times its size in memory.
const JSON_LIMIT: usize = 4 * 1024 * 1024;

/// `None` if the payload has no canonical form. Without a content type it is tried as JSON.
pub fn digest(content_type: Option<&str>, payload: &[u8]) -> Option<[u8; 32]> {
    let content_type = content_type.unwrap_or("application/json");
    let media = media_type(content_type);
    if media.ends_with("/json") || media.ends_with("+json") {
        return digest_json(payload);
    }
    let mut hash = Sha256::new().chain_update(media).chain_update(";");
    for segment in multipart::split(content_type, payload)? {
        hash.update((segment.len() as u64).to_be_bytes());
        hash.update(segment);
    }
    Some(hash.finalize().into())
}

/// A short hash of JSON in any formatting, or of the bytes of anything else. It is stored, so it must never change.
pub(crate) fn short_hash(payload: &[u8]) -> u64 {
    stable_hash(json_text(without_bom(payload)).as_ref().map_or(payload, String::as_bytes))
}

fn digest_json(payload: &[u8]) -> Option<[u8; 32]> {
    Some(Sha256::new().chain_update("json:").chain_update(json_text(payload)?).finalize().into())
}

fn json_text(payload: &[u8]) -> Option<String> {
    if payload.len() > JSON_LIMIT {
        return None;
    }
    let json = json::canonicalize(std::str::from_utf8(payload).ok()?).ok()?;
    // Parsers disagree on which of two members with one name counts.
    (!json.has_duplicates).then_some(json.text)
}
