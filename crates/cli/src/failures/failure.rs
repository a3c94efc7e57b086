//! An open failure as it is printed.

use chrono::{DateTime, Utc};
use clap::ValueEnum;
use pushonce::inbox::{
    DeadLetterEntry, DeadLetterState, EventState, EventStatus, OpenFailure, Source, Summary,
};
use serde::Serialize;

use super::pattern::pattern;
use crate::key_text::display;
use crate::output::format_time;
use crate::rows::Row;

/// The `status` member in JSON, which is coarser than the event's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// The last run failed, and its sender may retry.
    Failing,
    /// The last run never reported back, or none began.
    Stuck,
    /// It is acked, and runs only after a replay or a redrive.
    DeadLettered,
    /// An at-most-once run has no success.
    Lost,
    /// It was acked as a success, although a step had failed.
    Incomplete,
}

/// Scripts depend on the names of these fields.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    #[serde(rename = "event_status", serialize_with = "by_name")]
    pub(crate) status: EventStatus,
    pub(crate) consumer: Option<String>,
    pub(crate) key: Option<String>,
    /// The key as people read it, or else the dead letter's id.
    pub(crate) display: String,
    pub(crate) step: Option<String>,
    pub(crate) error: String,
    /// The error without its ids and numbers.
    pub(crate) pattern: String,
    pub(crate) runs: u32,
    pub(crate) since: Option<DateTime<Utc>>,
    pub(crate) last_at: Option<DateTime<Utc>>,
    pub(crate) is_running: bool,
    #[serde(skip)]
    pub(crate) is_other_event: bool,
    pub(crate) dead_letter: Option<LetterSummary>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct LetterSummary {
    pub(crate) id: String,
    state: DeadLetterState,
    source: Source,
    /// Whether `replay` can run it. If not, it needs a redrive.
    pub(crate) can_replay: bool,
    subscription: Option<String>,
    needs_from_start: bool,
    pub(crate) received_at: DateTime<Utc>,
    omitted: Vec<String>,
}

impl LetterSummary {
    fn of(letter: &DeadLetterEntry, needs_from_start: bool) -> Self {
        Self {
            id: letter.id.clone(),
            state: letter.state,
            source: letter.source,
            can_replay: letter.state == DeadLetterState::Kept && letter.can_replay(),
            subscription: letter.subscription.clone(),
            needs_from_start,
            received_at: letter.received_at,
            omitted: letter.omitted().to_vec(),
        }
    }
}

impl From<OpenFailure> for Failure {
    fn from(failure: OpenFailure) -> Self {
        let OpenFailure {
            status,
            state,
            key,
            step,
            error,
            runs,
            since,
            last_at,
            is_running,
            is_other_event,
            needs_from_start,
            request,
            ..
        } = failure;
        let (key, request) = (key.as_ref(), request.as_ref());
        Self {
            status,
            kind: match state {
                EventState::Stuck => Kind::Stuck,
                EventState::DeadLettered => Kind::DeadLettered,
                EventState::Lost => Kind::Lost,
                EventState::Incomplete => Kind::Incomplete,
                _ => Kind::Failing,
            },
            consumer: key.map(|key| key.consumer().to_string()).or_else(|| request?.consumer.clone()),
            key: key.map(|key| key.text().to_owned()),
            display: (key.map(|key| display(key.consumer().as_str(), key.text())))
                .or_else(|| Some(request?.id.clone()))
                .unwrap_or_default(),
            step,
            pattern: pattern(&error, key),
            error,
            runs,
            since,
            last_at,
            is_running,
            is_other_event,
            dead_letter: request.map(|request| LetterSummary::of(request, needs_from_start)),
        }
    }
}

fn by_name<S: serde::Serializer>(status: &EventStatus, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(status)
}

impl Failure {
    pub(crate) fn all(events: Vec<Summary>) -> Vec<Self> {
        events.into_iter().filter_map(|event| Some((*event.failure?).into())).collect()
    }

    /// Whether `replay --all` runs it. The handler of an incomplete run may have ignored its step on purpose.
    pub(crate) fn can_replay(&self) -> bool {
        self.kind != Kind::Incomplete && self.dead_letter.as_ref().is_some_and(|letter| letter.can_replay)
    }
}

impl Row for Failure {
    const HEAD: &'static [&'static str] = &["STATUS", "LAST RUN", "RUNS", "KEY", "STEP", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let (kind, step) = (self.status.to_string(), self.step.clone().unwrap_or_else(|| "-".to_owned()));
        vec![
            kind,
            format_time(self.last_at),
            self.runs.to_string(),
            shorten(&self.display),
            step,
            self.error.clone(),
        ]
    }
}

/// One long key must not push the other columns off the screen. `show` takes any part of it.
pub(crate) fn shorten(key: &str) -> String {
    const MAX_CHARS: usize = 80;
    key.char_indices().nth(MAX_CHARS).map_or_else(|| key.to_owned(), |(end, _)| format!("{}…", &key[..end]))
}
