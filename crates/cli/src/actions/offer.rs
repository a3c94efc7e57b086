//! Which actions `show` and the console offer for an event, and their commands.

use pushonce::inbox::{EventStatus, Source};
use pushonce::store::Status;
use pushonce_core::__private::HELD_BACK;
use serde::Serialize;

use super::{Action, Case, ERASE, Effect, KEEP_STEPS, StepChange, UNSTORED};
use crate::event_row::awaited_signal;
use crate::key_text::display;

/// A stuck key can't show whether its run has crashed, or has succeeded while the store was down.
const UNRECORDED: &str = "if the log has an `uncertain` entry for its key, its work is done, so cancel it instead of running it again";

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct Offer {
    /// For a POSIX shell. VALUE and TOPIC are placeholders.
    pub(crate) command: String,
    /// The subcommand and its options, without the target.
    arguments: Vec<String>,
    label: String,
    #[serde(flatten)]
    pub(crate) effect: Effect,
    pub(crate) is_suggested: bool,
}

impl Case {
    /// The suggested actions come first, the most likely one at the top.
    pub(crate) fn offers(&self) -> Vec<Offer> {
        let (suggested, others) = self.candidates();
        let others = others.iter().filter(|other| !suggested.contains(other)).map(|other| (other, false));
        let offer = |(action, is_suggested)| {
            let effect = self.plan(action).ok()?;
            Some(Offer {
                command: self.command(action),
                arguments: arguments(action),
                label: label(action),
                effect,
                is_suggested,
            })
        };
        suggested.iter().map(|action| (action, true)).chain(others).filter_map(offer).collect()
    }

    /// Those to suggest, and those for a button. Each counts only if the case allows it.
    fn candidates(&self) -> (Vec<Action>, Vec<Action>) {
        let Some(event) = &self.event else { return (Vec::new(), vec![ERASE]) };
        let rerun = match event.needs_from_start || super::is_held_back(event) {
            _ if !event.can_replay() => Action::Redrive,
            true => Action::ReplayFromStart,
            false => Action::Replay,
        };
        let mut rerun = Some(self.repairs()).filter(|repairs| !repairs.is_empty()).unwrap_or(vec![rerun]);
        match event.status {
            _ if event.is_other_event => (
                vec![Action::ReplayAsCorrection, Action::ReplayFromStart, Action::Discard],
                vec![Action::Redrive],
            ),
            _ if event.is_of_other_route => (vec![Action::Discard], vec![KEEP_STEPS]),
            // A replay would only wait behind the other event, and a cancel would end that one too.
            status if self.other_sleeper().is_some() => (
                Vec::from_iter(status.needs_attention().then_some(Action::Discard)),
                vec![Action::Discard, Action::Cancel],
            ),
            EventStatus::Failing | EventStatus::Stuck => {
                rerun.push(if self.key.is_none() || event.needs_from_start {
                    Action::Discard
                } else {
                    Action::Cancel
                });
                (rerun, vec![Action::Replay, ERASE])
            }
            EventStatus::DeadLettered if !event.is_open => (vec![KEEP_STEPS], vec![Action::Cancel, ERASE]),
            EventStatus::DeadLettered | EventStatus::Incomplete => {
                rerun.push(Action::Discard);
                (rerun, vec![Action::Replay, Action::Redrive, ERASE])
            }
            EventStatus::Lost => (vec![KEEP_STEPS, Action::Discard], vec![Action::Cancel, ERASE]),
            // A stray signal also makes a wait due. `--now` would then end that wait, which its wake doesn't.
            EventStatus::Waiting if self.plan(&Action::Replay).is_ok() => {
                (vec![Action::Replay, Action::Cancel], Vec::new())
            }
            EventStatus::Waiting => {
                let signal = awaited_signal(event).map(|name| Action::Signal(name.to_owned()));
                (signal.into_iter().chain([Action::ReplayNow, Action::Cancel]).collect(), Vec::new())
            }
            EventStatus::Running => {
                (Vec::new(), vec![Action::Cancel, Action::Reset { is_forced: true, steps: StepChange::Keep }])
            }
            EventStatus::Stale => (vec![Action::Discard], vec![ERASE]),
            EventStatus::Discarded => (Vec::new(), [self.reset_if_closed(), vec![ERASE]].concat()),
            _ => (Vec::new(), vec![KEEP_STEPS, Action::Discard, ERASE]),
        }
    }

    /// The request of another event that holds this one's key while it sleeps or waits.
    fn other_sleeper(&self) -> Option<&String> {
        let event = self.event.as_ref().filter(|event| event.is_open && !event.needs_from_start)?;
        self.sleeper.as_ref().filter(|_| self.sleeper != event.id)
    }

    /// The resets for a recorded step that no replay repairs: one without a value, a failed at-most-once step, or a signal
    /// that the handler can't read.
    pub(super) fn repairs(&self) -> Vec<Action> {
        let is_waiting =
            |stored| matches!(Status::of(stored), Status::Held { .. }) && stored.record.parked().is_some();
        let reset = |steps| Action::Reset { is_forced: self.record.as_ref().is_some_and(is_waiting), steps };
        let event = self.event.as_ref().filter(|event| !event.needs_from_start);
        let failed = event.and_then(|event| event.step.as_ref());
        match self
            .steps
            .iter()
            .find(|step| event.is_some() && (step.lacks_value() || Some(&step.name) == failed))
        {
            Some(step) if step.lacks_value() => {
                vec![reset(StepChange::Skip(step.name.clone())), reset(StepChange::Drop(step.name.clone()))]
            }
            Some(step)
                if !step.has_ended() || step.deadline().is_some_and(|wait| wait.ended_by.is_some()) =>
            {
                vec![Action::Replay, reset(StepChange::Drop(step.name.clone()))]
            }
            _ => Vec::new(),
        }
    }

