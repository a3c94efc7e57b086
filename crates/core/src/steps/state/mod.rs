//! What one run knows about its steps. Nothing here awaits or calls the store.

mod outcomes;
mod pending;
mod slice;
mod summary;
mod waits;

use self::outcomes::Outcomes;
pub(super) use self::outcomes::{AFTER_COMMIT, REUSED_NAME};
use self::pending::Pending;
use self::slice::Slice;
pub(super) use self::slice::{Origin, PROBE_INTERVAL, PollMonitor};
pub use self::summary::{FailedStep, Sleeper, StepSummary, UnfinishedStep};
use self::waits::Waits;
use super::audit::{Audit, Line, Remark, StepEnd};
use super::deploy::Deploy;
use crate::lease::Claim;

#[derive(Debug, Default)]
pub(crate) struct Steps {
    pub(crate) slice: Slice,
    pub(crate) outcomes: Outcomes,
    pub(crate) pending: Pending,
    pub(crate) waits: Waits,
    pub(crate) audit: Audit,
    pub(crate) deploy: Deploy,
}

impl Steps {
    /// `counts_waiting` includes the steps that never got their turn.
    pub(crate) fn unfinished(&self, counts_waiting: bool) -> Option<UnfinishedStep> {
        self.outcomes.unfinished(counts_waiting, |name| self.slice.is_running(name))
    }

    /// A sleep whose error the handler has ignored, with that error. The steps after it would happen at once.
    pub(crate) fn failed_sleep(&self) -> Option<(&String, &String)> {
        self.waits.failed().find_map(|name| Some((name, self.outcomes.error_of(name)?)))
    }

    /// `is_new` is false if an earlier run has recorded the step.
    pub(crate) fn note_visit(&mut self, name: &str, is_new: bool, now_us: u64) {
        let failure =
            || self.outcomes.likeliest_failure(|other| other == name || self.slice.is_running(other));
        self.audit.note_visit(name, is_new, now_us, failure);
    }

    /// Audits a run that succeeds or parks.
    pub(crate) fn judge(&self, key: &mut Claim, now_us: u64, is_retry: bool) -> Vec<Remark> {
        let lines = self.lines(key, now_us);
        let must_reach = |step: &str| is_retry && !self.waits.is_asleep() && !self.outcomes.is_accepted(step);
        self.audit.judge(&key.record, &lines, must_reach)
    }

    pub(crate) fn note_end(&mut self, key: &mut Claim, now_us: u64) {
        let lines = self.lines(key, now_us);
        let Some(attempt) = &mut key.attempt else { return };
        let is_parked = attempt.parked.is_some() && self.waits.is_asleep();
        if let Some(record) =
            self.audit.end(&key.record, lines, is_parked, attempt.tracking.stores_errors, now_us)
        {
            attempt.steps = Some(Box::new(record));
        }
    }

    fn lines(&self, key: &mut Claim, now_us: u64) -> Vec<Line> {
        let open_end =
            |name: &str, is_reached: bool| match self.outcomes.cause_of(name).filter(|_| is_reached) {
                Some(error) if self.outcomes.is_accepted(name) => Some((StepEnd::Accepted, error.cloned())),
                Some(error) => Some((StepEnd::Unfinished, error.cloned())),
                None => self.waits.ends_run(name).then_some((StepEnd::Waiting, None)),
            };
        key.journal().map(|journal| self.audit.lines(journal, now_us, open_end)).unwrap_or_default()
    }
}
