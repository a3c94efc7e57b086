//! `DeadLetter`, and how it is recognized inside other errors.

use std::error::Error;
use std::fmt;

use super::Intent;
use crate::chain::{DeadLetterMarker, find, find_map};

const PREFIX: &str = "a dead letter: ";

/// An error that rejects the message. The layer acks it, and stores it or sends it to the dead-letter topic.
///
/// Return it from a step or the handler, if the message needs a person or a fix. It may be the source of another error.
/// No other error makes a dead letter. Under `IdempotencyKey` it is misuse, and returns 500.
///
/// ```
/// use pushonce::{Ack, DeadLetter, PubSub};
///
/// async fn charge(PubSub(cents): PubSub<i64>) -> pushonce::Result {
///     if cents < 0 {
///         return Err(DeadLetter::new("a negative amount").into());
///     }
///     Ok(Ack)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct DeadLetter {
    /// The reason, for an operator. It is sent with the message and logged, up to 1,024 bytes of it.
    pub reason: String,
}

impl fmt::Display for DeadLetter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.reason)
    }
}

impl Error for DeadLetter {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&DeadLetterMarker)
    }
}

impl DeadLetter {
    /// Create it only to return it at once: `ok_or_else`, not `ok_or`, and with no `.await` in between.
    ///
    /// That matters only outside of steps, and if your error type builds its own response, as axum's usual `AppError`
    /// does. The layer then can't see the error, and takes a dead letter that the handler has created since it last
    /// waited for anything.
    #[must_use = "the message is only rejected if the handler returns this"]
    pub fn new(reason: impl Into<String>) -> Self {
        let letter = Self { reason: reason.into() };
        Intent::Reject(letter.clone()).note();
        letter
    }

    /// The dead letter in this error or among its sources, even behind `anyhow` or `#[error(transparent)]`.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        find::<Self>(error).cloned().or_else(|| {
            let text =
                find_map(error, |error| error.source()?.is::<DeadLetterMarker>().then(|| error.to_string()))?;
            Some(Self { reason: text.strip_prefix(PREFIX).unwrap_or(&text).to_owned() })
        })
    }
}
