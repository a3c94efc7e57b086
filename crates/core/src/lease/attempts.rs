//! The last attempts of a key, as its record stores them for operators.

use serde::{Deserialize, Serialize};

use crate::store::Record;
use crate::store::record::State;

const MAX_ATTEMPTS: usize = 5;

/// One run of a key. A key that succeeds on its first run records none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// The run's number, from 1.
    pub run: u32,
    /// When it began, in microseconds since the Unix epoch. After a crash, the time of its last heartbeat.
    #[serde(rename = "at_us")]
    pub at: u64,
    /// How many milliseconds it took. `None` after a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// The step that failed or was interrupted, limited to 200 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// After a crash, the last step that had finished, limited to 200 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_step: Option<String>,
    /// The error, limited to 500 bytes. `None` if the route doesn't store errors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The distributed trace of its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// Whether `pushonce replay` started it.
    #[serde(default, rename = "replay", skip_serializing_if = "std::ops::Not::not")]
    pub is_replay: bool,
}

/// How an [`Attempt`] ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// The key is done.
    Succeeded,
    /// The handler returned an error.
    Failed,
    /// The message became a dead letter.
    Rejected,
    /// The handler needed another key, which was held.
    Contended,
    /// The handler panicked.
    Panicked,
    /// The handler reached its time limit.
    TimedOut,
    /// A shutdown cancelled the handler.
    Interrupted,
    /// The lease expired without a result.
    Crashed,
    /// The handler succeeded, although one of its steps had failed or was dropped.
    Incomplete,
    /// An outcome of a newer release.
    #[serde(other)]
    Unknown,
}

impl AttemptOutcome {
    /// Contention and shutdowns say nothing about the message.
    fn counts_as_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Rejected | Self::Panicked | Self::TimedOut | Self::Crashed)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttemptLog {
    /// The failed runs since the last success, sleep or reset.
    pub(super) failures: u32,
    /// When the first attempt since the last success began.
    since_us: u64,
    pub(super) last: Vec<Attempt>,
}

impl AttemptLog {
    pub(super) fn read(record: &Record) -> Option<Self> {
        record.members.attempts.clone()
    }

    pub(super) fn clear(record: &mut Record) {
        record.members.remove(|it| &mut it.attempts);
    }

    /// Adds the attempt, unless the record has it already.
    pub(super) fn append(record: &mut Record, attempt: Attempt) {
        let mut log = Self::read(record).unwrap_or_default();
        if log
            .last
            .last()
            .is_some_and(|last| last.run == attempt.run && last.outcome != AttemptOutcome::Succeeded)
        {
            return;
        }
        // A record may still have the log of its expired work, whose runs were counted from 1 too.
        log.last.retain(|earlier| earlier.run < attempt.run);
        if log.last.last().is_none_or(|last| last.outcome == AttemptOutcome::Succeeded) {
            (log.failures, log.since_us) = (0, attempt.at);
        }
        log.failures = log.failures.saturating_add(attempt.outcome.counts_as_failure().into());
        log.last.push(attempt);
        log.last.drain(..log.last.len().saturating_sub(MAX_ATTEMPTS));
        log.write(record);
    }

    /// Gives the key all of its runs again.
    pub(crate) fn reset_failures(record: &mut Record) {
        if let Some(log) = Self::read(record) {
            Self { failures: 0, ..log }.write(record);
        }
    }

    fn write(self, record: &mut Record) {
        record.members.attempts = Some(self);
    }
}

impl Record {
    /// The last five runs under a layer, the oldest first.
    pub fn attempts(&self) -> Vec<Attempt> {
        AttemptLog::read(self).map(|log| log.last).unwrap_or_default()
    }
}

#[doc(hidden)]
impl Record {
    /// Whether the key's run was acked although one of its steps had not finished.
    pub fn is_incomplete(&self) -> bool {
        let marked = self.members.incomplete_us.filter(|_| self.state == State::Done);
        marked.is_some() && marked == self.receipt.as_ref().map(|receipt| receipt.at)
    }

    /// When the first attempt since the last success began, in microseconds since the Unix epoch.
    pub fn failing_since(&self) -> Option<u64> {
        AttemptLog::read(self).map(|log| log.since_us)
    }
}
