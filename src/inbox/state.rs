//! The state of an event, as a pure function of its key's record and its stored request.

use std::time::Duration;

use super::storage::letter::Source;
use super::storage::records::RequestRecord;
use super::storage::request::{Binding, StoredRequest};
use super::storage::wait::{Wait, WaitReason};
use pushonce_core::__private::{KeyHistory, OtherWork, Subject, has_payload_value, short_digest};
use pushonce_core::lease::{Status, is_started};
use pushonce_core::store::Stored;
use pushonce_core::store::record::{Record, State, Verb};

/// How the reason of a skipped event begins, if another event on its route has used its key. It must never change.
pub(crate) const OTHER_EVENT: &str = "acked without a run, because another event has used its key";

/// An event's state, which decides whether it may run again. For the status that the CLI shows, use
/// [`EventStatus`](super::EventStatus) instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum EventState {
    /// The event's first run is still in progress.
    InProgress,
    /// Its last run failed, or its delivery was rejected before the handler ran. Its sender may retry.
    Failing,
    /// The handler crashed, never started, or missed its scheduled time.
    Stuck,
    /// The event was acked, and runs again only after a replay or a redrive.
    DeadLettered,
    /// An at-most-once run of its key began, but recorded no success.
    Lost,
    /// The event's key has succeeded, and the event arrived within the period that this success deduplicates.
    Done,
    /// An operator has discarded or redriven the event. A failed event that has no stored request is also closed once its
    /// key is reset or the key's TTL ends.
    Closed,
    /// It was acked as a success, although one of its steps had failed or was dropped.
    Incomplete,
    /// The event was acked, and a timer will run it.
    Waiting,
}

impl EventState {
    /// Its name in the CLI, such as `dead-lettered`.
    pub fn name(self) -> &'static str {
        match self {
            Self::InProgress => "in-progress",
            Self::Failing => "failing",
            Self::Stuck => "stuck",
            Self::DeadLettered => "dead-lettered",
            Self::Lost => "lost",
            Self::Done => "done",
            Self::Closed => "closed",
            Self::Incomplete => "incomplete",
            Self::Waiting => "waiting",
        }
    }

    /// Whether it is listed as a failure.
    pub fn needs_attention(self) -> bool {
        matches!(self, Self::Failing | Self::Stuck | Self::DeadLettered | Self::Lost | Self::Incomplete)
    }
}

/// What would happen if the event ran again under a given key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rerun {
    /// The event has never run under this key.
    Fresh,
    /// The key still records the event's earlier runs and steps, so the next run resumes after them.
    Resume,
    Held {
        left: Duration,
    },
    /// The key is at-most-once and a run has already begun, so the event must not run again.
    Lost,
    /// The event has run, but its key's record has expired or was deleted.
    Gone,
    /// Later work has reused the key, so the key's record holds none of this event's steps.
    Superseded,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Assessment {
    pub(crate) state: EventState,
    pub(crate) rerun: Rerun,
}

/// Returns the state of the event. Without a stored request, returns the state of the key's last run.
pub(crate) fn assess(key: Option<&Stored>, request: Option<&RequestRecord>) -> Assessment {
    request.map_or_else(|| assess_key(key), |request| assess_event(key, request).0)
}

/// What the event is waiting for. `None` if it has no wait, or is running, overdue or closed.
pub(crate) fn pending_wait<'a>(key: Option<&Stored>, request: &'a RequestRecord) -> Option<&'a Wait> {
    assess_event(key, request).1
}

fn assess_event<'a>(key: Option<&Stored>, request: &'a RequestRecord) -> (Assessment, Option<&'a Wait>) {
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
    let state = match (rerun, own.map(Status::of)) {
        (Rerun::Done, _) => EventState::Done,
        _ if !request.is_open() => EventState::Closed,
        (Rerun::Lost, _) if request.source != Source::Incomplete => EventState::Lost,
        _ if request.source == Source::Incomplete || own.is_some_and(|own| own.record.is_incomplete()) => {
            EventState::Incomplete
        }
        _ if request.is_given_up() || own.is_some_and(|own| own.record.is_rejected()) => {
            EventState::DeadLettered
        }
        _ if wait.is_some() => {
            pending = wait;
            let has_failed = wait.is_some_and(|wait| wait.reason == WaitReason::Backoff);
            if has_failed { EventState::Failing } else { EventState::Waiting }
        }
        // It has failed, and a later event with its key now waits. That event's success will close this one too.
        _ if parked.is_some_and(|parked| parked.waiter != request.waiter())
            && request.meta.wait.is_none()
            && request.meta.error.is_some() =>
        {
            EventState::Failing
        }
        _ if is_parked && request.busy_for().is_none() => EventState::Stuck,
        (_, Some(Status::Lapsed)) => EventState::Stuck,
        _ if own.is_some_and(|own| own.record.runs > 0) => EventState::Failing,
        (Rerun::Held { .. }, _) => EventState::InProgress,
        _ if request.meta.error.is_some() => EventState::Failing,
        _ if request.busy_for().is_some() => EventState::InProgress,
        _ if request.key.is_none() && request.has_run() => EventState::Failing,
        _ => EventState::Stuck,
    };
    let rerun = match request.busy_for() {
        Some(left) if request.key.is_none() && key.is_none() => Rerun::Held { left },
        _ => rerun,
    };
    (Assessment { state, rerun }, pending)
}

