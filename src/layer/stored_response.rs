//! Stores the handler's response with its key, and gives it to the next client that sends the key.

use std::convert::Infallible;
use std::time::Duration;

use axum_core::response::{IntoResponseParts, ResponseParts};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, DATE, HeaderName, HeaderValue, SET_COOKIE,
    TRANSFER_ENCODING,
};
use http::{HeaderMap, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use pushonce_core::__private::{Blob, VALUE_LIMIT};
use pushonce_core::chain::chain;
use pushonce_core::lease::{Entry, Lease};
use pushonce_core::store::StoreError;
use pushonce_core::store::record::RESULT_LIMIT;
use pushonce_core::task;

const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
/// These headers are valid only for the original response. `Set-Cookie` may also hold a session secret.
const UNSTORED_HEADERS: [HeaderName; 5] = [CONNECTION, CONTENT_LENGTH, DATE, SET_COOKIE, TRANSFER_ENCODING];
const BODY_OMITTED: HeaderName = HeaderName::from_static("pushonce-body-omitted");
/// How long writing a large response's chunks may delay the completion of its key.
const CHUNKS_TIMEOUT: Duration = Duration::from_secs(10);

/// Marks a response as a temporary failure: the key is released, and a retry runs the handler again.
///
/// Under [`IdempotencyKey`](crate::sender::IdempotencyKey), a 500 is otherwise stored and replayed.
///
/// ```
/// use axum::{http::StatusCode, response::IntoResponse};
///
/// let response = (StatusCode::INTERNAL_SERVER_ERROR, pushonce::layer::Retryable, "try again").into_response();
/// # let _ = response;
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct Retryable;

impl IntoResponseParts for Retryable {
    type Error = Infallible;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        parts.extensions_mut().insert(self);
        Ok(parts)
    }
}

/// A response in the key's record. Its body is in `text` (UTF-8), `base64` (binary) or `blob` (large). If all three are
/// `None`, the body was not stored.
#[derive(Debug, Serialize, Deserialize)]
struct StoredResponse {
    status: u16,
    headers: Vec<(String, String)>,
    /// The headers that are not ASCII, with their values in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    opaque_headers: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    blob: Option<Blob>,
}

/// Whether a response with this status is stored for duplicates. After a rejected request or an outage, the client's retry
/// must run the handler again, so those statuses are not stored.
pub(super) fn is_final(status: StatusCode) -> bool {
    !matches!(status.as_u16(), 400 | 401 | 403 | 408 | 415 | 422 | 425 | 429 | 502..=504)
}

/// Stores the response in the key's record. A large body is stored in chunks, and omitted if they can't be written. Errors
/// are only logged: the handler has already done its work, so the request must not fail.
pub(super) async fn store(lease: &Lease, response: &Response<Bytes>, ttl: Duration) {
    if response.status().is_server_error() {
        tracing::warn!(
            target: "pushonce::layer::kept",
            status = response.status().as_u16(),
            "a server error is stored, and replayed to each retry: if it is temporary, add `pushonce::layer::Retryable` to the \
             response, or return 503"
        );
    }
    let (mut headers, mut opaque_headers) = (Vec::new(), Vec::new());
    for (name, value) in response.headers().iter().filter(|(name, _)| !UNSTORED_HEADERS.contains(name)) {
        match value.to_str() {
            Ok(text) => headers.push((name.to_string(), text.to_owned())),
            Err(_) => opaque_headers.push((name.to_string(), BASE64_STANDARD.encode(value))),
        }
    }
    let fits = response.body().len() <= RESULT_LIMIT;
    let (text, base64) = match std::str::from_utf8(response.body()) {
        _ if !fits => (None, None),
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(response.body()))),
    };
    let mut stored = StoredResponse {
        status: response.status().as_u16(),
        headers,
        opaque_headers,
        text,
        base64,
        blob: None,
    };
    let try_store = |stored: &StoredResponse| {
        serde_json::to_value(stored).is_ok_and(|stored| lease.set_result(stored).is_ok())
    };
    if fits && try_store(&stored) {
        return;
    }
    // Usually we get here because the body is too large for the record, so store it in chunks. We also get here if the
    // handler completed the key in its database transaction. The record is then final, and every `try_store` fails.
    (stored.text, stored.base64) = (None, None);
    stored.blob = write_body(lease, response.body(), ttl).await;
    // The stored body is empty, because it is in chunks. This header says so to a reader that skips them. `load_body`
    // removes the header once it has read the chunks.
    let omitted = (BODY_OMITTED.to_string(), "true".to_owned());
    stored.headers.push(omitted.clone());
    if !try_store(&stored) {
        (stored.headers, stored.opaque_headers, stored.blob) = (vec![omitted], Vec::new(), None);
        try_store(&stored);
    }
    if stored.blob.is_none() {
        tracing::warn!(
            target: "pushonce::layer::kept",
            bytes = response.body().len(),
            "a repeat of this request gets only a part of its response"
        );
    }
}

