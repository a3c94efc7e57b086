//! Calls the wrapped service once, and reads its response to the end.

use std::error::Error;
use std::fmt;
use std::pin::pin;

use axum_core::response::IntoResponse as _;
use bytes::{Buf as _, BufMut as _, Bytes};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::BodyExt as _;
use tower_service::Service;

use super::evidence::{Routing, check_success, redirect_target};
use crate::ack::{Failure, HandlerResult};
use crate::delivery::describe_mismatch;
use crate::extract::layer_guards;
use crate::layer::config::{Config, Mode};
use crate::layer::rejection::ServiceDown;
use crate::layer::span;
use crate::layer::stored_response::{self, Retryable};
use pushonce_core::__private::{FailedStep, Intent, Probe};
use pushonce_core::chain::chain;
use pushonce_core::lease::{Cause, Continued, Lease, RetryAfter, StepError};
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::store::BoxError;

/// The error message for a handler that calls `lock` on a key that is already done, and returns that error with `?`.
const DONE_INSIDE: &str = "a `lock` inside the handler was done before: wrap it in `unless_done` to go on";

/// Prefixes of the error messages of axum's extractors. Only the prefix is logged, because the rest may quote the request.
const AXUM_REJECTIONS: [&str; 9] = [
    "Failed to deserialize the JSON body into the target type",
    "Failed to parse the request body as JSON",
    "Expected request with `Content-Type: application/json`",
    "Form requests must have `Content-Type: application/x-www-form-urlencoded`",
    "Failed to deserialize form",
    "Failed to deserialize query string",
    "Failed to buffer the request body",
    "Request body didn't contain valid UTF-8",
    "Invalid URL",
];

/// The default size limit of a handler's response body. Pub/Sub ignores that body anyway.
const RESPONSE_LIMIT: usize = 1024 * 1024;

pub(in crate::layer) trait Handler<B>:
    Service<Request<B>, Response = Response<<Self as Handler<B>>::Body>, Error: Into<BoxError>, Future: Send>
    + Send
    + 'static
{
    type Body: Body<Error: Into<BoxError>> + Send + 'static;
}

impl<S, B, R> Handler<B> for S
where
    S: Service<Request<B>, Response = Response<R>, Error: Into<BoxError>, Future: Send> + Send + 'static,
    R: Body<Error: Into<BoxError>> + Send + 'static,
{
    type Body = R;
}

