//! What an operator can do with an event, and what each action will do.
//!
//! [`Case::plan`] is the only place that says so. `show`, the dry runs, the refusals and the console take their words from
//! it, and `functional/tests/services/command/advice/` follows each suggestion.

mod offer;
mod reset;

use pushonce::Store;
use pushonce::inbox::{Cancelled, EventRow, EventStatus, KeyEvents, Source, WaitReason};
use pushonce::key::Key;
use pushonce::store::{Step, Stored};
use serde::Serialize;

pub(crate) use self::offer::{Offer, quote};
use crate::event_row::awaited_signal;

const MAX_NAMED_STEPS: usize = 10;
const REDRIVE_REACH: &str =
    "Every subscription of that topic gets the copy. --dry-run says which of them skip it.";
pub(crate) const FORWARDED: &str = "Messages that Pub/Sub has given up on wait in the subscription of its dead-letter topic: \
    `pushonce receive SUBSCRIPTION` stores them, and `pushonce replay --all` then runs them again.";
/// What to do about an event whose request isn't stored.
const UNSTORED: &str = "its request isn't stored, so it runs only if it is delivered again. If Pub/Sub has given up on it, \
    `pushonce receive SUBSCRIPTION` fetches it from the dead-letter topic. If another sender has given up, have it resend the event. \
    Under the default key, a message that is published again has a new id, and repeats its finished steps";

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    Signal(String),
    Replay,
    ReplayNow,
    ReplayFromStart,
    ReplayAsCorrection,
    Redrive,
    Reset { is_forced: bool, steps: StepChange },
    Cancel,
    Discard,
    Erase { forgets: bool },
}

/// What a reset does to the recorded steps.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum StepChange {
    Keep,
    DropAll,
    Drop(String),
    Skip(String),
}

/// What a copy from the event's sender does after an action.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Resend {
    Runs,
    Skipped,
}

#[derive(Debug, Serialize)]
pub(crate) struct Effect {
    /// Completes a sentence whose subject is the command.
    pub(crate) summary: String,
    /// Whole sentences about what can still run.
    pub(crate) consequence: String,
    pub(crate) resend: Option<Resend>,
}

/// Why an action is refused, and the actions that may help instead.
type Refusal = (String, Vec<Action>);

/// An event, or a key without one, as the store has it.
#[derive(Debug, Default)]
pub(crate) struct Case {
    pub(crate) key: Option<Key>,
    pub(crate) event: Option<EventRow>,
    pub(crate) record: Option<Stored>,
    pub(crate) steps: Vec<Step>,
    /// What a cancel finds, or has found.
    pub(crate) found: Option<Cancelled>,
    /// Whether its key has other stored events, so that a command for this one must name its request.
    pub(crate) has_others: bool,
    /// The request of the event that holds the key while it sleeps or waits.
    pub(crate) sleeper: Option<String>,
}

fn effect(
    summary: impl Into<String>,
    consequence: impl Into<String>,
    resend: Option<Resend>,
) -> Result<Effect, Refusal> {
    Ok(Effect { summary: summary.into(), consequence: consequence.into(), resend })
}

fn refuse(why: impl Into<String>, instead: impl Into<Vec<Action>>) -> Result<Effect, Refusal> {
    Err((why.into(), instead.into()))
}

impl Case {
    /// Without its key's record, which only a reset needs.
    pub(crate) fn of_event(event: &EventRow) -> Self {
        Self { key: event.key.clone(), event: Some(event.clone()), has_others: true, ..Self::default() }
    }

