//! `Trail`: what a run that fails or parks leaves in its key's record, for the audit of the next run.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::line::{Line, StepEnd, cut};

/// Limits each list, and each name in bytes, so that a trail stays small.
const MAX_NAMES: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Trail {
    /// The step in which the run failed or parked, or else the last step that it reached.
    pub(super) stop: Option<String>,
    pub(super) is_parked: bool,
    pub(super) at_us: u64,
    /// When a later run failed in a step without reaching `stop`. Its finished steps are not those of a killed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_at_us: Option<u64>,
    /// The steps that the run began and didn't finish. They are no new work for the next run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::steps) open: Vec<String>,
    /// The recorded steps that the last parked run didn't reach. That run's audit has judged them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    judged: Vec<String>,
    /// The result of [`Self::new_work`] in a run that has failed, and so had no audit.
    #[serde(skip_serializing_if = "Option::is_none")]
    new_work: Option<String>,
    /// Pairs of a failed step, and a step that began after that failure and finished.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) after_failure: Vec<(String, String)>,
    /// Only for an operator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) batches: Vec<Batch>,
}

/// A name that is the same for all items of a fan-out, because the item at which a run stopped may have left the list since.
fn stem(name: &str) -> &str {
    cut(name.split_inclusive('/').next().unwrap_or(name))
}

/// The finished items of the fan-outs that this run has left out as a whole, by their ids.
pub(super) fn left_out_items(lines: &[Line]) -> HashMap<&str, &Line> {
    let reached: HashSet<_> =
        lines.iter().filter(|line| line.visit.is_some()).map(|line| stem(&line.step.name)).collect();
    let left_out = lines
        .iter()
        .filter(|line| line.step.is_skipped && line.step.end == StepEnd::Finished && !line.may_skip);
    let left_out = left_out.filter(|line| !reached.contains(stem(&line.step.name)));
    left_out.filter_map(|line| Some((line.step.name.split_once('/')?.1, line))).collect()
}

impl Line {
    /// Whether the audit expects this step in every run. Names with a `/` may come and go, and a wait has no effect.
    pub(super) fn is_fixed_work(&self) -> bool {
        !self.step.name.contains('/') && !self.step.end.is_wait()
    }

    fn is_missed(&self) -> bool {
        self.step.is_skipped && self.is_fixed_work() && self.step.end != StepEnd::Failed
    }
}

impl Trail {
    /// How many steps this run had reached before the step at which the last run stopped. `None` if it never got there.
    pub(super) fn place_of_stop(&self, lines: &[Line]) -> Option<usize> {
        let at_stop = lines.iter().filter(|line| Some(stem(&line.step.name)) == self.stop.as_deref());
        at_stop.filter_map(|line| Some(line.visit.as_ref()?.place)).min()
    }

    /// A new step that may have taken the place of a finished one. An item can only replace one with its id, and only in a
    /// new fan-out.
    pub(super) fn new_work(&self, lines: &[Line]) -> Option<String> {
        self.new_work.clone().or_else(|| {
            let (stop, missed, items) =
                (self.place_of_stop(lines), self.missed(lines), left_out_items(lines));
            let last_missed = lines.iter().rfind(|line| missed.last() == Some(&line.step.name.as_str()));
            let is_known = |line: &&Line| {
                line.step.at_us <= self.at_us && line.visit.as_ref().is_none_or(|visit| !visit.is_new)
            };
            let known: HashSet<_> = lines.iter().filter(is_known).map(|line| stem(&line.step.name)).collect();
            let is_new = |line: &&Line| {
                let old =
                    line.step.name.split_once('/').map_or(last_missed, |(_, id)| items.get(id).copied());
                let Some((visit, old)) =
                    line.visit.as_ref().zip(old).filter(|_| !known.contains(stem(&line.step.name)))
                else {
                    return false;
                };
                // The last run never began a step before its stop. One that was killed leaves no trail, but its steps are
                // newer than this one.
                let is_before_stop = stop.is_some_and(|stop| visit.place < stop)
                    && (visit.is_new || line.step.at_us > self.at_us);
                is_before_stop || (visit.is_new && self.may_have_ended_with(old, visit.place, lines))
            };
            let mut new = lines
                .iter()
                .filter(|line| !line.step.end.is_wait())
                .filter(is_new)
                .map(|line| cut(&line.step.name));
            new.find(|name| self.open.iter().all(|open| open != name)).map(str::to_owned)
        })
    }

