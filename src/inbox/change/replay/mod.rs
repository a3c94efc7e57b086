//! `Replay`: runs a stored request through its route again. This file has its options, and checks that it can run.
//!
//! A dead letter of a topic first gets its key in `letter.rs`. `send.rs` then calls the route.

mod dry_run;
mod letter;
pub(super) mod resolve;
mod send;

use std::fmt;
use std::sync::Arc;

use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, StatusCode};

use crate::inbox::change::receive::index::Origins;
use crate::inbox::state::assess::assess;
use crate::inbox::state::rerun::{Rerun, can_correct, rerun};
use crate::inbox::storage::grant::Overrides;
use crate::inbox::storage::http::{Supplied, to_text};
use crate::inbox::storage::push::PushFormat;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{EventRow, Inbox, StoredRequest, WaitReason};
use pushonce_core::key::Key;
use pushonce_core::store::{BoxError, Store, StoreError, Stored};

/// The response body with which `PushAuthLayer` rejects a token. A replay recognizes that layer by it.
pub(crate) const PUSH_TOKEN_REFUSED: &str = "the push token was refused; the log says why";
pub(crate) const HISTORY_GONE: &str = "its key's history is gone or belongs to other work, so finished steps would run again: \
    to accept that, use --from-start";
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

impl Inbox {
    /// Prepares a replay, which runs a stored request through its route again.
    pub fn replay(&self, id: impl Into<String>) -> Replay {
        let (store, overrides) = (self.store.clone(), Overrides { is_named: true, ..Overrides::default() });
        let (id, origins, supplied) = (id.into(), Origins::new(&store), Supplied::default());
        Replay { store, id, overrides, is_correction: false, path: None, supplied, endpoint: None, origins }
    }
}

impl Replay {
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

    async fn read(&self) -> Result<Option<(RequestRecord, Option<Stored>)>, StoreError> {
        let found = records::find(&self.store, &self.id).await?.filter(|found| !found.is_done());
        let Some(record) = found else { return Ok(None) };
        let stored = record.read_work_key().await?;
        Ok(Some((record, stored)))
    }

    /// Returns the stored method and path, or those of its subscription's push.
    fn check<'r>(
        &'r self,
        record: &'r RequestRecord,
        stored: Option<&Stored>,
    ) -> Result<(&'r str, &'r str), Conclusion> {
        match record.http.as_deref() {
            _ if !record.is_open() => Err(refused(format!("its dead letter was {}", record.state_name()))),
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

    /// Whether the event is still asleep, so that the replay would change nothing. Always false with `now` or `path`.
    fn sleeps_on(&self, record: &RequestRecord, stored: Option<&Stored>) -> bool {
        let is_asleep = assess(stored, Some(record))
            .wait
            .is_some_and(|wait| wait.reason == WaitReason::Sleep && record.now_us() < wait.due_us);
        is_asleep && !self.overrides.skips_wait && !self.overrides.has_moved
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

fn still_waiting(record: &RequestRecord, stored: Option<&Stored>) -> Conclusion {
    let detail = EventRow::of(None, stored, Some(record)).map(|event| event.detail).unwrap_or_default();
    (ReplayOutcome::Waiting, Some(format!("{detail}. To end that, use --now")))
}

fn replaced() -> Conclusion {
    (ReplayOutcome::AlreadyDone, Some("a newer event has replaced it".to_owned()))
}

fn unknown() -> Conclusion {
    refused("there is no such dead letter or key; it is deleted once its key has succeeded")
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
