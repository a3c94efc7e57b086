//! The bounds of a model: the roles of its holders, and how many failures of each kind can happen.

use std::fmt;
use std::time::Duration;

use pushonce_core::store::record::RunMode;

/// In hours, which are the steps of time. Two, so that half a lease can pass.
pub(super) const LEASE: u8 = 2;
pub(super) const TTL: u8 = 3;
/// An age at which every lease and ttl has lapsed.
pub(super) const FAR: u8 = LEASE + TTL;
/// The hour of the wall clock at the start.
pub(super) const BEGIN: u64 = 1000;

pub(super) const fn hours(count: u64) -> Duration {
    Duration::from_secs(count * 60 * 60)
}

/// The keys that a holder claims before it works.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Lock,
    Mutex,
    AtMostOnce,
    /// A message with its own key whose work also needs an entity.
    Serialize,
    /// Other work on the same entity.
    Entity,
}

impl Role {
    /// The keys to claim, in order: the message's key, then the entity.
    pub(super) const fn claims(self) -> &'static [(usize, RunMode)] {
        match self {
            Self::Lock => &[(0, RunMode::Lock)],
            Self::Mutex => &[(0, RunMode::Mutex)],
            Self::AtMostOnce => &[(0, RunMode::AtMostOnce)],
            Self::Serialize => &[(0, RunMode::Lock), (1, RunMode::Mutex)],
            Self::Entity => &[(1, RunMode::Mutex)],
        }
    }
}

/// The end of the work.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum How {
    Succeeded,
    Failed,
    Panicked,
    /// Cancelled. Its key stays held until the lease lapses.
    Cancelled,
    /// Failed for good; the message goes to the dead-letter topic.
    Rejected,
}

/// How many events of each kind can still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Budget {
    /// Hours that pass.
    pub(super) ticks: u8,
    /// Lost answers, refused calls and missed deadlines.
    pub(super) mishaps: u8,
    pub(super) crashes: u8,
    /// Records that the garbage collection deletes as soon as it may.
    pub(super) deletions: u8,
    /// Resets by an operator.
    pub(super) resets: u8,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) name: &'static str,
    /// The possible roles of each holder.
    pub(super) roles: &'static [Role],
    pub(super) ends: &'static [How],
    /// Whether leases are renewed while the work runs.
    pub(super) renews: bool,
    /// Whether the work finishes a step with each renewal.
    pub(super) steps: bool,
    /// Whether the store returns the current record when it refuses a swap.
    pub(super) tells: bool,
    /// By how many hours the clock of every second holder is behind. Records are kept long enough for twelve.
    pub(super) behind: u64,
    /// The number of claims in total; at most three run at the same time.
    pub(super) attempts: usize,
    pub(super) budget: Budget,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { roles, ends, attempts, budget, .. } = self;
        let Budget { ticks, mishaps, crashes, deletions, resets } = budget;
        write!(
            f,
            "{attempts} claims as {roles:?}, work that has {ends:?}; at most {ticks} half leases, {mishaps} mishaps, "
        )?;
        write!(f, "{crashes} crashes, {deletions} deletions, {resets} resets")
    }
}
