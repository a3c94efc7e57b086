//! Reads an unwrapped push: the body is the data, and the headers have everything else.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};

use crate::delivery::attributes::Attributes;
use crate::delivery::error::Refused;
use crate::delivery::message::Message;
use crate::delivery::payload::Payload;
use crate::form::unambiguous;

const MESSAGE_ID: &str = "x-goog-pubsub-message-id";
const SUBSCRIPTION: &str = "x-goog-pubsub-subscription-name";
const PUBLISH_TIME: &str = "x-goog-pubsub-publish-time";
const ATTEMPT: &str = "x-goog-pubsub-delivery-attempt";
/// Pub/Sub's spelling, and the emulator's.
const ORDERING_KEY: [&str; 2] = ["x-goog-pubsub-ordering-key", "x-goog-ordering-key"];

/// Headers of the request, not of the message: those of HTTP (RFC 9110 to 9112), and those that Google, proxies and
/// tracing add. Attributes with these names are hidden, because the header's value would be one key for many messages.
const TRANSPORT: [&str; 46] = [
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "authorization",
    "cache-control",
    "connection",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-range",
    "content-type",
    "cookie",
    "date",
    "early-data",
    "expect",
    "forwarded",
    "from",
    "grpc-trace-bin",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "keep-alive",
    "max-forwards",
    "mime-version",
    "pragma",
    "proxy-authorization",
    "proxy-connection",
    "range",
    "referer",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "via",
    "x-cloud-trace-context",
    "x-real-ip",
    "x-request-id",
    "x-serverless-authorization",
];
/// Prefixes of such headers.
const PREFIXES: [&str; 5] = ["x-appengine-", "x-envoy-", "x-forwarded-", "x-goog-", "x-google-"];

/// Whether Pub/Sub's headers mark an unwrapped push. Only they may decide, because each attribute becomes a header with
/// a name that the publisher chooses.
pub(crate) fn is_unwrapped(headers: &HeaderMap) -> bool {
    // Faster than two lookups, because a push has few headers.
    headers.keys().any(|name| matches!(name.as_str(), MESSAGE_ID | SUBSCRIPTION))
}

/// The headers that are not about the request itself.
pub(crate) fn attributes(headers: &HeaderMap) -> Result<Attributes, Refused> {
    let mut attributes = Attributes::default();
    for name in headers.keys().filter(|name| !is_transport(name.as_str())) {
        // If there are two values one may be a proxy's, so the attribute is hidden.
        if let Some(value) = unambiguous(headers.get_all(name)) {
            attributes.insert(name.as_str(), utf8(name, value)?.to_owned())?;
        }
    }
    Ok(attributes)
}

/// Reads the message from the headers and the body.
pub(crate) fn decode(headers: &HeaderMap, body: &Bytes) -> Result<Message, Refused> {
    Ok(Message {
        id: single(headers, &[MESSAGE_ID])?,
        publish_time: single(headers, &[PUBLISH_TIME])?.map(|time| Bytes::copy_from_slice(time.as_bytes())),
        ordering_key: single(headers, &ORDERING_KEY)?,
        attributes: attributes(headers)?,
        payload: Payload::Raw(body.clone()),
        subscription: single(headers, &[SUBSCRIPTION])?,
        attempt: single(headers, &[ATTEMPT])?.and_then(|attempt| attempt.parse().ok()),
    })
}

/// The value of the headers with these names. Two different values are an error, because an attribute could set one.
pub(crate) fn single(headers: &HeaderMap, names: &[&str]) -> Result<Option<Arc<str>>, Refused> {
    let mut found: Option<&str> = None;
    for name in names {
        for value in headers.get_all(*name) {
            let value = utf8(name, value)?;
            if found.is_some_and(|found| found != value) {
                return Err(Refused::twice(name));
            }
            found = Some(value);
        }
    }
    Ok(found.map(Arc::from))
}

/// Reads a header as UTF-8, because attributes are UTF-8.
pub(crate) fn utf8<'a>(name: &impl ToString, value: &'a HeaderValue) -> Result<&'a str, Refused> {
    std::str::from_utf8(value.as_bytes()).map_err(|_| Refused::Header { name: name.to_string() })
}

pub(crate) fn is_transport(name: &str) -> bool {
    TRANSPORT.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
