//! A key's record, with its steps and attempts.

use std::time::Duration;

use chrono::{DateTime, Utc};
use pushonce::Store;
use pushonce::inbox::{EventRow, EventStatus};
use pushonce::key::Key;
use pushonce::store::record::{Ended, Progress, Receipt, RunMode, State};
use pushonce::store::{Inspected, Record, Status, Step, StoreError};
use pushonce_core::__private::{WaitEnd, signal_name};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::attempt::AttemptReport;
use super::batch::BatchReport;
use super::signals::SignalReport;
use super::story::StoryReport;
use crate::BoxError;
use crate::event_row::awaited_signal;
use crate::key_text::display;
use crate::output::{format_time, time};

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct KeyReport {
    consumer: String,
    key: String,
    display: String,
    event_status: Option<&'static str>,
    status: &'static str,
    left_seconds: Option<f64>,
    state: State,
    #[serde(rename = "verb")]
    mode: RunMode,
    fence: u64,
    runs: u32,
    ended: Ended,
    age_seconds: f64,
    lease_seconds: f64,
    ttl_seconds: f64,
    receipt: Option<ReceiptReport>,
    written_at: Option<DateTime<Utc>>,
    expires_at: Option<DateTime<Utc>>,
    data_bytes: usize,
    steps: Vec<StepReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    story: Option<StoryReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    batches: Vec<BatchReport>,
    attempts: Vec<AttemptReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<DateTime<Utc>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    signals: Vec<SignalReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    late_signals: Vec<SignalReport>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_cancelled: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_erased: bool,
    /// Whether a reset or a discard has released it, and not a run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_freed: bool,
    /// Whether its receipt is that of a cancel, even after a reset.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_cancelled: bool,
}

#[derive(Debug, Serialize)]
struct ReceiptReport {
    progress: Progress,
    at: Option<DateTime<Utc>>,
    message: Option<String>,
    delivery: Option<String>,
    /// Whether the work has left a result.
    has_result: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Value>,
}

/// A step that the next run need not run again.
#[derive(Debug, Serialize)]
struct StepReport {
    name: String,
    at: Option<DateTime<Utc>>,
    /// Whether it ended. Only a step of `run_step_at_most_once` can be recorded before its end.
    finished: bool,
    /// Whether it has ended in a permanent failure.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_failed: bool,
    /// The deadline of a sleep or a wait, which is recorded when that begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    sleep_until: Option<DateTime<Utc>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_signalled: bool,
    /// Whether the line of its batch stands for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_in_batch: bool,
    /// For a sleep or a wait, its state in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    wait: Option<String>,
    #[serde(skip)]
    lacks_value: bool,
    #[serde(skip)]
    has_timed_out: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value again, for the console: a browser would round its large numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    json: Option<String>,
}

impl KeyReport {
    pub(super) async fn read(store: &Store, key: &Key, has_values: bool) -> Result<Option<Self>, BoxError> {
        let Some(found) = store.inspect(key).await? else { return Ok(None) };
        let steps = match found.record.steps() {
            // They are in chunks.
            Err(StoreError::Refused { .. }) => store.steps(key, &found.record).await?,
            steps => steps.unwrap_or_default(),
        };
        let batches = match found.record.story() {
            Some(story) => story.batches.into_iter().map(BatchReport::from).collect(),
            None => BatchReport::of_unfinished(&steps, found.record.last_batches()),
        };
        let is_in_batch = |step: &Step| {
            !has_values && step.deadline().is_none() && batches.iter().any(|own| own.batch.has(&step.name))
        };
        let late_signals = SignalReport::late(store, key).await?;
        let (status, left) = describe_status(found.status);
        let record = &found.record;
        let report = Self {
            event_status: None,
            consumer: key.consumer().to_string(),
            key: key.text().to_owned(),
            display: display(key),
            status,
            left_seconds: left.map(|left| left.as_secs_f64()),
            state: record.state,
            mode: record.mode,
            fence: record.fence,
            runs: record.runs,
            ended: record.ended,
            age_seconds: found.age.as_secs_f64(),
            lease_seconds: record.lease.as_secs_f64(),
            ttl_seconds: record.ttl.as_secs_f64(),
            receipt: record.receipt.as_ref().map(ReceiptReport::of),
            written_at: time(record.written),
            expires_at: time(record.expires),
            data_bytes: record.data.len(),
            steps: steps
                .iter()
                .map(|step| StepReport { is_in_batch: is_in_batch(step), ..StepReport::of(step) })
                .collect(),
            story: record.story().map(Into::into),
            batches,
            late_signals,
            attempts: AttemptReport::all(&found),
            version: record.newest_version(),
            due_at: record.parked().and_then(|parked| time(parked.due_us)),
            signal: None,
            signals: Vec::new(),
            is_cancelled: record.is_cancelled(),
            is_erased: record.is_erased(),
            is_freed: record.state == State::Released && record.holder.is_none(),
            was_cancelled: Record { state: State::Done, ..record.clone() }.is_cancelled(),
        };
        Ok(Some(if has_values { report.with_values(&found, steps) } else { report }))
    }

