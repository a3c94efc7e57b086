//! Judges a history by the handler's effects, the HTTP statuses, and what the dry run told the operator.
//!
//! It never reads the store or an outcome header. On each route:
//!
//! 1. Every order ends.
//! 2. A recorded step never runs again.
//! 3. Each step keeps its id, so that a provider can deduplicate it.
//! 4. No other order or route has that id, or the provider would drop its call.
//!
//! An order has one run for each key: one with a business key, and one per published message with the default key. The only
//! exception is a dead letter of which the dry run said that it starts over. That allows one further run on the letter's own
//! route, and only if steps had begun there, or the message has a twin or was forwarded twice.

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

/// Why a dead letter may start over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    ForwardedTwice,
    HasTwin,
    StepsHadBegun,
}

#[derive(Debug, Default)]
struct Account {
    /// The runs that need no exception.
    keys: usize,
    has_twin: bool,
    is_forwarded_twice: bool,
    has_begun: bool,
    is_acked: bool,
    /// The ids that the provider of each step has seen.
    ids: BTreeMap<&'static str, BTreeSet<String>>,
    recorded: BTreeSet<String>,
    /// The letters that may start over, by their ids.
    exceptions: BTreeMap<String, Reason>,
}

impl Account {
    fn further_runs(&self) -> usize {
        self.ids.values().map(BTreeSet::len).max().unwrap_or(0).saturating_sub(self.keys)
    }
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
    /// A reason for each order that has started over.
    pub(super) started_over: Vec<Reason>,
}

impl Judge {
    /// Twins are equal messages of one batch.
    pub(super) fn published(&mut self, place: Place, messages: usize, has_business_key: bool) {
        let keys = if has_business_key { 1 } else { messages };
        self.accounts.insert(place, Account { keys, has_twin: messages > 1, ..Account::default() });
    }

    pub(super) fn responded(&mut self, place: Place, status: u16) {
        self.account(place).is_acked = (200..300).contains(&status);
    }

    pub(super) fn forwarded(&mut self, place: Place, times: usize) {
        let account = self.account(place);
        account.is_acked = false;
        account.is_forwarded_twice |= times > 1;
    }

    pub(super) fn step_began(&mut self, place: Place) {
        self.account(place).has_begun = true;
    }

    pub(super) fn step_had_effect(&mut self, place: Place, step: &'static str, id: &str) {
        if *self.owners.entry(id.to_owned()).or_insert(place) != place {
            self.violations.push((Violation::SharedId, place));
        }
        let account = self.account(place);
        let is_new = account.ids.entry(step).or_default().insert(id.to_owned());
        if account.recorded.contains(id) {
            self.violations.push((Violation::RecordedStepRanAgain, place));
        } else if is_new && account.further_runs() > account.exceptions.len() {
            self.violations.push((Violation::StepChangedItsId, place));
        }
    }

    /// `run_step` has returned the step's value to the handler.
    pub(super) fn step_returned(&mut self, place: Place, id: String) {
        self.account(place).recorded.insert(id);
    }

    pub(super) fn dry_run_said_it_starts_over(&mut self, place: Place, letter: &str) {
        let account = self.account(place);
        let reasons = [
            (account.is_forwarded_twice, Reason::ForwardedTwice),
            (account.has_twin, Reason::HasTwin),
            (account.has_begun, Reason::StepsHadBegun),
        ];
        let reason = reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason));
        account.exceptions.extend(reason.map(|reason| (letter.to_owned(), reason)));
    }

    /// Call it once Pub/Sub has nothing to deliver, and the operator has nothing to do.
    pub(super) fn verdict(self) -> Verdict {
        let mut verdict =
            Verdict { violations: self.violations, orders: self.accounts.len(), started_over: Vec::new() };
        for (place, account) in self.accounts {
            if !STEPS.iter().all(|step| account.ids.contains_key(step)) {
                let violation =
                    if account.is_acked { Violation::AckedWithoutWork } else { Violation::LetterWasLost };
                verdict.violations.push((violation, place));
            }
            if account.further_runs() > 0 {
                verdict.started_over.extend(account.exceptions.values().min());
            }
        }
        verdict
    }

    fn account(&mut self, place: Place) -> &mut Account {
        self.accounts.get_mut(&place).expect("only published orders occur")
    }
}
