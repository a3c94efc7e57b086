//! How far an event's work has come, judged by its key's record and its stored request.

use super::rerun::{Rerun, gets_own_key, needs_operator, rerun};
use super::status::EventStatus::{self, Cancelled, DeadLettered, Discarded, Done, Failing, Incomplete, Lost};
use super::status::EventStatus::{Running, Stale, Stuck, Waiting};
use crate::document::time;
use crate::inbox::storage::progress::{ClosedAs, Closure};
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::inbox::storage::wait::{Wait, WaitReason};
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Status, is_started};
use pushonce_core::store::Stored;
use pushonce_core::store::record::{Progress, RunMode, State};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Assessment<'a> {
    /// A cancelled event counts as `Done` here, and a stale one has the status of its own work. [`status`] tells them apart.
    pub(crate) status: EventStatus,
    pub(crate) rerun: Rerun,
    /// What the event is waiting for. `None` if it has no wait, or is running, overdue or closed.
    pub(crate) wait: Option<&'a Wait>,
}

/// Assesses the event. Without a stored request, assesses the key's last run.
pub(crate) fn assess<'a>(key: Option<&Stored>, request: Option<&'a RequestRecord>) -> Assessment<'a> {
    request.map_or_else(|| assess_key(key), |request| assess_event(key, request))
}

fn assess_event<'a>(key: Option<&Stored>, request: &'a RequestRecord) -> Assessment<'a> {
    let rerun = if gets_own_key(key, request) { Rerun::Fresh } else { rerun(key, request) };
    let own = key.filter(|_| matches!(rerun, Rerun::Resume | Rerun::Held { .. }));
    // A key normally stays parked only until a deadline. If the event's wake is merely queued behind older wakes, ignore the
    // deadline, so that the event isn't reported as stuck.
    let parked = own.and_then(|own| if request.is_in_backlog { own.record.parked() } else { own.parked() });
    let (is_parked, mut pending) = (parked.is_some(), None);
    let is_own_run = |own: &Stored| {
        own.record.state == State::Claimed
            && KeyHistory::of(&own.record).is_claimed_by(request.name().as_deref())
    };
    // A sleep writes its wait to the request, creates the timer, and then parks the key. After a crash in between, there may
    // be a wait but no timer, so trust the wait only if the key is parked. Some waits, such as that of a deferred event,
    // never park the key. Trust those until the event runs or fails.
    let wait = request.meta.wait.as_deref().filter(|wait| {
        let is_unrun = !wait.reason.parks() && request.meta.error.is_none() && !own.is_some_and(is_own_run);
        (request.now_us() < wait.overdue_us || request.is_in_backlog)
            && (is_parked || is_unrun)
            && request.key.is_some()
    });
    let status = match (rerun, own.map(Status::of)) {
        (Rerun::Done, _) => Done,
        _ if !request.is_open() => Discarded,
        (Rerun::Lost, _) if request.source != Source::Incomplete => Lost,
        _ if request.source == Source::Incomplete || own.is_some_and(|own| own.record.is_incomplete()) => {
            Incomplete
        }
        _ if request.is_given_up() || own.is_some_and(|own| own.record.is_rejected()) => DeadLettered,
        _ if wait.is_some() => {
            pending = wait;
            let has_failed = wait.is_some_and(|wait| wait.reason == WaitReason::Backoff);
            if has_failed { Failing } else { Waiting }
        }
        // It has failed, and a later event with its key now waits. That event's success will close this one too.
        _ if parked.is_some_and(|parked| parked.waiter != request.waiter())
            && request.meta.wait.is_none()
            && request.meta.error.is_some() =>
        {
            Failing
        }
        _ if is_parked && request.busy_for().is_none() => Stuck,
        (_, Some(Status::Lapsed)) => Stuck,
        _ if own.is_some_and(|own| own.record.runs > 0) => Failing,
        (Rerun::Held { .. }, _) => Running,
        _ if request.meta.error.is_some() => Failing,
        _ if request.busy_for().is_some() => Running,
        _ if request.key.is_none() && request.has_run() => Failing,
        _ => Stuck,
    };
    let rerun = match request.busy_for() {
        Some(left) if request.key.is_none() && key.is_none() => Rerun::Held { left },
        _ => rerun,
    };
    Assessment { status, rerun, wait: pending }
}

