//! Chooses the histories of a rehearsal, and reports those that differ from the run without faults.

use std::collections::{BTreeMap, HashSet};

use pushonce::Outcome;
use pushonce_core::__private::signal_name;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::effects::{list, surplus};
use crate::fault::Fault;
use crate::judge::{Failure, describe, describe_end, judge};
use crate::play::{History, Played, Signal, Timing, play};
use crate::random::{normalize, words};
use crate::{Failed, Language, Stage};

/// Of more steps whose names differ only in an item's id or a number, the first, the middle and the last get faults.
const MAX_ALIKE: usize = 5;
const MAX_STORIES: usize = 3;

const REOPENED: &str = "after `wait_for` had timed out, so a signal between the two waits would be dropped. Use \
    `interim_wait` for every wait but the last";
const MASKED: &str = "pushonce: the effects have random values, which the rehearsal has masked. It can't check a value that is \
    computed from another, such as a token's hash. A retry draws new random values, so derive a token from the step's id and a secret.";
const UNSTABLE: &str = "Leave times and short random values out of the effects, and build a new store and new fakes for each history";

#[derive(Debug)]
pub struct Rehearsal<S> {
    pub stage: S,
    pub language: Language,
    pub signals: Vec<(String, Box<RawValue>)>,
    /// An effect that contains such a text may repeat if its step is interrupted.
    pub tolerated: Vec<String>,
}

/// The members of each kit's `Rehearsed`.
#[derive(Debug, Default, Serialize)]
pub struct Passed {
    pub steps: Vec<String>,
    pub effects: Vec<String>,
    pub effects_without_signals: Vec<String>,
    pub histories: usize,
    pub is_sampled: bool,
    /// For the kit to print.
    pub note: Option<&'static str>,
}

/// Fails if a client's `reset` has not restored the effects that its first call left.
pub fn check_reset(first: &[String], now: &[String]) -> Result<(), Failed> {
    let (first, now) = (normalize(first), normalize(now));
    let differences = list("extra", &surplus(&now, &first)) + &list("missing", &surplus(&first, &now));
    if differences.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the rehearsal failed: the effects after a later `reset` differ from those after the first one.{differences}\n  \
         Leave times out of the effects, and make `reset` clear every fake"
    ))
}

impl<S: Stage> Rehearsal<S> {
    pub async fn run(&self) -> Result<Passed, Failed> {
        let (branches, mut passed, mut failures) =
            (self.play_branches().await?, Passed::default(), Vec::new());
        for (branch, clean) in &branches {
            let (histories, is_sampled) = list_histories(branch, clean);
            passed.is_sampled |= is_sampled || clean.outcome == Some(Outcome::Waiting);
            passed.histories += histories.len() + 1;
            for history in histories {
                let mut played = self.play(&history, Some(clean)).await?;
                played.mask_random_values(clean.fixed_words.as_ref());
                failures.extend(judge(&history, clean, &played, &self.tolerated));
            }
            let names =
                clean.begun.iter().map(|(name, is_wait)| if *is_wait { signal_name(name) } else { name });
            passed.steps.extend(names.map(str::to_owned));
            if branch.signals.is_empty() {
                passed.effects_without_signals.clone_from(&clean.observed.effects);
            }
        }
        let note = branches.iter().any(|(_, clean)| clean.fixed_words.is_some()).then_some(MASKED);
        let ending = note.map(|note| format!("\n\n{note}")).unwrap_or_default();
        self.report(&failures, passed.histories).map_err(|stories| stories + &ending)?;
        let mut seen = HashSet::new();
        passed.steps.retain(|name| seen.insert(name.clone()));
        let first = branches.into_iter().next();
        passed.effects = first.map(|(_, clean)| clean.observed.effects).unwrap_or_default();
        Ok(Passed { note, ..passed })
    }

    async fn play(&self, history: &History, clean: Option<&Played>) -> Result<Played, Failed> {
        let played = Box::pin(play(&self.stage, history, clean.and_then(|clean| clean.key.clone()))).await?;
        Ok(Played { error: played.error.as_deref().map(|error| self.language.translate(error)), ..played })
    }

    /// Plays a run without faults twice, because a difference between those two would be blamed on a fault.
    async fn play_clean(&self, signals: Vec<Signal>) -> Result<(History, Played), Failed> {
        let history = History { signals, ..History::default() };
        let (mut clean, mut again) = (self.play(&history, None).await?, self.play(&history, None).await?);
        let fixed = (!surplus(&again.effects, &clean.effects).is_empty())
            .then(|| &words(&clean.effects) & &words(&again.effects));
        clean.mask_random_values(fixed.as_ref());
        again.mask_random_values(fixed.as_ref());
        clean.fixed_words = fixed;
        match self.find_mistake(&clean, &again) {
            Some(mistake) => Err(format!("the rehearsal failed: {} {mistake}", describe(&history))),
            None => Ok((history, clean)),
        }
    }

    fn find_mistake(&self, clean: &Played, again: &Played) -> Option<String> {
        use Outcome::{Ran, Unguarded, Waiting};
        if !matches!(clean.outcome, Some(Ran | Waiting | Unguarded)) && !clean.is_rejected() {
            return Some(describe_end(clean));
        }
        if let Some(signal) = &clean.reopened {
            return Some(format!(
                "the handler waited for `{signal}` again {}",
                self.language.translate(REOPENED)
            ));
        }
        if let Some(step) = clean.steps().difference(&again.steps()).next() {
            return Some(format!(
                "only one of two runs had the step `{step}`. A step's name must be the same in each run, or a retry repeats it"
            ));
        }
        let differences = list("extra", &surplus(&again.effects, &clean.effects))
            + &list("missing", &surplus(&clean.effects, &again.effects));
        let remedy = self.language.translate(UNSTABLE);
        (!differences.is_empty())
            .then(|| format!("a second run differed from the first.{differences}\n  {remedy}"))
    }

