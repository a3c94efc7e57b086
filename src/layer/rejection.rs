//! The reasons to respond to a push without a run, and their statuses.

use chrono::SecondsFormat;
use http::StatusCode;

use crate::body::Unread;
use crate::delivery::{Delivery, GZIP, Refused, Shape, is_gzip, pointer};
use crate::document::time;
use crate::inbox::change::replay::{HISTORY_GONE, LOST};
use crate::key_rule::{EVENT_ID, KeyRule, KeyRuleError};
use crate::sender::NotAccepted;
use pushonce_core::__private::{InvalidVersion, OtherWork, Stale};
use pushonce_core::key::Key;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::outcome::{Outcome, Verdict, outcome_of};
use pushonce_core::store::{BoxError, StoreError};

/// An extension with which the pushonce proxy tells the layer that the upstream service is down. It is on the request if the
/// proxy knows of the outage before the run, and on the response if connecting fails during the run.
#[derive(Debug, Clone, Copy)]
pub struct ServiceDown;

/// Why a delivery can't run.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error(transparent)]
    Unread(#[from] Unread),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Sender(#[from] NotAccepted),
    #[error(transparent)]
    Rule(#[from] KeyRuleError),
    #[error(transparent)]
    Unkeyed(#[from] Unkeyed),
    #[error("the version that {rule} finds for `newest` is invalid: {why}")]
    InvalidVersion { rule: String, why: InvalidVersion },
    #[error(
        "`newest` reads the request, and that of a redriven message says nothing about its event: read the data, an \
         attribute or the event time instead"
    )]
    RedrivenVersion,
    #[error("{why} (entity {entity})")]
    Stale { why: Box<Stale>, entity: String },
    #[error(transparent)]
    Data(#[from] crate::delivery::PayloadError),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error("the message names a task that was submitted with another input")]
    Conflict,
    #[error(
        "other work has used its key, and this route stores no requests: change the key rule, or reset the key"
    )]
    NotKept,
    #[error("an earlier request has used this key")]
    Unowned(#[source] UnownedKey),
    #[error("the work is no longer wanted: {why}")]
    Unwanted { why: &'static str },
    #[error("the task could not be asked whether the work is still wanted")]
    TaskUnavailable(#[source] BoxError),
    #[error(transparent)]
    Replay(#[from] ReplayRefusal),
    #[error("the service is down")]
    ServiceDown,
    #[error("it would run beyond the route's limit, because {0}")]
    NotDeferred(String),
    #[error("the handler is not ready")]
    NotReady,
    #[error(transparent)]
    Wake(#[from] WakeRefusal),
}

/// Why a delivery is acked without a run.
#[derive(Debug, thiserror::Error)]
pub(super) enum Acked {
    /// The event's work is already done. `conflict` is true if it was done with a different payload.
    #[error("{}", if *conflict { "its key was done before, with another payload" } else { "the event was done before" })]
    Done { conflict: bool },
    /// The event is done, but its current key doesn't show it. Either its stored request was deleted after a success, or it
    /// succeeded before the key rule changed, and so under a different key.
    #[error("the event was done before")]
    DoneElsewhere,
    #[error("an operator has discarded the event, or a newer one has replaced it")]
    Discarded,
    #[error("the event is listed as a dead letter or as lost, and only an operator can run it again")]
    Listed,
    #[error("a timer runs it")]
    Deferred,
    #[error("{}", WaitsUntil(*.0))]
    Waiting(u64),
    #[error("sent to the dead letters, because its timer could not run it")]
    GivenUp(#[source] Box<Rejection>),
    #[error(
        "its key waits with the steps of the older version {theirs}, so this version would never run. Give each version its own \
         key, and then use `pushonce replay --from-start`"
    )]
    NewerVersion { theirs: String },
    /// The gate lists the event before it is acked.
    #[error("its key was used by {}", if *.0 == OtherWork::Route { "a request to another path" } else { "another event" })]
    OtherWork(OtherWork, Skip),
}

impl Acked {
    pub(super) fn verdict(&self) -> Verdict {
        match self {
            Self::Done { conflict: false }
            | Self::DoneElsewhere
            | Self::Discarded
            | Self::Listed
            | Self::OtherWork(OtherWork::Route, _) => {
                Verdict::new(Outcome::Duplicate, StatusCode::NO_CONTENT)
            }
            Self::Done { conflict: true } | Self::OtherWork(..) => {
                Verdict::new(Outcome::Conflict, StatusCode::NO_CONTENT)
            }
            Self::Deferred | Self::Waiting(_) => Verdict::new(Outcome::Waiting, StatusCode::ACCEPTED),
            Self::GivenUp(_) | Self::NewerVersion { .. } => {
                Verdict::new(Outcome::DeadLettered, StatusCode::OK)
            }
        }
    }
}

/// Why the admit stage didn't let the handler run.
#[derive(Debug)]
pub(super) enum NotRun {
    Acked(Acked),
    Rejected(Rejection),
    /// The event was skipped and listed, because other work has used its key. The inner `NotRun` decides the response.
    Skipped(OtherWork, Box<NotRun>),
}

impl From<Acked> for NotRun {
    fn from(why: Acked) -> Self {
        Self::Acked(why)
    }
}

impl<T: Into<Rejection>> From<T> for NotRun {
    fn from(why: T) -> Self {
        Self::Rejected(why.into())
    }
}

/// A due time, in microseconds since the Unix epoch.
#[derive(Debug, thiserror::Error)]
#[error("it waits until {}", time(*.0).to_rfc3339_opts(SecondsFormat::Secs, true))]
pub(super) struct WaitsUntil(pub(super) u64);

#[derive(Debug, thiserror::Error)]
pub(super) enum WakeRefusal {
    #[error(
        "this route has no timers, but an event still waits: add `.timers()` again, or replay or discard the event"
    )]
    NoTimers,
    #[error("the wake is from no timer of its event")]
    Unknown,
}

impl From<Skip> for Rejection {
    fn from(skip: Skip) -> Self {
        RunError::Skipped(skip).into()
    }
}

impl From<StoreError> for Rejection {
    fn from(error: StoreError) -> Self {
        RunError::Store(error).into()
    }
}

impl Rejection {
    pub(super) fn verdict(&self) -> Verdict {
        let (outcome, status) = match self {
            Self::Unread(Unread::TooLarge { .. }) => (Outcome::Refused, StatusCode::PAYLOAD_TOO_LARGE),
            Self::Unread(Unread::Slow { .. }) => (Outcome::Refused, StatusCode::REQUEST_TIMEOUT),
            Self::Unread(Unread::OverBudget { .. }) => {
                (Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE)
            }
            Self::Unread(Unread::Broken(_)) | Self::Refused(_) | Self::Data(_) => {
                (Outcome::Refused, StatusCode::BAD_REQUEST)
            }
            Self::Sender(why) => why.outcome(),
            Self::Replay(why) => why.outcome(),
            Self::Rule(_) => (Outcome::Misuse, StatusCode::INTERNAL_SERVER_ERROR),
            Self::Stale { why, .. } if !matches!(**why, Stale::Incomparable { .. }) => {
                (Outcome::Stale, StatusCode::NO_CONTENT)
            }
            Self::Unkeyed(_) | Self::InvalidVersion { .. } | Self::RedrivenVersion | Self::Stale { .. } => {
                (Outcome::Unkeyed, StatusCode::UNPROCESSABLE_ENTITY)
            }
            Self::Run(error) => return outcome_of(error),
            Self::Conflict | Self::NotKept | Self::Unowned(_) => (Outcome::Conflict, StatusCode::CONFLICT),
            Self::Unwanted { .. } => (Outcome::Skipped, StatusCode::NO_CONTENT),
            Self::TaskUnavailable(_) | Self::ServiceDown | Self::NotDeferred(_) | Self::NotReady => {
                (Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE)
            }
            Self::Wake(WakeRefusal::NoTimers) => (Outcome::Refused, StatusCode::FORBIDDEN),
            Self::Wake(WakeRefusal::Unknown) => (Outcome::Unauthorized, StatusCode::UNAUTHORIZED),
        };
        Verdict::new(outcome, status)
    }
}

/// A rule found no key, entity or version in the message; `what` says which. Nothing was claimed, and the response is 422.
#[derive(Debug, thiserror::Error)]
#[error("the message has no {what}: {hint}")]
pub(super) struct Unkeyed {
    what: &'static str,
    hint: String,
    /// Whether the missing part is the event's id or time, which its sender gives it.
    is_unidentified: bool,
}

impl Unkeyed {
    /// A longer text wouldn't fit into the records of its event, so its failure could not be listed.
    pub(super) fn check_length(what: &'static str, text: &str) -> Result<(), Self> {
        if text.len() <= 256 * 1024 {
            return Ok(());
        }
        let hint =
            format!("its rule finds {} bytes, and the limit is 256 KiB. Use an id instead", text.len());
        Err(Self { what, hint, is_unidentified: false })
    }

    pub(super) fn if_unidentified(self, hint: String) -> Self {
        if self.is_unidentified { Self { hint, ..self } } else { self }
    }

    pub(super) fn new(delivery: &Delivery, what: &'static str, rule: &KeyRule) -> Self {
        let rule = rule.missing_part(delivery);
        let data = delivery.glance().unwrap_or_default();
        let hint = match delivery.shape() {
            _ if is_gzip(&data) => format!("{} finds nothing, and {GZIP}", rule.shown()),
            _ if !rule.fields().is_empty() => {
                let cause = match delivery.attribute(EVENT_ID) {
                    Some(_) => {
                        "an enqueued event has left its request behind, so use `enqueue_with_attributes`"
                    }
                    None => "the value is absent, blank, not UTF-8, or given twice with different contents",
                };
                format!("{} finds nothing: {cause}", rule.shown())
            }
            _ if rule.period().is_some() => format!(
                "{} finds neither a schedule time of Cloud Scheduler nor the time at which it was first published",
                rule.shown()
            ),
            Shape::Bare if rule.is_message_id() => match legacy_event_id(&data) {
                Some(id) => format!("this is an event of a first-generation Cloud Function: set the key to {id}"),
                None => "the push is unwrapped and has no metadata. Set `write_metadata` on the subscription, or try \
                    the service with `pushonce push`"
                    .to_owned(),
            },
            Shape::Event if rule.is_message_id() => {
                "the header or member that has the id of this sender's events is absent or blank".to_owned()
            }
            shape => {
                let names = delivery.with_event_attributes().as_ref().unwrap_or(delivery).names();
                let hidden = match shape {
                    Shape::Unwrapped => {
                        ". An unwrapped push hides attributes with the name of an HTTP header"
                    }
                    Shape::Bare => {
                        ". Without `write_metadata` on its subscription, an unwrapped push has no attributes"
                    }
                    _ => "",
                };
                format!("{} finds no text or number. It has {names}{hidden}", rule.shown())
            }
        };
        Self { what, hint, is_unidentified: rule.is_message_id() || rule.period().is_some() }
    }
}

/// If `data` is an event of a first-generation Cloud Function, returns the JSON pointer to its id.
fn legacy_event_id(data: &[u8]) -> Option<&'static str> {
    let has = |text: &str| pointer::parse(text).is_ok_and(|path| pointer::find(data, &path).is_some());
    ["/context/eventId", "/eventId"]
        .into_iter()
        .find(|id| has(id) && has(&id.replace("eventId", "eventType")))
}

