//! The rule of the steps, checked when one begins and when it has returned its value.

use pushonce::key::Key;
use tokio::time::Instant;

use super::{Ledger, Rule};
use crate::simulation::schedule::Schedule;
use crate::simulation::totals::Seen;

impl Ledger {
    pub(crate) fn step_began(&mut self, schedule: &Schedule, key: &Key, part: u32, now: Instant) {
        self.totals.add(Seen::Steps);
        let ended = self.steps.get(&(key.clone(), part));
        // The ttl of a mark began before its steps, and marked work never runs twice anyway.
        if !schedule.route.marks() && ended.is_some_and(|ended| now - *ended < schedule.ttl) {
            self.violated(Rule::StepRunsOnce, format!("{key}: step {part} runs again"));
        }
    }

    pub(crate) fn step_ended(&mut self, key: &Key, part: u32, value: &str, now: Instant) {
        if self.steps.insert((key.clone(), part), now).is_some() {
            self.totals.add(Seen::StepsKept);
        }
        if value != key.text() {
            self.violated(Rule::StepRunsOnce, format!("{key}: step {part} has the value of {value}"));
        }
    }
}
