//! `Outcomes`: what each step of this run has returned to the handler, and which steps keep the run from succeeding.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::time::Duration;

use super::summary::{FailedStep, StepSummary, UnfinishedStep};
use crate::lease::{DeadLetter, Intent};
use crate::steps::names::{is_covered, item_range};
use crate::steps::round_trip::LossyStep;

const STOPPED: &str = "some of its items never began, because another had failed or it was dropped: to go on after a \
    failure, use `step_batch`, or call `accept_failure` before it";
pub(crate) const AFTER_COMMIT: &str =
    "no step or sleep can follow `commit` or `completion`: save with `run_step_in_transaction` instead";
pub(crate) const REUSED_NAME: &str = "the handler has already used its name: in a loop, name each step by its item's id. \
    The first item has run, and a new name runs it again for this event, unless you cancel the key";

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// The steps that the handler has called and that have returned no value, each with its error if it has one.
    open: BTreeMap<String, Option<String>>,
    /// The open steps whose work has begun. The others wait for their turn.
    started: BTreeSet<String>,
    /// The open steps that have failed or were dropped, and have not begun again.
    ended: BTreeSet<String>,
    /// Those of `ended` that are not accepted.
    unaccepted: BTreeSet<String>,
    /// The steps that have returned a value.
    returned: BTreeSet<String>,
    /// The names given to `accept_failure`.
    accepted: BTreeSet<String>,
    /// The dead letters that the errors of failed steps ask for.
    dead_letters: BTreeMap<String, DeadLetter>,
    /// The delays that they ask for.
    delays: BTreeMap<String, Duration>,
    /// The last step that failed, or that was dropped while it ran.
    last_failed: Option<FailedStep>,
    /// A step that could not begin, for a shared name or a limit. `accept_failure` doesn't excuse it.
    rejected: Option<UnfinishedStep>,
    /// The fan-outs that a failure has stopped before their last item. `accept_failure` doesn't excuse them either.
    stopped: BTreeSet<String>,
    /// The batches that have not returned. A sleep beside a batch drops it, and the wake resumes it.
    open_batches: BTreeSet<String>,
    lossy: Option<LossyStep>,
    has_failed: bool,
    /// Whether a step came after the commit of the key.
    has_late_step: bool,
    /// The inner steps of each step that is running.
    inner: BTreeMap<String, Vec<String>>,
    has_retried_name: bool,
}

impl Outcomes {
    /// Notes the handler's call. Returns true for the run's first call under the name of a step that has failed.
    pub(crate) fn call(&mut self, name: &str, outer: Option<&str>) -> bool {
        if let Some(outer) = outer {
            self.inner.entry(outer.to_owned()).or_default().push(name.to_owned());
        }
        self.open.insert(name.to_owned(), None).flatten().is_some()
            && !replace(&mut self.has_retried_name, true)
    }

    pub(crate) fn start(&mut self, name: &str) {
        self.started.insert(name.to_owned());
        self.set_ended(name, false);
        // The handler has continued, so an earlier step's dead letter is not the cause of its next error.
        self.dead_letters.clear();
    }

    fn set_ended(&mut self, name: &str, has_ended: bool) {
        if has_ended {
            self.ended.insert(name.to_owned());
            self.unaccepted.extend(self.is_open(name).then(|| name.to_owned()));
        } else {
            self.ended.remove(name);
            self.unaccepted.remove(name);
        }
    }

    /// Without a claim, no name is tracked.
    pub(crate) fn succeed(&mut self, name: &str, has_claim: bool) {
        self.last_failed.take_if(|failed| failed.name == name);
        self.close(name);
        self.returned.extend(has_claim.then(|| name.to_owned()));
    }

    /// A step inside `outer` that has failed or was dropped. Call it when the work of `outer` has ended.
    pub(crate) fn take_unfinished_inner(&mut self, outer: &str) -> Option<UnfinishedStep> {
        let name = self.inner.remove(outer)?.into_iter().find(|name| self.is_open(name))?;
        let cause = self.error_of(&name).map_or("it was dropped or still runs", String::as_str).to_owned();
        Some(UnfinishedStep { name, cause })
    }

    pub(crate) fn fail(&mut self, name: &str, error: String) {
        self.open.insert(name.to_owned(), Some(error.clone()));
        self.set_ended(name, true);
        (self.has_failed, self.last_failed) =
            (true, Some(FailedStep { name: name.to_owned(), error: Some(error) }));
    }

    /// The step's work has stopped. It counts as dropped until `succeed` or `fail` says otherwise.
    pub(crate) fn stop(&mut self, name: String) {
        self.set_ended(&name, self.open.contains_key(&name));
        self.last_failed.get_or_insert(FailedStep { name, error: None });
    }

    /// The step has a recorded result, which may be a permanent failure.
    pub(crate) fn close(&mut self, name: &str) {
        self.open.remove(name);
        self.started.remove(name);
        self.set_ended(name, false);
    }

    pub(crate) fn reject(&mut self, name: &str, cause: &str) {
        self.rejected
            .get_or_insert_with(|| UnfinishedStep { name: name.to_owned(), cause: cause.to_owned() });
    }

