//! Issues a grant, sends the replay to its route, and reads the response.

use std::future::poll_fn;
use std::time::Duration;

use axum_core::body::Body;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use tower_service::Service;

use super::{
    Conclusion, PUSH_TOKEN_REFUSED, Replay, ReplayError, ReplayOutcome, Replayed, STALE, make_correction,
    refused, replaced, still_waiting,
};
use crate::delivery::GRANT_HEADER;
use crate::inbox::EventRow;
use crate::inbox::storage::grant;
use crate::inbox::storage::records::RequestRecord;
use pushonce_core::outcome::HEADER;
use pushonce_core::store::{BoxError, StoreError, Stored};

/// The most tries for one replay. A try can fail because the service is busy, or because a concurrent run of the event has
/// overwritten the replay's grant (the one-time secret that authenticates it).
const MAX_TRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(400);
const MAX_REASON_BYTES: usize = 500;
const INTERNAL_INGRESS: &str =
    ". Cloud Run also returns 404 if the service's ingress is internal: then replay from inside its network";

impl Replay {
    /// Runs the request through `service`: your `Router`, or an HTTP client that adds the service's base URL. The
    /// request's URI is only a path.
    ///
    /// # Errors
    /// [`ReplayError`]. If only this event fails or is refused, the result is `Ok`, and its [`Replayed`] has the details.
    pub async fn send<S, R>(self, service: S) -> Result<Replayed, ReplayError>
    where
        S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>>,
        R: http_body::Body,
    {
        // Boxed, or the caller's future would exceed the limit of clippy's `large_futures`.
        Box::pin(self.try_until_decided(service)).await
    }

    async fn try_until_decided<S, R>(mut self, mut service: S) -> Result<Replayed, ReplayError>
    where
        S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>>,
        R: http_body::Body,
    {
        let mut prepared = match Box::pin(self.prepare(false)).await? {
            Ok(found) => Some(found),
            Err(report) => return Ok(report),
        };
        let (mut first, mut tries) = (None, 0);
        loop {
            tries += 1;
            let found = if tries == 1 { prepared.take() } else { self.read().await? };
            let conclusion = match found {
                // A signal or a timer has run the event between two tries, and the operator hasn't seen its next wait.
                Some((record, _))
                    if self.overrides.skips_wait
                        && first.as_ref().is_some_and(|first| step_of(first) != step_of(&record)) =>
                {
                    Some(refused("its wait has ended meanwhile: check it again"))
                }
                Some((mut record, stored)) => {
                    if self.corrects(&record, stored.as_ref())
                        && let Some(updated) = record
                            .update(|request, _| make_correction(request, stored.as_ref(), record.now_us()))
                            .await?
                    {
                        record = updated;
                    }
                    let conclusion =
                        self.try_once(&mut service, &record, stored.as_ref(), tries == MAX_TRIES).await?;
                    first.get_or_insert(record);
                    conclusion
                }
                // The request was deleted after the first try. Only a success deletes a request, so the event is done.
                None => Some((ReplayOutcome::AlreadyDone, None)),
            };
            match conclusion {
                Some(conclusion) => return Ok(self.report(first.as_ref(), conclusion)),
                None => tokio::time::sleep(RETRY_DELAY * tries).await,
            }
        }
    }