    /// Whether nothing shows where the last run went after `old`, up to this run's step at `place`. That step may then be
    /// `old` under a new name, or the next one after a removed step.
    fn may_have_ended_with(&self, old: &Line, place: usize, lines: &[Line]) -> bool {
        let is_last = old.step.at_us > self.at_us.max(self.failed_at_us.unwrap_or_default())
            || (!self.is_parked && self.stop.as_deref() == Some(stem(&old.step.name)));
        let is_between =
            |line: &Line| line.visit.as_ref().is_some_and(|visit| !visit.is_new && visit.place < place);
        is_last && !lines.iter().any(|line| line.step.at_us > old.step.at_us && is_between(line))
    }

    /// The steps that have had their effect, and that this run is the first to leave out.
    pub(super) fn missed<'a>(&self, lines: &'a [Line]) -> Vec<&'a str> {
        let missed = lines
            .iter()
            .filter(|line| line.is_missed() && !line.may_skip)
            .map(|line| line.step.name.as_str());
        missed.filter(|name| self.judged.iter().all(|judged| judged != cut(name))).collect()
    }

    /// The trail that this run leaves.
    pub(super) fn after(mut self, lines: &[Line], is_parked: bool, now_us: u64) -> Self {
        let names = |is_wanted: fn(&Line) -> bool| -> Vec<_> {
            lines
                .iter()
                .filter(|line| is_wanted(line))
                .take(MAX_NAMES + 1)
                .map(|line| cut(&line.step.name).to_owned())
                .collect()
        };
        let finished = lines.iter().filter(|line| line.is_fixed_work() && line.step.end == StepEnd::Finished);
        let place_of = |line: &Line| Some(line.visit.as_ref()?.place);
        // An operator can have a permanent failure tried again, which then leaves its compensation behind.
        let refused: Vec<_> =
            lines.iter().filter(|line| line.step.end == StepEnd::Failed && line.visit.is_some()).collect();
        let first_refused = refused.iter().filter_map(|line| place_of(line)).min();
        let after_failure = finished.filter_map(|line| {
            let visit = line.visit.as_ref().filter(|visit| visit.is_new)?;
            let refusal = || {
                first_refused.filter(|first| *first < visit.place)?;
                Some(&refused.iter().rfind(|failed| place_of(failed) < Some(visit.place))?.step.name)
            };
            let failed = visit.after_failure.as_ref().or_else(refusal)?;
            Some((cut(failed).to_owned(), cut(&line.step.name).to_owned()))
        });
        self.after_failure.extend(after_failure.take(MAX_NAMES));
        self.after_failure.truncate(MAX_NAMES);
        // A run that fails before the last stop knows less than the run that got there.
        if !is_parked && self.stop.is_some() && self.place_of_stop(lines).is_none() {
            let has_failed = lines.iter().any(|line| line.step.end == StepEnd::Unfinished);
            let failed_at_us = has_failed.then_some(now_us).or(self.failed_at_us);
            return Self { new_work: self.new_work(lines), failed_at_us, ..self };
        }
        let stop = (lines.iter()).filter_map(|line| Some((line, line.visit.as_ref()?.place))).max_by_key(
            |(line, place)| (matches!(line.step.end, StepEnd::Unfinished | StepEnd::Waiting), *place),
        );
        // If this run has reached every finished step, its new work replaces none of them.
        let has_missed = !self.missed(lines).is_empty() || !left_out_items(lines).is_empty();
        let new_work = self.new_work(lines).filter(|_| !is_parked && has_missed);
        let open = names(|line| {
            line.is_fixed_work() && matches!(line.step.end, StepEnd::Unfinished | StepEnd::Accepted)
        });
        let judged = if is_parked { names(Line::is_missed) } else { std::mem::take(&mut self.judged) };
        // With an incomplete list, the next run could mistake an old step for a new one. Without a stop it stays silent.
        let is_complete = open.len().max(judged.len()) <= MAX_NAMES;
        let stop = stop.filter(|_| is_complete).map(|(line, _)| stem(&line.step.name).to_owned());
        Self { stop, is_parked, at_us: now_us, open, judged, new_work, ..self }
    }
}
