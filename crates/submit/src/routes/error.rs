//! The response to a submission that returned no task, also for an endpoint of your own.

use std::time::Duration;

use axum::response::{IntoResponse, Response};

use super::problem::{Code, Problem};
use crate::{InvalidSubmission, Overload, SubmitError};
use pushonce_core::chain::chain;
use pushonce_core::store::StoreError;

/// Log filters depend on this name.
const LOG_TARGET: &str = "pushonce_submit::routes::refused";
/// The `Retry-After` of a failure.
const FAILURE_RETRY_AFTER: Duration = Duration::from_secs(5);

/// Problem details: see [`routes`](fn@crate::routes).
impl IntoResponse for SubmitError {
    fn into_response(self) -> Response {
        Problem::from(self).into_response()
    }
}

impl From<SubmitError> for Problem {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::InProgress { task_id, retry_after } => {
                let detail = "Look up the task by its id, or send the same request later.";
                Self::new(Code::InProgress, detail).task(task_id).retry_after(retry_after)
            }
            // Don't describe the other task, because a caller who guesses a key must not learn about it.
            SubmitError::Conflict => Self::new(
                Code::Conflict,
                "The key belongs to a task with another input or type. Use another key, or the same input and type.",
            ),
            SubmitError::Invalid(invalid) if invalid.is_key => {
                Self::new(Code::InvalidKey, sentence(&invalid))
            }
            SubmitError::Invalid(invalid) => Self::new(Code::InvalidSubmission, sentence(&invalid)),
            SubmitError::Submitter(invalid) => {
                tracing::error!(
                    target: LOG_TARGET,
                    error = chain(&invalid),
                    "every submission fails: the submitter's settings are invalid"
                );
                Self::new(Code::Internal, "Nothing was recorded.")
            }
            SubmitError::Overloaded(Overload::TooMany { retry_after }) => {
                Self::new(Code::TooMany, "Nothing was recorded. Send it again later.")
                    .retry_after(retry_after)
            }
            SubmitError::Overloaded(Overload::Unavailable { retry_after }) => {
                Self::new(Code::Overloaded, "Nothing was recorded. Send it again later.")
                    .retry_after(retry_after)
            }
            SubmitError::Publish { task_id, keyed, source } => {
                let unknown = source.may_have_published();
                let code = if unknown { Code::PublishUnknown } else { Code::PublishFailed };
                let detail = match (keyed, unknown) {
                    (true, _) => "Send it again with the same idempotency key. You will get the same task.",
                    (false, true) => {
                        "The task may run. Without an idempotency key, another submission makes another task."
                    }
                    (false, false) => "The task will not run. Send it again.",
                };
                Self::new(code, detail).task(task_id).retry_after(FAILURE_RETRY_AFTER)
            }
            SubmitError::Store(_) => {
                let detail = "This request published nothing. Send it again, with the same idempotency key if it has one.";
                Self::new(Code::StoreFailed, detail).retry_after(FAILURE_RETRY_AFTER)
            }
        }
    }
}

/// The response to a request about a task when the store has failed.
pub(super) fn store_failed(error: &StoreError, what_to_do: &str) -> Problem {
    tracing::error!(target: LOG_TARGET, error = chain(error), "a request about a task failed");
    Problem::new(Code::StoreFailed, what_to_do).retry_after(FAILURE_RETRY_AFTER)
}

fn sentence(invalid: &InvalidSubmission) -> String {
    let text = invalid.to_string();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| format!("{}{}.", first.to_uppercase(), letters.as_str()))
}
