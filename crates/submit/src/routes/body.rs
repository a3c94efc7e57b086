//! Reads the body of a submission. The input stays byte for byte as it was sent.

use std::time::Duration;

use axum::extract::Request;
use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use serde::Deserialize;
use serde_json::error::Category;
use serde_json::value::RawValue;

use super::Routes;
use super::problem::{Code, Problem};
use pushonce::__private::body::{self, Limits, Unread};

const MEMBERS: &str = "expected the members `task_type` (a string, not needed where the path has it), `input` (any JSON), `idempotency_key` (a string, may be left out), each once, and no others";

/// The members of the body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TaskBody<'a> {
    pub(super) task_type: Option<String>,
    /// Not parsed, because parsing would round large numbers.
    #[serde(borrow)]
    pub(super) input: &'a RawValue,
    #[serde(borrow)]
    idempotency_key: Option<&'a RawValue>,
}

impl<'a> TaskBody<'a> {
    pub(super) fn read(body: &'a [u8]) -> Result<Self, Problem> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        // serde would also accept an array of the members' values.
        if body.trim_ascii_start().first().is_some_and(|first| *first == b'[') {
            return Err(Problem::new(Code::InvalidBody, format!("The body is an array: {MEMBERS}.")));
        }
        // serde's own message may quote the body.
        serde_json::from_slice(body).map_err(|error| {
            let what = match error.classify() {
                Category::Data => MEMBERS,
                Category::Eof => "the JSON ends too early",
                Category::Syntax | Category::Io => "invalid JSON",
            };
            let (line, column) = (error.line(), error.column());
            Problem::new(Code::InvalidBody, format!("The body, at line {line}, column {column}: {what}."))
        })
    }

    /// The member `idempotency_key`.
    pub(super) fn key(&self) -> Result<Option<String>, Problem> {
        let key = self.idempotency_key.map(|raw| serde_json::from_str(raw.get())).transpose();
        key.map_err(|_| Problem::new(Code::InvalidKey, "The member `idempotency_key` is not a string."))
    }
}

/// Reads the whole body. It counts against the process's budget until its last slice is dropped.
pub(super) async fn read(request: Request, routes: &Routes) -> Result<Bytes, Problem> {
    if is_encoded(request.headers()) {
        return Err(Problem::new(Code::BodyEncoded, "Send the body without a `Content-Encoding`."));
    }
    let limits = Limits { time: routes.body_timeout, ..Limits::of("body_limit", routes.body_limit) };
    match body::read(request.into_body(), limits).await {
        Ok((body, buffered)) => Ok(buffered.until_dropped(body)),
        Err(Unread::TooLarge { limit, .. }) => {
            Err(Problem::new(Code::BodyTooLarge, format!("The body is larger than {limit} bytes.")))
        }
        Err(Unread::Slow { limit }) => {
            Err(Problem::new(Code::BodyTimeout, format!("The body did not come within {limit:?}.")))
        }
        Err(Unread::OverBudget { .. }) => {
            let busy = Problem::new(Code::Overloaded, "The server is busy reading other bodies.");
            Err(busy.retry_after(Duration::from_secs(1)))
        }
        Err(Unread::Broken(_)) => Err(Problem::new(Code::InvalidBody, "The body ended early.")),
    }
}

fn is_encoded(headers: &HeaderMap) -> bool {
    headers.get_all(CONTENT_ENCODING).iter().any(|encoding| {
        let encoding = encoding.as_bytes().trim_ascii();
        !encoding.is_empty() && !encoding.eq_ignore_ascii_case(b"identity")
    })
}
