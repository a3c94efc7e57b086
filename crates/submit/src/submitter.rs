//! `Submitter`: the entry point for submitting tasks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use super::settings::{InvalidSubmitter, Overload, Settings};
use super::{InvalidSubmission, Submission, Tasks, digest};
use pushonce::publish::Publisher;
use pushonce_core::store::Store;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Records tasks in a store and publishes their messages. Clones share their settings.
#[derive(Clone)]
pub struct Submitter(pub(super) Arc<Settings>);

impl Submitter {
    /// Publishes to `topic` (`projects/p/topics/t`), except for each [`queue`](Self::queue) with its own
    /// topic.
    pub fn new(store: impl Into<Store>, publisher: Arc<dyn Publisher>, topic: impl Into<String>) -> Self {
        Self(Arc::new(Settings {
            store: store.into(),
            publisher,
            topic: topic.into(),
            queues: BTreeMap::new(),
            creating_lease: Duration::from_secs(30),
            idempotency_ttl: DAY,
            task_ttl: 7 * DAY,
            publish_timeout: Duration::from_secs(10),
            delay_warning: Arc::new(Once::new()),
            backpressure: None,
        }))
    }

    fn set(mut self, set: impl FnOnce(&mut Settings)) -> Self {
        set(Arc::make_mut(&mut self.0));
        self
    }

    /// Publishes the tasks of the queue `name` to `topic`. Other queues use the submitter's topic.
    #[must_use]
    pub fn queue(self, name: impl Into<String>, topic: impl Into<String>) -> Self {
        self.set(|settings| {
            settings.queues.insert(name.into(), topic.into());
        })
    }

    /// How long an unfinished submission blocks others with the same key. Default 30 seconds.
    ///
    /// After a crash, the next submission continues with the same task. Choose more time than the store and
    /// the publisher need together. If a submission takes longer, its message may be published twice; the
    /// worker drops the repeat by the task's id.
    #[must_use]
    pub fn creating_lease(self, lease: Duration) -> Self {
        self.set(|settings| settings.creating_lease = lease)
    }

    /// How long a key refers to its task, unless the submission sets its own time. Default 24 hours.
    #[must_use]
    pub fn idempotency_ttl(self, ttl: Duration) -> Self {
        self.set(|settings| settings.idempotency_ttl = ttl)
    }

    /// How long a task's record is kept at least. Default 7 days, as long as Pub/Sub keeps its message.
    #[must_use]
    pub fn task_ttl(self, ttl: Duration) -> Self {
        self.set(|settings| settings.task_ttl = ttl)
    }

    /// The time limit for publishing one message. Default 10 seconds.
    #[must_use]
    pub fn publish_timeout(self, limit: Duration) -> Self {
        self.set(|settings| settings.publish_timeout = limit)
    }

    /// Calls `hook` with the queue of each submission, before the store is used. If it returns an
    /// [`Overload`], new tasks are rejected. A submission with a known key still gets its usual response.
    #[must_use]
    pub fn backpressure(
        self,
        hook: impl Fn(Option<&str>) -> Option<Overload> + Send + Sync + 'static,
    ) -> Self {
        self.set(|settings| settings.backpressure = Some(Arc::new(hook)))
    }

    /// Checks the settings. Call it last, when the service starts. Otherwise each submission fails instead.
    ///
    /// # Errors
    /// [`InvalidSubmitter`]. Correct the settings before the service starts.
    pub fn checked(self) -> Result<Self, InvalidSubmitter> {
        self.0.checked()?;
        Ok(self)
    }

    /// Prepares a task of type `task_type`. Its input is `input` as JSON.
    pub fn submit(&self, task_type: impl Into<String>, input: &(impl Serialize + ?Sized)) -> Submission {
        match serde_json::to_string(input) {
            Ok(input) => self.submit_json(task_type, input),
            Err(error) => {
                let invalid = InvalidSubmission::input(error);
                Submission::new(&self.0, task_type.into(), Bytes::new(), Err(invalid))
            }
        }
    }

    /// Like [`submit`](Self::submit), with an input that is JSON already. It is published unchanged.
    pub fn submit_json(&self, task_type: impl Into<String>, input: impl Into<String>) -> Submission {
        let input: String = input.into();
        let input_hash = digest::json(&input);
        Submission::new(&self.0, task_type.into(), input.into(), input_hash)
    }

    /// Like [`submit`](Self::submit), with any bytes as the input.
    pub fn submit_bytes(&self, task_type: impl Into<String>, input: impl Into<Bytes>) -> Submission {
        let input: Bytes = input.into();
        let input_hash = digest::bytes(&input);
        Submission::new(&self.0, task_type.into(), input, Ok(input_hash))
    }

    /// The tasks in this submitter's store.
    pub fn tasks(&self) -> Tasks {
        Tasks::new(&self.0.store)
    }
}

impl fmt::Debug for Submitter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Submitter")
            .field("store", &self.0.store)
            .field("publisher", &self.0.publisher)
            .field("topic", &self.0.topic)
            .field("queues", &self.0.queues)
            .finish_non_exhaustive()
    }
}
