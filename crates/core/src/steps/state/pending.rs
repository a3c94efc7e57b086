//! `Pending`: the steps that have ended, and that the journal gets with the next write.

use std::sync::Arc;

use tokio::time::Instant;

use crate::steps::format::Step;
use crate::steps::journal::{Journal, Segment};
use crate::store::WriteCounts;
use crate::timeouts::STEP_RETRY_TIMEOUT;

/// Allows one transfer of chunks at a time, and caches the last downloaded segment for replays of its other steps.
type TransferLock = Arc<tokio::sync::Mutex<Option<Segment>>>;

#[derive(Debug, Default)]
pub(crate) struct Pending {
    ended: Vec<Step>,
    /// The at-most-once steps whose marks are removed, because their work never began.
    withdrawn: Vec<String>,
    /// When to stop retrying the writes, unless one succeeds.
    retry_until: Option<Instant>,
    has_large_values: bool,
    turn: TransferLock,
    /// The steps that are recorded as doubtful, with their values, and the store's writes when the first was blocked.
    suspects: Option<(Vec<Step>, WriteCounts)>,
}

impl Pending {
    pub(crate) fn push(&mut self, step: Step, is_large: bool) {
        self.ended.push(step);
        self.has_large_values |= is_large;
    }

    pub(crate) fn withdraw(&mut self, name: String) {
        self.withdrawn.push(name);
    }

    /// Returns whether the journal has changed.
    pub(crate) fn move_to(&mut self, journal: &mut Journal) -> bool {
        let is_changed = !self.ended.is_empty() || !self.withdrawn.is_empty();
        self.ended.drain(..).for_each(|step| journal.push(Arc::new(step)));
        self.withdrawn.drain(..).for_each(|name| journal.withdraw(name));
        is_changed
    }

    /// Concurrent steps share this deadline, because the heartbeat can't renew the entity while any of them retries.
    pub(crate) fn retry_deadline(&mut self) -> Instant {
        *self.retry_until.get_or_insert_with(|| Instant::now() + STEP_RETRY_TIMEOUT)
    }

    pub(crate) fn note_stored(&mut self) {
        self.retry_until = None;
    }

    pub(crate) fn has_large_values(&self) -> bool {
        self.has_large_values
    }

    pub(crate) fn turn(&self) -> TransferLock {
        self.turn.clone()
    }

    pub(crate) fn suspect(&mut self, step: Step, counts: WriteCounts) {
        self.suspects.get_or_insert((Vec::new(), counts)).0.push(step);
    }

    pub(crate) fn take_suspects(&mut self) -> Option<(Vec<Step>, WriteCounts)> {
        self.suspects.take()
    }
}
