//! The audit: compares a run with its key's record, to notice a handler that is wrong as a whole.
//!
//! This file collects what the run has done. `rules.rs` judges that, and `findings.md` is its table.

mod batch;
mod line;
mod rules;
mod story;
mod trail;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

pub use self::batch::Batch;
pub(super) use self::line::Line;
pub use self::line::{StepEnd, StepLine};
use self::line::{Visit, in_handler_order};
pub use self::rules::Remark;
pub(crate) use self::story::RunRecord;
pub use self::story::Story;
pub(crate) use self::trail::Trail;
use super::format::{Deadline, NoValue, Step};
use super::journal::Journal;
use super::names::is_covered;
use crate::lease::mailbox::slot_name;
use crate::lease::{Swept, WaitEnd};
use crate::store::Record;

/// What a run notes for its audit.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    visits: HashMap<String, Visit>,
    may_skip: BTreeSet<String>,
    /// The steps as they were when the run ended.
    lines: Vec<Line>,
}

impl Audit {
    /// `failure` finds a step that has failed in this run.
    pub(super) fn note_visit(
        &mut self,
        name: &str,
        is_new: bool,
        at_us: u64,
        failure: impl FnOnce() -> Option<String>,
    ) {
        if !self.visits.contains_key(name) {
            let after_failure = (is_new && !name.contains('/')).then(failure).flatten();
            self.visits
                .insert(name.to_owned(), Visit { place: self.visits.len(), at_us, is_new, after_failure });
        }
    }

    pub(super) fn allow_skip(&mut self, step: String) {
        self.may_skip.insert(step);
    }

    pub(crate) fn may_skip(&self, name: &str) -> bool {
        is_covered(name, &self.may_skip)
    }

    /// Every step that the journal has or that this run has reached, in the order in which they ended. `open_end` gets a
    /// step's name and whether the run has reached it. It returns the ending and the error of a step that is not over.
    pub(super) fn lines(
        &self,
        journal: &Journal,
        now_us: u64,
        open_end: impl Fn(&str, bool) -> Option<(StepEnd, Option<String>)>,
    ) -> Vec<Line> {
        let line = |name: &str, recorded: Option<&Step>| {
            let visit = self.visits.get(name).cloned();
            let (end, error) = open_end(name, visit.is_some()).unwrap_or_else(|| match recorded {
                Some(step) => (end_of(step, now_us), step.failure().map(|failure| failure.reason)),
                None => (StepEnd::Unfinished, None),
            });
            let at_us = recorded.map(Step::ended_at_us).or(visit.as_ref().map(|visit| visit.at_us));
            // A run that skips a finished step can't reach the steps inside it.
            let outer = recorded.and_then(|step| step.outer.as_ref());
            let is_reachable =
                outer.is_none_or(|outer| self.visits.get(outer).is_some_and(|outer| outer.is_new));
            let is_skipped = visit.is_none() && is_reachable;
            let step = StepLine { name: name.to_owned(), at_us: at_us.unwrap_or(now_us), end, is_skipped };
            Line { step, visit, may_skip: self.may_skip(name), error }
        };
        let mut lines: Vec<_> = journal.current().map(|step| line(&step.name, Some(step))).collect();
        lines.extend(
            self.visits.keys().filter(|name| journal.get(name).is_none()).map(|name| line(name, None)),
        );
        lines.sort_by_key(|line| (line.step.at_us, line.visit.as_ref().map(|visit| visit.place)));
        lines
    }

    /// `must_reach` says whether this run had to reach the step in which the last run failed.
    pub(super) fn judge(
        &self,
        key: &Record,
        lines: &[Line],
        must_reach: impl Fn(&str) -> bool,
    ) -> Vec<Remark> {
        let failed = key.attempts().pop().and_then(|last| last.step);
        // An attempt has only the start of a long name, followed by an ellipsis.
        let failed = failed.filter(|name| !name.ends_with('…') && must_reach(name) && !self.may_skip(name));
        rules::audit(lines, &read_trail(key, lines), failed.as_deref())
    }

    pub(crate) fn judge_signals(&self, Swept { signals, dropped }: &Swept) -> Vec<Remark> {
        let signals: Vec<_> = signals.iter().map(|(name, at_us)| (name.as_str(), *at_us)).collect();
        let mut remarks = rules::audit_signals(&self.lines, &signals);
        remarks.extend(
            dropped.iter().filter_map(|(name, waits)| rules::dropped_signal(&self.lines, name, *waits)),
        );
        let is_declared = |slot: &str| self.may_skip.iter().any(|name| slot_name(name) == slot);
        remarks.retain(|remark| !self.may_skip(&remark.step) && !is_declared(&remark.step));
        remarks
    }

    /// Returns what the key's last write says about this run: a story if it completes the key, and otherwise a trail.
    pub(super) fn end(
        &mut self,
        key: &Record,
        lines: Vec<Line>,
        is_parked: bool,
        stores_errors: bool,
        now_us: u64,
    ) -> Option<RunRecord> {
        self.lines = lines;
        let mut trail = read_trail(key, &self.lines).after(&self.lines, is_parked, now_us);
        let steps = in_handler_order(&self.lines).into_iter();
        trail.batches =
            Batch::all(steps.map(|line| (&line.step, line.error.as_deref().filter(|_| stores_errors))));
        let story = Story::of(self.lines.iter().map(|line| &line.step), trail.batches.clone());
        (!self.lines.is_empty()).then_some(RunRecord { story, trail })
    }

    pub(crate) fn story(&self, is_wanted: impl Fn(&StepLine) -> bool) -> Vec<(StepLine, Option<String>)> {
        let wanted = self.lines.iter().filter(|line| is_wanted(&line.step));
        wanted.map(|line| (line.step.clone(), line.error.clone())).collect()
    }
}

impl Record {
    /// The recorded steps, unless they are in chunks.
    pub(crate) fn step_lines(&self, now_us: u64) -> Vec<StepLine> {
        let Ok(journal) = Journal::inline(&self.data, Duration::ZERO) else { return Vec::new() };
        let line = |step: &Step| StepLine {
            name: step.name.clone(),
            at_us: step.ended_at_us(),
            end: end_of(step, now_us),
            is_skipped: false,
        };
        journal.current().map(|step| line(step)).collect()
    }
}

fn end_of(step: &Step, now_us: u64) -> StepEnd {
    match (step.deadline(), &step.no_value) {
        (Some(Deadline { ended_by: Some(WaitEnd::Signal(_)), .. }), _) => StepEnd::Signalled,
        (Some(Deadline { ended_by: Some(WaitEnd::Timeout), .. }), _) => StepEnd::TimedOut,
        (Some(_), _) if step.ended_at_us() > now_us => StepEnd::Waiting,
        (Some(_), _) => StepEnd::Slept,
        (_, Some(NoValue::Failed(_))) => StepEnd::Failed,
        (_, None) if step.value.is_none() && step.evicted_to.is_none() => StepEnd::Unknown,
        _ => StepEnd::Finished,
    }
}

/// A stored record may have the trail of the key's earlier work. Such a trail is older than every step, and is ignored.
fn read_trail(key: &Record, lines: &[Line]) -> Trail {
    let trail = key.members.trail.clone();
    let is_current =
        |trail: &Trail| lines.iter().any(|line| line.step.end.is_wait() || line.step.at_us <= trail.at_us);
    trail.filter(is_current).unwrap_or_default()
}
