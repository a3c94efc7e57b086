//! Recorded requests of real senders, from `tests/payloads`.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use pushonce::Delivery;
use pushonce::key::KeyRule;
use pushonce::pubsub::Refused;
use serde_json::{Value, json};

/// The folder with the recordings.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/payloads")
}

/// A request.
#[derive(Clone, Debug)]
pub struct Push {
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

impl Push {
    /// A request with this body as JSON, without other headers.
    pub fn json(body: impl Into<Bytes>) -> Self {
        Self { headers: HeaderMap::new(), body: body.into() }.header("content-type", "application/json")
    }

    /// A wrapped push of this message.
    pub fn wrapped(message: &Value) -> Self {
        Self::json(json!({ "message": message, "subscription": "projects/p1/subscriptions/s1" }).to_string())
    }

    /// A file in `tests/payloads`.
    pub fn file(name: &str) -> Self {
        let path = folder().join(name);
        let bytes = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if name.ends_with(".json") {
            return Self::json(bytes);
        }
        let mut rest = &bytes[..];
        let mut line = || {
            let (line, after) = rest.split_at(rest.iter().position(|byte| *byte == b'\n').expect("a line"));
            rest = &after[1..];
            line.trim_ascii()
        };
        line();
        let mut push = Self { headers: HeaderMap::new(), body: Bytes::new() };
        loop {
            let line = line();
            let Some(colon) = line.iter().position(|byte| *byte == b':') else { break };
            let name = std::str::from_utf8(&line[..colon]).expect("a name");
            push = push.header(name, line[colon + 1..].trim_ascii());
        }
        push.body = Bytes::copy_from_slice(rest);
        // Without a setting, a layer accepts only pushes to this machine.
        push.replace("host", "localhost")
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let name: HeaderName = name.parse().expect("a header name");
        self.headers.append(name, HeaderValue::from_bytes(value.as_ref()).expect("a header value"));
        self
    }

    /// Replaces a header.
    pub fn replace(mut self, name: &str, value: &str) -> Self {
        self.headers.remove(name);
        self.header(name, value)
    }

    pub fn decode(&self) -> Result<Delivery, Refused> {
        Delivery::decode(&self.headers, self.body.clone())
    }

    pub fn delivery(&self) -> Delivery {
        self.decode().unwrap_or_else(|refused| panic!("{refused}"))
    }

    pub fn refused(&self) -> Refused {
        match self.decode() {
            Err(refused) => refused,
            Ok(delivery) => panic!("not refused: {delivery:?}"),
        }
    }

    pub fn key(&self, rule: &KeyRule) -> Option<String> {
        rule.resolve(&self.delivery()).unwrap_or_else(|error| panic!("{error}"))
    }
}
