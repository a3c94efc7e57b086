//! Compares a history with the run that had no faults, and tells the story of a difference.

use pushonce::Outcome;

use crate::effects::{count, list, surplus};
use crate::fault::Fault;
use crate::play::{History, Played, Timing};
use crate::random::REFERENCE;

const FAILS: &str =
    "A retry skips finished steps, so a step must return what later code needs, and set no variable.";
const GIVES_UP: &str =
    "A transient error must fail the run, so that it is retried. Reject a message only if no retry can help.";
const COMPENSATES: &str = "The handler took a transient error for a final one. Return that error, and compensate only for the \
    permanent failure of a `fallible_step` whose predicate accepts only final errors. If the other step is meant to run, \
    such as an alert, call `allow_skip` for it.";
const SWALLOWS: &str = "The provider's error was lost. A step's work must return it, and a transient error must not count as \
    permanent.";
const DIVERGES: &str = "The retry ran other steps. Their names and conditions must be the same in each run, so read the time, \
    random values and changing data inside a step.";
const OTHER_VALUES: &str = "The retry used other values. It skips finished steps, so a step must return what later code needs, \
    and set no variable. Read the time, random values and changing data inside a step.";
const RETURNS_EARLY: &str = "The retry left work out. It skips finished steps, so don't decide by a variable that a step sets, \
    or return early because of what an earlier run has saved. Read changing data inside a step. Within one step, the \
    work must be safe to begin again.";
const NO_KEY: &str = "Work that is interrupted runs again. Give the provider the step's id as its idempotency key, or \
    `Lease::effect_id` outside steps, and not a random one. Guard a database write with a unique row. If the effect can't \
    have a key, `tolerate` it.";
pub(crate) const PUBLISHED_TWICE: &str = "A crash makes `Lease::publish` publish again, with the same `pushonce-event-id`, by which a \
    pushonce subscriber drops the copy. A fake topic must do the same, as `Effects::topic` does.";
const OUTSIDE_STEP: &str =
    "Code outside steps runs in every retry, so move the effect into a step of its own.";
const NOT_DEDUPLICATED: &str =
    "The copy was not skipped. Check the route's key, and any middleware outside the layer.";
const SIGNAL_TIMING: &str = "The effects must not depend on when the signal arrives.";

/// What went wrong in a history, and the likely remedy.
pub(crate) struct Failure {
    pub(crate) story: String,
    pub(crate) remedy: &'static str,
    /// The effects that were extra or missing.
    pub(crate) effects: Vec<String>,
}

pub(crate) fn judge(
    history: &History,
    clean: &Played,
    played: &Played,
    tolerated: &[String],
) -> Option<Failure> {
    let (mut extra, mut missing) =
        (surplus(&played.effects, &clean.effects), surplus(&clean.effects, &played.effects));
    let (counts, after_crash) = (count(&played.effects), played.list_effects_after_crashes());
    extra.retain(|effect| !after_crash.contains(effect));
    let is_repeat = |effect: &&str| counts.get(effect) > Some(&1);
    let is_tolerated = |effect: &str| {
        let own = effect.split(REFERENCE).next().unwrap_or_default();
        tolerated.iter().any(|text| own.contains(text))
    };
    let has_repeated_work = played.begun.is_empty() || played.steps().len() < played.begun.len();
    extra.retain(|effect| !(has_repeated_work && is_repeat(effect) && is_tolerated(effect)));
    // A handler may take another way once it has given up on a step, so then only a repeat is a mistake.
    let has_given_up = played.given_up != clean.given_up
        || played.outcome == Some(Outcome::Lost)
        || (played.is_exhausted && played.failed_runs <= clean.failed_runs + 1);
    missing.retain(|_| !has_given_up);
    extra.retain(|effect| is_repeat(effect) || (!has_given_up && played.optional == clean.optional));
    // A handler that commits its key can have its retry skipped.
    let has_same_end = played.outcome == clean.outcome || played.outcome == Some(Outcome::Duplicate);
    let has_other_end = !has_same_end && (!has_given_up || played.outcome == Some(Outcome::Failed));
    if extra.is_empty() && missing.is_empty() && !has_other_end {
        return None;
    }
    let has_other_steps = !played.steps().is_subset(&clean.steps());
    let has_failed = matches!(history.fault, Some(Fault::Fail(_) | Fault::FailCall(..)));
    let remedy = match &history.fault {
        None if history.has_duplicates => NOT_DEDUPLICATED,
        None => SIGNAL_TIMING,
        _ if has_failed && played.is_rejected() && has_other_end => GIVES_UP,
        _ if has_failed && has_other_steps => COMPENSATES,
        _ if has_failed && !played.refused.is_subset(&clean.refused) => SWALLOWS,
        _ if has_other_end => FAILS,
        _ if has_other_steps => DIVERGES,
        Some(Fault::FailCall(..)) if played.failed_runs == 0 && !missing.is_empty() => SWALLOWS,
        _ if extra.is_empty() => RETURNS_EARLY,
        _ if played.has_interrupted_publish => PUBLISHED_TWICE,
        Some(Fault::CrashDuring(_)) => NO_KEY,
        _ if !extra.iter().all(is_repeat) => OTHER_VALUES,
        _ if has_repeated_work && !matches!(history.fault, Some(Fault::Fail(_))) => NO_KEY,
        _ => OUTSIDE_STEP,
    };
    let end = if has_other_end { format!("\n  {}", describe_end(played)) } else { String::new() };
    let story = format!("{}{end}{}{}", describe(history), list("extra", &extra), list("missing", &missing));
    Some(Failure { story, remedy, effects: extra.into_iter().chain(missing).map(str::to_owned).collect() })
}

pub(crate) fn describe_end(played: &Played) -> String {
    let outcome = played.outcome.map_or("no outcome, so no layer guards this path", Outcome::name);
    let limit =
        if played.is_exhausted { ", because it had reached the route's limit of failed runs" } else { "" };
    let error = played.error.as_deref().unwrap_or_default();
    let reason = error.split_once("a dead letter: ").filter(|_| played.is_rejected());
    format!("the event ended as {outcome}{limit}: {}", reason.map_or(error, |(_, reason)| reason))
}

pub(crate) fn describe(history: &History) -> String {
    let fault = match &history.fault {
        Some(fault) => format!("after {fault}"),
        None if history.has_duplicates => "after a duplicate".to_owned(),
        None => "without a fault".to_owned(),
    };
    let signals = history.signals.iter().map(|signal| {
        let timing = match signal.timing {
            Timing::BeforeEvent => "before the event",
            Timing::DuringWait(1) => "during its wait",
            Timing::DuringWait(_) => "during its second wait",
            Timing::AfterFirstWait => "between two waits",
        };
        format!(", with the signal `{}` {timing}", signal.name)
    });
    format!("{fault}{},", signals.collect::<String>())
}
