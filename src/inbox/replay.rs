//! `Replay`: checks that a stored request can run, issues a grant, and reads its route's response.

mod letter;

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use axum_core::body::Body;
use http::header::CONTENT_LENGTH;
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use tower_service::Service;

use super::close::read_work_key;
use super::failure::OpenFailure;
use super::state::{Rerun, assess, can_correct, pending_wait, rerun};
use super::storage::grant;
use super::storage::http::{Supplied, to_text};
use super::storage::push::PushFormat;
use super::storage::records::{self, RequestRecord};
use super::storage::request::{Overrides, StoredRequest};
use super::storage::wait::WaitReason;
use super::summary::Summary;
use super::topic::index::Origins;
use crate::delivery::GRANT_HEADER;
use pushonce_core::__private::Mailbox;
use pushonce_core::key::Key;
use pushonce_core::outcome::HEADER;
use pushonce_core::store::{BoxError, Store, StoreError, Stored};

/// The most tries for one replay. A try can fail because the service is busy, or because a concurrent run of the event has
/// overwritten the replay's grant (the one-time secret that authenticates it).
const MAX_TRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(400);
const MAX_REASON_BYTES: usize = 500;

/// The response body with which `PushAuthLayer` rejects a token. A replay recognizes that layer by it.
pub(crate) const PUSH_TOKEN_REFUSED: &str = "the push token was refused; the log says why";
pub(crate) const HISTORY_GONE: &str = "its key's history is gone or belongs to other work, so finished steps would run again: \
    to accept that, use --from-start";
const INTERNAL_INGRESS: &str =
    ". Cloud Run also returns 404 if the service's ingress is internal: then replay from inside its network";
const STALE: &str = "it is stale, because another event of its entity has begun since: discard it, or use --allow-stale, \
    which can overwrite newer state";
pub(crate) const LOST: &str = "it is at-most-once, and its run has begun: use `pushonce reset` first";

/// A prepared replay. [`send`](Self::send) runs it.
///
/// A replay claims the key like any delivery. It is safe to interrupt or repeat, even while the sender is retrying.
#[derive(Clone)]
#[must_use = "nothing happens before `send`"]
pub struct Replay {
    store: Store,
    id: String,
    overrides: Overrides,
    is_correction: bool,
    path: Option<PathAndQuery>,
    supplied: Supplied,
    /// Where and how the subscription of a dead letter of a topic pushes.
    endpoint: Option<(PathAndQuery, PushFormat)>,
    origins: Arc<Origins>,
}

/// The result of a replay.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Replayed {
    /// How it ended.
    pub outcome: ReplayOutcome,
    /// The error, the reason for a refusal, or what a dry run would do.
    pub detail: Option<String>,
    /// The event's key.
    pub key: Option<Key>,
    /// The fields of the original request that were neither stored nor supplied: `header:NAME`, `query:NAME` or `path:NAME`.
    pub omitted: Vec<String>,
}

/// How a replay ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ReplayOutcome {
    /// The handler ran and succeeded.
    Succeeded,
    /// The work was done before, so the handler did not run.
    AlreadyDone,
    /// A dry run found nothing that would stop the replay.
    WouldReplay,
    /// The handler ran and failed. The request stays stored.
    Failed,
    /// The replay was refused, so the handler did not run. `Replayed::detail` says why.
    Refused,
    /// The event is still sleeping or waiting for a signal. Use [`Replay::now`] to end the wait early.
    Waiting,
}

impl ReplayOutcome {
    /// Its name in the CLI's JSON, such as `already-done`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::AlreadyDone => "already-done",
            Self::WouldReplay => "would-replay",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Waiting => "waiting",
        }
    }
}