    /// The same report with the values of those steps, and the result.
    fn with_values(mut self, found: &Inspected, kept: Vec<Step>) -> Self {
        self.steps.iter_mut().zip(kept).for_each(|(step, kept)| step.value = kept.shown_value());
        self.steps.iter_mut().for_each(|step| step.json = step.value.as_ref().map(ToString::to_string));
        if let Some((report, receipt)) = self.receipt.as_mut().zip(found.record.receipt.as_ref()) {
            report.result = receipt.result.clone();
        }
        self
    }

    /// Takes its status from the event that stands for the key.
    pub(crate) fn with_event(mut self, event: Option<&EventRow>, signals: Vec<SignalReport>) -> Self {
        for step in &mut self.steps {
            step.wait = step.describe_wait(event.and_then(awaited_signal), event.map(|event| event.status));
        }
        Self {
            event_status: event.map(|event| event.status.name()),
            signal: event.and_then(awaited_signal).map(str::to_owned),
            signals,
            ..self
        }
    }

    /// What people want to know of it.
    pub(super) fn lines(&self) -> Vec<(&'static str, Option<String>)> {
        let receipt = self.receipt.as_ref();
        let mut lines = vec![
            ("version", self.version.clone()),
            ("result", receipt.and_then(ReceiptReport::describe_result)),
        ];
        lines.extend(
            self.steps.iter().filter(|step| !step.is_in_batch).map(|step| ("step", Some(step.description()))),
        );
        lines.extend(self.story.iter().flat_map(StoryReport::lines).map(|line| ("step", Some(line))));
        for (index, line) in self.batches.iter().flat_map(|batch| batch.lines.iter().enumerate()) {
            lines.push((if index == 0 { "batch" } else { "items" }, Some(line.clone())));
        }
        lines.extend(self.signals.iter().map(|signal| ("signal", Some(signal.description()))));
        let late =
            self.late_signals.iter().map(|signal| format!("{}, and dropped as late", signal.description()));
        lines.extend(late.map(|line| ("signal", Some(line))));
        lines.extend(self.attempts.iter().map(|attempt| ("attempt", Some(attempt.description()))));
        lines
    }
}

impl StepReport {
    fn of(step: &Step) -> Self {
        let ended_by = step.deadline().and_then(|wait| wait.ended_by);
        Self {
            name: step.name.clone(),
            at: time(step.at_us),
            finished: step.has_ended(),
            has_failed: step.has_failed(),
            lacks_value: step.lacks_value(),
            sleep_until: step.deadline().map(|wait| wait.sleep_until),
            is_signalled: matches!(ended_by, Some(WaitEnd::Signal(_))),
            has_timed_out: matches!(ended_by, Some(WaitEnd::Timeout)),
            is_in_batch: false,
            wait: None,
            value: None,
            json: None,
        }
    }

    /// A deadline that is still ahead means nothing once the event has stopped waiting, as when it was replaced.
    fn describe_wait(&self, awaited: Option<&str>, status: Option<EventStatus>) -> Option<String> {
        let is_waiting = status == Some(EventStatus::Waiting);
        let (at, until) = (format_time(self.at), format_time(self.sleep_until));
        let is_awaited = [Some(&*self.name), Some(signal_name(&self.name))].contains(&awaited);
        Some(match self.sleep_until? > Utc::now() {
            _ if self.is_signalled => format!("got its signal at {at}"),
            _ if self.has_timed_out => format!("timed out at {at}"),
            _ if is_awaited && is_waiting => format!("waits for its signal until {until}"),
            true if is_waiting => format!("sleeps until {until}"),
            false if status != Some(EventStatus::Stale) => format!("waited until {until}"),
            _ => format!("was due at {until}"),
        })
    }

    fn description(&self) -> String {
        let at = format_time(self.at);
        let state = match self.wait.clone() {
            Some(wait) => wait,
            None if self.has_failed => {
                format!("failed permanently at {at}, so a replay doesn't try it again")
            }
            None if self.lacks_value => format!("ran at {at}, but its value is not stored"),
            None if self.finished => format!("finished at {at}"),
            None => format!("began at {at}, with an unknown end"),
        };
        let value = self.value.as_ref().map(|value| format!(": {value}")).unwrap_or_default();
        format!("{}, {state}{value}", self.name)
    }
}

impl ReceiptReport {
    fn of(receipt: &Receipt) -> Self {
        let owned = |text: &Option<std::sync::Arc<str>>| text.as_deref().map(str::to_owned);
        Self {
            progress: receipt.progress,
            at: time(receipt.at),
            message: owned(&receipt.message),
            delivery: owned(&receipt.delivery),
            has_result: receipt.result.is_some(),
            result: None,
        }
    }

    fn describe_result(&self) -> Option<String> {
        let hidden = || "kept; --values shows it".to_owned();
        self.has_result.then(|| self.result.as_ref().map_or_else(hidden, Value::to_string))
    }
}

/// The name of a status, and the remaining lease or ttl.
pub(crate) fn describe_status(status: Status) -> (&'static str, Option<Duration>) {
    match status {
        Status::Held { left } => ("held", Some(left)),
        Status::Lapsed => ("lapsed", None),
        Status::Released => ("released", None),
        Status::Started { left } => ("started", Some(left)),
        Status::Done { left } => ("done", Some(left)),
        Status::Expired => ("expired", None),
    }
}
