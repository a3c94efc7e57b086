//! `OpenFailure`: an event that needs attention, and why.

use chrono::{DateTime, Utc};

use super::close::discard_is_final;
use super::state::{EventState, Rerun, assess, can_correct, other_work, pending_wait};
use super::status::{EventStatus, status};
use super::storage::letter::{DeadLetterEntry, Source};
use super::storage::records::RequestRecord;
use super::storage::request::StoredRequest;
use crate::document::time;
use pushonce_core::__private::{KeyHistory, OtherWork, Parked};
use pushonce_core::key::Key;
use pushonce_core::lease::{AttemptOutcome, Status};
use pushonce_core::store::Stored;

const OVERDUE: &str = "its timer is overdue or missing: check the queue and the route, then replay it";
const STALE: &str = "stale: a newer event of its entity has begun, so discard it";

/// An event that needs attention, or a failed key without a stored request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct OpenFailure {
    /// The event's status. It is either one that [needs attention](EventStatus::needs_attention), or
    /// [`Stale`](EventStatus::Stale) if the event failed and a newer event has since replaced it.
    pub status: EventStatus,
    /// Like [`status`](Self::status), but never `stale`. Prefer `status`.
    #[doc(hidden)]
    pub state: EventState,
    /// The event's key, if it has one.
    pub key: Option<Key>,
    /// The step that failed.
    pub step: Option<String>,
    /// The stored error message. If none was stored, this describes what is known about the failure.
    pub error: String,
    /// How many runs have begun under the event's key.
    pub runs: u32,
    /// When the event arrived or first failed.
    pub since: Option<DateTime<Utc>>,
    /// When the event last ran.
    pub last_at: Option<DateTime<Utc>>,
    /// When a timer will retry the event.
    pub retry_at: Option<DateTime<Utc>>,
    /// Whether a running handler currently holds the event's key.
    pub is_running: bool,
    /// Whether a replay must start over, because the key's record has expired or other work has since used the key.
    pub needs_from_start: bool,
    /// Whether a request to a different URL path has used this event's key. If so, this event may duplicate that request.
    #[doc(hidden)]
    pub is_of_other_route: bool,
    /// Whether an event with another type or other data has used this event's key.
    pub is_other_event: bool,
    /// Whether that event is unfinished, so that this one can [take its place](super::Replay::as_correction).
    pub can_correct: bool,
    /// Whether another event has taken this one's place, as its correction.
    pub is_corrected: bool,
    /// Whether a copy would be skipped after a discard.
    #[doc(hidden)]
    pub is_final: bool,
    /// Whether its route has refused it for the lack of a key.
    #[doc(hidden)]
    pub lacks_key: bool,
    /// Whether a newer event of its entity has begun, so that a replay is refused.
    #[doc(hidden)]
    pub is_overtaken: bool,
    /// The event's stored request or dead letter, without its payload.
    pub request: Option<DeadLetterEntry>,
}

impl OpenFailure {
    pub(super) fn request_id(&self) -> Option<&str> {
        self.request.as_ref().map(|request| &*request.id)
    }

