//! What the audit knows about one step.

use serde::{Deserialize, Serialize};

const MAX_NAME_BYTES: usize = 64;

/// A step's name as the audit stores it.
pub(super) fn cut(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

/// How a step, a sleep or a wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepEnd {
    Finished,
    /// It has failed permanently.
    Failed,
    /// It has failed or was dropped, and the handler has accepted that.
    Accepted,
    /// It has failed or was dropped.
    Unfinished,
    Slept,
    Signalled,
    TimedOut,
    /// A sleep or a wait that is not over.
    Waiting,
    /// An at-most-once step that began, and has no known end. Also an ending of a newer release.
    #[serde(other)]
    Unknown,
}

impl StepEnd {
    pub fn is_wait(self) -> bool {
        matches!(self, Self::Slept | Self::Signalled | Self::TimedOut | Self::Waiting)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepLine {
    pub name: String,
    /// When it ended, which for a sleep is its deadline. For a step that is not recorded, when it began.
    pub at_us: u64,
    pub end: StepEnd,
    /// Whether an earlier run has recorded it, and the last run has left it out.
    #[serde(default, rename = "skipped", skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
}

/// The first time that this run has reached a step.
#[derive(Debug, Clone)]
pub(super) struct Visit {
    /// How many steps the run had reached before.
    pub(super) place: usize,
    pub(super) at_us: u64,
    /// False if an earlier run had recorded the step.
    pub(super) is_new: bool,
    /// A step that had failed in this run when this one began.
    pub(super) after_failure: Option<String>,
}

/// A step, sleep or wait that the key's record has, or that this run has reached.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    pub(super) step: StepLine,
    /// `None` if this run has not reached the step.
    pub(super) visit: Option<Visit>,
    /// Whether the handler has called `allow_skip` for the step.
    pub(super) may_skip: bool,
    pub(super) error: Option<String>,
}

/// Reorders lines that are sorted by time, so that each step is between the same waits as in the handler. The time alone
/// misleads, because each wake tries the accepted failures from before its wait again.
pub(super) fn in_handler_order(lines: &[Line]) -> Vec<&Line> {
    let (mut placed, mut last_wait) = (Vec::new(), None);
    for line in lines {
        let place = line.visit.as_ref().map(|visit| visit.place).or(last_wait);
        if line.step.end.is_wait() {
            last_wait = place;
        }
        placed.push((place, line));
    }
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, line)| line).collect()
}