/// What would happen if the event ran again under `key`. After a change to the route's key rule, `key` may be new to it.
pub(crate) fn rerun(key: Option<&Stored>, request: &StoredRequest) -> Rerun {
    // This event was skipped because other work had used its key. The event may really be a duplicate of that work, so it
    // runs only if an operator passes `--from-start`.
    if request.is_skipped && !request.has_run() && request.binding() != Binding::Restart {
        return match key {
            Some(key) if has_succeeded_itself(key, request) => Rerun::Done,
            Some(key) if is_copy_of(key, request) && key.is_in_use() && !key.has_succeeded() => {
                unfinished(key)
            }
            Some(_) => Rerun::Superseded,
            None => Rerun::Gone,
        };
    }
    let Some(stored @ Stored { record, .. }) = key else {
        return if !request.has_run() || request.key.is_none() { Rerun::Fresh } else { Rerun::Gone };
    };
    if request.identity.conflict_with(stored).is_some() && !has_succeeded_before(record, request) {
        return Rerun::Superseded;
    }
    // Pub/Sub doesn't deliver a message again after forwarding it, and a replay deletes it. So this may be a twin's success.
    if request.may_be_twins_success(stored) {
        return Rerun::Superseded;
    }
    let (history, name) = (KeyHistory::of(record), request.name());
    let payloads = payload_digests(record, request);
    let subject = Subject {
        name: name.as_deref(),
        // A redrive publishes a new message, and the key records that message's request id. This request's id can't match.
        id: request.redriven.is_none().then_some(&request.id),
        payloads: request.needs_own_payload().then_some(&payloads),
        canonical: request.by_value.as_ref().map(|value| value.digest.as_str()),
    };
    let Some(arrival) = request.arrivals().into_iter().find(|arrival| !history.covers(&subject, *arrival))
    else {
        // The key has succeeded. But if it did so on a different URL path, this event's handler may never have run.
        let is_skipped = (request.is_pending() || request.is_skipped)
            && stored.has_succeeded()
            && record.is_done_by_other_route(request.route);
        return if is_skipped { Rerun::Superseded } else { Rerun::Done };
    };
    let rejected = record
        .receipt
        .as_ref()
        .filter(|_| record.is_rejected())
        .and_then(|receipt| receipt.message.as_deref());
    let is_own = name.is_some_and(|name| history.is_work_of(&name))
        || (rejected.is_some() && rejected == request.source_message_id.as_deref());
    let has_other_steps = !record.data.is_empty()
        && request.meta.checked_digest.is_some()
        && record.digest.is_some_and(|steps| !payloads.contains(&short_digest(&steps)));
    let is_finished = record.state == State::Done && !record.is_rejected() && !is_started(record);
    match () {
        () if !is_own && history.began_after(arrival) => Rerun::Superseded,
        () if stored.is_past_ttl() && (is_finished || (!is_own && arrival >= record.window_end())) => {
            Rerun::Fresh
        }
        () if is_finished || (has_other_steps && !is_own) => Rerun::Superseded,
        () => unfinished(stored),
    }
}

/// What would happen to the event whose unfinished work is under `key`.
fn unfinished(key @ Stored { record, .. }: &Stored) -> Rerun {
    match Status::of(key) {
        Status::Held { left } => Rerun::Held { left },
        Status::Started { .. } | Status::Expired if is_started(record) => Rerun::Lost,
        _ if record.is_incomplete() && record.verb == Verb::AtMostOnce => Rerun::Lost,
        _ => Rerun::Resume,
    }
}

/// Whether a skipped event or a copy of it has succeeded, which can happen once its key is reset or its TTL has ended.
fn has_succeeded_itself(key: &Stored, request: &StoredRequest) -> bool {
    let is_redelivery = || {
        key.record
            .receipt
            .as_ref()
            .is_some_and(|done| done.message.as_deref() == request.source_message_id.as_deref())
            && request.name().is_some_and(|name| KeyHistory::of(&key.record).has_run(&name))
    };
    key.has_succeeded()
        && !key.record.is_done_by_other_route(request.route)
        && request.identity.separate_from(&key.record).is_none()
        && (is_redelivery() || is_copy_of(key, request))
}

/// Whether the key's work is an event with the same content, on the same route.
fn is_copy_of(key: &Stored, request: &StoredRequest) -> bool {
    request.identity.has_content_of(&key.record) == Some(true)
        && request.route.is_none_or(|route| key.record.is_of_route(route))
        && request.version.is_none()
}

