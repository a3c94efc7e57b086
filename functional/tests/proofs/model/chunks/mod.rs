//! A model of large step values: chunks, the head record that names them, their extension, expiry and erasure.
//!
//! It checks the order of the writes in `lease/blob.rs` and `steps/storage.rs`, and shares no code with them. The
//! simulation runs the real code. From the model of the lease it assumes that only the latest holder can write the head
//! or begin a step.
//!
//! A key can be taken over at any moment. A crashed holder is one that never moves again, and a zombie is one that moves
//! after a takeover, which also covers writes that land late.

mod state;
mod tests;

use stateright::{Model, Property};

use self::state::{Stage, State};

#[derive(Debug, Clone, Copy)]
struct Chunks {
    holders: usize,
    steps: usize,
    chunks_per_value: usize,
    ticks: u8,
    plant: Option<Plant>,
}

/// A mistake that the model must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plant {
    HeadBeforeLastChunk,
    /// Chunks are named by their step alone.
    SharedNames,
    MissingMeansNotRun,
    NoExtension,
    /// The retention doesn't allow for a holder that dies before it extends.
    ShortRetention,
    UnconditionalExtension,
    EraseBeforeCompletion,
    ZombieErases,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Claim,
    /// The holder makes its next call.
    Advance(usize),
    Renew,
    Tick,
}

const RUNS_ONCE: &str = "no finished step runs again";
const SAME_VALUE: &str = "a replayed value is the one that its step returned";
const CHUNKS_EXIST: &str = "the chunks of a head exist, unless two claims in a row did not extend them";
const STAYS_ERASED: &str = "the chunks of a completed key stay blank";

impl Model for Chunks {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((0..state.holders.len()).map(Action::Advance));
        actions.extend((state.holders.len() < self.holders && !state.is_done).then_some(Action::Claim));
        actions.extend((state.now < self.ticks).then_some(Action::Tick));
        actions.push(Action::Renew);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Claim => next.claim(),
            Action::Advance(holder) => next.advance(self, holder),
            Action::Renew => next.renew(),
            Action::Tick => next.tick(),
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(RUNS_ONCE, |_, state| !state.has_repeated),
            Property::<Self>::always(SAME_VALUE, |_, state| !state.has_wrong_value),
            Property::<Self>::always(CHUNKS_EXIST, |model, state| {
                state.claims_since_extension > 1
                    || state.values(model, &state.head).all(|value| value.is_some())
            }),
            Property::<Self>::always(STAYS_ERASED, |model, state| {
                let mut erasers = state.holders.iter().filter(|holder| holder.stage == Stage::Erased);
                erasers.all(|holder| state.values(model, &holder.journal).all(|value| value.is_none()))
            }),
            Property::<Self>::sometimes("a holder completes with the value of another", |_, state| {
                let mut successors = state.holders.iter().skip(1);
                successors.any(|holder| holder.stage == Stage::Erased && holder.journal[0] == 0)
            }),
            Property::<Self>::sometimes("a missing chunk fails a run", |_, state| {
                state.holders.iter().any(|holder| holder.stage == Stage::MissedChunk)
            }),
        ]
    }
}