/// An error in the store, the service or authentication, which would affect every replay. If only one event fails, the
/// replay returns a [`Replayed`] instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The store failed. Replay again.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The service did not respond. The request may still run, and it is safe to replay again.
    #[error("the service doesn't respond")]
    Service(#[source] BoxError),
    /// Something in front of the layer returned 401 or 403.
    #[error("the service returns {0}: if it is private, use --id-token or --header")]
    Forbidden(StatusCode),
    /// A `PushAuthLayer` in front of the route has rejected the replay's token.
    #[error(
        "a `PushAuthLayer` in front of the route rejects the replay. It needs an ID token with the layer's audience, of \
         one of its callers. Or remove that layer from the route, and set PUSHONCE_PUSH_AUTH, which lets replays in"
    )]
    PushAuth,
    /// The route doesn't recognize the replay's one-time secret, usually because the service uses a different store.
    #[error("the route rejects the replay: {0}")]
    Grant(String),
}

type Conclusion = (ReplayOutcome, Option<String>);

fn refused(why: impl Into<String>) -> Conclusion {
    (ReplayOutcome::Refused, Some(why.into()))
}

impl Replay {
    pub(super) fn new(store: Store, id: String) -> Self {
        let overrides = Overrides { is_named: true, ..Overrides::default() };
        let (origins, supplied) = (Origins::new(&store), Supplied::default());
        Self { store, id, overrides, is_correction: false, path: None, supplied, endpoint: None, origins }
    }

    /// Allows the replay even if the record of the event's steps has expired, or later work under the same key has replaced
    /// it. Finished steps then run again, except for any that are still recorded for this event. It also runs a dead letter
    /// that is held back.
    pub fn from_start(self) -> Self {
        Self { overrides: Overrides { from_start: true, ..self.overrides }, ..self }
    }

    /// If another event under the same key is unfinished, this one takes its place, and resumes after its steps. That is the
    /// default only if the other event is a dead letter. With [`from_start`](Self::from_start), this one runs as other work
    /// instead, under a key of its own.
    pub fn as_correction(self) -> Self {
        Self { is_correction: true, ..self }
    }

    /// For a replay of many events, about which nobody has decided one by one. The event then neither takes the place of
    /// another, nor runs a step that a deploy may have renamed.
    pub fn in_bulk(self) -> Self {
        Self { overrides: Overrides { is_named: false, ..self.overrides }, ..self }
    }

    fn corrects(&self, record: &RequestRecord, stored: Option<&Stored>) -> bool {
        let is_rejected = stored.is_some_and(|stored| stored.record.is_rejected());
        (self.is_correction || (is_rejected && self.overrides.is_named && !self.overrides.from_start))
            && can_correct(stored, record)
    }

    /// Allows the replay even if the event is stale under [`newest`](crate::IdempotentLayer::newest). The handler may then
    /// overwrite newer state. The entity keeps the newer event's version.
    pub fn allow_stale(self) -> Self {
        Self { overrides: Overrides { allows_stale: true, ..self.overrides }, ..self }
    }

    /// Ends the event's current [sleep](crate::Lease::sleep), or times out its wait for a signal. Without this option, the
    /// replay runs the handler, which goes back to waiting.
    pub fn now(self) -> Self {
        Self { overrides: Overrides { skips_wait: true, ..self.overrides }, ..self }
    }

    /// Sends the replay to `path` instead of the stored path, for a route that has moved. A query in `path` is ignored.
    ///
    /// A dead letter of a topic has no stored path, so pass that of its subscription's route. It arrives as a wrapped push.
    pub fn path(self, path: PathAndQuery) -> Self {
        Self { path: Some(path), overrides: Overrides { has_moved: true, ..self.overrides }, ..self }
    }

    /// Gives the handler this header, such as an omitted credential. The value is never stored.
    pub fn set_header(mut self, name: &HeaderName, value: &HeaderValue) -> Self {
        self.supplied.headers.push((name.to_string(), to_text(value)));
        self
    }

    /// Gives the handler this query parameter, which is encoded for you. The value is never stored.
    pub fn set_query(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.supplied.query.push((name.into(), value.into()));
        self
    }