/// Writes a large body in chunks. `None` if it is too large, or if the write fails, times out or is cancelled.
async fn write_body(lease: &Lease, body: &Bytes, ttl: Duration) -> Option<Blob> {
    if body.len() > VALUE_LIMIT {
        return None;
    }
    tokio::select! {
            biased;
            written = timeout(CHUNKS_TIMEOUT.min(lease.holder().time_left() / 2), lease.holder().write_blob(body, ttl)) => written.ok()?.ok(),
            () = task::cancelled() => None,
    }
}

/// Fills in the body of a response that [`to_response`] built, if the body was stored in chunks. If the chunks are gone, the
/// body stays empty.
pub(super) async fn load_body(entry: &Entry, response: &mut Response<Bytes>) -> Result<(), StoreError> {
    let Some(blob) = response.extensions_mut().remove::<Blob>() else { return Ok(()) };
    match blob.read(entry, Duration::ZERO).await {
        Ok(body) => {
            response.headers_mut().remove(BODY_OMITTED);
            *response.body_mut() = body;
        }
        Err(error @ StoreError::Corrupt { .. }) => {
            tracing::error!(target: "pushonce::layer::kept", error = chain(&error), "a response is replayed without its body");
            omit_body(response.headers_mut());
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

pub(super) fn omit_body(headers: &mut HeaderMap) {
    headers.remove(CONTENT_LENGTH);
    headers.remove(CONTENT_ENCODING);
    headers.insert(BODY_OMITTED, HeaderValue::from_static("true"));
}

/// Rebuilds the stored response. Returns an empty 204 if none was stored, or it can't be decoded.
pub(super) fn to_response(stored: Option<&Value>) -> Response<Bytes> {
    let mut response = stored.and_then(read).unwrap_or_else(|| {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        omit_body(response.headers_mut());
        response
    });
    response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    response
}

fn read(stored: &Value) -> Option<Response<Bytes>> {
    let StoredResponse { status, headers, opaque_headers, text, base64, blob } =
        StoredResponse::deserialize(stored).ok()?;
    let has_body = text.is_some() || base64.is_some();
    let body = match (text, base64) {
        (Some(text), _) => text.into(),
        (None, Some(base64)) => BASE64_STANDARD.decode(base64).ok()?.into(),
        (None, None) => Bytes::new(),
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).ok()?;
    let headers = headers.into_iter().map(|(name, value)| Some((name.parse().ok()?, value.parse().ok()?)));
    for (name, value) in headers.collect::<Option<Vec<(HeaderName, HeaderValue)>>>()? {
        response.headers_mut().append(name, value);
    }
    for (name, value) in opaque_headers {
        let value = HeaderValue::from_bytes(&BASE64_STANDARD.decode(value).ok()?).ok()?;
        response.headers_mut().append(name.parse::<HeaderName>().ok()?, value);
    }
    match blob {
        Some(blob) => drop(response.extensions_mut().insert(blob)),
        None if has_body => {}
        None => omit_body(response.headers_mut()),
    }
    Some(response)
}