    /// What an operator must know or do beside the commands.
    pub(crate) fn note(&self) -> Option<String> {
        if let Some(other) = self.other_sleeper() {
            return Some(format!(
                "another event with its key is waiting, and that one's success closes this one: see `pushonce show {other}`"
            ));
        }
        let event = self.event.as_ref().filter(|event| event.is_failure())?;
        let is_behind = event.source() == Some(Source::Duplicate);
        Some(match event.status {
            _ if event.is_of_other_route => format!(
                "a request to another path has used its key. If that was other work under the same layer, add \
                 `.keys_per_route()`, and then `pushonce replay --from-start {0}` runs it on its own route alone. Otherwise \
                 rename a route, and send this event to its own path: `pushonce show {0} --data -` prints its data. A \
                 renamed route forgets its keys, so don't publish the event again. If this route keeps its consumer name, \
                 rename the other, and reset the key first",
                event.id.as_deref()?
            ),
            _ if event.detail.contains(HELD_BACK) => "a replay of this event alone lets the new step run. If that is a \
                finished step renamed, its work happens twice".to_owned(),
            _ if event.can_correct => "as a correction, it keeps the results of finished steps, even a declined charge"
                .to_owned(),
            _ if event.is_other_event => "an event with another type or other data has used its key. If both must run, add \
                what tells them apart to the key rule. If this is a copy, name the members that count with `compare`"
                .to_owned(),
            EventStatus::Lost => "check downstream, and run it again only if it had no effect".to_owned(),
            EventStatus::Incomplete if !event.is_open => "its steps aren't kept, so do the missing one by hand".to_owned(),
            EventStatus::Stuck if !event.is_open => format!("{UNRECORDED}. Otherwise {UNSTORED}"),
            _ if !event.is_open => UNSTORED.to_owned(),
            status if status != EventStatus::Stale && event.is_overtaken => "a newer event of its entity has begun, so a replay \
                needs --allow-stale, and can overwrite newer state".to_owned(),
            _ if event.lacks_key => "it can be replayed once its route has a rule that finds its key".to_owned(),
            _ if is_behind && !event.needs_from_start => "it came after a rejected event with its key. If it is a correction, \
                it keeps the results of finished steps, even a declined charge: to change those, send it under a new key"
                .to_owned(),
            EventStatus::Stuck if self.key.is_some() => UNRECORDED.to_owned(),
            _ => return None,
        })
    }

    pub(super) fn command(&self, action: &Action) -> String {
        let key = self.key.as_ref().map(display);
        let id = self.event.as_ref().and_then(|event| event.id.clone());
        let target = match action {
            Action::Redrive => id,
            Action::Signal(_) | Action::Reset { .. } | Action::Cancel | Action::Erase { .. } => key,
            _ if self.has_others || self.event.as_ref().is_some_and(|event| event.is_other_event) => {
                id.or(key)
            }
            _ => key.or(id),
        };
        let (mut words, mut operands) = (arguments(action), Vec::from_iter(target));
        if let Action::Signal(name) = action {
            operands.extend([name.clone(), "VALUE".to_owned()]);
        }
        words.extend(operands.iter().any(|operand| operand.starts_with('-')).then(|| "--".to_owned()));
        words.extend(operands);
        let topic = if *action == Action::Redrive { " --topic TOPIC" } else { "" };
        format!("pushonce {}{topic}", words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "))
    }
}

fn arguments(action: &Action) -> Vec<String> {
    let words: &[&str] = match action {
        Action::Signal(_) => &["signal"],
        Action::Replay => &["replay"],
        Action::ReplayNow => &["replay", "--now"],
        Action::ReplayFromStart => &["replay", "--from-start"],
        Action::ReplayAsCorrection => &["replay", "--prefer-newest"],
        Action::Redrive => &["redrive"],
        Action::Cancel => &["cancel"],
        Action::Discard => &["discard"],
        Action::Erase { forgets: true } => &["erase", "--forget"],
        Action::Erase { .. } => &["erase"],
        Action::Reset { is_forced, steps } => {
            let steps = match steps {
                StepChange::Keep => None,
                StepChange::DropAll => Some("--drop-steps".to_owned()),
                StepChange::Drop(name) => Some(format!("--step={name}")),
                StepChange::Skip(name) => Some(format!("--skip-step={name}")),
            };
            return [Some("reset".to_owned()), steps, is_forced.then(|| "--force".to_owned())]
                .into_iter()
                .flatten()
                .collect();
        }
    };
    words.iter().map(ToString::to_string).collect()
}

/// The text of its button.
fn label(action: &Action) -> String {
    match action {
        Action::Signal(_) => "Signal",
        Action::Replay => "Replay",
        Action::ReplayNow => "Run now",
        Action::ReplayFromStart => "Replay from the start",
        Action::ReplayAsCorrection => "Replay as a correction",
        Action::Redrive => "Redrive",
        Action::Reset { steps: StepChange::Drop(_), .. } => "Reset step",
        Action::Reset { steps: StepChange::Skip(_), .. } => "Skip step",
        Action::Reset { .. } => "Reset key",
        Action::Cancel => "Cancel event",
        Action::Discard => "Discard",
        Action::Erase { .. } => "Erase key",
    }
    .to_owned()
}

/// For a POSIX shell.
pub(crate) fn quote(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "_.:/@=-".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
