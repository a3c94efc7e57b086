//! Counts the events of a storm and finds its faults.

use std::collections::{BTreeMap, BTreeSet};

use crate::storm::causes::{Cause, Life, repeats, runs};
use crate::storm::crash_plan::{Act, Fate, Point};
use crate::storm::gate::Counted;
use crate::storm::journal::Said;
use crate::storm::load::Published;
use crate::storm::stalls::Stalls;
use crate::storm::work::{LEASE, Mode};

/// One run in 400 may be repeated without a kill, stop or stall, as when it waits for a stopped instance's row lock.
/// Without renewals it would be far more, because one run in 25 takes longer than its lease.
const UNSTRUCK: usize = 400;

#[derive(Debug, Default)]
pub(crate) struct Figures {
    pub(crate) store: String,
    pub(crate) published: usize,
    pub(crate) delivered: usize,
    pub(crate) ran: usize,
    /// The answers by outcome, or by status if there is no outcome.
    pub(crate) answers: BTreeMap<String, usize>,
    pub(crate) repeats: BTreeMap<Cause, usize>,
    pub(crate) kills: usize,
    pub(crate) stops: usize,
    /// How often a process killed or stopped itself at each point.
    pub(crate) struck: BTreeMap<(Point, Act), usize>,
    /// The smallest and the largest number of effects of a key.
    pub(crate) effects: (usize, usize),
    /// How many repeated effects the supplier dropped.
    pub(crate) dropped: usize,
    pub(crate) seconds: u64,
    pub(crate) stalled_seconds: u64,
}

impl Figures {
    /// Counts the events and returns the faults.
    pub(crate) fn of(
        mode: Mode,
        published: &Published,
        gate: &Counted,
        lives: &[(Fate, Life)],
        effects: &[(String, String)],
        stalls: &Stalls,
    ) -> (Self, Vec<String>) {
        let mut faults = Vec::new();
        let mut figures = Self {
            published: published.len(),
            delivered: gate.delivered,
            answers: gate.answers.clone(),
            stalled_seconds: stalls.total().as_secs(),
            ..Self::default()
        };
        figures.count_lives(mode, lives, &mut faults);
        figures.count_effects(mode, published, effects, &mut faults);

        let lives: Vec<_> = lives.iter().map(|(_, life)| life.clone()).collect();
        let (runs, wrong) = runs(&lives);
        faults.extend(wrong);
        figures.ran = runs.values().map(Vec::len).sum();
        for of_key in runs.values() {
            for mut repeat in repeats(of_key, &lives, LEASE) {
                if repeat.cause.is_ok_and(|cause| cause.is_unstruck())
                    && stalls.any_between(repeat.earlier.name.fence, repeat.later.name.fence)
                {
                    repeat.cause = Ok(Cause::Starved);
                }
                match repeat.cause {
                    Ok(cause) => *figures.repeats.entry(cause).or_default() += 1,
                    Err(_) => faults.push(repeat.to_string()),
                }
                if repeat.cause.is_ok_and(|cause| cause.is_unstruck()) {
                    crate::storm::say(&format!("repeated without a kill, stop or stall: {repeat}"));
                }
            }
            // A stopped run that goes on late may get the value of the run that replaced it.
            let kept = of_key.iter().filter_map(|run| run.step.1).min();
            if kept.is_some_and(|kept| of_key.iter().any(|run| run.step.0 > Some(kept))) {
                faults.push(format!("a finished step ran again: {of_key:#?}"));
            }
            if of_key.iter().filter(|run| run.recorded).count() > 1 {
                faults.push(format!("two runs of one key were recorded: {of_key:#?}"));
            }
        }
        let unstruck = figures.repeated(Cause::is_unstruck);
        if unstruck > figures.ran / UNSTRUCK {
            faults.push(format!(
                "{unstruck} of {} runs were repeated without a kill, stop or stall",
                figures.ran
            ));
        }
        // A storm without interruptions proves nothing.
        for (what, shown) in [
            (
                "no kill interrupted a run",
                figures.repeated(|cause| matches!(cause, Cause::Killed | Cause::KilledAt(_))),
            ),
            ("no stopped run outlived its lease", figures.repeated(|cause| *cause == Cause::Stopped)),
            (
                "no run was interrupted after its effect",
                figures.dropped + usize::from(mode == Mode::Transaction),
            ),
            ("no delivery found a done key", figures.answered("duplicate")),
            ("no delivery found a running holder", figures.answered("in-progress")),
        ] {
            if shown == 0 {
                faults.push(what.to_owned());
            }
        }
        (figures, faults)
    }

    fn count_lives(&mut self, mode: Mode, lives: &[(Fate, Life)], faults: &mut Vec<String>) {
        for (fate, life) in lives {
            self.kills += usize::from(life.killed.is_some());
            self.stops += life.stopped.len();
            for line in &life.lines {
                if let (Said::Reached(point), Fate::At { act, .. }) = (&line.said, fate) {
                    *self.struck.entry((*point, *act)).or_default() += 1;
                }
            }
        }
        for &point in mode.points() {
            for act in [Act::Kill, Act::Stop] {
                if !self.struck.contains_key(&(point, act)) {
                    faults.push(format!("{act:?} never happened at {point}"));
                }
            }
        }
    }

    /// Each effect is an order and an effect id. A supplier keeps one effect for each id; a table keeps every row.
    fn count_effects(
        &mut self,
        mode: Mode,
        published: &Published,
        effects: &[(String, String)],
        faults: &mut Vec<String>,
    ) {
        let wanted = published.values().flat_map(|order| mode.effects(order));
        let mut kept: BTreeMap<String, Vec<&str>> = wanted.map(|effect| (effect, Vec::new())).collect();
        let mut known = BTreeSet::new();
        for (order, id) in effects {
            if mode == Mode::Transaction || known.insert(id) {
                kept.entry(order.clone()).or_default().push(id);
            } else {
                self.dropped += 1;
            }
        }
        let counts = || kept.values().map(Vec::len);
        self.effects = (counts().min().unwrap_or(0), counts().max().unwrap_or(0));
        let others = kept.iter().filter(|(_, effects)| effects.len() != 1);
        faults.extend(others.map(|(order, effects)| format!("{order} has {} effects", effects.len())));
    }

    /// The number of deliveries with this outcome.
    pub(crate) fn answered(&self, outcome: &str) -> usize {
        self.answers.get(outcome).copied().unwrap_or_default()
    }

    /// The number of repeats with such a cause.
    pub(crate) fn repeated(&self, wanted: impl Fn(&Cause) -> bool) -> usize {
        self.repeats.iter().filter(|(cause, _)| wanted(cause)).map(|(_, repeats)| repeats).sum()
    }
}
