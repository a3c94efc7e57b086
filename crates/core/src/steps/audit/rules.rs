//! The rules of the audit, as pure functions: no store, no clock, no waiting.
//!
//! `findings.md` is generated from them.

use super::batch::{Batch, MIN_ITEMS};
use super::line::{Line, StepEnd, cut, in_handler_order};
use super::trail::{Trail, left_out_items};
use crate::lease::mailbox::slot_name;
use crate::steps::names::{is_step_or_item, signal_name};

/// The log's `event` of a remark that is also listed for an operator.
const FINDING: &str = "finding";

/// Something that the audit has noticed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remark {
    /// The `event` of its log line.
    pub event: &'static str,
    /// The step or the signal that it is about.
    pub step: String,
    pub text: String,
}

impl Remark {
    fn new(event: &'static str, step: &str, text: String) -> Self {
        Self { event, step: step.to_owned(), text }
    }

    pub fn finding(step: &str, text: String) -> Self {
        Self::new(FINDING, step, text)
    }

    pub fn is_listed(&self) -> bool {
        self.event == FINDING
    }
}

/// Judges a run that succeeds or parks. `last_failed` is the step in which the last run failed, if this run succeeds.
pub(super) fn audit(lines: &[Line], trail: &Trail, last_failed: Option<&str>) -> Vec<Remark> {
    let missed = trail.missed(lines);
    let departure =
        needless_compensation(lines, trail, &missed).or_else(|| renamed_step(lines, trail, &missed));
    let abandoned = last_failed.and_then(|failed| abandoned_step(lines, failed));
    let departure = departure.or_else(|| {
        let step = &abandoned.as_ref()?.step;
        let text = format!(
            "succeeded without `{step}`, in which it had failed. That work may be missing, and is not retried"
        );
        Some(Remark::new(FINDING, step, text))
    });
    // The wake of a parked run tries its accepted failures again, so they are judged only at the end.
    let is_parked = lines.iter().any(|line| line.step.end == StepEnd::Waiting && line.visit.is_some());
    let outages = outages(lines).filter(|_| !is_parked);
    [departure, renamed_wait(lines, trail, &missed), abandoned].into_iter().flatten().chain(outages).collect()
}

fn renamed_step(lines: &[Line], trail: &Trail, missed: &[&str]) -> Option<Remark> {
    let new = trail.new_work(lines)?;
    let twin = new.split_once('/').and_then(|(_, id)| left_out_items(lines).remove(id));
    let old = twin.map(|line| line.step.name.as_str()).or(missed.first().copied())?;
    let text = format!(
        "ran `{new}`, and never reached the finished `{old}`{}. If the step was renamed, its work has happened twice",
        others(missed.len().saturating_sub(1))
    );
    Some(Remark::new(FINDING, old, text))
}

fn needless_compensation(lines: &[Line], trail: &Trail, missed: &[&str]) -> Option<Remark> {
    trail.after_failure.iter().find_map(|(failed, later)| {
        let later = missed.iter().find(|name| cut(name) == later)?;
        lines.iter().find(|line| cut(&line.step.name) == failed && line.step.end == StepEnd::Finished)?;
        let text = format!(
            "finished `{failed}`, and never reached `{later}`, which an earlier run had finished after `{failed}` failed. \
             Both have happened, so `{later}` may have undone work that stands"
        );
        Some(Remark::new(FINDING, later, text))
    })
}

fn renamed_wait(lines: &[Line], trail: &Trail, missed: &[&str]) -> Option<Remark> {
    let old = trail.stop.as_ref().filter(|_| trail.is_parked && trail.place_of_stop(lines).is_none())?;
    let new = lines
        .iter()
        .find(|line| line.step.end.is_wait() && line.visit.as_ref().is_some_and(|visit| visit.is_new))?;
    let text = format!(
        "began to wait in `{}`, and never reached `{old}`, in which it was waiting{}. If the deploy has renamed a wait, its \
         time starts over, and it gets no signal with the old name",
        new.step.name,
        missed
            .first()
            .map(|step| format!(", nor the finished `{step}`, whose work may have happened twice"))
            .unwrap_or_default()
    );
    let is_declared = lines.iter().any(|line| line.may_skip && line.step.name == *old);
    (!is_declared).then(|| Remark::new("renamed-wait", old, text))
}

fn abandoned_step(lines: &[Line], failed: &str) -> Option<Remark> {
    const TEXT: &str = "acked, but this run never reached the step in which the last one failed. If it is still needed, do \
        it by hand, and check for an outer step or a condition that skips it";
    // The clients of the proxy add this to the name of a fan-out that has stopped.
    let step = failed.strip_suffix(" (the rest)").unwrap_or(failed);
    let is_known = |line: &Line| {
        line.step.name == failed || (line.visit.is_some() && is_step_or_item(&line.step.name, step))
    };
    (!lines.iter().any(is_known)).then(|| Remark::new("abandoned-step", failed, TEXT.to_owned()))
}

