//! `EventStatus`: the status that an operator sees for an event or a key.

use std::fmt;

use super::state::{EventState, assess};
use super::storage::records::RequestRecord;
use super::storage::request::{ClosedAs, Closure, RequestState};
use crate::document::time;
use pushonce_core::__private::KeyHistory;
use pushonce_core::lease::Status;
use pushonce_core::store::Stored;
use pushonce_core::store::record::{Progress, Verb};

/// The status of an event or a key, as the CLI and the console show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum EventStatus {
    /// The event was acked, and runs again only after a replay or a redrive.
    DeadLettered,
    /// Its at-most-once run began, but recorded no success.
    Lost,
    /// It was acked as a success, although one of its steps had failed.
    Incomplete,
    /// The handler crashed, never started, or missed its scheduled time.
    Stuck,
    /// Its last run failed. Its sender or its timer may retry it.
    Failing,
    /// The event's first run is still in progress.
    Running,
    /// The event was acked, and a timer or a signal will run it.
    Waiting,
    /// Under [`newest`](crate::IdempotentLayer::newest), a newer event has replaced it.
    Stale,
    /// Its work has succeeded.
    Done,
    /// Its key was cancelled, so the rest of its work never runs.
    Cancelled,
    /// An operator has discarded or redriven it, or has reset its key.
    Discarded,
}

impl EventStatus {
    /// Every status, the most urgent first.
    pub const ALL: &[Self] = &[
        Self::DeadLettered,
        Self::Lost,
        Self::Incomplete,
        Self::Stuck,
        Self::Failing,
        Self::Running,
        Self::Waiting,
        Self::Stale,
        Self::Done,
        Self::Cancelled,
        Self::Discarded,
    ];

    /// Its name in the CLI, such as `dead-lettered`.
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadLettered => "dead-lettered",
            Self::Lost => "lost",
            Self::Incomplete => "incomplete",
            Self::Stuck => "stuck",
            Self::Failing => "failing",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Stale => "stale",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Discarded => "discarded",
        }
    }

    /// Whether it is a failure.
    pub fn needs_attention(self) -> bool {
        self <= Self::Failing
    }
}

impl fmt::Display for EventStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The status of the event. Without a stored request, this is the status of the key's last run. A run has no status if it
/// left the rest of its work to a follow-up message, or if it failed and the key's TTL has since ended.
pub(crate) fn status(key: Option<&Stored>, request: Option<&RequestRecord>) -> Option<EventStatus> {
    let is_cancelled = key.is_some_and(|key| key.record.is_cancelled());
    if let Some(request) = request
        && let RequestState::Closed(closure) = request.state()
    {
        return Some(match request.closed_as {
            _ if key.is_some_and(|key| has_succeeded_since(key, request)) => EventStatus::Done,
            Some(ClosedAs::Stale) => EventStatus::Stale,
            Some(ClosedAs::Cancelled) if !is_cancelled && is_reset_since(key, request) => {
                EventStatus::Discarded
            }
            Some(ClosedAs::Cancelled) => EventStatus::Cancelled,
            _ if closure != Closure::Done => EventStatus::Discarded,
            _ if is_cancelled => EventStatus::Cancelled,
            _ => EventStatus::Done,
        });
    }
    let is_bare_mutex = request.is_none() && key.is_some_and(|key| key.record.verb == Verb::Mutex);
    Some(match assess(key, request).state {
        EventState::Failing | EventState::Closed if is_replaced(key, request) => EventStatus::Stale,
        EventState::Waiting if request.is_some_and(|own| own.is_overtaken && own.is_replaceable()) => {
            EventStatus::Stale
        }
        EventState::Stuck if request.is_some_and(|own| needs_no_run(key, own)) => EventStatus::Stale,
        EventState::InProgress => EventStatus::Running,
        EventState::Waiting => EventStatus::Waiting,
        EventState::Failing => EventStatus::Failing,
        EventState::Stuck => EventStatus::Stuck,
        EventState::DeadLettered => EventStatus::DeadLettered,
        EventState::Lost => EventStatus::Lost,
        EventState::Incomplete => EventStatus::Incomplete,
        EventState::Done if is_cancelled => EventStatus::Cancelled,
        EventState::Done => EventStatus::Done,
        EventState::Closed if request.is_some() => EventStatus::Discarded,
        EventState::Closed if is_bare_mutex => EventStatus::Done,
        EventState::Closed => return key.and_then(status_of_free_key),
    })
}

/// Whether its key was reset after the event was closed, so that a copy runs again.
pub(super) fn is_reset_since(key: Option<&Stored>, tombstone: &RequestRecord) -> bool {
    let reset = key.and_then(|key| KeyHistory::of(&key.record).last_reset());
    reset.is_some_and(|reset| Some(time(reset)) >= tombstone.discarded_at)
}

/// Whether a discarded event was redelivered after a reset of its key, and succeeded. Its tombstone may still exist then.
fn has_succeeded_since(key: &Stored, tombstone: &RequestRecord) -> bool {
    key.record.receipt.as_ref().is_some_and(|receipt| {
        receipt.progress == Progress::Finished
            && receipt.message.is_some()
            && receipt.message.as_deref() == tombstone.source_message_id.as_deref()
            && tombstone.discarded_at < Some(time(receipt.at))
    })
}

/// Whether a newer event has made this event stale. If this event has already finished a step, it is stale only under
/// `supersede`. Otherwise its next run turns it into a dead letter, so it must still be listed as a failure.
fn is_replaced(key: Option<&Stored>, request: Option<&RequestRecord>) -> bool {
    let Some(request) = request else { return key.is_some_and(|key| key.record.is_stale()) };
    request.is_overtaken && (request.is_replaceable() || key.is_none_or(|key| !key.record.has_effects()))
}

/// Whether `supersede` has replaced a stuck event, so that a discard is enough. It is not enough for a task, which only a run
/// completes, or after a crash, whose next run warns that the handler may have continued.
fn needs_no_run(key: Option<&Stored>, request: &RequestRecord) -> bool {
    let has_crashed =
        key.is_some_and(|key| Status::of(key) == Status::Lapsed && key.record.parked().is_none());
    let has_task = request.version.as_ref().is_some_and(|version| version.has_task);
    request.is_overtaken && request.is_replaceable() && !has_task && !has_crashed
}

/// The status of a released key. A record without a holder was released by a reset or a discard, and not by a run.
fn status_of_free_key(key: &Stored) -> Option<EventStatus> {
    (key.record.holder.is_none() && !key.is_past_ttl()).then_some(EventStatus::Discarded)
}