    /// Predicts the result from the store alone, so it can't account for a changed key rule or a handler that fails.
    ///
    /// # Errors
    /// [`StoreError`]. Try again.
    pub async fn dry_run(mut self) -> Result<Replayed, StoreError> {
        let (mut record, stored) = match Box::pin(self.prepare(true)).await? {
            Ok(found) => found,
            Err(report) => return Ok(report),
        };
        record.check_version().await?;
        let now_us = record.now_us();
        if self.corrects(&record, stored.as_ref()) {
            make_correction(&mut record.request, stored.as_ref(), now_us);
        }
        let rerun = match &self.supplied.push {
            Some(push) if push.key.is_none() => Rerun::Fresh,
            _ => assess(stored.as_ref(), Some(&record)).rerun,
        };
        let conclusion = match (self.check(&record, stored.as_ref()), rerun) {
            (Err(conclusion), _) => conclusion,
            (_, Rerun::Done) => (ReplayOutcome::AlreadyDone, None),
            _ if record.lacks_key() => refused(format!(
                "unless its route has changed since: {}",
                record.meta.error.as_deref().unwrap_or_default()
            )),
            (_, Rerun::Gone | Rerun::Superseded) if !self.overrides.from_start => refused(HISTORY_GONE),
            _ if record.is_overtaken && !self.overrides.allows_stale => {
                match record.version.as_ref().is_some_and(|version| version.supersedes) {
                    true => replaced(),
                    false => refused(STALE),
                }
            }
            _ if self.sleeps_on(&record, stored.as_ref()) && !has_its_signal(&record).await? => {
                still_waiting(&record, stored.as_ref())
            }
            (Ok((method, path)), _) => {
                let resumes = matches!(rerun, Rerun::Resume | Rerun::Held { .. });
                let steps = match record.work_key().zip(stored).filter(|_| resumes) {
                    Some((key, stored)) => self.store.steps(&key, &stored.record).await?,
                    None => Vec::new(),
                };
                if let Some(step) = steps.iter().find(|step| step.lacks_value()) {
                    let why = format!(
                        "unless the handler has changed: the value of the step `{}` is not stored. `pushonce show` has the remedy",
                        step.name
                    );
                    return Ok(self.report(Some(&record), (ReplayOutcome::Failed, Some(why))));
                }
                let after = match &steps[..] {
                    [] => "from the start".to_owned(),
                    [step] => format!("after the step `{}`", step.name),
                    steps => format!("after {} steps", steps.len()),
                };
                (ReplayOutcome::WouldReplay, Some(format!("{method} {path}, {after}")))
            }
        };
        Ok(self.report(Some(&record), conclusion))
    }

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

    async fn read(&self) -> Result<Option<(RequestRecord, Option<Stored>)>, StoreError> {
        let found = records::find(&self.store, &self.id).await?.filter(|found| !found.is_done());
        let Some(record) = found else { return Ok(None) };
        let stored = read_work_key(&record).await?;
        Ok(Some((record, stored)))
    }

