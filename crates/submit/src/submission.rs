//! `Submission`: one task to submit, and the response.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::settings::{MAX_DURATION, Settings};
use super::{InvalidSubmission, Scope, Task, validate};
use pushonce::__private::{CONTINUED_KEY, TENANT};
use pushonce::pubsub::Trace;

/// A task to submit. [`send`](Self::send) submits it. `Debug` hides the input and the attributes' values.
#[derive(Clone)]
#[must_use = "nothing is submitted before `send`"]
pub struct Submission {
    pub(super) settings: Arc<Settings>,
    pub(super) task_type: String,
    pub(super) payload: Bytes,
    pub(super) input_hash: Result<String, InvalidSubmission>,
    pub(super) queue: Option<String>,
    pub(super) tenant: Option<String>,
    pub(super) key: Option<String>,
    pub(super) ttl: Duration,
    pub(super) scope: Scope,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) ordering_key: Option<String>,
    pub(super) run_within: Option<Duration>,
    pub(super) traceparent: Option<String>,
}

/// The response to a submission.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Submitted {
    /// The task.
    pub task: Task,
    /// Whether this key's task had already ended. Nothing was published this time.
    pub duplicate: bool,
}

impl Submission {
    pub(super) fn new(
        settings: &Arc<Settings>,
        task_type: String,
        payload: Bytes,
        input_hash: Result<String, InvalidSubmission>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            task_type,
            payload,
            input_hash,
            queue: None,
            tenant: None,
            key: None,
            ttl: settings.idempotency_ttl,
            scope: Scope::default(),
            attributes: BTreeMap::new(),
            ordering_key: None,
            run_within: None,
            traceparent: None,
        }
    }

    /// The task's queue, which decides its topic. To make the key unique in the queue only, set the
    /// [`scope`](Self::scope).
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queue = Some(queue.into());
        self
    }

    /// The caller's name, for a service with several callers. Two tenants never share a key.
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.tenant = Some(tenant.into());
        self
    }

    /// Repeat a submission with the same key, and you get the same task. Without a key, each submission makes
    /// a new task.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// How long the key refers to its task. Default: the submitter's setting.
    pub fn idempotency_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Where the key is unique. Default: among tasks of the same type.
    pub fn scope(mut self, scope: Scope) -> Self {
        self.scope = scope;
        self
    }

    /// Adds an attribute to the message. `task-id`, `task-scope`, `task-type`, `idempotency-key`,
    /// `traceparent`, `pushonce-key`, `pushonce-tenant` and names that start with `goog` are reserved.
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(name.into(), value.into());
        self
    }

    /// The message's ordering key.
    pub fn ordering_key(mut self, key: impl Into<String>) -> Self {
        self.ordering_key = Some(key.into());
        self
    }

    /// If the task has not started within this time, it fails with [`Why::Expired`](super::Why). Default: no
    /// limit.
    pub fn run_within(mut self, limit: Duration) -> Self {
        self.run_within = Some(limit);
        self
    }

    /// The caller's W3C `traceparent`, which the worker's logs will show. Invalid values are ignored.
    pub fn traceparent(mut self, traceparent: impl Into<String>) -> Self {
        self.traceparent = Some(traceparent.into()).filter(|text| Trace::from_traceparent(text).is_some());
        self
    }

    pub(super) fn checked(&self) -> Result<(), InvalidSubmission> {
        self.input_hash.as_ref().map_err(Clone::clone)?;
        validate::name("task type", &self.task_type)?;
        if let Some(queue) = &self.queue {
            validate::name("queue", queue)?;
        }
        if let Some(tenant) = &self.tenant {
            validate::name("tenant", tenant)?;
        }
        if let Scope::Queue(name) | Scope::Custom(name) = &self.scope {
            validate::name("scope", name)?;
        }
        if let Some(key) = &self.key {
            validate::key(key)?;
        }
        for (what, time) in [("idempotency ttl", Some(self.ttl)), ("time to run", self.run_within)] {
            if time.is_some_and(|time| time.is_zero() || time > MAX_DURATION) {
                return Err(InvalidSubmission::new(format!(
                    "invalid {what}: expected more than zero and at most a year"
                )));
            }
        }
        for name in self.attributes.keys() {
            let problem = match name.as_str() {
                "task-id" | "task-scope" | "task-type" | "idempotency-key" | "traceparent"
                | CONTINUED_KEY | TENANT => "is reserved; use another name",
                name if name.starts_with("goog") => "starts with `goog`, which is reserved for Google",
                _ => continue,
            };
            return Err(InvalidSubmission::new(format!("the attribute `{name}` {problem}")));
        }
        Ok(())
    }
}

impl fmt::Debug for Submission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Submission")
            .field("task_type", &self.task_type)
            .field("queue", &self.queue)
            .field("tenant", &self.tenant)
            .field("scope", &self.scope)
            .field("key", &self.key)
            .field("input_len", &self.payload.len())
            .field("attributes", &self.attributes.keys())
            .finish_non_exhaustive()
    }
}