/// Whether the event's own success has ended before the key's current work began.
fn has_succeeded_before(key: &Record, request: &StoredRequest) -> bool {
    let history = KeyHistory::of(key);
    request.name().is_some_and(|name| history.has_succeeded_before(&name, key))
}

/// Whether the request was stored before its delivery saw other work under the key. Its next run moves to a key of its own.
fn gets_own_key(key: Option<&Stored>, request: &StoredRequest) -> bool {
    !request.has_run()
        && !request.is_skipped
        && request.binding() == Binding::Named
        && key.is_some_and(|key| request.identity.separate_from(&key.record).is_some())
}

/// Why the event can't resume after the steps under its key, if other work has that key.
pub(crate) fn other_work(key: Option<&Stored>, request: &StoredRequest) -> Option<OtherWork> {
    if gets_own_key(key, request) || !matches!(rerun(key, request), Rerun::Gone | Rerun::Superseded) {
        return None;
    }
    let is_listed_for_content =
        request.reason.as_deref().is_some_and(|reason| reason.starts_with(OTHER_EVENT));
    match key.filter(|_| !request.has_run()).and_then(|key| request.identity.conflict_with(key)) {
        _ if request.is_skipped && is_listed_for_content => Some(OtherWork::Event),
        _ if request.is_skipped => Some(OtherWork::Route),
        _ if key
            .is_some_and(|key| key.has_succeeded() && key.record.is_done_by_other_route(request.route)) =>
        {
            Some(OtherWork::Route)
        }
        Some(OtherWork::Route) => Some(OtherWork::Route),
        conflict => conflict.map(|_| OtherWork::Event),
    }
}

/// Whether the event can take the place of the unfinished event under its key.
pub(crate) fn can_correct(key: Option<&Stored>, request: &StoredRequest) -> bool {
    other_work(key, request) == Some(OtherWork::Event)
        && key.is_some_and(|key| key.record.state != State::Done || key.record.is_rejected())
}

/// The short digests that identify this request's payload. The first is the digest of its exact bytes. The digest in the
/// key's record is added if the key's payload has the same value, such as the same JSON with different whitespace.
fn payload_digests(key: &Record, request: &StoredRequest) -> Vec<String> {
    let is_equal = || request.by_value.as_ref().is_some_and(|value| has_payload_value(key, &value.digest));
    let equal = key.digest.as_ref().filter(|_| is_equal()).map(short_digest);
    request.meta.checked_digest.iter().cloned().chain(equal).collect()
}

/// Whether a late redelivery is unsafe to run without an operator's decision. It would repeat side effects if later work has
/// replaced the event's recorded steps, or if an at-most-once run has already begun.
pub(crate) fn needs_operator(key: &Stored, request: &StoredRequest, arrival: u64) -> bool {
    let since = request.arrivals()[0];
    // A request to a different URL path has completed the key. That dropped this event's steps, so a run would repeat them.
    if request.is_pending()
        && request.has_run()
        && key.has_succeeded()
        && key.record.is_done_by_other_route(request.route)
    {
        return true;
    }
    // Only an event with an id from its sender is held back. Without one, this may be new work with the same payload.
    request.source_message_id.is_some()
        && Duration::from_micros(arrival.saturating_sub(since)) >= key.record.ttl
        && match rerun(Some(key), request) {
            Rerun::Superseded => KeyHistory::of(&key.record).began_after(since),
            rerun => rerun == Rerun::Lost,
        }
}

fn assess_key(key: Option<&Stored>) -> Assessment {
    let Some(stored @ Stored { record, .. }) = key else {
        return Assessment { state: EventState::Closed, rerun: Rerun::Gone };
    };
    let (state, rerun) = match Status::of(stored) {
        _ if record.is_incomplete() => {
            (EventState::Incomplete, if record.is_rejected() { Rerun::Resume } else { Rerun::Done })
        }
        _ if record.is_rejected() => (EventState::DeadLettered, Rerun::Resume),
        Status::Held { left } if record.parked().is_some() => (EventState::Waiting, Rerun::Held { left }),
        Status::Held { left } if record.runs == 0 => (EventState::InProgress, Rerun::Held { left }),
        Status::Held { left } => (EventState::Failing, Rerun::Held { left }),
        Status::Started { .. } | Status::Expired if is_started(record) => (EventState::Lost, Rerun::Lost),
        Status::Lapsed => (EventState::Stuck, Rerun::Resume),
        Status::Released if record.runs > 0 => (EventState::Failing, Rerun::Resume),
        Status::Released => (EventState::Closed, Rerun::Resume),
        _ => return Assessment { state: EventState::Done, rerun: Rerun::Done },
    };
    // A failure counts as closed once the TTL has ended or the key was reset. A reset leaves the record without a holder.
    let is_closed = stored.is_past_ttl() || record.holder.is_none();
    Assessment { state: if is_closed { EventState::Closed } else { state }, rerun }
}