/// The request comes from a known caller or tenant, but its key has an existing record that names no owner. Sharing that
/// record could expose or skip someone else's work. This error is logged, but not sent to the caller.
#[derive(Debug, thiserror::Error)]
#[error(
    "the record of `{0}` names no caller or tenant, so it may be another's: look at it with `pushonce show`. \
     It blocks this key until its ttl is over, or until `pushonce reset --drop-steps` drops its result or steps"
)]
pub(super) struct UnownedKey(pub(super) Key);

#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayRefusal {
    #[error(
        "this route doesn't accept replays: remove `.deny_replay()` from its layer, or `allow-replay = false` in the proxy. \
         Without a deploy, use `pushonce reset` on the key, and send the event again"
    )]
    NotAllowed,
    #[error("too many replays have an invalid grant")]
    RateLimited,
    #[error(
        "the replay's grant is unknown, used or expired: do the CLI and the service use the same store and release?"
    )]
    InvalidGrant,
    #[error("the dead letter belongs to another route: if only its path has changed, use --path")]
    OtherRoute,
    #[error("its dead letter was discarded or redriven")]
    Closed,
    #[error("{HISTORY_GONE}")]
    HistoryGone,
    #[error("{LOST}")]
    Lost,
    #[error("held back: {}", crate::inbox::change::receive::origin::Hazard::PastTtl)]
    PastTtl,
}

impl ReplayRefusal {
    fn outcome(&self) -> (Outcome, StatusCode) {
        match self {
            Self::NotAllowed | Self::OtherRoute => (Outcome::Refused, StatusCode::FORBIDDEN),
            Self::RateLimited => (Outcome::Unavailable, StatusCode::TOO_MANY_REQUESTS),
            Self::InvalidGrant => (Outcome::Unauthorized, StatusCode::UNAUTHORIZED),
            Self::Closed | Self::HistoryGone | Self::Lost | Self::PastTtl => {
                (Outcome::Conflict, StatusCode::CONFLICT)
            }
        }
    }
}