    /// Sends the replay once. `None` means that the caller should try again.
    async fn try_once<S, R>(
        &self,
        service: &mut S,
        record: &RequestRecord,
        stored: Option<&Stored>,
        is_last: bool,
    ) -> Result<Option<Conclusion>, ReplayError>
    where
        S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>>,
        R: http_body::Body,
    {
        let (method, own_path) = match self.check(record, stored) {
            Ok(route) => route,
            Err(conclusion) => return Ok(Some(conclusion)),
        };
        let is_letter = self.supplied.push.is_some();
        let has_values = !self.supplied.headers.is_empty() || !self.supplied.query.is_empty() || is_letter;
        let body = has_values.then(|| serde_json::to_string(&self.supplied).unwrap_or_default());
        let Some(grant) = grant::issue(record, self.overrides, body.as_deref()).await? else {
            return Ok(is_last.then(|| refused("its dead letter is gone")));
        };
        let (body, path) = (body.unwrap_or_default(), self.path.as_ref().map(|path| path.path().to_owned()));
        let path = path.or(record.http.as_ref().map(|http| http.target_path()));
        let call = Request::builder().method(method).uri(path.as_deref().unwrap_or(own_path));
        // Google's front end returns 411 for a POST without a length.
        let call = call.header(GRANT_HEADER, grant).header(CONTENT_LENGTH, body.len()).body(body.into());
        let Ok(call) = call else { return Ok(Some(refused("its stored path is invalid: use --path"))) };
        poll_fn(|context| service.poll_ready(context))
            .await
            .map_err(|error| ReplayError::Service(error.into()))?;
        let (head, body) =
            service.call(call).await.map_err(|error| ReplayError::Service(error.into()))?.into_parts();
        let (status, reason) = (head.status, read_reason(body).await);
        Ok(Some(match head.headers.get(HEADER).and_then(|outcome| outcome.to_str().ok()) {
            Some("ran" | "unguarded" | "uncertain") => (ReplayOutcome::Succeeded, None),
            Some(outcome @ ("conflict" | "dead-lettered")) if is_letter && status.is_success() => {
                let what = if outcome == "conflict" {
                    "another event has used its key"
                } else {
                    "its route has given up on it"
                };
                (ReplayOutcome::Failed, Some(format!("{what}: see `pushonce failures`")))
            }
            Some("skipped") if is_letter => (ReplayOutcome::AlreadyDone, None),
            Some("continued") => (ReplayOutcome::Succeeded, Some("its next slice is published".to_owned())),
            Some("waiting") => match self.read().await? {
                Some((after, key))
                    if self.sleeps_on(record, stored) && step_of(&after) == step_of(record) =>
                {
                    still_waiting(&after, key.as_ref())
                }
                _ => (ReplayOutcome::Succeeded, Some("it waits for its timer now".to_owned())),
            },
            Some("stale") if self.read().await?.is_none_or(|(record, _)| !record.is_open()) => replaced(),
            Some("stale") => refused(STALE),
            // `duplicate` usually means done. But a concurrent replay may have dead-lettered the event, so check for errors.
            Some("duplicate") => self
                .last_error()
                .await?
                .map_or((ReplayOutcome::AlreadyDone, None), |error| (ReplayOutcome::Failed, Some(error))),
            Some("unauthorized") if reason == PUSH_TOKEN_REFUSED && status.is_client_error() => {
                return Err(ReplayError::PushAuth);
            }
            Some("unauthorized" | "unavailable" | "in-progress") if !is_last => return Ok(None),
            Some("unauthorized") => return Err(ReplayError::Grant(reason)),
            Some("failed" | "dead-lettered" | "lost" | "misuse") => {
                (ReplayOutcome::Failed, self.last_error().await?)
            }
            Some(other) => refused(if reason.is_empty() { other } else { &reason }),
            None if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                return Err(ReplayError::Forbidden(status));
            }
            None if matches!(status.as_u16(), 429 | 502..=504) && !is_last => return Ok(None),
            None if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => refused(format!(
                "the service returns {status} without an outcome: replay it again once the service is healthy"
            )),
            None => refused(format!(
                "{} {} returns {status} without an outcome: is --url the base URL of its service? If the route has moved, use --path{}",
                method,
                if self.path.is_some() { "to --path" } else { own_path },
                if status == StatusCode::NOT_FOUND { INTERNAL_INGRESS } else { "" },
            )),
        }))
    }

    async fn last_error(&self) -> Result<Option<String>, StoreError> {
        let found = self.read().await?;
        let row = found.and_then(|(record, stored)| EventRow::of(None, stored.as_ref(), Some(&record)));
        Ok(row.filter(EventRow::is_failure).map(|row| row.detail))
    }
}

fn step_of(record: &RequestRecord) -> Option<&str> {
    record.meta.wait.as_ref()?.step.as_deref()
}

async fn read_reason<R: http_body::Body>(body: R) -> String {
    let frame = std::pin::pin!(body).frame().await.and_then(|frame| frame.ok()?.into_data().ok());
    let start = frame.as_ref().map_or(&[][..], bytes::Buf::chunk);
    String::from_utf8_lossy(&start[..start.len().min(MAX_REASON_BYTES)]).trim().to_owned()
}
