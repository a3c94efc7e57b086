//! What the layer learns about the steps of a run.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::time::Duration;

use crate::lease::DeadLetter;
use crate::steps::round_trip::LossyStep;

#[derive(Debug, Default)]
pub struct StepSummary {
    /// Whether any step has returned an error.
    pub has_failed: bool,
    /// The last step that failed or was dropped.
    pub failed: Option<FailedStep>,
    /// The dead letter with which that step has failed, unless its failure is accepted.
    pub rejection: Option<DeadLetter>,
    /// The longest `RetryAfter` among the failures that are not accepted.
    pub longest_delay: Option<Duration>,
    /// The first step or sleep that came after the commit of the key. Its cause assumes that the commit has succeeded.
    pub late: Option<UnfinishedStep>,
    pub lossy: Option<LossyStep>,
    /// Why the event must become a dead letter, whatever the handler returns.
    pub held_back: Option<String>,
    /// The sleep that ends this run.
    pub sleeper: Option<Sleeper>,
    /// Whether the handler has waited for a signal, so that its key may have a mailbox.
    pub has_signals: bool,
    /// A signal for which the handler has waited again after a `wait_for` had timed out.
    pub reopened_signal: Option<String>,
}

/// A step without a value, in a run that has otherwise succeeded.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the handler succeeded, but its step `{name}` did not: {cause}")]
pub struct UnfinishedStep {
    pub name: String,
    pub cause: String,
}

/// A step that did not return a value.
#[derive(Debug, Clone)]
pub struct FailedStep {
    pub name: String,
    /// `None` if it was dropped.
    pub error: Option<String>,
}

/// A sleep that a run has reached before its deadline.
#[derive(Debug, Clone)]
pub struct Sleeper {
    pub name: String,
    pub until_us: u64,
    /// Whether a signal with its name ends it.
    pub awaits_signal: bool,
}