/// Calls the handler and reads its response to the end, because a streamed body may do work. With `Idempotency-Key`, any
/// final response except a [`Failure`](crate::Failure) counts as a success, and is stored for duplicates.
pub(super) async fn call<B: 'static>(
    mut ready: impl Handler<B>,
    mut request: Request<B>,
    lease: Option<Lease>,
    config: &Config,
) -> Result<Response<Bytes>, Unsuccessful> {
    layer_guards();
    if let Some(lease) = &lease {
        let traceparent = span::traceparent(request.headers(), request.extensions().get());
        lease.holder().prepare(traceparent, request.extensions().get::<Probe>().cloned());
        request.extensions_mut().insert(lease.clone());
    }
    let routing = Routing::of(config, &mut request);
    let (response, created) = {
        let mut handler = pin!(ready.call(request));
        let (response, created) = match &routing.fallback {
            None => Intent::observe(handler.as_mut()).await,
            Some(handled) => handled.watch(Intent::observe(handler.as_mut())).await,
        };
        (response.map_err(|error| Unsuccessful::Error(error.into()))?, created)
    };
    let (parts, body) = response.into_parts();
    let replays_responses = config.mode == Mode::Api;
    // With `Idempotency-Key`, no limit applies: the work is already done, and the client needs the whole response.
    let limit = if replays_responses { usize::MAX } else { RESPONSE_LIMIT };
    let body = read_to_end(body, limit)
        .await
        .map_err(|error| Unsuccessful::Error(format!("the handler's response: {}", chain(&*error)).into()))?;
    let (mut response, is_truncated) = (Response::from_parts(parts, Bytes::new()), body.is_none());
    match body {
        Some(body) => *response.body_mut() = body,
        None => {
            tracing::warn!(target: "pushonce::layer::handler", limit, "the body of the handler's response is too large, and is not passed on");
            stored_response::omit_body(response.headers_mut());
        }
    }
    if let Some(why) = routing.explain(&mut response) {
        return Err(Unsuccessful::NotRouted(Box::new(response), why));
    }
    if !response.status().is_success() && response.extensions().get::<ServiceDown>().is_some() {
        return Err(Unsuccessful::NotReached);
    }
    let status = response.status();
    // The status alone isn't enough: a `Failure` has the status 204 if a `lock` inside the handler has found a duplicate.
    let is_retryable = response.extensions().get::<Verdict>().is_some()
        || response.extensions().get::<Retryable>().is_some()
        || (status.is_server_error()
            && lease.as_ref().and_then(|lease| lease.holder().steps()).is_some_and(|steps| steps.has_failed));
    if !is_retryable && (status.is_success() || (replays_responses && status.is_redirection())) {
        match check_success(config, lease.as_ref(), &response, is_truncated) {
            Ok(None) => {}
            Ok(Some(unfinished)) => drop(response.extensions_mut().insert(unfinished)),
            Err(doubt) => return Err(Unsuccessful::Error(doubt)),
        }
    }
    if replays_responses && stored_response::is_final(status) && !is_retryable {
        if let Some(lease) = &lease {
            Box::pin(stored_response::store(lease, &response, config.settings.ttl)).await;
        }
        return Ok(response);
    }
    if !status.is_success() || is_retryable {
        let is_opaque = !replays_responses && response.extensions().get::<Cause>().is_none();
        if let Some(cause) = find_hidden_cause(lease.as_ref(), created, is_opaque) {
            response.extensions_mut().extend(cause.into_response().into_parts().0.extensions);
        }
        return Err(Unsuccessful::Responded(Box::new(HandlerFailed::new(response, lease.as_ref()))));
    }
    if let (Some(HandlerResult(result)), Some(lease)) = (response.extensions_mut().remove(), &lease) {
        match lease.set_result(result) {
            // The result can't be stored. Complete the key without it, because failing the run would repeat the work.
            Err(error) if error.is::<StepError>() => {
                tracing::error!(target: "pushonce::layer::handler", %error, "the key is done without a result");
            }
            set => set.map_err(Unsuccessful::Error)?,
        }
    }
    Ok(response)
}

/// A handler that converts a `DeadLetter` or `RetryAfter` to its own error type hides it from the layer. This recovers the
/// original. `is_opaque` is true if the response carries no error at all.
fn find_hidden_cause(
    lease: Option<&Lease>,
    created: Option<Box<Intent>>,
    is_opaque: bool,
) -> Option<Failure> {
    match created.map(|intent| *intent) {
        _ if !is_opaque => None,
        Some(Intent::Reject(letter)) => Some(letter.into()),
        Some(Intent::Retry(wait)) => Some(RetryAfter::new(wait).into()),
        None => lease?.holder().steps()?.rejection.map(Failure::from),
    }
}

/// Reads a body to its end. `None` if it is longer than `limit`.
async fn read_to_end<R: Body<Error: Into<BoxError>>>(
    body: R,
    limit: usize,
) -> Result<Option<Bytes>, BoxError> {
    let (mut body, mut whole) = (pin!(body), Some(Vec::new()));
    loop {
        // Yield, or an endless body that is always ready would keep the run's time limit from firing.
        if whole.is_none() {
            tokio::task::yield_now().await;
        }
        let Some(frame) = body.frame().await else { return Ok(whole.map(Bytes::from)) };
        let Ok(data) = frame.map_err(Into::into)?.into_data() else { continue };
        match &mut whole {
            Some(whole) if data.remaining() <= limit - whole.len() => whole.put(data),
            _ => whole = None,
        }
    }
}

pub(super) enum Unsuccessful {
    Responded(Box<HandlerFailed>),
    /// The service or its response's body has failed.
    Error(BoxError),
    /// The router has responded without calling a handler. The string says why.
    NotRouted(Box<Response<Bytes>>, &'static str),
    /// The handler was not called, because its last run never reported back and `max_failures` is reached.
    TooManyFailures,
    /// The handler was stopped between two steps, because it sleeps or has used up its time for this delivery (its slice).
    SliceEnded,
    /// During a wake, the proxy could not connect to the service behind it.
    NotReached,
}

impl Unsuccessful {
    pub(super) fn error(&self) -> &(dyn Error + 'static) {
        match self {
            Self::Responded(failed) => &**failed,
            Self::Error(error) => &**error,
            Self::TooManyFailures => &TooManyFailures,
            Self::SliceEnded | Self::NotReached | Self::NotRouted(..) => &Continued,
        }
    }

