//! Adds a run's attempt and retention to the writes that its claim makes anyway.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::{Attempt, AttemptLog, AttemptOutcome};
use super::holder::Holder;
use super::identity::Identity;
use super::machine::{ClaimRequest, Op, ReceiptFields, Stamp};
use super::status::Status;
use super::{Amend, Claim, Continued, First, Panicked, Parked, Rejected, RunError, TimedOut};
use crate::chain::chain;
use crate::history::{EventTag, KeyHistory, TrackedEvent};
use crate::key::hex;
use crate::outcome::Outcome;
use crate::steps::RunRecord;
use crate::store::record::{Ended, RunMode, State};
use crate::store::{Record, Stored, Version};

const MAX_STEP_BYTES: usize = 200;
const MAX_ERROR_BYTES: usize = 500;

/// What a layer wants recorded about a run.
#[derive(Debug, Clone)]
pub struct Tracking {
    pub trace_id: Option<[u8; 16]>,
    pub stores_errors: bool,
    pub is_replay: bool,
    pub retain: Retain,
    /// Needed only if the key may have stored requests.
    pub event: Option<Arc<TrackedEvent>>,
    pub identity: Identity,
    /// A hash of the request's path, unless its route shares keys on purpose.
    pub route: Option<u32>,
}

/// When a key starts to live as long as a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retain {
    OnRejection,
    /// From its claim until its success, because the event may be stored or forwarded after a panic, a timeout or a crash.
    UntilDone,
    OnClaim,
}

/// The attempt of a run that has begun.
#[derive(Debug, Clone)]
pub(crate) struct OpenAttempt {
    pub(crate) tracking: Tracking,
    /// In microseconds since the Unix epoch.
    pub(super) began: u64,
    pub(crate) failure: Option<Box<RunFailure>>,
    /// The id and the event of the request that the run stores, because it has failed.
    pub(super) request: Option<Box<(String, EventTag)>>,
    /// What the key waits for after the run.
    pub(crate) parked: Option<Box<Parked>>,
    /// Set once a run with steps has ended.
    pub(crate) steps: Option<Box<RunRecord>>,
    /// Whether the count of failed runs starts again.
    pub(super) forgets_failures: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct RunFailure {
    outcome: AttemptOutcome,
    step: Option<String>,
    error: String,
    message: Option<String>,
    marker: Option<Version>,
}

/// The cause of a handler's failure, as the layer has determined it.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    pub outcome: Outcome,
    pub step: Option<String>,
    pub error: String,
}

impl Tracking {
    /// Completes the record of a claim. `previous` is the record that it replaces, after whose steps it `resumes` even
    /// beyond their ttl.
    pub(super) fn amend_claim(
        &self,
        next: &mut Record,
        previous: Option<&Stored>,
        resumes: bool,
        request: &ClaimRequest,
        stamp: Stamp,
    ) {
        self.identity.write(next, previous);
        next.members.remove(|it| &mut it.lacks_ttl);
        let is_stored = self.retain == Retain::OnClaim || self.is_replay;
        let message = request.fields.message.as_deref();
        if previous.is_none() && !is_stored {
            if self.retain == Retain::UntilDone {
                next.retain_for(message);
                next.stamp(stamp);
            }
            return;
        }
        let arrival = self.event.as_ref().map_or(stamp.now, |event| event.arrival);
        let mut history = previous.map(|stored| KeyHistory::of(&stored.record)).unwrap_or_default();
        match previous
            .filter(|stored| resumes || !stored.is_past_ttl() || stored.record.is_retained_for(message))
        {
            Some(stored @ Stored { record, .. }) => {
                next.data = record.data.clone();
                if record.is_rejected() {
                    (next.runs, next.ended) = (record.runs.saturating_add(1), Ended::Failed);
                } else if Status::of(stored) == Status::Lapsed {
                    AttemptLog::append(next, crash_of(record));
                }
            }
            None => {
                let previous_end = previous.map_or(0, |stored| stored.record.window_end());
                history.begin_work(next, arrival, previous_end);
                AttemptLog::clear(next);
            }
        }
        next.members.remove(|it| &mut it.story);
        if next.data.is_empty() {
            next.members.remove(|it| &mut it.trail);
        }
        if is_stored || previous.is_some_and(|stored| stored.record.may_have_requests()) {
            history.note_claim(next, self.event.as_deref(), arrival);
        }
        if self.retain != Retain::OnRejection {
            next.retain_for(message);
        }
        *next = next.clone().stamped(stamp);
    }
}

