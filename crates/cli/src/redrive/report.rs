//! The result of a redrive as it is printed.

use pushonce::inbox::Summary;
use pushonce_submit::dead_letter::{RedriveError, Redriven, Republished};
use serde::Serialize;

use crate::actions::{UNLINKED, needs_from_start};
use crate::key_text::display;
use crate::output::{chain, format_time};
use crate::pubsub::short_name;

/// The result for one dead letter. Scripts depend on the names of these fields.
#[derive(Debug, Default, Serialize)]
pub(super) struct RedriveReport {
    id: String,
    outcome: &'static str,
    #[serde(flatten)]
    republished: Option<Republished>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    repeats_steps: bool,
    #[serde(skip)]
    pub(super) description: String,
}

/// Whether the next dead letter would fail with the same error.
pub(super) fn is_fatal(error: &RedriveError) -> bool {
    !matches!(
        error,
        RedriveError::Unknown { .. }
            | RedriveError::Discarded { .. }
            | RedriveError::TooLarge { .. }
            | RedriveError::InProgress { .. }
            | RedriveError::Held { .. }
            | RedriveError::Unproven { .. }
            | RedriveError::HistoryGone { .. }
            | RedriveError::Superseded { .. }
            | RedriveError::Lost { .. }
            | RedriveError::Done { .. }
    )
}

impl RedriveReport {
    /// Adds to a dry run whether the message would resume after its steps.
    pub(super) fn add_prediction(&mut self, event: &Summary) {
        // A task's key is its id, which the copy keeps.
        if event.key.is_none() && self.task.is_some() {
            return;
        }
        self.repeats_steps = event.key.is_none() || needs_from_start(event);
        self.description += &match &event.key {
            Some(key) if !self.repeats_steps => {
                let source = event
                    .failure
                    .as_ref()
                    .and_then(|failure| failure.request.as_ref()?.subscription.as_deref());
                let condition =
                    source.map(|source| format!(" if {} subscribes to that topic", short_name(source)));
                format!(
                    ", and resume under {}{}",
                    display(key.consumer().as_str(), key.text()),
                    condition.unwrap_or_default()
                )
            }
            Some(_) => ". The record of its steps is gone, so they will repeat".to_owned(),
            None => format!(". {UNLINKED}"),
        };
    }

    pub(super) fn of(id: &str, done: &Result<Redriven, RedriveError>) -> Self {
        let report = Self { id: id.to_owned(), ..Self::default() };
        match done {
            Ok(Redriven::Published(to)) => {
                let description = format!("published to {} as message {}", to.topic, to.message_id);
                Self { outcome: "published", republished: Some(to.clone()), description, ..report }
            }
            Ok(Redriven::Before(to)) => {
                let at = format_time(Some(to.at));
                let description =
                    format!("nothing to do: published to {} as message {}, {at}", to.topic, to.message_id);
                Self { outcome: "before", republished: Some(to.clone()), description, ..report }
            }
            Ok(Redriven::WouldPublish { topic, key, task, bytes }) => {
                let reset = key.as_ref().map(|key| format!(", after a reset of {key}")).unwrap_or_default();
                let moved = task.as_ref().map(|task| format!(", with task {task} set to processing"));
                let moved = moved.unwrap_or_default();
                Self {
                    outcome: "would-publish",
                    topic: Some(topic.clone()),
                    consumer: key.as_ref().map(|key| key.consumer().to_string()),
                    key: key.as_ref().map(|key| key.text().to_owned()),
                    task: task.clone(),
                    bytes: Some(*bytes),
                    description: format!("would be published to {topic} ({bytes} bytes){reset}{moved}"),
                    ..report
                }
            }
            // `Redriven` may get more variants.
            Ok(other) => Self { outcome: "published", description: format!("{other:?}"), ..report },
            Err(error) => {
                let outcome = if is_fatal(error) { "failed" } else { "refused" };
                let description = match error {
                    RedriveError::Done { key, .. } => {
                        format!(
                            "nothing to do: {} is already done",
                            display(key.consumer().as_str(), key.text())
                        )
                    }
                    _ => chain(error),
                };
                Self { outcome, error: Some(chain(error)), description, ..report }
            }
        }
    }
}
