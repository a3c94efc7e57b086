//! `Request`: what a sender reads.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use http::request::Parts;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::NotAccepted;
use crate::delivery::{Field, pointer};
use crate::form::unambiguous;
use crate::setting::{clean, spellings};
use pushonce_core::key::join;

/// The most events of a request. Event Grid sends 5,000.
const MAX_EVENTS: usize = 10_000;

/// A request with its whole body.
#[non_exhaustive]
pub struct Request<'a> {
    /// Its method, URI, headers and extensions.
    pub head: &'a Parts,
    /// Its body, as it was sent.
    pub body: &'a Bytes,
    /// The time by the store's clock, to check the age of a signature.
    pub now: SystemTime,
    credentials: Mutex<Credentials>,
}

/// Where a sender has looked for its secret. A stored request leaves these out.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) fields: Vec<Field>,
    /// The tag of the secret that has signed the request.
    pub(crate) secret: Option<u16>,
}

impl<'a> Request<'a> {
    pub(crate) fn new(head: &'a Parts, body: &'a Bytes, now: SystemTime) -> Self {
        Self { head, body, now, credentials: Mutex::default() }
    }

    pub(super) fn mark_credential(&self, field: Field) {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).fields.push(field);
    }

    #[cfg(feature = "webhooks")]
    pub(super) fn mark_secret(&self, tag: u16) {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).secret = Some(tag);
    }

    pub(crate) fn into_credentials(self) -> Option<Credentials> {
        Some(self.credentials.into_inner().unwrap_or_else(PoisonError::into_inner))
            .filter(|found| !found.fields.is_empty() || found.secret.is_some())
    }

    /// The value of a header. `None` if it is absent or blank, if it is not UTF-8, or if there are two different
    /// values.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let value = unambiguous(self.head.headers.get_all(name))?;
        let text = std::str::from_utf8(value.as_bytes()).ok()?.trim();
        (!text.is_empty()).then_some(text)
    }

    /// The values of several headers as one id. `None` if one of them is missing.
    pub fn headers(&self, names: &[&str]) -> Option<String> {
        let values: Option<Vec<_>> = names.iter().map(|name| self.header(name).map(str::to_owned)).collect();
        values.map(|values| join(&values))
    }

    /// A string, number or boolean in the JSON body, by its JSON pointer.
    pub fn json(&self, pointer: &str) -> Option<String> {
        json(self.body, pointer)
    }

    /// The elements of the body, if that is a JSON array of at most 10,000. Each is a slice of it.
    pub fn elements(&self) -> Option<Vec<Bytes>> {
        let body = crate::delivery::without_bom(self.body);
        // Counting allocates nothing, so a body of many tiny elements can't fill the memory.
        if serde_json::from_slice::<Vec<IgnoredAny>>(body).ok()?.len() > MAX_EVENTS {
            return None;
        }
        let elements: Vec<&RawValue> = serde_json::from_slice(body).ok()?;
        Some(elements.into_iter().map(|element| self.body.slice_ref(element.get().as_bytes())).collect())
    }

    /// Why [`elements`](Self::elements) has found none, if the body is an array.
    pub(super) fn too_many_elements(&self) -> Option<NotAccepted> {
        let count =
            serde_json::from_slice::<Vec<IgnoredAny>>(crate::delivery::without_bom(self.body)).ok()?.len();
        Some(NotAccepted::Malformed(
            format!(
                "the batch has {count} events, and at most {MAX_EVENTS} are accepted: send smaller batches"
            )
            .into(),
        ))
    }

    /// Whether a header has this secret. Takes the same time for every wrong value. A dead letter is stored without
    /// this header.
    pub fn has_secret(&self, name: &str, secret: &str) -> bool {
        self.mark_credential(Field::header(name));
        self.header(name).is_some_and(|given| is_same(given, secret))
    }
}

/// A string, number or boolean by its JSON pointer.
pub(super) fn json(body: &[u8], pointer: &str) -> Option<String> {
    pointer::find(body, &pointer::parse(pointer).ok()?).filter(|text| !text.trim().is_empty())
}

/// Compares by a hash, so that the time tells nothing about the secret.
pub(super) fn is_same(given: &str, secret: &str) -> bool {
    let given = Sha256::digest(given);
    !clean(secret).is_empty() && spellings(secret).iter().any(|secret| given == Sha256::digest(secret))
}

/// Checks at startup that a request could have this secret in this header.
pub(super) fn check_secret_header(name: &str, secret: &str) -> Result<(), &'static str> {
    if http::HeaderName::try_from(name).is_err() {
        return Err("expected the name of the header that has the secret, such as `x-api-key`");
    }
    match http::HeaderValue::from_bytes(clean(secret).as_bytes()) {
        Ok(_) => Ok(()),
        Err(_) => Err("the secret contains a line break or another control character"),
    }
}

impl fmt::Debug for Request<'_> {
    // Without headers, because they have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.head.method)
            .field("path", &self.head.uri.path())
            .field("body_len", &self.body.len())
            .finish_non_exhaustive()
    }
}
