//! The settings of a submitter, and their validation.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use super::validate::{self, InvalidSubmission};
use pushonce::publish::Publisher;
use pushonce_core::store::Store;

/// Stores keep microseconds, and no store responds within a millisecond.
const MIN_DURATION: Duration = Duration::from_millis(1);

/// A year: the longest time that any setting allows.
pub(super) const MAX_DURATION: Duration = Duration::from_secs(366 * 24 * 60 * 60);

pub(super) type BackpressureHook = dyn Fn(Option<&str>) -> Option<Overload> + Send + Sync;

#[derive(Clone)]
pub(super) struct Settings {
    pub(super) store: Store,
    pub(super) publisher: Arc<dyn Publisher>,
    pub(super) topic: String,
    pub(super) queues: BTreeMap<String, String>,
    pub(super) creating_lease: Duration,
    pub(super) idempotency_ttl: Duration,
    pub(super) task_ttl: Duration,
    pub(super) publish_timeout: Duration,
    pub(super) delay_warning: Arc<Once>,
    pub(super) backpressure: Option<Arc<BackpressureHook>>,
}

impl Settings {
    pub(super) fn checked(&self) -> Result<(), InvalidSubmitter> {
        let times = [
            ("creating_lease", self.creating_lease),
            ("idempotency_ttl", self.idempotency_ttl),
            ("task_ttl", self.task_ttl),
            ("publish_timeout", self.publish_timeout),
        ];
        let wrong = times.into_iter().find(|(_, value)| *value < MIN_DURATION || *value > MAX_DURATION);
        if let Some((name, value)) = wrong {
            let message =
                format!("`{name}` is {value:?}: expected at least a millisecond and at most a year");
            return Err(InvalidSubmitter { message, source: None });
        }
        for name in self.queues.keys() {
            validate::name("queue", name).map_err(|source| InvalidSubmitter {
                message: format!("invalid queue name `{name}`"),
                source: Some(source),
            })?;
        }
        for topic in self.queues.values().chain([&self.topic]) {
            self.publisher
                .check(topic)
                .map_err(|error| InvalidSubmitter { message: error.to_string(), source: None })?;
        }
        Ok(())
    }
}

/// Why a back-pressure hook rejects a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "backpressure")]
pub enum Overload {
    /// This caller sends too many tasks. [`routes`](fn@super::routes) returns 429.
    TooMany {
        /// How long the caller should wait.
        retry_after: Duration,
    },
    /// The whole service has too many tasks. [`routes`](fn@super::routes) returns 503.
    Unavailable {
        /// How long the caller should wait.
        retry_after: Duration,
    },
}

/// A setting of the submitter is invalid. Nothing was submitted. Correct the program.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidSubmitter {
    message: String,
    source: Option<InvalidSubmission>,
}

pushonce_core::debug_as_text!(InvalidSubmitter);
