//! Warns if a duplicate has another payload than the message that did the work. It decides nothing.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::machine::{Ask, Note};
use crate::history::event_name;
use crate::key::Key;
use crate::store::Record;
use crate::store::record::Progress;
use crate::sync::lock;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What a claim leaves in its record, and compares with that of a done one.
#[derive(Debug, Clone)]
pub struct PayloadHint {
    /// A short hash of the payload.
    pub payload: String,
    /// Whether another payload under the same message id is only a retry.
    pub retries_differ: bool,
    /// When its route last warned.
    pub warned_at: Arc<Mutex<Option<Instant>>>,
}

/// Names the message too, because a stored claim may have copied the member from another message.
fn prefix(message: Option<&str>) -> String {
    event_name(message.unwrap_or_default())[..4].to_owned()
}

impl PayloadHint {
    pub(super) fn write(&self, claimed: &mut Record, ask: &Ask) {
        claimed.members.payload_hint = Some(prefix(ask.note.message.as_deref()) + &self.payload);
    }

    /// Warns if the record's work was done with another payload.
    pub fn compare(&self, key: &Key, done: &Record, note: &Note) {
        let Some((receipt, hint)) = done.receipt.as_ref().zip(done.members.payload_hint.clone()) else {
            return;
        };
        let is_other =
            hint.strip_prefix(&prefix(receipt.message.as_deref())).is_some_and(|done| done != self.payload);
        let is_retry = self.retries_differ && receipt.message == note.message;
        match receipt.progress {
            _ if !is_other || is_retry => {}
            Progress::Rejected => tracing::warn!(
                event = "behind-dead-letter",
                %key,
                "acked without a run and not stored, because another event with its key was rejected. If this one should \
                 run, reset the key, then send it again"
            ),
            _ => Self::warn(key, &self.warned_at),
        }
    }

    /// Logs the warning, unless its route has just done so.
    pub fn warn(key: &Key, warned_at: &Mutex<Option<Instant>>) {
        let mut warned_at = lock(warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            drop(warned_at);
            tracing::warn!(
                event = "coarse-key",
                %key,
                "a message was skipped as a duplicate, but has another payload than the one that did the work. If they \
                 are different events, add what tells them apart to the key rule, such as their type; for one that a \
                 step has published, do that on the publisher's route. If not, set the payload check to off"
            );
        }
    }
}