/// The fan-outs of which several items have failed, and none has finished. Two permanent failures may well be genuine.
fn outages(lines: &[Line]) -> impl Iterator<Item = Remark> {
    let items = in_handler_order(lines).into_iter().filter(|line| !line.may_skip || line.step.end.is_wait());
    Batch::count(items.map(|line| (&line.step, None)))
        .into_iter()
        .filter(|batch| batch.finished == 0)
        .filter_map(|Batch { name, failed, accepted, most_in_a_row, .. }| {
            let text = match (failed, accepted) {
                (..=1, 2..) if most_in_a_row >= 2 => format!(
                    "accepted the failure of {} items of `{name}`, and finished none. That work may not have \
                happened, and is not retried. The run's log line has an error",
                    accepted + failed
                ),
                _ if most_in_a_row.min(failed + accepted) >= MIN_ITEMS => format!(
                    "all {} items of `{name}` failed permanently, which suggests a common \
                cause. That work may not have happened, and is not retried. `pushonce show` has the reasons",
                    failed + accepted
                ),
                _ => return None,
            };
            Some(Remark::new(FINDING, &name, text))
        })
}

/// Judges the signals of a key whose run has succeeded. Each has its stored name and its time.
pub(super) fn audit_signals(lines: &[Line], signals: &[(&str, u64)]) -> Vec<Remark> {
    let sent_at = |name: &str| signals.iter().find(|(own, _)| *own == name).map(|(_, at_us)| *at_us);
    // A signal's own name may end like a later round of a wait, as in `order#12`.
    let slot_of = |step: &str| {
        Some(slot_name(step))
            .filter(|own| sent_at(own).is_some())
            .unwrap_or_else(|| slot_name(signal_name(step)))
    };
    let waits: Vec<_> = lines
        .iter()
        .filter(|line| line.step.end.is_wait())
        .map(|line| (slot_of(&line.step.name), line))
        .collect();
    // If a wait is renamed after it took its signal, the run starts that wait over, and never reaches the later one.
    let has_left_wait = waits
        .iter()
        .any(|(_, line)| line.visit.is_none() && matches!(line.step.end, StepEnd::Slept | StepEnd::Waiting));
    let judge = |(name, at_us): &(&str, u64)| {
        let own = || waits.iter().filter(|(own, _)| own == name).map(|(_, line)| line);
        if own().any(|line| line.step.end == StepEnd::Signalled && (line.visit.is_some() || !has_left_wait)) {
            return None;
        }
        let instead = waits.iter().filter(|(_, line)| line.visit.is_some()).find_map(|(other, line)| {
            match line.step.end {
                StepEnd::TimedOut => Some((line, "timed out")),
                StepEnd::Signalled if sent_at(other) >= Some(*at_us) => Some((line, "took a later signal")),
                _ => None,
            }
        });
        match instead.filter(|_| has_left_wait || own().all(|line| line.visit.is_none())) {
            Some((wait, ending)) => {
                let text = format!(
                    "ended without taking the signal `{name}`, and its wait for `{}` {ending}. What the signal asked for may \
                     not have happened",
                    signal_name(&wait.step.name)
                );
                Some(Remark::new(FINDING, name, text))
            }
            None if own().next().is_none() => {
                let text = format!(
                    "ended without waiting for the signal `{name}`. What the signal asked for may not have happened"
                );
                Some(Remark::new(FINDING, name, text))
            }
            None => {
                let text = format!(
                    "ended without taking the signal `{name}`, because it had stopped waiting for that"
                );
                Some(Remark::new("unread-signal", name, text))
            }
        }
    };
    signals.iter().filter_map(judge).collect()
}

/// Judges a signal that was dropped as late after this many `waits` for its stored name.
pub(super) fn dropped_signal(lines: &[Line], name: &str, waits: usize) -> Option<Remark> {
    let is_own = |step: &str| slot_name(step) == name || slot_name(signal_name(step)) == name;
    let own: Vec<_> =
        lines.iter().filter(|line| line.step.end.is_wait() && is_own(&line.step.name)).collect();
    let text = format!(
        "dropped the signal `{name}` between two waits, and ended without it. What the signal asked for may not have \
         happened. Use `interim_wait` for every wait but the last"
    );
    (own.len() > waits && own.iter().all(|line| line.step.end != StepEnd::Signalled))
        .then(|| Remark::new(FINDING, name, text))
}

fn others(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" and {count} more") }
}
