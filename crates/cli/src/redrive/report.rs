//! The result of a redrive as it is printed.

use pushonce::__private::letters::{Hazard, Prediction};
use pushonce::inbox::{RedriveError, Redriven, Republished};
use pushonce::publish::PublishError;
use serde::Serialize;

use crate::key_text::display;
use crate::output::{chain, format_time};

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
    #[serde(rename = "detail")]
    pub(super) description: String,
}

fn describe_hazard(hazard: &Hazard) -> String {
    match hazard {
        Hazard::Done(key) | Hazard::Unmarked(key) => format!("{hazard} ({})", display(key)),
        Hazard::Twin(id) => format!("{hazard} ({id})"),
        _ => hazard.to_string(),
    }
}

impl RedriveReport {
    /// For a dead letter that must wait for an earlier one of its ordering key.
    pub(super) fn stopped(id: &str, earlier: &str) -> Self {
        let description = format!(
            "held back behind {earlier}, which has its ordering key. Redrive or discard that one first"
        );
        Self {
            id: id.to_owned(),
            outcome: "refused",
            error: Some(description.clone()),
            description,
            ..Self::default()
        }
    }

    /// Says whether the message resumes after its steps. A real run mentions only what may go wrong.
    pub(super) fn add_prediction(&mut self, prediction: &Prediction, is_dry: bool) {
        self.repeats_steps = is_dry && prediction.starts_over;
        self.description += &match (&prediction.hazard, &prediction.key) {
            (Some(hazard), _) => format!(". It may repeat work: {}", describe_hazard(hazard)),
            _ if prediction.starts_over => {
                ". The record of its steps is gone, so they will repeat".to_owned()
            }
            (_, Some(key)) if is_dry => format!(", and resume under {}", display(key)),
            (_, None) if is_dry => ", and run for the first time".to_owned(),
            _ => String::new(),
        };
    }

    pub(super) fn of(
        id: &str,
        topic: &str,
        done: &Result<Redriven, RedriveError>,
        prediction: &Prediction,
    ) -> Self {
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
                let outcome = if error.is_refusal() { "refused" } else { "failed" };
                let text = match (error, &prediction.hazard) {
                    (RedriveError::HeldBack, Some(hazard)) => {
                        format!("held back: {}. Discard it, or redrive it by its id", describe_hazard(hazard))
                    }
                    // Each source repeats what Pub/Sub has said.
                    (RedriveError::NotPublished(PublishError::Refused { what, .. }), _) => {
                        format!("not published to {topic}: {what}")
                    }
                    _ => chain(error),
                };
                let description = match error {
                    RedriveError::Done { key, .. } => {
                        format!("nothing to do: {} is already done", display(key))
                    }
                    _ => text.clone(),
                };
                let key = match &prediction.hazard {
                    Some(Hazard::Done(key) | Hazard::Unmarked(key)) => Some(key),
                    _ => None,
                };
                let (consumer, key) =
                    key.map(|key| (key.consumer().to_string(), key.text().to_owned())).unzip();
                Self { outcome, consumer, key, error: Some(text), description, ..report }
            }
        }
    }
}
