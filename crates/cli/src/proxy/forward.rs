//! The handler behind a guard: passes a message to the service, and interprets its response.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use pushonce::__private::{ServiceDown, ServiceFailed};
use pushonce::store::BoxFuture;
use pushonce::timer::Wake;
use pushonce::{Ack, DeadLetter, Failure, RetryAfter};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tower_service::Service;

use super::headers::{self, Peer};
use super::response_body;
use super::route::{Trigger, original_body};
use super::steps::{RESERVED_HEADERS, Reported, Run, Runs, Topics, parse_retry_after};
use super::upstream::{Unanswered, Upstream, bad_gateway};

/// The maximum size in bytes of a response that a task shows as its result.
const MAX_RESULT_BYTES: usize = 32 * 1024;
/// The same with indentation and escapes.
const MAX_RAW_RESULT_BYTES: usize = 8 * MAX_RESULT_BYTES;

/// The service's own way to reject a message: its response has this header with the reason.
const DEAD_LETTER: HeaderName = HeaderName::from_static("pushonce-dead-letter");

/// The same for a later retry, with the seconds. A plain `Retry-After` never parks.
const RETRY_AFTER: HeaderName = HeaderName::from_static("pushonce-retry-after");

/// A request extension with the parent process, which is a function or a test. It takes the place of the service.
#[derive(Clone)]
pub(super) struct Caller(pub(super) mpsc::Sender<Call>);

/// Asks the parent process to run its handler.
pub(super) struct Call {
    /// Only those that describe the run.
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) response: oneshot::Sender<Response<Bytes>>,
}

/// Marks the failure of a request that never reached the service.
#[derive(Clone)]
struct NotConnected;

#[derive(Clone)]
pub(super) struct Forward {
    pub(super) upstream: Arc<Upstream>,
    pub(super) runs: Runs,
    /// Whether the proxy tracks submitted tasks (`--tasks`). The service's response then becomes the result of a message's task.
    pub(super) has_tasks: bool,
    pub(super) is_strict: bool,
    /// `None` unless the handler is a function.
    pub(super) trigger: Option<Trigger>,
    /// Whether the route has `newest`.
    pub(super) has_versions: bool,
    pub(super) topics: Topics,
    pub(super) replays_responses: bool,
    /// Whether the service may get an event without the array, form or envelope that it came in.
    pub(super) unwraps_events: bool,
    /// How long open steps keep the key after the response.
    pub(super) step_grace: Duration,
}

impl Service<Request> for Forward {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let forward = self.clone();
        Box::pin(async move { Ok(forward.handle_message(request).await) })
    }
}

impl Forward {
    async fn handle_message(&self, mut request: Request) -> Response {
        let run = self.runs.begin(&mut request, self.is_strict, self.topics.clone());
        self.prepare(&mut request, &run);
        let response = match self.exchange(request).await {
            Err(response) if response.extensions().get::<ServiceDown>().is_some() => return response,
            response => response,
        };
        if response.as_ref().is_ok_and(|response| response.status().is_success()) {
            run.wait_for_handler(self.step_grace, &self.upstream.exited).await;
        }
        let is_broken = response.is_err() && self.trigger.is_none();
        // Some servers close the connection after an exception, while the handler's other steps still run.
        let service_died = self.upstream.exited.run_until_cancelled(async {
            if is_broken { self.upstream.wait_until_down().await } else { pending().await }
        });
        let open_step = run.finish(self.step_grace, service_died).await;
        run.note_return();
        if self.has_versions && self.may_still_run(&run, response.as_ref().ok()).await {
            run.note_unobserved_end().await;
        }
        if response.as_ref().is_err_and(|failure| failure.extensions().get::<NotConnected>().is_none()) {
            run.note_lost_response();
        }
        let (asleep, mut reported) = (run.describe_sleep(), run.reported());
        reported.dead_letter = reported.dead_letter.as_deref().map(decode_reason);
        if let Some(reason) = reported.dead_letter.take_if(|_| self.trigger == Some(Trigger::Other)) {
            reported.error = Some(format!(
                "only a message of a topic can become a dead letter, so this event is retried until `pushonce cancel` \
                 gives up on it. The handler's reason: {reason}"
            ));
        }
        match (reported.retry_after, asleep) {
            (Some(wait), _) => Failure::new(RetryAfter::new(wait)).into_response(),
            // The layer finds the sleep in the lease.
            (None, Some(why)) => Failure::new(why).into_response(),
            (None, None) => response
                .map_or_else(|failure| failure, |response| self.interpret(response, open_step, reported)),
        }
    }

    /// A server's timeout often responds or disconnects without stopping the handler.
    async fn may_still_run(&self, run: &Run, response: Option<&Response<Bytes>>) -> bool {
        match response {
            Some(response) => run.has_open_step() || matches!(response.status().as_u16(), 408 | 503 | 504),
            None => self.trigger.is_none() && self.upstream.is_up().await,
        }
    }