/// The attempt of a holder whose lease has expired.
pub fn crash_of(record: &Record) -> Attempt {
    Attempt {
        run: record.runs.saturating_add(1),
        at: record.written,
        duration_ms: None,
        outcome: AttemptOutcome::Crashed,
        step: None,
        after_step: record.last_finished_step().map(|step| truncate(step, MAX_STEP_BYTES)),
        error: None,
        trace_id: None,
        is_replay: false,
    }
}

impl OpenAttempt {
    /// A failed replay must not start the ttl again, or later work would take its steps. The event itself still resumes
    /// by its id. `None` if the key has other events, whose ttl may be running.
    fn age_after_replay(&self, next: &Record, stamp: Stamp) -> Option<Duration> {
        let event = self.tracking.event.as_ref().filter(|_| self.tracking.is_replay)?;
        let message = self.failure.as_ref()?.message.as_deref();
        (KeyHistory::of(next).has_one_event() && next.is_retained_for(message) && next.mode == RunMode::Lock)
            .then(|| Duration::from_micros(stamp.now.saturating_sub(event.arrival)))
    }

    /// Completes the record of a holder's write. `held` returns the time since its last heartbeat.
    pub(super) fn amend_write(
        &self,
        next: &mut Record,
        op: &Op,
        claimed: &Record,
        held: impl Fn() -> Duration,
        stamp: Stamp,
    ) {
        if let Some((id, event)) = self.request.as_deref().filter(|_| !matches!(op, Op::Complete(_))) {
            KeyHistory::note_failed_request(next, id, event.clone());
            *next = next.clone().stamped(stamp);
        }
        self.steps.iter().for_each(|steps| steps.write(next, op));
        if self.forgets_failures {
            AttemptLog::reset_failures(next);
        }
        let failure = self.failure.as_deref();
        let outcome = match (op, failure) {
            (Op::Complete(_), Some(failure)) => failure.outcome,
            (Op::Complete(_), _) if next.members.is_empty() => return,
            (Op::Complete(_), _) => AttemptOutcome::Succeeded,
            (Op::Reject(_) | Op::Release(_) | Op::Renew, Some(failure)) => failure.outcome,
            // The handler's transaction was rolled back.
            (Op::Release(_), None) => AttemptOutcome::Failed,
            _ => return,
        };
        // Cancelled work keeps its lease, which this write must not extend.
        if matches!(op, Op::Renew) && next.state == State::Claimed {
            next.aged = held();
        }
        let is_success = outcome == AttemptOutcome::Succeeded;
        let failure = failure.filter(|_| !is_success);
        match failure.and_then(|failure| failure.marker.as_ref()) {
            // If an earlier run has retained the key and left no `marker`, its marker may also lead to a stored request.
            Some(version)
                if claimed.members.marker.is_some()
                    || claimed.members.retained.is_none()
                    || claimed.runs == 0 =>
            {
                next.members.marker = Some(version.clone());
            }
            _ => _ = next.members.remove(|it| &mut it.marker),
        }
        match next.receipt.as_ref().filter(|_| outcome == AttemptOutcome::Incomplete) {
            Some(receipt) => next.members.incomplete_us = Some(receipt.at),
            None => _ = next.members.remove(|it| &mut it.incomplete_us),
        }
        if matches!(op, Op::Complete(_)) {
            next.end_retention();
        } else if matches!(outcome, AttemptOutcome::Rejected | AttemptOutcome::Incomplete) {
            next.retain_for(failure.and_then(|failure| failure.message.as_deref()));
        }
        if matches!(op, Op::Release(_) | Op::Reject(_))
            && let Some(age) = self.age_after_replay(next, stamp)
        {
            next.aged = age;
        }
        if !is_success || AttemptLog::read(next).is_some() {
            let attempt = Attempt {
                run: claimed.runs.saturating_add(1),
                at: self.began,
                duration_ms: Some(stamp.now.saturating_sub(self.began) / 1000),
                outcome,
                step: failure.and_then(|failure| failure.step.clone()),
                after_step: None,
                error: failure.filter(|_| self.tracking.stores_errors).map(|failure| failure.error.clone()),
                trace_id: self.tracking.trace_id.map(|id| hex(&id)),
                is_replay: self.tracking.is_replay,
            };
            AttemptLog::append(next, attempt);
        }
        *next = next.clone().stamped(stamp);
    }
}

