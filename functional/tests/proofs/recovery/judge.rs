//! Judges a history by the handler's effects, the HTTP statuses, and the messages that are still listed at its end.
//!
//! It never reads the store or an outcome header. On each route:
//!
//! 1. Every order ends, or is listed with its message as held back.
//! 2. A recorded step never runs again.
//! 3. Each step keeps its id, so that a provider can deduplicate it.
//! 4. No other order or route has that id, or the provider would drop its call.
//!
//! An order has one run for each key: one with a business key, and one per published message with the default key. Equal
//! messages of one batch may share a run, if the operator acts while Pub/Sub is still delivering one of them.

use std::collections::{BTreeMap, BTreeSet};

pub(super) const STEPS: [&str; 3] = ["charge", "mail", "ship"];

/// An order on a route, by their numbers.
pub(super) type Place = (usize, usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    RecordedStepRanAgain,
    StepChangedItsId,
    SharedId,
    /// The order never ended, although its last delivery was acked.
    AckedWithoutWork,
    /// The order never ended, and Pub/Sub had forwarded it.
    LetterWasLost,
}

#[derive(Debug, Default)]
struct Account {
    /// How many runs it must have.
    keys: usize,
    held_back: usize,
    may_share_a_run: bool,
    is_acked: bool,
    /// The ids that the provider of each step has seen.
    ids: BTreeMap<&'static str, BTreeSet<String>>,
    recorded: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    accounts: BTreeMap<Place, Account>,
    owners: BTreeMap<String, Place>,
    violations: Vec<(Violation, Place)>,
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) violations: Vec<(Violation, Place)>,
    pub(super) orders: usize,
    /// The runs that are missing, and for which a message is held back.
    pub(super) left_to_a_person: usize,
    pub(super) shared_runs: usize,
}

impl Judge {
    /// Twins are equal messages of one batch.
    pub(super) fn published(&mut self, place: Place, messages: usize, has_business_key: bool) {
        let keys = if has_business_key { 1 } else { messages };
        self.accounts.insert(place, Account { keys, ..Account::default() });
    }

    pub(super) fn responded(&mut self, place: Place, status: u16) {
        self.account(place).is_acked = (200..300).contains(&status);
    }

    pub(super) fn forwarded(&mut self, place: Place) {
        self.account(place).is_acked = false;
    }

    pub(super) fn is_delivered_during_a_command(&mut self, place: Place) {
        self.account(place).may_share_a_run = true;
    }

    pub(super) fn is_held_back(&mut self, place: Place) {
        self.account(place).held_back += 1;
    }

    pub(super) fn step_had_effect(&mut self, place: Place, step: &'static str, id: &str) {
        if *self.owners.entry(id.to_owned()).or_insert(place) != place {
            self.violations.push((Violation::SharedId, place));
        }
        let account = self.account(place);
        account.ids.entry(step).or_default().insert(id.to_owned());
        if account.recorded.contains(id) {
            self.violations.push((Violation::RecordedStepRanAgain, place));
        } else if account.ids[step].len() > account.keys {
            self.violations.push((Violation::StepChangedItsId, place));
        }
    }

    /// `run_step` has returned the step's value to the handler.
    pub(super) fn step_returned(&mut self, place: Place, id: String) {
        self.account(place).recorded.insert(id);
    }

    /// Call it once Pub/Sub has nothing to deliver, and the operator has nothing to do.
    pub(super) fn verdict(self) -> Verdict {
        let mut verdict =
            Verdict { violations: self.violations, orders: self.accounts.len(), ..Verdict::default() };
        for (place, account) in self.accounts {
            let ended =
                STEPS.iter().map(|step| account.ids.get(step).map_or(0, BTreeSet::len)).min().unwrap_or(0);
            let missing = account.keys.saturating_sub(ended);
            verdict.left_to_a_person += missing.min(account.held_back);
            if missing > account.held_back && ended > 0 && account.may_share_a_run {
                verdict.shared_runs += 1;
            } else if missing > account.held_back {
                let violation =
                    if account.is_acked { Violation::AckedWithoutWork } else { Violation::LetterWasLost };
                verdict.violations.push((violation, place));
            }
        }
        verdict
    }

    fn account(&mut self, place: Place) -> &mut Account {
        self.accounts.get_mut(&place).expect("only published orders occur")
    }
}
