//! A model checker for the lease: it tries every order in which three holders' calls to a `Backend`, the passing
//! of time and failures can occur, within small bounds.
//!
//! **Shared with the real code**: every decision. The model calls `claim`, `write`, `block_claim` and `reset` of
//! `pushonce_core::lease::machine` and `Status::of`, all on real records.
//!
//! **Written again**, function by function: the async code around these decisions, because a model checker must
//! compare states and can't compare futures. `claims` repeats `claim.rs` and `execution/admit.rs`; `ends` repeats
//! `write.rs`, `undo.rs` and `execution/settle.rs`. The test `the_real_code_takes_the_same_steps` runs the real code
//! along random paths of the model, and compares every call, every record and every write in flight. It does so
//! for one key; only the simulation tests the real code with a key and an entity.
//!
//! **The store** keeps a record for each key and swaps it if the version matches; versions never repeat. A call is
//! executed and answered in one step. If a call gets no answer, its write can land at any later time, or never. This
//! covers lost answers, lost writes and late writes. A stalled holder is one that takes no step while time passes.
//!
//! **Time** passes in steps of half a lease, or until the garbage collection may delete a record. Ages stop counting
//! once everything has lapsed.
//!
//! **Not modelled**, but tested by the simulation: the pauses between tries and their limit of six, the list of
//! pending completions in a process, waiting for a live holder, the answers to Pub/Sub, the handler's own
//! transaction, and payload digests. Large values, timers and signals have their own models.

mod bounds;
mod chunks;
mod claims;
mod completions;
mod conform;
mod env;
mod gate;
mod invariants;
mod models;
mod plant;
mod play;
mod reached;
mod real;
mod records;
mod rules;
mod runs;
mod signals;
mod tests;
mod timers;
mod walk;
mod world;
mod writes;

use std::sync::Arc;

use stateright::{Model, Property};

use self::bounds::{Bounds, How, Role};
use self::plant::Plant;
use self::play::Play;
use self::reached::Places;
use self::rules::Rule;
use self::walk::{Stage, Walk};
use self::world::World;
use pushonce_core::lease::machine::{Force, Stamp};

/// One model, with an optional planted mistake.
#[derive(Debug, Clone)]
struct Protocol {
    bounds: Bounds,
    /// The planted mistake and the rule that it must break. Only that rule is checked then.
    plant: Option<(Plant, Rule)>,
    places: Arc<Places>,
}

/// The next event. The first number names a holder, the second the part of its role that sent the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Begin(Role),
    /// The holder's call is executed and answered.
    Step(u8, usize),
    Lose(u8, usize),
    Refuse(u8, usize),
    Late(u8, usize),
    GiveUp(u8, usize),
    Renew(u8, usize),
    End(u8, How),
    Crash(u8),
    Land(usize),
    Tick,
    Expire(usize),
    Reset(usize, Force),
}

impl Protocol {
    fn stamp(&self, world: &World, number: u8) -> Stamp {
        world.stamp(number, self.bounds.behind)
    }
}

impl Model for Protocol {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self.bounds.budget)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let Bounds { roles, ends, renews, behind, attempts, .. } = self.bounds;
        if !world.broken.is_empty() && self.plant.is_none() {
            return;
        }
        if world.runs.len() < attempts && world.holders.len() < 3 {
            actions.extend(roles.iter().map(|role| Action::Begin(*role)));
        }
        for holder in world.holders.iter().filter(|holder| !world.has_twin(holder, behind)) {
            let me = holder.number;
            for (part, walk) in holder.walks.iter().enumerate() {
                if let Some(call) = walk.call() {
                    actions.push(Action::Step(me, part));
                    if world.left.mishaps > 0 {
                        actions.push(Action::Lose(me, part));
                        if *call != walk::Call::Read {
                            actions.push(Action::Refuse(me, part));
                        }
                        if Play::may_be_late(walk) {
                            actions.push(Action::Late(me, part));
                        }
                    }
                    if env::is_over(walk) {
                        actions.push(Action::GiveUp(me, part));
                    }
                }
                if let (Walk::Held(claim), Stage::Working, true) = (walk, holder.stage, renews)
                    && claim.since > 0
                    && !holder.lost
                    && claim.kept.mode != pushonce_core::store::record::RunMode::AtMostOnce
                {
                    actions.push(Action::Renew(me, part));
                }
            }
            if holder.stage == Stage::Working {
                actions.extend(ends.iter().map(|how| Action::End(me, *how)));
            }
            if world.left.crashes > 0 {
                actions.push(Action::Crash(me));
            }
        }
        actions.extend((0..world.late.len()).map(Action::Land));
        if world.left.ticks > 0 {
            actions.push(Action::Tick);
        }
        for (key, _) in world.store.iter().enumerate().filter(|(_, entry)| entry.is_some()) {
            if world.left.deletions > 0 {
                actions.push(Action::Expire(key));
            }
            if world.left.resets > 0 {
                actions.extend([Action::Reset(key, Force::No), Action::Reset(key, Force::Yes)]);
            }
        }
    }

    fn next_state(&self, last: &World, action: Action) -> Option<World> {
        let mut play = Play { protocol: self, world: last.clone() };
        match action {
            Action::Begin(role) => play.begin(role),
            Action::Step(me, part) => play.step(me, part),
            Action::Lose(me, part) => play.lose(me, part),
            Action::Refuse(me, part) => play.refuse(me, part),
            Action::Late(me, part) => play.late(me, part),
            Action::GiveUp(me, part) => play.give_up(me, part),
            Action::Renew(me, part) => play.renew(me, part),
            Action::End(me, how) => play.end(me, how),
            Action::Crash(me) => play.crash(me),
            Action::Land(at) => play.land(at),
            Action::Tick => play.tick(),
            Action::Expire(key) => play.expire(key),
            Action::Reset(key, force) => play.reset(key, force),
        }
        play.looked();
        play.world.settle();
        Some(play.world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let wanted = |rule| self.plant.is_none_or(|(_, wanted)| wanted == rule);
        let rules = rules::ALL.iter().filter(|(rule, ..)| wanted(*rule));
        rules.map(|(_, name, holds)| Property::always(name, *holds)).collect()
    }
}
