//! Works out the outcome, step and error that a key's record stores for a failed run.

use bytes::Bytes;
use http::Response;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};

use super::handler::{HandlerFailed, Unsuccessful};
use crate::form::media_type;
use pushonce_core::__private::{Diagnosis, UnfinishedStep};
use pushonce_core::chain::{chain, find};
use pushonce_core::lease::{DeadLetter, Lease, StepError};
use pushonce_core::outcome::{Outcome, outcome_of};

/// How much of a failed response's body is stored if the handler gave no error.
const MAX_EXCERPT_BYTES: usize = 200;

/// The proxy's generic error for a 5xx response. `diagnose` replaces it with a step's error or the response's body, if any.
#[derive(Debug, thiserror::Error)]
#[error("the service failed, and its own log says why")]
pub struct ServiceFailed;

pub(super) fn diagnose(lease: Option<&Lease>, unsuccessful: &Unsuccessful) -> Diagnosis {
    let (step, error) = (lease.and_then(|lease| lease.holder().steps()?.failed), unsuccessful.error());
    if let Some(UnfinishedStep { name, .. }) = error.downcast_ref() {
        return Diagnosis { outcome: Outcome::Failed, step: Some(name.clone()), error: error.to_string() };
    }
    let step_error = step.as_ref().and_then(|step| step.error.clone());
    let failed = match unsuccessful {
        Unsuccessful::Responded(failed) => Some(&**failed),
        _ => None,
    };
    let outcome = failed.map_or_else(|| outcome_of(error), HandlerFailed::verdict).outcome;
    let cause = match failed {
        Some(failed) if find::<ServiceFailed>(failed).is_some() => None,
        Some(failed) => std::error::Error::source(failed).map(without_step).map(chain),
        None => Some(chain(without_step(error))),
    };
    // The handler may have ignored a step's error and then failed for a different reason. If so, don't blame the step.
    let is_unrelated =
        cause.as_ref().zip(step_error.as_ref()).is_some_and(|(cause, step)| !cause.contains(step));
    let error = (DeadLetter::find(error).map(|letter| letter.reason))
        .or(step_error.filter(|_| cause.is_none()))
        .or(cause)
        .or_else(|| Some(format!("{error}: {}", excerpt(&failed?.response)?)))
        .unwrap_or_else(|| error.to_string());
    Diagnosis { outcome, step: step.filter(|_| !is_unrelated).map(|step| step.name), error }
}

/// Removes the wrapper that names the step, because an attempt stores the step's name separately.
fn without_step<'a>(error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
    match error.downcast_ref() {
        Some(StepError::Failed { source, .. }) => &**source,
        _ => error,
    }
}

/// The beginning of a 5xx response's plain text or JSON. A 4xx response is left out, because it often quotes the request.
fn excerpt(response: &Response<Bytes>) -> Option<String> {
    let media = response.headers().get(CONTENT_TYPE).and_then(|media| media.to_str().ok()).map(media_type);
    let is_text = response.status().is_server_error()
        && media.is_none_or(|media| media == "text/plain" || media.ends_with("json"));
    let start = &response.body()[..response.body().len().min(MAX_EXCERPT_BYTES)];
    let text = start.utf8_chunks().next()?.valid().trim();
    (is_text && !text.is_empty() && !response.headers().contains_key(CONTENT_ENCODING))
        .then(|| text.to_owned())
}