    pub(super) fn into_error(self) -> BoxError {
        match self {
            Self::Responded(failed) => failed,
            Self::Error(error) => error,
            Self::TooManyFailures => TooManyFailures.into(),
            Self::SliceEnded | Self::NotReached | Self::NotRouted(..) => Continued.into(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the last run crashed, panicked or timed out, and `max_failures` is reached")]
struct TooManyFailures;

/// The handler did not return a success.
pub(super) struct HandlerFailed {
    pub(super) status: StatusCode,
    pub(super) response: Response<Bytes>,
    cause: Option<Cause>,
    /// Advice on how to fix the handler, if the mistake is a known one.
    remedy: Option<&'static str>,
    detail: Option<String>,
}

impl HandlerFailed {
    fn new(mut response: Response<Bytes>, lease: Option<&Lease>) -> Self {
        let cause = response.extensions().get::<Cause>().cloned();
        let found = response.extensions().get::<Verdict>().map(|verdict| verdict.outcome);
        let remedy = matches!(found, Some(Outcome::Duplicate | Outcome::Conflict)).then_some(DONE_INSIDE);
        if let Some(remedy) = remedy {
            *response.body_mut() = Bytes::from_static(remedy.as_bytes());
            response.headers_mut().remove(CONTENT_LENGTH);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        }
        let after_step = || {
            let FailedStep { name, error } = lease?.holder().steps()?.failed?;
            Some(format!(", and its step `{name}` had failed: {}", error?))
        };
        let detail = cause.is_none().then(|| describe(&response).or_else(after_step)).flatten();
        Self { status: response.status(), response, cause, remedy, detail }
    }

    /// The outcome, and the status to return: 4xx and 5xx as they are, otherwise 500.
    pub(super) fn verdict(&self) -> Verdict {
        let failing = self.status.is_client_error() || self.status.is_server_error();
        let status = if failing { self.status } else { StatusCode::INTERNAL_SERVER_ERROR };
        let plain = Verdict::new(Outcome::Failed, status);
        self.response.extensions().get::<Verdict>().map_or(plain, |found| inner_verdict(*found, status))
    }
}

/// Describes a redirect's target, or why an axum extractor has rejected the request. Omits queries and request values.
fn describe(response: &Response<Bytes>) -> Option<String> {
    if let Some(target) = redirect_target(response) {
        return Some(format!(" to {}{}", target.host().unwrap_or_default(), target.path()));
    }
    let text = std::str::from_utf8(response.body()).ok().filter(|_| response.status().is_client_error())?;
    let rejection = AXUM_REJECTIONS.iter().find(|start| text.starts_with(**start))?;
    Some(format!(
        ": {rejection}{}",
        describe_mismatch(text).map(|why| format!(": {why}")).unwrap_or_default()
    ))
}

/// Translates the verdict of an error inside the handler, such as from a nested `lock`, into the layer's verdict. A
/// duplicate or a store outage there says nothing about the event's key, so it counts as a failure of the handler.
pub(in crate::layer) fn inner_verdict(found: Verdict, status: StatusCode) -> Verdict {
    match found.outcome {
        Outcome::InProgress | Outcome::Misuse => found,
        _ => Verdict::new(Outcome::Failed, status),
    }
}

impl fmt::Debug for HandlerFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerFailed").field("status", &self.status).field("cause", &self.cause).finish()
    }
}

impl fmt::Display for HandlerFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.remedy, &self.detail) {
            (Some(remedy), _) => f.write_str(remedy),
            (_, Some(detail)) => write!(f, "the handler returned {}{detail}", self.status),
            _ => write!(f, "the handler returned {}", self.status),
        }
    }
}

impl Error for HandlerFailed {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.cause.as_ref().map(|cause| &**cause.0 as &(dyn Error + 'static))
    }
}
