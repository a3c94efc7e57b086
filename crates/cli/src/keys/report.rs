//! A key as `get` and `list` print it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use pushonce::dead_letter::Source;
use pushonce::inbox::{WaitReason, Waiting};
use pushonce::store::record::{Ended, Progress, Receipt, State, Verb};
use pushonce::store::{Inspected, Status, Step};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::attempt::AttemptReport;
use super::signals::SignalReport;
use crate::failures::failure::Failure;
use crate::key_text::display;
use crate::list::Row;
use crate::output::{format_duration, format_time, time};
use crate::table;

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct KeyReport {
    consumer: String,
    key: String,
    display: String,
    status: &'static str,
    left_seconds: Option<f64>,
    state: State,
    verb: Verb,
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
    attempts: Vec<AttemptReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<DateTime<Utc>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) signals: Vec<SignalReport>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_cancelled: bool,
    /// Only `get` looks for the dead letter.
    failure: Option<Failure>,
    /// Those of its other events.
    #[serde(skip)]
    other_failures: Vec<Failure>,
    #[serde(skip)]
    description: String,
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
    /// Whether it ended. Only a step of `step_at_most_once` can be recorded before its end.
    finished: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value again, for the console: a browser would round its large numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    json: Option<String>,
}

impl KeyReport {
    /// The same report with these steps, which may be more than the record itself has.
    pub(super) fn with_steps(self, steps: &[Step]) -> Self {
        Self { steps: steps.iter().map(StepReport::of).collect(), ..self }
    }

    pub(super) fn with_failures(self, mut failures: impl Iterator<Item = Failure>) -> Self {
        Self { failure: failures.next(), other_failures: failures.collect(), ..self }
    }

    /// The same report with the values of those steps, and the result.
    pub(super) fn with_values(mut self, found: &Inspected, kept: Vec<Step>) -> Self {
        self.steps.iter_mut().zip(kept).for_each(|(step, kept)| step.value = kept.value);
        self.steps.iter_mut().for_each(|step| step.json = step.value.as_ref().map(ToString::to_string));
        if let Some((report, receipt)) = self.receipt.as_mut().zip(found.record.receipt.as_ref()) {
            report.result = receipt.result.clone();
        }
        self
    }

    pub(super) fn with_wait(mut self, waiting: Option<Waiting>) -> Self {
        if let Some(Waiting { reason: WaitReason::Signal, step: Some(name), due_at, .. }) = waiting {
            self.description = format!("waiting for the signal `{name}` until {}", format_time(Some(due_at)));
            self.signal = Some(name);
        }
        self
    }

    pub(super) fn of(consumer: &str, key: &str, found: &Inspected) -> Self {
        let (status, left) = describe_status(found.status);
        let record = &found.record;
        let due_at = record.parked().and_then(|parked| time(parked.due_us));
        Self {
            consumer: consumer.to_owned(),
            key: key.to_owned(),
            display: display(consumer, key),
            status,
            left_seconds: left.map(|left| left.as_secs_f64()),
            state: record.state,
            verb: record.verb,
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
            steps: record.steps().unwrap_or_default().iter().map(StepReport::of).collect(),
            attempts: AttemptReport::all(found),
            version: record.newest_version(),
            due_at,
            signal: None,
            signals: Vec::new(),
            is_cancelled: record.is_cancelled(),
            failure: None,
            other_failures: Vec::new(),
            description: match found.status {
                Status::Done { left } if record.is_rejected() => {
                    format!("rejected: duplicates are skipped for another {}", format_duration(left))
                }
                Status::Done { left } if record.is_erased() && !record.is_cancelled() => {
                    format!("done and erased: duplicates are skipped for another {}", format_duration(left))
                }
                Status::Done { left } if record.is_cancelled() => {
                    format!("cancelled: duplicates are skipped for another {}", format_duration(left))
                }
                Status::Held { .. } if due_at.is_some() => format!("waiting until {}", format_time(due_at)),
                Status::Lapsed if due_at.is_some() => "stuck: its timer is overdue".to_owned(),
                status => status.to_string(),
            },
        }
    }

