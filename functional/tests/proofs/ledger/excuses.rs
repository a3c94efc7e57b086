//! Every case in which the ledger accepts what its invariants forbid. Each stands for a documented limit, and is counted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

macro_rules! excuses {
    ($(#[doc = $reason:literal] $name:ident: $page:literal, $limit:literal;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub(super) enum Excuse {
            $(#[doc = $reason] $name,)+
        }

        /// Each with the page that documents its limit, and words from there.
        pub(super) const ALL: &[(Excuse, &str, &str)] = &[$((Excuse::$name, $page, $limit),)+];
    };
}

excuses! {
    /// A request that got 503 or no response during a fault may never have been stored.
    StoreWasDown: "docs/limits.md", "pushonce returns 503 without starting the handler";
    /// Without a stored request, at-most-once work that has failed is acked.
    AtMostOnceIsLost: "docs/limits.md", "choose a rare [loss]";
    /// Another event's success under the same key makes this event done without a run.
    SharedKey: "docs/limits.md", "the second event is skipped";
    /// An equal event is acked behind a dead letter, and stays so when that dead letter is closed.
    SettledTwin: "src/inbox/README.md", "is a copy and is not stored";
    /// Without kept requests, a retry repeats steps under a new key, or after the TTL.
    RetryStartsOver: "src/inbox/README.md", "so it starts over once its key's record has expired";
    /// A redriven copy repeats steps if it gets another key than its original, or comes after the TTL.
    RedriveStartsOver: "docs/failures.md", "a redrive repeats its finished steps";
    /// After a new key rule, a copy may not find its event's request, nor the steps, success or discard that it leads to.
    CopyMissesRequest: "src/inbox/README.md", "a copy that arrives after a new key rule runs under the new key";
    /// The steps of such a copy are remembered only for the TTL, so a later replay repeats them.
    LateReplayOfCopy: "src/inbox/README.md", "A replay of its dead letter repeats that copy's steps";
    /// An event that has only resumed after another event's steps starts over under a new key rule.
    InheritedSteps: "docs/keys.md", "the new rule would repeat their finished steps";
    /// A discard or a cancel that races with a run may leave nothing that leads to the old key under a new rule.
    DecisionLosesKey: "docs/keys.md", "applies to the event's current key";
    /// A copy that is cut short may be stored before it has found the discard under its second id.
    UncheckedCopy: "src/inbox/README.md", "doesn't stop the late copy of a dead letter if two tenants' events have the same id";
    /// An event that other work has skipped can still run after its discard.
    Skipped: "src/inbox/README.md", "after its discard, a copy still runs once the key is free";
    /// Chunks that a crash has left, and a request that no listing can match with its success, stay until they expire.
    PayloadStays: "src/inbox/README.md", "they stay until they expire";
    /// A signal's value stays if its key is reset, or its event discarded, just as the run succeeds.
    SignalStays: "src/inbox/README.md", "a signal's value can stay stored until it expires";
    /// After a new key rule, a copy of a done event can leave a tombstone.
    DoneShownAsDiscarded: "src/inbox/README.md", "and so show as `discarded`";
    /// A process that fails between noting a wait and creating its timer leaves an event that is listed as waiting until it is overdue.
    TimerNeverCreated: "src/timer/README.md", "a lost timer";
    /// After a new key rule, the copy of a skipped event misses its replay's steps or its discard. Seeds 2534, 2611 and 3864.
    CopyMissesReplay: "docs/limits.md", "repeats the steps of that replay, even after a discard";
    /// A redriven copy repeats its steps if a new rule gives it no key, and lets it run without one. Seed 4002571.
    RedriveRunsUnguarded: "docs/limits.md", "a redriven message runs from the start";
    /// After a new key rule, a replay repeats a copy's steps if another event has finished the copy's key. Seed 4006741.
    ReplayMissesCopy: "docs/limits.md", "can repeat the steps that its copy has finished under the new key";
    /// A copy of a skipped event is cut short before it finds the event's discard, and stays stored. Seed 2611.
    CopyMissesDiscard: "docs/limits.md", "a crash or a store outage can leave its copy listed";
}

/// How often each excuse has been used.
#[derive(Debug, Default)]
pub(super) struct Tally(BTreeMap<Excuse, usize>);

impl Tally {
    /// Returns `applies`. Call it last in a condition, so that it counts only what would otherwise be demanded.
    pub(super) fn note(&mut self, excuse: Excuse, applies: bool) -> bool {
        *self.0.entry(excuse).or_default() += usize::from(applies);
        applies
    }

    pub(super) fn count(&self, excuse: Excuse) -> usize {
        self.0.get(&excuse).copied().unwrap_or_default()
    }
}

#[test]
fn each_excuse_is_a_documented_limit() {
    for (excuse, page, limit) in ALL {
        let text = std::fs::read_to_string(functional::root().join(page)).unwrap();
        assert!(text.contains(limit), "{excuse:?} needs a limit that {page} no longer has: {limit}");
    }
}