    pub(crate) fn reject_late(&mut self, name: &str) {
        if !replace(&mut self.has_late_step, true) {
            self.rejected = Some(UnfinishedStep { name: name.to_owned(), cause: AFTER_COMMIT.to_owned() });
        }
    }

    pub(crate) fn accept(&mut self, name: String) {
        self.unaccepted.remove(&name);
        self.unaccepted.extract_if(item_range(&name), |_| true).for_each(drop);
        self.accepted.insert(name);
    }

    pub(crate) fn set_intent(&mut self, name: &str, intent: Option<Intent>) {
        self.dead_letters.remove(name);
        self.delays.remove(name);
        match intent {
            Some(Intent::Reject(letter)) => _ = self.dead_letters.insert(name.to_owned(), letter),
            Some(Intent::Retry(delay)) => _ = self.delays.insert(name.to_owned(), delay),
            None => {}
        }
    }

    pub(crate) fn note_lossy(&mut self, step: LossyStep) {
        self.lossy.get_or_insert(step);
    }

    pub(crate) fn set_batch_open(&mut self, name: &str, is_open: bool) {
        _ = if is_open { self.open_batches.insert(name.to_owned()) } else { self.open_batches.remove(name) };
    }

    pub(crate) fn end_fan_out(&mut self, name: &str, has_begun_all: bool) {
        _ = if has_begun_all { self.stopped.remove(name) } else { self.stopped.insert(name.to_owned()) };
    }

    /// Marks the name as used by an inner step of another outer step, which has finished.
    pub(crate) fn note_returned(&mut self, name: &str) {
        self.returned.insert(name.to_owned());
    }

    pub(crate) fn has_returned(&self, name: &str) -> bool {
        self.returned.contains(name)
    }

    pub(crate) fn count_returned_beside(&self, fan_out: &str) -> usize {
        let own = self.returned.range(item_range(fan_out)).count() + usize::from(self.has_returned(fan_out));
        self.returned.len() - own
    }

    pub(crate) fn is_accepted(&self, name: &str) -> bool {
        is_covered(name, &self.accepted)
    }

    /// Whether the step has returned no value, and that is not accepted.
    pub(crate) fn is_open(&self, name: &str) -> bool {
        self.open.contains_key(name) && !self.is_accepted(name)
    }

    pub(super) fn error_of(&self, name: &str) -> Option<&String> {
        self.cause_of(name)?.filter(|_| !self.is_accepted(name))
    }

    /// `Some` if the step has not finished. It has the error, unless the step was dropped or still runs.
    pub(super) fn cause_of(&self, name: &str) -> Option<Option<&String>> {
        self.open.get(name).map(Option::as_ref)
    }

    pub(crate) fn summary(&self) -> StepSummary {
        let delays = self.delays.iter().filter(|(name, _)| self.is_open(name)).map(|(_, delay)| *delay);
        let last = self.last_failed.as_ref().filter(|step| self.is_open(&step.name));
        let late = self.rejected.clone().filter(|_| self.has_late_step);
        let advise = |cause| format!("{cause}. This event is not retried, so finish it by hand");
        StepSummary {
            has_failed: self.has_failed,
            failed: self.last_failed.clone(),
            rejection: last.and_then(|step| self.dead_letters.get(&step.name)).cloned(),
            longest_delay: delays.max(),
            late: late.map(|step| UnfinishedStep { cause: advise(step.cause), ..step }),
            lossy: self.lossy.clone(),
            ..StepSummary::default()
        }
    }

    /// The steps that run or wait for their turn.
    pub(crate) fn in_flight(&self, is_running: impl Fn(&str) -> bool) -> impl Iterator<Item = &String> {
        let open = self.open.iter().filter(|(_, error)| error.is_none()).map(|(name, _)| name);
        open.filter(move |name| is_running(name) || !self.started.contains(*name))
    }

    /// A step that has failed or was dropped, preferably one whose failure is not accepted.
    pub(super) fn likeliest_failure(&self, is_running: impl Fn(&str) -> bool) -> Option<String> {
        // A step that is called again loses its error.
        let has_failed =
            |name: &String| self.started.contains(name) || self.cause_of(name).flatten().is_some();
        self.unaccepted.iter().chain(&self.ended).find(|name| has_failed(name) && !is_running(name)).cloned()
    }

    /// Among the open steps, one with an error comes first, as the likely cause.
    pub(super) fn unfinished(
        &self,
        counts_waiting: bool,
        is_running: impl Fn(&str) -> bool,
    ) -> Option<UnfinishedStep> {
        let open = self.open.iter().filter(|(name, error)| {
            !self.is_accepted(name) && (counts_waiting || error.is_some() || self.started.contains(*name))
        });
        let first = open.min_by_key(|(_, error)| error.is_none()).map(|(name, error)| match error {
            Some(error) => (name, error.as_str()),
            None if is_running(name) => (name, "it was still running, so it may have had its effect"),
            None => (name, "it was dropped, as by `try_join!` or a timeout, so it may have had its effect"),
        });
        let stopped = self.stopped.first().or(self.open_batches.first().filter(|_| counts_waiting));
        let found = first.or(stopped.map(|name| (name, STOPPED)));
        self.rejected
            .clone()
            .or(found.map(|(name, cause)| UnfinishedStep { name: name.clone(), cause: cause.to_owned() }))
    }
}
