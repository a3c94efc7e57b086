//! Rehearses two events: chooses when the later one arrives, and has the test's rule judge each history.

mod history;
mod play;
mod remedy;
mod report;

use std::collections::BTreeSet;

use pushonce::key::Key;
use serde::Deserialize;
use tokio::runtime::Handle;

pub use self::history::{History, Moment};
use self::play::{Arrival, Plan, Played, play};
use crate::fault::Fault;
use crate::plan::list_faults;
use crate::{Failed, Language, Stage};

/// Of the waits of a handler that polls, only the first few, the middle one and the last two are interrupted.
const FIRST_WAITS: usize = 8;

/// The stage of two events.
pub trait Pair: Stage {
    /// Tells the test that this event is about to be delivered for the first time.
    fn announce(&self, event: usize) -> impl Future<Output = Result<(), Failed>>;

    /// Calls the test's rule, while the fakes have their final state. `None` without a rule.
    fn check(&self, history: History) -> impl Future<Output = Result<Option<Checked>, Failed>>;

    /// A runtime whose thread a run may block. Without one, runs don't overlap.
    fn other_thread(&self) -> Option<Handle> {
        None
    }
}

#[derive(Debug, Deserialize)]
pub struct Checked {
    pub holds: bool,
    /// The message of the rule's failed assertion.
    pub error: Option<String>,
    /// The arguments of each call of `began_after`.
    pub asked: BTreeSet<(String, String)>,
}

#[derive(Debug)]
pub struct Together<S> {
    pub stage: S,
    pub language: Language,
    pub names: [String; 2],
    pub tolerated: Vec<String>,
    pub allows_duplicate: bool,
}

impl<S: Pair> Together<S> {
    /// Returns the number of histories.
    pub async fn run(&self) -> Result<usize, Failed> {
        if self.names[0] == self.names[1] {
            return Err("the two events need different names".to_owned());
        }
        let (mut keys, mut plans, mut histories) = ([None, None], Vec::new(), Vec::new());
        let alone = [0, 1].map(|first| Plan { first, arrival: Arrival::Never });
        let alone = [self.play(&alone[0], &keys).await?, self.play(&alone[1], &keys).await?];
        keys = alone.each_ref().map(|alone| alone.key.clone());
        for alone in &alone {
            let arrivals = self.list_arrivals(alone, keys[0].is_some() && keys[0] == keys[1]);
            plans.extend(arrivals.into_iter().map(|arrival| Plan { first: alone.plan.first, arrival }));
        }
        plans.sort_by_key(|plan| plan.arrival.complexity());
        for plan in &plans {
            let mut played = self.play(plan, &keys).await?;
            if !self.is_excused(&played) {
                played.checked = self.stage.check(played.history(&self.names)).await?;
                histories.push(played);
            }
        }
        if histories.iter().all(|played| played.checked.is_none()) {
            let again = [self.play(&plans[0], &keys).await?, self.play(&plans[1], &keys).await?];
            return Err(self.describe_outcomes(&histories, &again));
        }
        self.judge(&histories, &alone).await.map(|()| plans.len())
    }

    async fn play(&self, plan: &Plan, keys: &[Option<Key>; 2]) -> Result<Played, Failed> {
        let played = Box::pin(play(&self.stage, plan, keys)).await?;
        let mistake = self.find_mistake(&played, keys);
        mistake.map_or(Ok(played), |mistake| Err(format!("the rehearsal failed: {mistake}")))
    }

    fn list_arrivals(&self, alone: &Played, has_one_key: bool) -> Vec<Arrival> {
        let (runs, (faults, _)) = (alone.runs, list_faults(&alone.list_begun(), &alone.observed.calls));
        let waits = (1..runs).filter(|run| *run <= FIRST_WAITS || *run == runs / 2 || run + 2 >= runs);
        let can_overlap = !has_one_key && self.stage.other_thread().is_some();
        let places = faults.iter().filter(|fault| can_overlap && !matches!(fault, Fault::Fail(_)));
        let places: Vec<_> = places.cloned().map(Arrival::During).collect();
        let others = waits.map(Arrival::AfterRun).chain(faults.into_iter().map(Arrival::AfterFault));
        let can_give_up = alone.has_counted_failure && !alone.is_dead_letter(alone.plan.first);
        let giving_up = can_give_up.then_some(Arrival::AfterGivingUp);
        [Arrival::AtEnd].into_iter().chain(giving_up).chain(others).chain(places).collect()
    }

    /// Whether the history has effects that a single event's rehearsal would excuse, which the rule doesn't expect.
    fn is_excused(&self, played: &Played) -> bool {
        let effects = &played.observed.effects;
        let is_interrupted = match played.plan.arrival {
            Arrival::AfterFault(Fault::CrashDuring(_) | Fault::FailCall(..)) => true,
            Arrival::AfterFault(_) => played.list_begun().is_empty(),
            _ => false,
        };
        let is_tolerated_repeat = |(index, effect): (usize, &String)| {
            effects[..index].contains(effect) && self.tolerated.iter().any(|text| effect.contains(text))
        };
        (is_interrupted && effects.iter().enumerate().any(is_tolerated_repeat))
            || played.observed.around_crashes.iter().any(|[before, after]| before != after)
    }
}