    /// Describes the failure of an event or a key. Returns `None` if nothing needs attention.
    pub(super) fn of(
        key: Option<Key>,
        stored: Option<&Stored>,
        request: Option<&RequestRecord>,
    ) -> Option<Self> {
        let assessed = Some(assess(stored, request)).filter(|assessed| assessed.state.needs_attention())?;
        let (state, event) = (assessed.state, request.map(|request| &request.request));
        let event_status = status(stored, request)?;
        let retry_at =
            request.and_then(|request| pending_wait(stored, request)).map(|wait| time(wait.due_us));
        let other = event.and_then(|event| other_work(stored, event));
        let can_correct = event.is_some_and(|event| can_correct(stored, event));
        let is_corrected =
            event.zip(stored).is_some_and(|(event, key)| event.identity.is_corrected_in(&key.record));
        let is_final = request.is_some_and(|request| discard_is_final(stored, request));
        let stored = stored.filter(|_| !matches!(assessed.rerun, Rerun::Fresh | Rerun::Superseded));
        let (record, status) = (stored.map(|stored| &stored.record), stored.map(Status::of));
        let is_parked = record.is_some_and(|record| record.parked().is_some());
        // A parked key's record looks claimed, but the key only waits for a timer. No run holds it, so treat it as released.
        let status = status.map(|status| if is_parked { Status::Released } else { status });
        let is_open = matches!(status, Some(Status::Held { .. } | Status::Lapsed));
        let has_uncounted_run = is_open || matches!(state, EventState::Lost | EventState::Incomplete);
        let runs = record.map_or(0, |key| key.runs + u32::from(has_uncounted_run || key.is_rejected()));
        // The error normally comes from the key's last attempt. But several events can share a key, and that attempt may
        // belong to a different event. In that case, show the error that is saved in this event's request.
        let own_error = event.and_then(|event| event.meta.error.clone());
        let claimed_by = record.and_then(|record| Some(KeyHistory::of(record).claimant()?.name.clone()));
        let is_of_another =
            own_error.is_some() && claimed_by.is_some() && claimed_by != event.and_then(|event| event.name());
        let last = record.and_then(|record| record.attempts().pop()).filter(|last| {
            last.outcome != AttemptOutcome::Succeeded
                && (status != Some(Status::Lapsed) || last.run == runs)
                && !is_of_another
        });
        let has_own_timer = |parked: Parked| event.is_none_or(|event| event.waiter() == parked.waiter);
        let has_waited = record.and_then(|record| record.parked()).is_some_and(has_own_timer)
            || event.is_some_and(|event| event.meta.wait.is_some());
        let is_overdue = state == EventState::Stuck && has_waited && !is_open;
        let source = event.map(|event| event.source);
        let is_behind = own_error.is_none()
            && source == Some(Source::Duplicate)
            && event.is_some_and(|event| !event.has_run());
        let is_listed = matches!(state, EventState::DeadLettered | EventState::Incomplete);
        let outcome = last.as_ref().map(|last| last.outcome);
        let error = (is_overdue.then(|| OVERDUE.to_owned()))
            .or(last.as_ref().filter(|_| !is_behind).and_then(|last| last.error.clone()))
            .or(own_error.filter(|_| status != Some(Status::Lapsed)))
            .or(event.filter(|_| is_listed).and_then(|event| event.reason.clone()))
            .unwrap_or_else(|| {
                let is_crash = status == Some(Status::Lapsed) || outcome == Some(AttemptOutcome::Crashed);
                let step = record.filter(|_| is_crash).and_then(|record| record.last_finished_step());
                let after = step.map(|step| format!(" after the step `{step}`")).unwrap_or_default();
                let earlier = record
                    .filter(|_| is_crash)
                    .and_then(|key| key.attempts().into_iter().rev().find_map(|it| it.error));
                let before = earlier.map(|error| format!(". Before that: {error}")).unwrap_or_default();
                format!("{}{after}{before}", describe_unknown(state, status, outcome, source))
            });
        let error = match event_status {
            EventStatus::Stale if is_overdue => {
                format!("{STALE}. Its timer is overdue or missing: check the queue and the route")
            }
            EventStatus::Stale => format!("{STALE}. It had failed: {error}"),
            _ => error,
        };
        let received = event.map(|event| event.received_at);
        let first_attempt = record.and_then(|record| record.failing_since()).map(time);
        let last_at =
            last.as_ref().map(|last| last.at).or(record.map(|record| record.written)).map(time).or(received);
        let is_from_route = request.is_some_and(RequestRecord::is_from_route);
        let arrival = received.filter(|_| is_from_route && state != EventState::DeadLettered);
        Some(Self {
            status: event_status,
            state,
            key,
            retry_at,
            step: last.and_then(|last| last.step).filter(|_| !is_behind),
            error,
            runs,
            since: arrival.or([first_attempt, received, last_at].into_iter().flatten().min()),
            last_at,
            is_running: matches!(assessed.rerun, Rerun::Held { .. }) && !is_parked,
            needs_from_start: event.is_some() && matches!(assessed.rerun, Rerun::Gone | Rerun::Superseded),
            is_of_other_route: other == Some(OtherWork::Route),
            is_other_event: other == Some(OtherWork::Event),
            can_correct,
            is_corrected,
            is_final,
            is_overtaken: request.is_some_and(|request| request.is_overtaken),
            lacks_key: event.is_some_and(StoredRequest::lacks_key),
            request: event.map(|event| event.letter.clone().without_data()),
        })
    }
}

fn describe_unknown(
    state: EventState,
    status: Option<Status>,
    outcome: Option<AttemptOutcome>,
    source: Option<Source>,
) -> &'static str {
    match (state, outcome) {
        (_, Some(AttemptOutcome::TimedOut)) => "the handler reached its time limit",
        (_, Some(AttemptOutcome::Panicked)) => "the handler panicked",
        (_, Some(AttemptOutcome::Crashed)) => "the run crashed or was killed",
        _ if status == Some(Status::Lapsed) => "the run crashed or was killed",
        (EventState::Stuck, None) => "the request is stored, but has no finished run",
        _ if source == Some(Source::Attempts) => "Pub/Sub has used up its delivery attempts",
        _ => "no error is stored: see the log",
    }
}
