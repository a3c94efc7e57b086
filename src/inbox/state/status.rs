//! `EventStatus`: the status that an operator sees for an event or a key.

use std::fmt;

/// The status of an event or a key, as the CLI and the console show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum EventStatus {
    /// The event was acked, and runs again only after a replay or a redrive.
    DeadLettered,
    /// Its at-most-once run began, but recorded no success.
    Lost,
    /// It was acked as a success, although one of its steps had failed.
    Incomplete,
    /// The handler crashed, never started, or missed its scheduled time.
    Stuck,
    /// Its last run failed. Its sender or its timer may retry it.
    Failing,
    /// The event's first run is still in progress.
    Running,
    /// The event was acked, and a timer or a signal will run it.
    Waiting,
    /// Under [`newest`](crate::IdempotentLayer::newest), a newer event has replaced it.
    Stale,
    /// Its work has succeeded.
    Done,
    /// Its key was cancelled, so the rest of its work never runs.
    Cancelled,
    /// An operator has discarded or redriven it, or has reset its key.
    Discarded,
}

impl EventStatus {
    /// Every status, the most urgent first.
    pub const ALL: &[Self] = &[
        Self::DeadLettered,
        Self::Lost,
        Self::Incomplete,
        Self::Stuck,
        Self::Failing,
        Self::Running,
        Self::Waiting,
        Self::Stale,
        Self::Done,
        Self::Cancelled,
        Self::Discarded,
    ];

    /// Its name in the CLI, such as `dead-lettered`.
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadLettered => "dead-lettered",
            Self::Lost => "lost",
            Self::Incomplete => "incomplete",
            Self::Stuck => "stuck",
            Self::Failing => "failing",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Stale => "stale",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Discarded => "discarded",
        }
    }

    /// Whether it is a failure.
    pub fn needs_attention(self) -> bool {
        self <= Self::Failing
    }
}

impl fmt::Display for EventStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