    /// The runs without faults: with every signal, without each of them, and with each during its second wait.
    async fn play_branches(&self) -> Result<Vec<(History, Played)>, Failed> {
        let signals = self.signals.iter().cloned();
        let signals: Vec<_> =
            signals.map(|(name, value)| Signal { name, value, timing: Timing::DuringWait(1) }).collect();
        let mut branches = vec![self.play_clean(signals.clone()).await?];
        for (index, signal) in signals.iter().enumerate() {
            let mut others = signals.clone();
            others.remove(index);
            branches.push(self.play_clean(others.clone()).await?);
            if branches.last().is_some_and(|(_, without)| without.count_waits_for(&signal.name) > 1) {
                others.push(Signal { timing: Timing::DuringWait(2), ..signal.clone() });
                branches.push(self.play_clean(others).await?);
            }
        }
        if signals.len() > 1 {
            branches.push(self.play_clean(Vec::new()).await?);
        }
        let is_unused =
            |signal: &&Signal| branches.iter().all(|(_, clean)| !clean.sent.contains(&signal.name));
        if let Some(Signal { name, .. }) = signals.iter().find(is_unused) {
            return Err(format!("the rehearsal failed: the handler never waits for the signal `{name}`"));
        }
        // A handler may rightly do nothing, but a rejection usually means that the test's message is invalid.
        let (_, first) = &branches[0];
        if first.is_rejected() && branches.iter().all(|(_, clean)| clean.effects.is_empty()) {
            let end = describe_end(first);
            return Err(format!(
                "the rehearsal has nothing to compare: the fakes recorded no effect, and {end}"
            ));
        }
        Ok(branches)
    }

    /// One mistake fails many histories, so this tells only the first story for each remedy and each effect.
    fn report(&self, failures: &[Failure], histories: usize) -> Result<(), Failed> {
        let is_first = |(index, failure): &(usize, &Failure)| {
            failures[..*index].iter().all(|other| {
                other.remedy != failure.remedy
                    && !other.effects.iter().any(|effect| failure.effects.contains(effect))
            })
        };
        let stories = failures.iter().enumerate().filter(is_first).take(MAX_STORIES);
        let stories: Vec<_> = stories
            .map(|(_, Failure { story, remedy, .. })| {
                format!("\n\n{story}\n  {}", self.language.translate(remedy))
            })
            .collect();
        match failures.len() {
            0 => Ok(()),
            count => {
                Err(format!("the rehearsal failed in {count} of {histories} histories:{}", stories.concat()))
            }
        }
    }
}

/// The faults for a run with these steps and calls, and whether they leave out steps. Those with the fewest causes come first.
pub(crate) fn list_faults(begun: &[(String, bool)], calls: &[Option<String>]) -> (Vec<Fault>, bool) {
    let mut alike = BTreeMap::<String, Vec<_>>::new();
    for step in begun {
        let stem =
            step.0.split_inclusive('/').next().unwrap_or_default().replace(|c: char| c.is_ascii_digit(), "");
        alike.entry(stem).or_default().push(step);
    }
    let is_sampled = alike.values().any(|steps| steps.len() > MAX_ALIKE);
    let sample = |steps: Vec<_>| match steps.len() {
        count if count > MAX_ALIKE => vec![steps[0], steps[count / 2], steps[count - 1]],
        _ => steps,
    };
    let mut steps: Vec<&(String, bool)> = alike.into_values().flat_map(sample).collect();
    steps.sort_by_key(|step| begun.iter().position(|other| other == *step));
    steps.dedup();
    let work = || steps.iter().filter(|(_, is_wait)| !is_wait).map(|(name, _)| name.clone());
    let calls = calls.iter().enumerate().filter(|(number, step)| {
        step.as_ref().is_none_or(|step| work().any(|name| name == *step))
            && calls[..*number].iter().filter(|earlier| earlier == step).count() < MAX_ALIKE
    });
    let faults = (steps.iter().map(|(name, _)| Fault::CrashBefore(name.clone())))
        .chain([Fault::CrashAtEnd])
        .chain(work().map(Fault::CrashDuring))
        .chain(work().map(Fault::Fail))
        .chain(calls.map(|(number, step)| Fault::FailCall(number, step.clone())));
    (faults.collect(), is_sampled)
}

/// The histories of one branch, and whether they leave out steps.
fn list_histories(branch: &History, clean: &Played) -> (Vec<History>, bool) {
    let (faults, is_sampled) = list_faults(&clean.begun, &clean.observed.calls);
    let mut histories: Vec<_> =
        faults.into_iter().map(|fault| History { fault: Some(fault), ..branch.clone() }).collect();
    histories.push(History { has_duplicates: true, ..branch.clone() });
    for (index, signal) in
        branch.signals.iter().enumerate().filter(|(_, signal)| clean.sent.contains(&signal.name))
    {
        // Of two values for one name, only the first is sent.
        if branch.signals[..index].iter().all(|earlier| earlier.name != signal.name) {
            let mut history = branch.clone();
            let is_first_wait = signal.timing == Timing::DuringWait(1);
            history.signals[index].timing =
                if is_first_wait { Timing::BeforeEvent } else { Timing::AfterFirstWait };
            histories.push(history);
        }
    }
    (histories, is_sampled)
}
