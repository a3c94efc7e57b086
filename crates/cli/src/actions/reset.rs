//! What a reset will do to a key and its steps, or why it is refused.

use pushonce::inbox::{EventRow, EventStatus};
use pushonce::store::Status;

use super::{Action, Case, ERASE, Effect, Refusal, Resend, StepChange, effect, name_steps, refuse};
use crate::output::format_duration;

impl Case {
    pub(super) fn reset(&self, is_forced: bool, change: &StepChange) -> Result<Effect, Refusal> {
        let event = self.event.as_ref();
        let Some(stored) = &self.record else {
            return match event.is_some_and(|event| event.is_final && !event.is_open) {
                true => {
                    refuse("it was discarded before its first run, so only an event with another id runs", [])
                }
                false if *change == StepChange::Keep => {
                    refuse("it has no record, so its next delivery runs anyway", [])
                }
                false => refuse(
                    "it has had no run, so it has no steps, and a reset can't remove a signal",
                    [ERASE],
                ),
            };
        };
        let (is_waiting, forced) =
            (stored.record.parked().is_some(), Action::Reset { is_forced: true, steps: change.clone() });
        let is_running = match Status::of(stored) {
            Status::Held { .. } if !is_forced && is_waiting && *change != StepChange::Keep => {
                return refuse("it waits for its timer", [forced]);
            }
            Status::Held { .. } if !is_forced && is_waiting => {
                let run = if event.is_some_and(|event| event.status == EventStatus::Waiting) {
                    Action::ReplayNow
                } else {
                    Action::Replay
                };
                return refuse("it waits for its timer", [Action::Cancel, run]);
            }
            Status::Held { left } if !is_forced => {
                return refuse(
                    format!("it is running, or has crashed and is free in {}", format_duration(left)),
                    [forced],
                );
            }
            status => matches!(status, Status::Held { .. }) && !is_waiting,
        };
        let status = event.map(|event| event.status);
        let (next, resend) = match event
            .filter(|event| event.status <= EventStatus::Stale)
            .is_some_and(EventRow::can_replay)
        {
            _ if is_waiting => ("Its timer still wakes it.", None),
            _ if status == Some(EventStatus::Stale) => ("A copy of it is still skipped as stale.", None),
            _ if is_running => {
                ("Its next delivery runs, so the work may run twice at the same time.", Some(Resend::Runs))
            }
            true if !event.is_some_and(|event| event.needs_from_start) => (
                "It runs with its next delivery, or with `pushonce replay` if its route allows that.",
                Some(Resend::Runs),
            ),
            _ => (
                "It runs with its next delivery, so if its message was acked, send it again.",
                Some(Resend::Runs),
            ),
        };
        let steps = match (&self.kept_steps(change)[..], change) {
            ([], _) if stored.has_succeeded() => {
                "That run repeats every step, because a success or a cancel deletes their record.".to_owned()
            }
            ([], _) => "That run begins with the first step.".to_owned(),
            (kept, StepChange::Keep) => {
                format!("That run skips {}, unless you add --step NAME or --drop-steps.", name_steps(kept))
            }
            (kept, _) => format!("That run skips {}.", name_steps(kept)),
        };
        let summary = match change {
            StepChange::Drop(name)
                if self.steps.iter().any(|step| step.name == *name && step.deadline().is_some()) =>
            {
                format!(
                    "forgets the sleep or wait `{name}`, with any signal, so that the next run begins it again"
                )
            }
            StepChange::Drop(name)
                if self
                    .steps
                    .iter()
                    .any(|step| step.name == *name && step.value.is_none() && !step.lacks_value()) =>
            {
                format!("lets the step `{name}` run again, so first check downstream that it had no effect")
            }
            StepChange::Drop(name) => format!("lets the step `{name}` run again, which repeats its effect"),
            StepChange::Skip(name) => {
                format!("lets later runs continue after the step `{name}`, with null as its value")
            }
            _ if is_running => "frees its key although a run holds it".to_owned(),
            _ => "lets it run again".to_owned(),
        };
        let kept = self.kept_steps(change);
        let failed = self.steps.iter().find(|step| step.has_failed() && kept.contains(&step.name));
        let failed = failed.map(|step| format!(" `{}` stays failed.", step.name)).unwrap_or_default();
        effect(summary, format!("{next} {steps}{failed}"), resend)
    }

    /// The steps that a run skips after a reset.
    pub(crate) fn kept_steps(&self, change: &StepChange) -> Vec<String> {
        let mut kept = self.step_names();
        kept.retain(|name| *change != StepChange::DropAll && *change != StepChange::Drop(name.clone()));
        kept
    }
}