fn assess_key(key: Option<&Stored>) -> Assessment<'static> {
    let Some(stored @ Stored { record, .. }) = key else {
        return Assessment { status: Discarded, rerun: Rerun::Gone, wait: None };
    };
    let (status, rerun) = match Status::of(stored) {
        _ if record.is_incomplete() => {
            (Incomplete, if record.is_rejected() { Rerun::Resume } else { Rerun::Done })
        }
        _ if record.is_rejected() => (DeadLettered, Rerun::Resume),
        Status::Held { left } if record.parked().is_some() => (Waiting, Rerun::Held { left }),
        Status::Held { left } if record.runs == 0 => (Running, Rerun::Held { left }),
        Status::Held { left } => (Failing, Rerun::Held { left }),
        Status::Started { .. } | Status::Expired if is_started(record) => (Lost, Rerun::Lost),
        Status::Lapsed => (Stuck, Rerun::Resume),
        Status::Released if record.runs > 0 => (Failing, Rerun::Resume),
        Status::Released => (Discarded, Rerun::Resume),
        _ => return Assessment { status: Done, rerun: Rerun::Done, wait: None },
    };
    // A failure counts as closed once the TTL has ended or the key was reset. A reset leaves the record without a holder.
    let is_closed = stored.is_past_ttl() || record.holder.is_none();
    Assessment { status: if is_closed { Discarded } else { status }, rerun, wait: None }
}

/// The status that an operator sees. Without a stored request, this is the status of the key's last run. A run has no status if it
/// left the rest of its work to a follow-up message, or if it failed and the key's TTL has since ended.
pub(crate) fn status(key: Option<&Stored>, request: Option<&RequestRecord>) -> Option<EventStatus> {
    let is_cancelled = key.is_some_and(|key| key.record.is_cancelled());
    if let Some(request) = request
        && let Some(closure) = request.closure()
    {
        return Some(match request.closed_as {
            _ if key.is_some_and(|key| has_succeeded_since(key, request)) => Done,
            Some(ClosedAs::Stale) => Stale,
            Some(ClosedAs::Cancelled) if !is_cancelled && is_reset_since(key, request) => Discarded,
            Some(ClosedAs::Cancelled) => Cancelled,
            _ if closure != Closure::Done => Discarded,
            _ if is_cancelled => Cancelled,
            _ => Done,
        });
    }
    let is_bare_mutex = request.is_none() && key.is_some_and(|key| key.record.mode == RunMode::Mutex);
    Some(match assess(key, request).status {
        Failing | Discarded if is_replaced(key, request) => Stale,
        Waiting if request.is_some_and(|own| own.is_overtaken && own.is_replaceable()) => Stale,
        Stuck if request.is_some_and(|own| needs_no_run(key, own)) => Stale,
        Done if is_cancelled => Cancelled,
        Discarded if is_bare_mutex => Done,
        Discarded if request.is_none() => return key.and_then(status_of_free_key),
        status => status,
    })
}

/// Whether its key was reset after the event was closed, so that a copy runs again.
pub(crate) fn is_reset_since(key: Option<&Stored>, tombstone: &StoredRequest) -> bool {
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
    (key.record.holder.is_none() && !key.is_past_ttl()).then_some(Discarded)
}

/// Whether a late copy is acked without a run after the event's discard, until a reset of its key. If the sender was still
/// retrying the event, its next retry must run despite the discard.
pub(crate) fn discard_is_final(key: Option<&Stored>, request: &RequestRecord) -> bool {
    // No route looks for the dead letter of a topic.
    if !request.is_in(Space::Requests) {
        return false;
    }
    if !request.is_open() {
        return request.is_discarded() && !is_reset_since(key, request);
    }
    let is_acked = request.meta.wait.is_some()
        || matches!(assess(key, Some(request)).status, DeadLettered | Lost | Incomplete);
    is_acked || key.is_some_and(|key| needs_operator(key, request, request.now_us()))
}

/// Whether the request has data that no run needs any more: its event is done, closed, or replaced while it waits.
pub(crate) fn is_leftover(key: Option<&Stored>, request: &RequestRecord) -> bool {
    match assess(key, Some(request)).status {
        _ if request.is_tombstone() => !request.erasing.is_empty(),
        Done => request.is_deleted_when_done(),
        // Only a delivery can end a task.
        Waiting => request.is_overtaken && !request.version.as_ref().is_some_and(|version| version.has_task),
        _ => false,
    }
}