#[doc(hidden)]
impl Record {
    /// The version of the marker that the last failed run has written.
    pub fn marker(&self) -> Option<Version> {
        self.members.marker.clone()
    }
}

impl Claim {
    /// Adds the attempt of an incomplete run to the record that its own transaction has completed.
    pub(crate) async fn record_incomplete(&self, holder: &Holder) {
        let Some(mut attempt) = self.attempt.clone() else { return };
        let Some(failure) = &mut attempt.failure else { return };
        if let Some(step) = holder.steps().and_then(|steps| steps.late) {
            *failure = RunFailure::new(holder, AttemptOutcome::Incomplete, Some(step.name), step.cause);
        } else if failure.outcome != AttemptOutcome::Incomplete {
            let error = format!("the handler failed after its commit, and is not retried: {}", failure.error);
            *failure = RunFailure::new(holder, AttemptOutcome::Incomplete, failure.step.take(), error);
        }
        let amended = self.entry.amend(First::Unread, |current, stamp| {
            let Some(stored) = current.filter(|stored| stored.record.holder == Some(self.holder)) else {
                return Ok(Amend::Leave(()));
            };
            let mut next = Box::new(Record { aged: stored.full_age(), ..stored.record.clone() });
            attempt.amend_write(
                &mut next,
                &Op::Complete(ReceiptFields::default()),
                &self.record,
                || Duration::ZERO,
                stamp,
            );
            Ok(Amend::Write(next, ()))
        });
        // An error is ignored, because the layer logs the incomplete run too.
        let _ = amended.await;
    }
}

impl RunFailure {
    /// `None` if the run has succeeded completely, or if its work continues in another delivery.
    pub(crate) fn of(holder: &Holder, error: Option<&RunError>) -> Option<Box<Self>> {
        if let Some(step) = holder.reported(|report| report.incomplete.clone()) {
            return Some(Self::new(holder, AttemptOutcome::Incomplete, Some(step.name), step.cause));
        }
        let (error, diagnosis) = (error?, holder.reported(|report| report.diagnosis.take()));
        let is_contended = diagnosis.as_ref().is_some_and(|found| found.outcome == Outcome::InProgress);
        let (outcome, text) = match error {
            RunError::Work(error) if error.is::<Continued>() => return None,
            RunError::Work(error) if error.is::<Rejected>() => (AttemptOutcome::Rejected, chain(&**error)),
            RunError::Work(error) if error.is::<TimedOut>() => (AttemptOutcome::TimedOut, chain(&**error)),
            RunError::Work(error) if error.is::<Panicked>() => (AttemptOutcome::Panicked, chain(&**error)),
            RunError::Shutdown(_) => (AttemptOutcome::Interrupted, chain(error)),
            _ if is_contended => (AttemptOutcome::Contended, chain(error)),
            _ => (AttemptOutcome::Failed, chain(error)),
        };
        let (step, error) = match diagnosis {
            Some(Diagnosis { step, error, .. }) => (step, error),
            None => (holder.steps().and_then(|steps| steps.failed).map(|step| step.name), text),
        };
        Some(Self::new(holder, outcome, step, error))
    }

    fn new(holder: &Holder, outcome: AttemptOutcome, step: Option<String>, error: String) -> Box<Self> {
        Box::new(Self {
            outcome,
            step: step.map(|step| truncate(step, MAX_STEP_BYTES)),
            error: truncate(error, MAX_ERROR_BYTES),
            message: holder.fields.message.as_deref().map(str::to_owned),
            marker: holder.reported(|report| report.marker.take()),
        })
    }
}

fn truncate(mut text: String, limit: usize) -> String {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit - '…'.len_utf8()));
        text.push('…');
    }
    text
}
