//! The error responses of the step protocol.

use http::StatusCode;
use pushonce::error::StepError;
use pushonce::key::Key;

use super::Running;
use crate::BoxError;
use crate::output::chain;

pub(super) const RUN_ENDED: &str = "this run has ended, so it has no more steps";

/// Why a request of the service is rejected, as plain text.
pub(super) type ErrorResponse = (StatusCode, String);

/// Logs the error, because the service only knows that its handler fails.
pub(super) fn reject_failed(run: &Running, name: &str, error: &BoxError) -> ErrorResponse {
    if run.ended.is_cancelled() && !error.is::<StepError>() {
        return reject_late(run.key(), Some(name));
    }
    tracing::warn!(parent: &run.span, step = name, error = chain(&**error), "a step failed");
    let status = match error.downcast_ref() {
        Some(StepError::Store { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        Some(StepError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        Some(StepError::Unwritable { .. } | StepError::Failed { .. }) => {
            return reject(StatusCode::CONFLICT, &chain(&**error));
        }
        _ => StatusCode::CONFLICT,
    };
    reject(status, &error.to_string())
}

pub(super) fn reject_late(key: Option<&Key>, step: Option<&str>) -> ErrorResponse {
    tracing::error!(
        event = "late-step",
        key = key.map(ToString::to_string),
        step,
        "a step was rejected, because its run has ended: finish all steps before the response and the time limit, \
         not in a background task"
    );
    reject(StatusCode::GONE, RUN_ENDED)
}

pub(super) fn reject(status: StatusCode, why: &str) -> ErrorResponse {
    (status, format!("{why}\n"))
}
