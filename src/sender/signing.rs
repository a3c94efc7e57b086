//! `Signing`: a request that a sender signs with its shared secret, for `pushonce push` and for a replay.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::OriginalUri;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub(super) const NO_SHARED_SECRET: &str = "this sender has no shared secret to sign with";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub struct Signing<'a> {
    pub head: &'a mut Parts,
    pub body: &'a Bytes,
    pub now: SystemTime,
    /// The event's id, for a sender that has it in a header which the request lacks.
    pub id: &'a str,
    /// The event's time in RFC 3339, for a sender that has it in a header which the request lacks.
    pub time: Option<&'a str>,
    /// Which secret to use, if the sender still has it.
    pub secret: Option<u16>,
}

#[cfg_attr(not(feature = "webhooks"), expect(dead_code, reason = "only webhooks have a time and an id"))]
impl Signing<'_> {
    pub(super) fn since_epoch(&self) -> Duration {
        self.now.duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }
}

impl Signing<'_> {
    /// Sets the header unless the request has it.
    pub(super) fn default_header(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        if self.head.headers.contains_key(name) { Ok(()) } else { self.set_header(name, value) }
    }

    pub(super) fn set_header(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (name, value) = header.ok_or("the id or the secret is not a valid header")?;
        self.head.headers.insert(name, value);
        Ok(())
    }

    pub(super) fn add_query(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        self.rewrite_uri(|uri| {
            format!("{uri}{}{name}={}", if uri.contains('?') { '&' } else { '?' }, encode_parameter(value))
        })
    }

    /// Fills in a parameter that a stored path lacks.
    #[cfg(feature = "webhooks")]
    pub(super) fn set_path_parameter(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let placeholder = format!("%7B{name}%7D");
        if !self.head.uri.path().contains(&placeholder) {
            return Err(
                "only a header or the query can be signed for you: put the value into the path yourself",
            );
        }
        self.rewrite_uri(|uri| uri.replace(&placeholder, &encode_parameter(value).replace("%3A", ":")))
    }

    fn rewrite_uri(&mut self, rewrite: impl Fn(&str) -> String) -> Result<(), &'static str> {
        let original = self.head.extensions.get_mut().map(|OriginalUri(uri)| uri);
        for uri in original.into_iter().chain([&mut self.head.uri]) {
            *uri = rewrite(&uri.to_string())
                .parse()
                .map_err(|_| "the name of the query parameter is invalid")?;
        }
        Ok(())
    }
}

pub(crate) fn encode_parameter(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

impl fmt::Debug for Signing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signing").field("now", &self.now).finish_non_exhaustive()
    }
}
