//! The rules that must always hold, checked at every write, at every step of the work and at every answer.

pub(crate) mod chunks;
mod responses;
mod runs;
mod steps;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, SystemTime};

use pushonce::key::Key;
use pushonce::store::record::{Progress, Record, State};
use tokio::time::Instant;

use crate::simulation::schedule::secs;
use crate::simulation::totals::{Seen, Totals};

/// After this long without a failure, a live instance has written everything that it has to write: its longest
/// pause between two tries is 30 seconds, and a claim may wait for an entity.
pub(crate) const QUIET: Duration = secs(50);
/// The same for an undo.
const UNDOING: Duration = secs(50);

/// The rules. Each planted mistake must break a certain one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A key never has two live holders by the store's clock.
    OneHolder,
    /// Work that sees time left on its lease holds the key.
    BeliefHolds,
    /// A run begins while more than half of its lease is left.
    FreshWin,
    /// The fence of a key rises with every claim and release, also across deletion.
    FenceRises,
    /// A replaced holder writes nothing.
    ZombieWritesNothing,
    /// A done key is neither overwritten nor run again within its ttl.
    DoneStays,
    /// Only work that ran is recorded as done.
    DoneWasRun,
    /// `at_most_once` never runs twice within its ttl.
    AtMostOnce,
    /// Runs per key ≤ 1 + failures + crashes + cancels + lapsed leases.
    RunsAreCaused,
    /// Every rerun is told about the runs before it.
    HistoryTold,
    /// A success that was answered with `ran` is recorded.
    RanIsRecorded,
    /// Only finished work (or, for `at_most_once`, marked work) is acked.
    AckedWasDone,
    /// A success is never nacked.
    SuccessIsAcked,
    /// The end of the work is stored once the store is healthy, unless the key was taken over.
    EndIsStored,
    /// The key of cancelled work stays held until its lease lapses, because effects may still be under way.
    CancelLapses,
    /// An instance doesn't run a key again while it is still storing its success.
    PendingIsNotRerun,
    /// A step that returned its value doesn't run again within the ttl, and no key gets the value of another one.
    StepRunsOnce,
    /// Every chunk that a record names exists, and a chunk never gets other content.
    ChunksAreIntact,
    /// An abandoned claim doesn't hold its key.
    AbandonedIsUndone,
    /// A retry gets 409 only if it is stored, is a ttl old by the instances' clocks, and shares its key with another message.
    HoldHasCause,
    /// Every message is acked, dead-lettered or held back in the end.
    EveryMessageEnds,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) text: String,
}

/// The real end of a run, whatever is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Succeeded,
    Failed,
    Panicked,
    Cancelled,
    Crashed,
}

#[derive(Debug)]
struct Run {
    key: Key,
    fence: u64,
    delivery: u64,
    instance: usize,
    end: Option<(End, Instant)>,
}

/// The beginning of a delivery.
#[derive(Debug)]
pub(crate) struct Delivered {
    pub(crate) at: Instant,
    /// The same time by its instance's wall clock.
    pub(crate) wall: SystemTime,
    pub(crate) message: usize,
    pub(crate) key: String,
}

/// A claim that landed.
#[derive(Debug)]
struct Won {
    instance: usize,
    sent: Instant,
    landed: Instant,
    run: Option<usize>,
}

/// The real history of a key.
#[derive(Debug, Default)]
struct Log {
    highest: u64,
    /// Runs since the key was last done or deleted, and the number of reasons for another one.
    begun: u32,
    allowed: u32,
    /// Runs that began and are not recorded.
    open: Vec<usize>,
    last_begun: u64,
    /// When the success was recorded.
    done: Option<Instant>,
    /// When a run of `at_most_once` was last marked.
    marked: Option<Instant>,
    /// Fences of the runs that are recorded.
    recorded: Vec<u64>,
}

/// A record as the store keeps it.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    pub(crate) version: u64,
    pub(crate) written: Instant,
}

impl Entry {
    /// Whether the lease is live by the store's clock.
    fn live(&self, now: Instant) -> bool {
        let age = self.record.aged + (now - self.written);
        match self.record.state {
            State::Claimed => age < self.record.lease,
            State::Done => age < self.record.ttl,
            State::Released => false,
        }
    }
}

pub(crate) type Records = BTreeMap<Key, Entry>;

/// The health of an instance, for rules that only hold after some time without failures.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Health {
    pub(crate) alive: bool,
    /// The end of its last disturbance.
    pub(crate) quiet_since: Instant,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) totals: Totals,
    pub(crate) violations: Vec<Violation>,
    runs: Vec<Run>,
    pub(crate) delivered: Vec<Delivered>,
    /// The messages whose current attempt was held back.
    pub(crate) held: BTreeSet<usize>,
    /// When the last freeze ended. A push that comes at that moment may be handled before the work that was frozen.
    pub(crate) thawed: Option<Instant>,
    keys: BTreeMap<Key, Log>,
    won: BTreeMap<(Key, u64), Won>,
    /// When each step last returned its value.
    steps: BTreeMap<(Key, u32), Instant>,
}

fn finished(record: &Record) -> bool {
    record.state == State::Done
        && record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished)
}

impl Ledger {
    pub(crate) fn new() -> Self {
        Self {
            totals: Totals::new(),
            violations: Vec::new(),
            runs: Vec::new(),
            delivered: Vec::new(),
            held: BTreeSet::new(),
            thawed: None,
            keys: BTreeMap::new(),
            won: BTreeMap::new(),
            steps: BTreeMap::new(),
        }
    }

    pub(crate) fn violated(&mut self, rule: Rule, text: impl Display) {
        self.violations.push(Violation { rule, text: text.to_string() });
    }

    fn run_under(&self, key: &Key, fence: u64) -> Option<&Run> {
        let run = self.won.get(&(key.clone(), fence))?.run?;
        Some(&self.runs[run])
    }

    /// Begins a new ttl window: earlier runs no longer count.
    fn forget(&mut self, key: &Key) {
        let log = self.log(key);
        (log.begun, log.allowed, log.done) = (0, 0, None);
        log.open.clear();
    }

    /// The garbage collection deleted the record.
    pub(crate) fn deleted(&mut self, key: &Key) {
        self.totals.add(Seen::Deleted);
        self.forget(key);
    }

    fn log(&mut self, key: &Key) -> &mut Log {
        self.keys.entry(key.clone()).or_default()
    }
}
