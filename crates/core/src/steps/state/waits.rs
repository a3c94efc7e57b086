//! `Waits`: the sleeps of this run, and its waits for signals.

use std::collections::{BTreeMap, BTreeSet};

use super::summary::{Sleeper, StepSummary};
use crate::key::Key;
use crate::steps::names::step_name;

#[derive(Debug, Default)]
pub(crate) struct Waits {
    is_allowed: bool,
    /// The sleep that an operator has cut short.
    skipped: Option<String>,
    /// The sleeps that have begun and not returned, and whether each awaits a signal.
    open: Vec<(String, bool)>,
    earliest: Option<Sleeper>,
    /// The sleeps and waits that have returned an error instead of waiting.
    failed: BTreeSet<String>,
    /// The names of the recorded sleeps, which no step may use.
    names: BTreeSet<String>,
    has_warned: bool,
    /// The signals for which the handler has waited.
    signals: BTreeMap<String, Timeouts>,
    /// The steps of the waits that this run or an earlier one has begun as interim.
    interim: BTreeSet<String>,
    /// The first signal that the handler has awaited again after its deadline.
    reopened: Option<String>,
}

#[derive(Debug, Default)]
struct Timeouts {
    count: u32,
    /// Whether one of them was that of a `wait_for`.
    is_past_deadline: bool,
}

impl Waits {
    pub(crate) fn allow(&mut self, skipped: Option<String>) {
        (self.is_allowed, self.skipped) = (true, skipped);
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    /// Whether an operator has cut this sleep short. That holds once.
    pub(crate) fn take_skip(&mut self, name: &str) -> bool {
        self.skipped.take_if(|skipped| skipped == name).is_some()
    }

    /// Whether a new sleep would run beside a wait for a signal, or a new wait beside either.
    pub(crate) fn would_overlap(&self, awaits_signal: bool) -> bool {
        self.unfinished().any(|(_, other)| other || awaits_signal)
    }

    pub(crate) fn open(&mut self, step: &str, awaits_signal: bool) {
        self.open.push((step.to_owned(), awaits_signal));
    }

    pub(crate) fn close(&mut self, step: &str) {
        self.open.retain(|(open, _)| open != step);
    }

    pub(crate) fn is_open(&self, step: &str) -> bool {
        self.open.iter().any(|(open, _)| open == step)
    }

    pub(crate) fn reserve_name(&mut self, step: &str) {
        self.names.insert(step.to_owned());
    }

    pub(crate) fn has_name(&self, step: &str) -> bool {
        self.names.contains(step)
    }

    pub(crate) fn set_failed(&mut self, name: &str, has_failed: bool) {
        if has_failed {
            self.failed.insert(name.to_owned())
        } else {
            self.failed.remove(name)
        };
    }

    pub(super) fn failed(&self) -> impl Iterator<Item = &String> {
        self.failed.iter()
    }

    /// Among concurrent sleeps, the earliest deadline counts.
    pub(crate) fn fall_asleep(&mut self, name: &str, until_us: u64, awaits_signal: bool) {
        if self.earliest.as_ref().is_none_or(|earliest| until_us < earliest.until_us) {
            self.earliest = Some(Sleeper { name: name.to_owned(), until_us, awaits_signal });
        }
    }

    pub(super) fn is_asleep(&self) -> bool {
        self.earliest.is_some()
    }

    /// Whether this step is the sleep or the wait that ends the run.
    pub(super) fn ends_run(&self, step: &str) -> bool {
        self.earliest.as_ref().is_some_and(|Sleeper { name, .. }| step == step_name(name, self.round(name)))
    }

    /// Warns once if this step runs beside a sleep.
    pub(crate) fn warn_of_race(&mut self, key: &Key, step: &str) {
        let first = self.unfinished().next().filter(|_| !self.has_warned);
        if let Some((sleep, _)) = first.filter(|_| self.unfinished().all(|(sleep, _)| sleep != step)) {
            tracing::warn!(target: "pushonce_core::lease::steps::sleep", event = "step-beside-sleep", %key, step,
                "a step runs beside the sleep `{sleep}`. A sleep is no timeout, and after its wake it can win a race \
                 against any step: await them in turn, and put a timeout inside the step");
            self.has_warned = true;
        }
    }

    fn unfinished(&self) -> impl Iterator<Item = (&String, bool)> {
        let asleep = self.earliest.iter().map(|sleep| (&sleep.name, sleep.awaits_signal));
        self.open.iter().map(|(name, awaits_signal)| (name, *awaits_signal)).chain(asleep)
    }

    /// How many waits for this signal have timed out.
    pub(crate) fn round(&self, signal: &str) -> u32 {
        self.signals.get(signal).map_or(0, |timeouts| timeouts.count)
    }

    pub(crate) fn is_past_deadline(&self, signal: &str) -> bool {
        self.signals.get(signal).is_some_and(|timeouts| timeouts.is_past_deadline)
    }

    pub(crate) fn note_wait(&mut self, signal: &str) {
        if self.signals.entry(signal.to_owned()).or_default().is_past_deadline {
            self.reopened.get_or_insert_with(|| signal.to_owned());
        }
    }

    pub(crate) fn note_timeout(&mut self, signal: &str, is_interim: bool) {
        let timeouts = self.signals.entry(signal.to_owned()).or_default();
        timeouts.count += 1;
        timeouts.is_past_deadline |= !is_interim;
    }

    pub(crate) fn mark_interim(&mut self, step: &str) {
        self.interim.insert(step.to_owned());
    }

    pub(crate) fn is_interim(&self, step: &str) -> bool {
        self.interim.contains(step)
    }

    pub(crate) fn summarize(&self, steps: StepSummary) -> StepSummary {
        let (sleeper, reopened_signal) = (self.earliest.clone(), self.reopened.clone());
        StepSummary { sleeper, has_signals: !self.signals.is_empty(), reopened_signal, ..steps }
    }
}