    fn prepare(&self, request: &mut Request, run: &Run) {
        original_body::restore(request);
        let peer = request.extensions().get().map(|Peer(address)| *address);
        headers::prepare(request, peer);
        run.describe(request.headers_mut());
        if self.has_tasks && !self.replays_responses {
            request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
    }

    /// Includes the response's body, because a service may still work while it writes.
    async fn exchange(&self, mut request: Request) -> Result<Response<Bytes>, Response> {
        if let Some(caller) = request.extensions_mut().remove() {
            return self.call_parent(caller, request.into_parts().0.headers).await;
        }
        let is_wake = request.extensions().get::<Wake>().is_some();
        let response = self.upstream.send(request).await.map_err(|Unanswered { why, has_connected }| {
            let mut response = mark(bad_gateway(), Failure::new(why));
            if !has_connected {
                response.extensions_mut().insert(NotConnected);
            }
            if is_wake && !has_connected {
                response.extensions_mut().insert(ServiceDown);
            }
            response
        });
        let (mut head, body) = response?.into_parts();
        headers::remove_hop_by_hop(&mut head.headers);
        if head.headers.contains_key(DEAD_LETTER) {
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let (body, rest) = response_body::read(body, self.replays_responses).await.map_err(|error| {
            Failure::new(format!("the service's response was cut short: {error}")).into_response()
        })?;
        if let Some(rest) = rest {
            head.extensions.insert(rest);
        }
        Ok(Response::from_parts(head, body))
    }

    async fn call_parent(
        &self,
        Caller(caller): Caller,
        headers: HeaderMap,
    ) -> Result<Response<Bytes>, Response> {
        let own = RESERVED_HEADERS
            .into_iter()
            .filter_map(|name| Some((name, headers.get(name)?.to_str().ok()?.into())));
        let (response, end) = oneshot::channel();
        let _ = caller.send(Call { headers: own.collect(), response }).await;
        let response = self.upstream.exited.run_until_cancelled(end).await.and_then(Result::ok);
        response.ok_or_else(|| {
            Failure::new("the function has stopped before the end of its handler").into_response()
        })
    }

    fn interpret(
        &self,
        response: Response<Bytes>,
        open_step: Option<String>,
        reported: Reported,
    ) -> Response {
        let header = response
            .headers()
            .get(DEAD_LETTER)
            .map(|reason| decode_reason(&String::from_utf8_lossy(reason.as_bytes())));
        if let Some(reason) =
            header.or(reported.dead_letter.clone()).or_else(|| find_dead_letter(response.body()))
        {
            return Failure::new(DeadLetter::new(reason)).into_response();
        }
        if let Some(seconds) = response.headers().get(RETRY_AFTER) {
            return parse_retry_after(seconds).into_response();
        }
        let status = response.status();
        if self.unwraps_events && matches!(status.as_u16(), 400 | 401 | 403) {
            tracing::warn!(
                "the service rejected a verified event: if it checks the signature too, set the route's `original-body`"
            );
        }
        let result = if self.has_tasks { task_result(&response) } else { None };
        let mut response = response.map(Body::from);
        if let Some(error) = reported.error.clone() {
            if status.as_u16() < 400 {
                // The app's error handler has hidden it.
                return Failure::new(error).into_response();
            }
            return mark(response, Failure::new(error));
        }
        if let Some(step) = reported.unfinished_step() {
            response.extensions_mut().insert(step);
        }
        match (open_step, result) {
            // Most frameworks return 500 after an exception. So it is a failure, even for a client that gets replayed
            // responses.
            _ if status.is_server_error() => mark(response, Failure::new(ServiceFailed)),
            _ if !status.is_success() => response,
            // An ack would lose the steps after this one.
            (Some(step), _) => {
                let why = format!(
                    "the service responded before its step `{step}` had ended: is an `await` missing?"
                );
                Failure::new(why).into_response()
            }
            (None, Some(result)) => mark(response, Ack::with(result)),
            (None, None) => response,
        }
    }
}

/// A handler may send the clients' `dead_letter(..)` as its JSON body instead of as headers, which would ack the message.
fn find_dead_letter(body: &[u8]) -> Option<String> {
    let name = DEAD_LETTER;
    let member = body.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start().strip_prefix(b"\"")?;
    let body: Value = member.starts_with(name.as_ref()).then(|| serde_json::from_slice(body).ok())??;
    Some(decode_reason(body.get(name.as_str())?.as_str()?))
}

/// Undoes the clients' percent-encoding. A text that they could not have written, such as `50% off`, stays as it is.
fn decode_reason(reason: &str) -> String {
    const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
    let decoded = percent_decode_str(reason).decode_utf8().ok();
    let is_from_client = |decoded: &Cow<'_, str>| utf8_percent_encode(decoded, ENCODED).to_string() == reason;
    decoded.filter(is_from_client).map_or_else(|| reason.to_owned(), Cow::into_owned)
}

fn task_result(response: &Response<Bytes>) -> Option<Value> {
    let is_json = response.headers().get(CONTENT_TYPE)?.as_bytes().starts_with(b"application/json");
    if !is_json || response.body().len() > MAX_RAW_RESULT_BYTES {
        return None;
    }
    serde_json::from_slice(response.body())
        .ok()
        .filter(|result: &Value| result.to_string().len() <= MAX_RESULT_BYTES)
}

/// Makes the layer treat the response as this [`Ack`] or [`Failure`].
fn mark(mut response: Response, meaning: impl IntoResponse) -> Response {
    response.extensions_mut().extend(meaning.into_response().into_parts().0.extensions);
    response
}

#[cfg(test)]
mod tests {
    use super::decode_reason;

    #[test]
    fn only_a_clients_reason_is_decoded() {
        assert_eq!(decode_reason("no 50%25 rate for Z%C3%BCrich%0A"), "no 50% rate for Zürich\n");
        for literal in ["50% off", "50%de rabais", "/a%20b%2Fc is gone", "Zürich: 5%25", "100%", "%FF"] {
            assert_eq!(decode_reason(literal), literal);
        }
    }
}