    pub(super) fn details(&self) -> String {
        let text = |name: &str| Some(name.to_owned());
        let ended = match self.ended {
            Ended::Fresh => None,
            Ended::Failed => text("failed"),
            Ended::Unknown => text("unknown: it may have had its effect"),
        };
        let receipt = self.receipt.as_ref();
        let steps = self.steps.iter().map(|step| ("step", Some(step.description())));
        let steps = steps.chain(self.signals.iter().map(|signal| ("signal", Some(signal.description()))));
        let details = [
            ("consumer", text(&self.consumer)),
            ("key", text(&self.key)),
            ("status", text(&self.description)),
            ("version", self.version.clone()),
            ("verb", text(&self.verb.to_string())),
            ("fence", Some(self.fence.to_string())),
            ("runs before", Some(self.runs.to_string()).filter(|_| self.runs > 0)),
            ("last of them", ended),
            ("receipt", receipt.map(ReceiptReport::description)),
            ("message", receipt.and_then(|receipt| receipt.message.clone())),
            ("delivery", receipt.and_then(|receipt| receipt.delivery.clone())),
            ("result", receipt.and_then(ReceiptReport::describe_result)),
            ("age", Some(seconds(self.age_seconds))),
            ("lease", Some(seconds(self.lease_seconds))),
            ("ttl", Some(seconds(self.ttl_seconds))),
            ("written", Some(format_time(self.written_at))),
            ("expires", Some(format_time(self.expires_at))),
            ("data", Some(format!("{} bytes", self.data_bytes)).filter(|_| self.data_bytes > 0)),
        ];
        let attempts = self.attempts.iter().map(|attempt| ("attempt", Some(attempt.description())));
        let letters = self.failure.iter().chain(&self.other_failures).filter_map(|failure| {
            let letter = failure.dead_letter.as_ref()?;
            let effect = match letter.source {
                Source::Duplicate => "runs this later event instead",
                _ => "runs it again",
            };
            Some((
                "dead letter",
                Some(format!("{0}: `pushonce replay {0}` {effect}, if its route allows replays", letter.id)),
            ))
        });
        table::details(details.into_iter().chain(steps).chain(attempts).chain(letters))
    }
}

impl StepReport {
    fn of(step: &Step) -> Self {
        Self {
            name: step.name.clone(),
            at: time(step.at),
            finished: step.value.is_some(),
            value: None,
            json: None,
        }
    }

    fn description(&self) -> String {
        let ended = if self.finished { "" } else { "begun, with an unknown end, " };
        let value = self.value.as_ref().map(|value| format!(": {value}")).unwrap_or_default();
        format!("{}, {ended}{}{value}", self.name, format_time(self.at))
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

    fn description(&self) -> String {
        let progress = match self.progress {
            Progress::Started => "started",
            Progress::Finished => "finished",
            Progress::Rejected => "acked without success",
        };
        format!("{progress}, {}", format_time(self.at))
    }
}

/// The name of a status, and the remaining lease or ttl.
pub(super) fn describe_status(status: Status) -> (&'static str, Option<Duration>) {
    match status {
        Status::Held { left } => ("held", Some(left)),
        Status::Lapsed => ("lapsed", None),
        Status::Released => ("released", None),
        Status::Started { left } => ("started", Some(left)),
        Status::Done { left } => ("done", Some(left)),
        Status::Expired => ("expired", None),
    }
}

fn seconds(seconds: f64) -> String {
    format_duration(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

impl Row for KeyReport {
    const HEAD: &'static [&'static str] = &["STATUS", "LEFT", "AGE", "RUNS", "FENCE", "KEY"];

    fn cells(&self) -> Vec<String> {
        vec![
            match &self.receipt {
                Some(receipt) if self.status == "done" && receipt.progress == Progress::Rejected => {
                    "rejected"
                }
                _ if self.status == "done" && self.is_cancelled => "cancelled",
                _ if self.status == "held" && self.due_at.is_some() => "waiting",
                _ => self.status,
            }
            .to_owned(),
            self.left_seconds.map_or_else(|| "-".to_owned(), seconds),
            seconds(self.age_seconds),
            self.runs.to_string(),
            self.fence.to_string(),
            self.display.clone(),
        ]
    }
}
