//! The result of a replay as it is printed.

use std::collections::HashSet;

use pushonce::inbox::{ReplayOutcome, Replayed};
use pushonce::key::Key;
use serde::Serialize;

use crate::key_text::display;
use crate::output::escape;

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    id: String,
    consumer: Option<String>,
    key: Option<String>,
    display: String,
    #[serde(serialize_with = "by_name")]
    pub(super) outcome: ReplayOutcome,
    detail: Option<String>,
    omitted: Vec<String>,
    /// The beginning of the data of a dead letter that a dry run holds back.
    #[serde(skip)]
    pub(super) preview: Option<String>,
}

impl Report {
    pub(super) fn new(id: &str, key: Option<&Key>, outcome: ReplayOutcome, detail: Option<String>) -> Self {
        Self {
            id: id.to_owned(),
            consumer: key.map(|key| key.consumer().to_string()),
            key: key.map(|key| key.text().to_owned()),
            display: key.map_or_else(|| id.to_owned(), display),
            outcome,
            detail,
            omitted: Vec::new(),
            preview: None,
        }
    }

    pub(super) fn of(id: &str, key: Option<&Key>, replayed: Replayed) -> Self {
        let report = Self::new(id, replayed.key.as_ref().or(key), replayed.outcome, replayed.detail);
        Self { omitted: replayed.omitted, ..report }
    }

    /// Whether it was refused because it may repeat work, or because an earlier message must run first.
    pub(super) fn is_held_back(&self) -> bool {
        self.outcome == ReplayOutcome::Refused
            && self.detail.as_ref().is_some_and(|why| why.starts_with("held back"))
    }

    /// The id tells the events of a key apart.
    pub(super) fn text(&self, sharing_a_key: &HashSet<String>) -> String {
        let id = if sharing_a_key.contains(&self.id) { format!(" ({})", self.id) } else { String::new() };
        let detail = self.detail.as_ref().map(|detail| format!(": {}", escape(detail))).unwrap_or_default();
        let is_rival = self.outcome == ReplayOutcome::WouldReplay && !id.is_empty();
        let detail =
            if is_rival { detail + ", unless another event with its key succeeds first" } else { detail };
        let omitted = match self.omitted.is_empty() {
            true => String::new(),
            false => format!(
                "  It lacks what was not stored: {}. To supply it, use --set-header or --set-query.\n",
                escape(&self.omitted.join(", "))
            ),
        };
        let preview = self.preview.as_ref().map(|data| format!("  {}\n", escape(data))).unwrap_or_default();
        match self.is_held_back() {
            true => format!("{}{id}{detail}\n{preview}", self.display),
            false => format!("{}{id}: {}{detail}\n{omitted}", self.display, describe(self.outcome)),
        }
    }
}

pub(super) fn describe(outcome: ReplayOutcome) -> &'static str {
    match outcome {
        ReplayOutcome::AlreadyDone => "already done",
        ReplayOutcome::WouldReplay => "would be replayed",
        outcome => outcome.name(),
    }
}

fn by_name<S: serde::Serializer>(outcome: &ReplayOutcome, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(outcome.name())
}
