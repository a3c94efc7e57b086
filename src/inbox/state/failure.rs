//! Fills in the row of an event that needs attention: its error, its step, and what a replay would meet.

use super::assess::Assessment;
use super::rerun::{Rerun, can_correct, other_work};
use super::row::EventRow;
use super::status::EventStatus;
use crate::document::time;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::request::Source;
use crate::inbox::storage::wait::WaitReason;
use pushonce_core::__private::{KeyHistory, OtherWork, Parked};
use pushonce_core::lease::{AttemptOutcome, Status};
use pushonce_core::store::Stored;

const OVERDUE: &str = "its timer is overdue or missing: check the queue and the route, then replay it";
const STALE: &str = "stale: a newer event of its entity has begun, so discard it";

pub(super) fn describe_failure(
    mut row: EventRow,
    assessed: Assessment<'_>,
    stored: Option<&Stored>,
    event: Option<&RequestRecord>,
) -> EventRow {
    let failed_as = assessed.status;
    (row.failed_as, row.wait) =
        (Some(failed_as), assessed.wait.map(|wait| (WaitReason::Backoff, time(wait.due_us))));
    if let Some(event) = event {
        let other = other_work(stored, event);
        (row.is_of_other_route, row.is_other_event) =
            (other == Some(OtherWork::Route), other == Some(OtherWork::Event));
        row.needs_from_start = matches!(assessed.rerun, Rerun::Gone | Rerun::Superseded);
        row.can_correct = can_correct(stored, event);
        row.is_corrected = stored.is_some_and(|key| event.identity.is_corrected_in(&key.record));
        (row.is_overtaken, row.lacks_key) = (event.is_overtaken, event.lacks_key());
        row.request = Some(Box::new(event.request.clone().without_data().without_progress()));
    }
    // From here on, the key's record counts only if it has this event's runs.
    let stored = stored.filter(|_| !matches!(assessed.rerun, Rerun::Fresh | Rerun::Superseded));
    let (record, status) = (stored.map(|stored| &stored.record), stored.map(Status::of));
    let is_parked = record.is_some_and(|record| record.parked().is_some());
    // A parked key's record looks claimed, but the key only waits for a timer. No run holds it, so treat it as released.
    let status = status.map(|status| if is_parked { Status::Released } else { status });
    let is_open = matches!(status, Some(Status::Held { .. } | Status::Lapsed));
    let has_uncounted_run = is_open || matches!(failed_as, EventStatus::Lost | EventStatus::Incomplete);
    row.runs = record.map_or(0, |key| key.runs + u32::from(has_uncounted_run || key.is_rejected()));
    // The error normally comes from the key's last attempt. But several events can share a key, and that attempt may
    // belong to a different event. In that case, show the error that is saved in this event's request.
    let own_error = event.and_then(|event| event.meta.error.clone());
    let claimed_by = record.and_then(|record| Some(KeyHistory::of(record).claimant()?.name.clone()));
    let is_of_another =
        own_error.is_some() && claimed_by.is_some() && claimed_by != event.and_then(|event| event.name());
    let last = record.and_then(|record| record.attempts().pop()).filter(|last| {
        last.outcome != AttemptOutcome::Succeeded
            && (status != Some(Status::Lapsed) || last.run == row.runs)
            && !is_of_another
    });
    let has_own_timer = |parked: Parked| event.is_none_or(|event| event.waiter() == parked.waiter);
    let has_waited = record.and_then(|record| record.parked()).is_some_and(has_own_timer)
        || event.is_some_and(|event| event.meta.wait.is_some());
    let is_overdue = failed_as == EventStatus::Stuck && has_waited && !is_open;
    let source = event.map(|event| event.source);
    let is_behind = own_error.is_none()
        && source == Some(Source::Duplicate)
        && event.is_some_and(|event| !event.has_run());
    let is_listed = matches!(failed_as, EventStatus::DeadLettered | EventStatus::Incomplete);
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
            format!("{}{after}{before}", describe_unknown(failed_as, status, outcome, source))
        });
    row.detail = match row.status {
        EventStatus::Stale if is_overdue => {
            format!("{STALE}. Its timer is overdue or missing: check the queue and the route")
        }
        EventStatus::Stale => format!("{STALE}. It had failed: {error}"),
        _ => error,
    };
    let received = event.map(|event| event.received_at);
    let first_attempt = record.and_then(|record| record.failing_since()).map(time);
    row.last_at =
        last.as_ref().map(|last| last.at).or(record.map(|record| record.written)).map(time).or(received);
    let is_from_route = event.is_some_and(RequestRecord::is_from_route);
    let arrival = received.filter(|_| is_from_route && failed_as != EventStatus::DeadLettered);
    row.since = arrival.or([first_attempt, received, row.last_at].into_iter().flatten().min());
    row.step = last.and_then(|last| last.step).filter(|_| !is_behind);
    row.is_running = matches!(assessed.rerun, Rerun::Held { .. }) && !is_parked;
    row
}

fn describe_unknown(
    failed_as: EventStatus,
    status: Option<Status>,
    outcome: Option<AttemptOutcome>,
    source: Option<Source>,
) -> &'static str {
    match (failed_as, outcome) {
        (_, Some(AttemptOutcome::TimedOut)) => "the handler reached its time limit",
        (_, Some(AttemptOutcome::Panicked)) => "the handler panicked",
        (_, Some(AttemptOutcome::Crashed)) => "the run crashed or was killed",
        _ if status == Some(Status::Lapsed) => "the run crashed or was killed",
        (EventStatus::Stuck, None) => "the request is stored, but has no finished run",
        _ if source == Some(Source::Attempts) => "Pub/Sub has used up its delivery attempts",
        _ => "no error is stored: see the log",
    }
}
