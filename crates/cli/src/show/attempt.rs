//! An attempt as `show` prints it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use pushonce::store::{Attempt, AttemptOutcome, Inspected, Status};
use pushonce_core::__private::crash_of;
use serde::Serialize;
use serde_json::json;

use crate::output::{format_time, time};

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct AttemptReport {
    run: u32,
    at: Option<DateTime<Utc>>,
    duration_ms: Option<u64>,
    outcome: AttemptOutcome,
    step: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after_step: Option<String>,
    error: Option<String>,
    trace_id: Option<String>,
    replay: bool,
}

impl AttemptReport {
    /// Includes a crash that no later run has recorded yet.
    pub(super) fn all(found: &Inspected) -> Vec<Self> {
        let mut attempts = found.record.attempts();
        let crash = crash_of(&found.record);
        if found.status == Status::Lapsed && attempts.last().is_none_or(|last| last.run != crash.run) {
            attempts.push(crash);
        }
        attempts.into_iter().map(Self::of).collect()
    }

    fn of(attempt: Attempt) -> Self {
        let Attempt { run, at, duration_ms, outcome, step, after_step, error, trace_id, is_replay, .. } =
            attempt;
        Self { run, at: time(at), duration_ms, outcome, step, after_step, error, trace_id, replay: is_replay }
    }

    pub(super) fn description(&self) -> String {
        let outcome = json!(self.outcome);
        let parts = [
            Some(format!("{}, {}: {}", self.run, format_time(self.at), outcome.as_str().unwrap_or_default())),
            self.replay.then(|| " (replay)".to_owned()),
            self.duration_ms.map(|millis| format!(" after {:?}", Duration::from_millis(millis))),
            self.step.as_ref().map(|step| format!(" in step `{step}`")),
            self.after_step.as_ref().map(|step| format!(" after the step `{step}`")),
            self.trace_id.as_ref().map(|id| format!(", trace {id}")),
            self.error.as_ref().map(|error| format!(": {error}")),
        ];
        parts.into_iter().flatten().collect()
    }
}
