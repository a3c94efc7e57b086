//! The rules for keys and names in a submission.

use std::fmt::Display;

/// In bytes. A key of this length fits an HTTP header, a message attribute and a database column.
const KEY_LIMIT: usize = 255;
/// In bytes, for task types, queues, tenants and custom scopes. So a scope with a tenant fits a message attribute.
const NAME_LIMIT: usize = 128;

/// A submission is invalid. Nothing was recorded or published. Return 400.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidSubmission {
    message: String,
    /// Whether the idempotency key is invalid, which has an error code of its own over HTTP.
    pub(crate) is_key: bool,
}

impl InvalidSubmission {
    pub(super) fn new(message: String) -> Self {
        Self { message, is_key: false }
    }

    /// `error` must not quote the input.
    pub(super) fn input(error: impl Display) -> Self {
        Self::new(format!("the input is not valid JSON: {error}"))
    }
}

pub(super) fn key(text: &str) -> Result<(), InvalidSubmission> {
    check("idempotency key", text, KEY_LIMIT).map_err(|invalid| InvalidSubmission { is_key: true, ..invalid })
}

pub(super) fn name(what: &str, text: &str) -> Result<(), InvalidSubmission> {
    check(what, text, NAME_LIMIT)
}

fn check(what: &str, text: &str, limit: usize) -> Result<(), InvalidSubmission> {
    let Some(problem) = problem(text, limit) else { return Ok(()) };
    Err(InvalidSubmission::new(format!(
        "the {what} {problem}: expected 1 to {limit} bytes that are not blank and have no control characters"
    )))
}

fn problem(text: &str, limit: usize) -> Option<&'static str> {
    if text.is_empty() {
        Some("is empty")
    } else if text.trim().is_empty() {
        Some("is blank")
    } else if text.len() > limit {
        Some("is too long")
    } else if text.chars().any(char::is_control) {
        Some("has a control character")
    } else {
        None
    }
}