    /// Unreadable steps must not keep an operator from acting.
    pub(crate) async fn of_key(store: &Store, key: &Key, found: &KeyEvents) -> Self {
        let steps = match &found.stored {
            Some(stored) => store.steps(key, &stored.record).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let holder = found.stored.as_ref().and_then(|stored| Some(stored.record.parked()?.waiter.request));
        let is_asleep =
            found.events.iter().any(|event| event.id == holder && event.status == EventStatus::Waiting);
        Self {
            sleeper: holder.filter(|_| is_asleep),
            key: Some(key.clone()),
            event: found.row().cloned(),
            record: found.stored.clone(),
            steps,
            found: Some(predict_cancel(found)),
            has_others: found.events.iter().filter(|event| event.is_open).count() > 1,
        }
    }

    pub(crate) fn step_names(&self) -> Vec<String> {
        self.steps.iter().map(|step| step.name.clone()).collect()
    }

    /// What the action will do, or else why it is refused. A refusal names only commands that this case allows.
    pub(crate) fn plan(&self, action: &Action) -> Result<Effect, String> {
        self.decide(action).map_err(|(why, instead)| {
            let allowed =
                instead.iter().filter_map(|other| Some((self.command(other), self.decide(other).ok()?)));
            allowed.fold(why, |text, (command, effect)| format!("{text}. `{command}` {}", effect.summary))
        })
    }

    fn decide(&self, action: &Action) -> Result<Effect, Refusal> {
        match (action, &self.event) {
            (Action::Reset { .. } | Action::Cancel | Action::Erase { .. }, _) if self.key.is_none() => {
                refuse("it has no key", [Action::Discard])
            }
            (Action::Reset { is_forced, steps }, _) => self.reset(*is_forced, steps),
            (Action::Cancel, _) => self.cancel(),
            (Action::Erase { forgets }, _) => self.erase(*forgets),
            (_, None) => refuse("the store has nothing about it", []),
            (Action::Discard, Some(event)) => discard(event),
            (Action::Signal(name), Some(event)) if awaited_signal(event) == Some(name) => effect(
                "sends its signal",
                "VALUE is the JSON that the handler expects, and null only if it expects none. The first value counts.",
                None,
            ),
            (Action::Signal(_), _) => refuse("it doesn't wait for that signal", []),
            (Action::Redrive, Some(event)) => redrive(event),
            (
                Action::Replay | Action::ReplayNow | Action::ReplayFromStart | Action::ReplayAsCorrection,
                Some(event),
            ) => self.replay(action, event),
        }
    }

    fn replay(&self, action: &Action, event: &EventRow) -> Result<Effect, Refusal> {
        let is_due = event.wait.is_none_or(|(_, due_at)| due_at <= chrono::Utc::now());
        match (event.status, action) {
            (EventStatus::Incomplete, _) if !event.is_open => refuse(
                "it was acked as a success, and its steps are not kept: do the missing step by hand",
                [],
            ),
            (EventStatus::Discarded, _) if event.is_redriven => refuse(
                "it was redriven. If that was to the wrong topic, redrive it to the right one with --from-start",
                [],
            ),
            (EventStatus::Discarded, _) => refuse(
                "it was discarded or reset, and its request is not stored: send it again",
                self.reset_if_closed(),
            ),
            (EventStatus::Lost, _) => refuse("it is at-most-once, and its run has begun", [KEEP_STEPS]),
            _ if !event.is_open => refuse(UNSTORED, self.reset_if_closed()),
            _ if !event.can_replay() => refuse("no replay can reach its handler", [Action::Redrive]),
            _ if event.lacks_key => {
                refuse("it has no key, so it can't run until its route's rule finds one", [Action::Discard])
            }
            (EventStatus::Stale, _) => refuse("a newer event has replaced it", [Action::Discard]),
            _ if event.is_overtaken => refuse("a newer event has begun", [Action::Discard]),
            (_, Action::ReplayAsCorrection) if event.can_correct => effect(
                "runs it in place of the unfinished event with its key",
                "It keeps the results of that event's finished steps, even a declined charge.",
                None,
            ),
            (_, Action::ReplayAsCorrection) => refuse("its key has no unfinished event to correct", []),
            (_, Action::ReplayFromStart) if event.is_other_event => {
                effect("runs it as other work, with idempotency keys of its own", "", None)
            }
            _ if event.is_other_event => refuse(
                "another event has used its key",
                [Action::ReplayAsCorrection, Action::ReplayFromStart],
            ),
            (_, Action::ReplayFromStart) => {
                effect("runs it again, and repeats any steps that it had finished", "", None)
            }
            _ if is_held_back(event) => refuse(
                "it is held back, because it may repeat work",
                [Action::ReplayFromStart, Action::Discard],
            ),
            _ if event.needs_from_start => {
                refuse("the record of its steps is gone", [Action::ReplayFromStart])
            }
            _ if self.steps.iter().any(Step::lacks_value) => {
                refuse("a step has no value, so every run fails", self.repairs())
            }
            (EventStatus::Waiting, Action::ReplayNow) if !is_due => match awaited_signal(event) {
                Some(name) => effect(
                    "lets its wait time out",
                    format!("Its handler continues as if `{name}` had never come."),
                    None,
                ),
                None => effect("runs it at once", "", None),
            },
            (EventStatus::Waiting, _)
                if !is_due && event.wait.is_some_and(|(reason, _)| reason != WaitReason::RetryAfter) =>
            {
                refuse("it is not due", [Action::ReplayNow])
            }
            (EventStatus::Waiting, _) => effect("runs it at once", "", None),
            _ if self.key.is_none() => effect("runs it again, from the start", "", None),
            _ => effect("runs it again, after its finished steps", self.replay_caveats(), None),
        }
    }

    fn replay_caveats(&self) -> String {
        let about = |is_it: fn(&&Step) -> bool, text| {
            Some(format!("`{}` {text}", self.steps.iter().find(is_it)?.name))
        };
        let caveats = [
            about(
                |step| step.has_failed(),
                "stays failed, so the handler takes the same branch unless it has changed.",
            ),
            about(|step| step.value.is_none(), "is at-most-once, so it is skipped even if it had no effect."),
            self.has_others.then(|| "If it succeeds, its key's other events never run.".to_owned()),
        ];
        caveats.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    /// A reset, if the event's sender could not run it without one.
    fn reset_if_closed(&self) -> Vec<Action> {
        let is_closed = self.event.as_ref().is_some_and(|event| event.is_final)
            || self.record.as_ref().is_some_and(|stored| stored.record.is_rejected());
        Vec::from_iter(is_closed.then_some(KEEP_STEPS))
    }

    fn cancel(&self) -> Result<Effect, Refusal> {
        let event = self.event.as_ref();
        let consequence = match (self.found, event.map(|event| event.status)) {
            // Its key may have newer work, which the operator has not named.
            (None, _) if event.is_some_and(|event| event.needs_from_start) => {
                return refuse("its key has expired or belongs to later work", [Action::Discard]);
            }
            (Some(Cancelled::AlreadyDone), _) | (None, Some(EventStatus::Done)) => {
                return refuse("it is done already, so nothing is cancelled", [Action::Discard]);
            }
            (Some(Cancelled::Running), _) => "It is running, so one more step may have its effect.",
            (Some(Cancelled::NotBegun), _) if event.is_none_or(|event| !event.is_open) => {
                "It has had no run, so an event that comes within its TTL is skipped. If you expected a run, check its spelling."
            }
            _ => "The rest of its work never runs, and its sender's retries are skipped.",
        };
        let reset = if self.steps.is_empty() { "" } else { " After a reset, every step would run again." };
        let others = if self.has_others { " Its key's other events are cancelled too." } else { "" };
        effect("gives up on it", format!("{consequence}{others}{reset}"), Some(Resend::Skipped))
    }

    fn erase(&self, forgets: bool) -> Result<Effect, Refusal> {
        let (consequence, resend) = match self.found {
            Some(Cancelled::NotBegun) => ("It has had no run, so a delivery would run.", None),
            Some(Cancelled::Running) => {
                ("An upload or a run may be in flight: erase it again in 30 seconds.", None)
            }
            _ if forgets => ("A late copy may run again, from its first step.", Some(Resend::Runs)),
            Some(Cancelled::AlreadyDone) => {
                ("Late copies are skipped until its TTL ends.", Some(Resend::Skipped))
            }
            _ => ("Its events are skipped as duplicates for another TTL.", Some(Resend::Skipped)),
        };
        effect("removes its data, for which it reads every record of the store", consequence, resend)
    }
}

const ERASE: Action = Action::Erase { forgets: false };
const KEEP_STEPS: Action = Action::Reset { is_forced: false, steps: StepChange::Keep };

fn discard(event: &EventRow) -> Result<Effect, Refusal> {
    let (consequence, resend) = match (event.status, event.source()) {
        (status, _)
            if !event.is_open && status <= EventStatus::Waiting && status != EventStatus::Incomplete =>
        {
            return refuse("it has no stored request", [Action::Cancel]);
        }
        (status, _) if !event.is_open => {
            return refuse(format!("it is {status}, and has no stored request"), []);
        }
        (EventStatus::Running, _) => ("Its run continues.", None),
        (EventStatus::Stale, _) => ("A copy is skipped as stale.", Some(Resend::Skipped)),
        (EventStatus::Done | EventStatus::Cancelled, _) => {
            ("A copy is skipped as a duplicate.", Some(Resend::Skipped))
        }
        (_, Some(Source::Attempts)) => ("It can't run any more.", None),
        (EventStatus::Failing | EventStatus::Stuck | EventStatus::Waiting, _) if event.is_final => (
            "No timer runs it, and a copy is skipped. Another event with its key would resume after its steps.",
            Some(Resend::Skipped),
        ),
        (EventStatus::Failing | EventStatus::Stuck, _) if event.is_overtaken => {
            ("Its sender's retry can list it again, unless you also use `pushonce cancel`.", None)
        }
        (EventStatus::Failing | EventStatus::Stuck, _) if event.key.is_none() => {
            ("Its sender's retry lists it again, until the sender gives up.", None)
        }
        (EventStatus::Failing | EventStatus::Stuck, _) if event.needs_from_start => {
            ("Its sender may still retry it.", None)
        }
        (EventStatus::Failing | EventStatus::Stuck, _) => {
            ("Its sender's retry still runs, unless you also use `pushonce cancel`.", Some(Resend::Runs))
        }
        (_, Some(Source::Handler | Source::Failures)) if event.key.is_some() => (
            "A copy is skipped, and no new event with its key runs until `pushonce reset`.",
            Some(Resend::Skipped),
        ),
        _ => ("A copy is skipped.", Some(Resend::Skipped)),
    };
    effect("deletes its request, so that it can't be replayed or redriven", consequence, resend)
}

fn redrive(event: &EventRow) -> Result<Effect, Refusal> {
    let request = event.request.as_deref();
    let is_dead_letter = event.status <= EventStatus::Incomplete && event.status != EventStatus::Lost;
    match request.filter(|request| request.route().is_none() || request.subscription.is_some()) {
        Some(_) if event.is_overtaken => refuse("a newer event has begun", [Action::Discard]),
        Some(request)
            if is_dead_letter
                || (!request.can_replay()
                    && matches!(event.status, EventStatus::Failing | EventStatus::Stuck)) =>
        {
            effect("publishes it again", REDRIVE_REACH, None)
        }
        _ => refuse("it is no dead letter of Pub/Sub", [Action::Replay]),
    }
}

/// Whether a replay or a redrive has found that a message which Pub/Sub gave up on may have run.
fn is_held_back(event: &EventRow) -> bool {
    event.request.as_ref().is_some_and(|it| {
        it.source == Source::Attempts && it.reason.as_ref().is_some_and(|why| why.starts_with("held back"))
    })
}

fn predict_cancel(found: &KeyEvents) -> Cancelled {
    let Some(stored) = &found.stored else { return Cancelled::NotBegun };
    let is_waiting = found.row().is_some_and(|event| event.wait.is_some());
    match found.own.as_ref().map(|own| own.status) {
        Some(EventStatus::Done | EventStatus::Cancelled | EventStatus::Incomplete)
            if !stored.record.is_rejected() =>
        {
            match stored.is_past_ttl() {
                _ if is_waiting => Cancelled::Unfinished,
                true => Cancelled::NotBegun,
                false => Cancelled::AlreadyDone,
            }
        }
        _ if stored.may_run_for().is_some() => Cancelled::Running,
        _ => Cancelled::Unfinished,
    }
}

pub(crate) fn name_steps(names: &[String]) -> String {
    match names {
        [name] => format!("the step `{name}`"),
        _ if names.len() > MAX_NAMED_STEPS => format!("{} steps", names.len()),
        _ => format!("the steps `{}`", names.join("`, `")),
    }
}
