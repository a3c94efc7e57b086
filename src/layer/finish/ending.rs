//! `Ending`: how a delivery has ended, as far as its stored request is concerned.

use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::rejection::{Acked, NotRun, Rejection};
use crate::layer::run::end::RunEnd;
use pushonce_core::execution::{RunResult, Uncertain};
use pushonce_core::lease::{AfterCommit, RunError, Skip};
use pushonce_core::outcome::Outcome;
use pushonce_core::store::record::Progress;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::layer) enum Ending {
    /// The handler has succeeded, or the event's `follow` task no longer wants the work.
    Succeeded,
    /// The key is done, but one of its steps is unfinished, and no replay can finish that step.
    Incomplete,
    /// The run has failed, and has not set a timer to retry the event.
    Failed,
    /// The run has stored or published the event as a dead letter.
    DeadLettered,
    /// The run has stopped between two steps, and has published a message that continues the work (the next slice).
    Continued,
    /// Admission or the run has already made every write that is needed, as when it has set a timer for the event.
    Settled,
    /// No run, because the key has succeeded before.
    Duplicate,
    /// No run, because this event has already succeeded, under its stored key or under the current rule's key.
    AlreadyDone,
    /// No run, because a newer version of the event's entity has already begun to run.
    Stale,
    /// A replay was refused as stale, and its event stays listed. The operator can still run it with `--allow-stale`.
    StaleReplay,
    /// No run, because another run holds the key, or an at-most-once run has claimed it and never finished.
    Blocked,
    /// No run, because of the event itself, as for a missing key or a conflict. Its retries will fare no better.
    Rejected,
    /// No run, because of an outage or overload.
    Unavailable,
}

impl Ending {
    /// Derives the ending from the handler's result, `end`. Any other error, such as a store error, gives `Failed`.
    pub(in crate::layer) fn of_run(ran: &RunResult<()>, end: Option<&RunEnd>) -> Self {
        let error = match &ran.result {
            Ok(()) => None,
            Err(RunError::Work(error)) => Some(error),
            Err(_) => return Self::Failed,
        };
        match (error, end) {
            (Some(error), _) if error.is::<AfterCommit>() => Self::Incomplete,
            (_, Some(RunEnd::Incomplete(_))) => Self::Incomplete,
            (None, _) => Self::Succeeded,
            (_, Some(RunEnd::GivenUp | RunEnd::Stale))
                if !matches!(ran.uncertain, Some(Uncertain::FencedOut)) =>
            {
                Self::DeadLettered
            }
            (_, Some(RunEnd::Continued)) => Self::Continued,
            (_, Some(RunEnd::Parked(verdict, _))) if verdict.status.is_success() => Self::Settled,
            _ => Self::Failed,
        }
    }

    pub(in crate::layer) fn without_run(config: &Config, event: &Event, why: &NotRun) -> Self {
        let why = match why {
            NotRun::Acked(Acked::Done { .. }) => return Self::AlreadyDone,
            NotRun::Acked(Acked::DoneElsewhere) => return Self::Duplicate,
            NotRun::Acked(_) | NotRun::Skipped(..) => return Self::Settled,
            NotRun::Rejected(why) => why,
        };
        match why {
            Rejection::Unwanted { .. } => Self::Succeeded,
            Rejection::Stale { .. } => match why.verdict().outcome == Outcome::Stale {
                is_stale if event.delivery.is_stored_replay() && !(is_stale && config.supersedes) => {
                    Self::StaleReplay
                }
                true => Self::Stale,
                false => Self::Rejected,
            },
            Rejection::Run(RunError::Skipped(skip)) => match skip {
                Skip::InProgress { .. } => Self::Blocked,
                _ if event.is_nacked_conflict(config, skip) => Self::Rejected,
                Skip::Duplicate { receipt, .. } => match receipt.as_ref().map(|receipt| receipt.progress) {
                    Some(Progress::Started) => Self::Blocked,
                    Some(Progress::Rejected) => Self::Settled,
                    Some(Progress::Finished) | None => Self::Duplicate,
                },
            },
            _ if why.verdict().outcome == Outcome::Unavailable => Self::Unavailable,
            _ => Self::Rejected,
        }
    }

    /// Whether the delivery's error is worth showing to an operator.
    pub(in crate::layer) fn has_error(self) -> bool {
        matches!(self, Self::Failed | Self::Rejected | Self::Unavailable | Self::StaleReplay)
    }
}