    /// Returns the stored method and path, or those of its subscription's push.
    fn check<'r>(
        &'r self,
        record: &'r RequestRecord,
        stored: Option<&Stored>,
    ) -> Result<(&'r str, &'r str), Conclusion> {
        match record.http.as_deref() {
            _ if !record.is_open() => Err(refused(format!("its dead letter was {}", record.state))),
            None => match self.path.as_ref().or(self.endpoint.as_ref().map(|(path, _)| path)) {
                Some(path) => Ok(("POST", path.path())),
                None => Err(refused(
                    "it came through a topic, and its route is unknown: use --path, or `pushonce redrive`",
                )),
            },
            Some(_) if !record.can_replay() && self.path.is_none() => Err(refused(format!(
                "a function has no replay: use `pushonce redrive {} --topic TOPIC`",
                record.id
            ))),
            Some(request) if request.has_hidden_parameter() && !request.signs_path && self.path.is_none() => {
                Err(refused(format!(
                    "a parameter of its path {} is not stored: give the whole path with --path",
                    request.path
                )))
            }
            Some(_) if assess(stored, Some(record)).rerun == Rerun::Lost => Err(refused(LOST)),
            Some(request) => Ok((&request.method, &request.path)),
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
            None => refused(format!(
                "{} {} returns {status} without an outcome: is --url the base URL of its service? If the route has moved, use --path{}",
                method,
                if self.path.is_some() { "to --path" } else { own_path },
                if status == StatusCode::NOT_FOUND { INTERNAL_INGRESS } else { "" },
            )),
        }))
    }

    /// Whether the event is still asleep, so that the replay would change nothing. Always false with `now` or `path`.
    fn sleeps_on(&self, record: &RequestRecord, stored: Option<&Stored>) -> bool {
        let is_asleep = pending_wait(stored, record)
            .is_some_and(|wait| wait.reason == WaitReason::Sleep && record.now_us() < wait.due_us);
        is_asleep && !self.overrides.skips_wait && !self.overrides.has_moved
    }

    async fn last_error(&self) -> Result<Option<String>, StoreError> {
        let found = self.read().await?;
        Ok(found
            .and_then(|(record, stored)| Some(OpenFailure::of(None, stored.as_ref(), Some(&record))?.error)))
    }

    fn report(&self, record: Option<&RequestRecord>, (outcome, detail): Conclusion) -> Replayed {
        let is_supplied = |field: &str| match field.split_once(':') {
            Some(("header", name)) => self.supplied.headers.iter().any(|(given, _)| given == name),
            Some(("query", name)) => self.supplied.query.iter().any(|(given, _)| given == name),
            _ => self.path.is_some(),
        };
        let runs =
            matches!(outcome, ReplayOutcome::Succeeded | ReplayOutcome::WouldReplay | ReplayOutcome::Failed);
        let omitted = record.filter(|_| runs).into_iter().flat_map(|record| record.omitted());
        let omitted = omitted.filter(|field| !is_supplied(field)).cloned().collect();
        Replayed { outcome, detail, key: record.and_then(|record| record.named_key()), omitted }
    }
}

/// Lets the event resume after the steps of the other event under its key.
fn make_correction(request: &mut StoredRequest, key: Option<&Stored>, now_us: u64) {
    (request.is_skipped, request.identity.content) = (false, None);
    // The other event had succeeded before a reset, and that success must not stand for this one.
    if rerun(key, request) == Rerun::Done {
        let now_us = now_us.max(key.map_or(0, |key| key.record.written + 1));
        (request.meta.since_us, request.meta.last_arrival_us) = (Some(now_us), Some(now_us));
    }
}

fn step_of(record: &RequestRecord) -> Option<&str> {
    record.meta.wait.as_ref()?.step.as_deref()
}

/// Whether the awaited signal is stored. The event may still be waiting if `Inbox::signal` failed to wake it.
async fn has_its_signal(record: &RequestRecord) -> Result<bool, StoreError> {
    let Some((awaited, key)) = record.awaited().zip(record.work_key()) else { return Ok(false) };
    Ok(Mailbox::of(&record.at.store, &key)?.list().await?.iter().any(|(name, _)| *name == awaited.name))
}

fn still_waiting(record: &RequestRecord, stored: Option<&Stored>) -> Conclusion {
    let detail = Summary::of(None, stored, Some(record)).map(|event| event.detail).unwrap_or_default();
    (ReplayOutcome::Waiting, Some(format!("{detail}. To end that, use --now")))
}

fn replaced() -> Conclusion {
    (ReplayOutcome::AlreadyDone, Some("a newer event has replaced it".to_owned()))
}

fn unknown() -> Conclusion {
    refused("there is no such dead letter or key; it is deleted once its key has succeeded")
}

async fn read_reason<R: http_body::Body>(body: R) -> String {
    let frame = std::pin::pin!(body).frame().await.and_then(|frame| frame.ok()?.into_data().ok());
    let start = frame.as_ref().map_or(&[][..], bytes::Buf::chunk);
    String::from_utf8_lossy(&start[..start.len().min(MAX_REASON_BYTES)]).trim().to_owned()
}

impl fmt::Debug for Replay {
    // Leaves out the path and the supplied headers and query parameters, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("id", &self.id)
            .field("from_start", &self.overrides.from_start)
            .finish_non_exhaustive()
    }
}
