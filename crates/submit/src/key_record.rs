//! The record of an idempotency key, which names its task.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{SubmitError, Task, TaskId, TaskState, Why};
use crate::document::{self, Document};
use pushonce_core::key::join;
use pushonce_core::key::spaces::{self, Space};
use pushonce_core::lease::{Amend, Entry, Stamp, Status, higher};
use pushonce_core::random::Id;
use pushonce_core::store::record::{Record, RunMode, State};
use pushonce_core::store::{Store, StoreError, Stored};

/// The stored record. Don't rename its fields, because stored records have these names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KeyRecord {
    pub(super) key: String,
    pub(super) scope: String,
    pub(super) key_hash: String,
    pub(super) task_id: TaskId,
    /// The name of the task's record in stores that keep objects, without the prefix.
    pub(super) task_key: String,
    pub(super) task_type: String,
    pub(super) input_hash: String,
    pub(super) state: TaskState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) why: Option<Why>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) result: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) queue: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tenant: Option<String>,
    pub(super) created_at: DateTime<Utc>,
    pub(super) updated_at: DateTime<Utc>,
    pub(super) expires_at: DateTime<Utc>,
}

impl Document for KeyRecord {
    const NAME: &str = "an idempotency key";
}

/// The entry of a key. Scope and key are joined so that `a` + `b:c` and `a:b` + `c` differ.
pub(super) fn entry(store: &Store, scope: &str, key: &str) -> Result<Entry, StoreError> {
    Entry::in_space(store, Space::Idempotency, joined(scope, key))
}

fn joined(scope: &str, key: &str) -> String {
    join(&[scope.to_owned(), key.to_owned()])
}

/// A submission's claim on its key.
pub(super) struct KeyClaim {
    /// The record to write if the key is free.
    pub(super) new: KeyRecord,
    pub(super) holder: Id,
    pub(super) creating_lease: Duration,
    pub(super) ttl: Duration,
    /// A task whose record is gone. If the key refers to it, the key is free.
    pub(super) gone: Option<TaskId>,
}

/// The result of a claim on a key.
#[derive(Debug)]
pub(super) enum ClaimResult {
    /// This submission holds the key, and creates the task that the record names.
    Claimed(KeyRecord),
    /// The task was submitted earlier. The record's state says whether it has ended.
    Submitted(KeyRecord),
    /// Another submission is creating the task, or the key belongs to another input.
    Rejected(SubmitError),
}

impl KeyClaim {
    /// Decides what to do about the key's current record.
    pub(super) fn decide(
        &self,
        current: Option<&Stored>,
        stamp: Stamp,
    ) -> Result<Amend<ClaimResult>, StoreError> {
        let Some(stored) = current else { return self.take(None, self.new.clone(), stamp) };
        let found = KeyRecord::decode(&stored.record)?;
        if (&found.scope, &found.key) != (&self.new.scope, &self.new.key) {
            return Err(StoreError::Corrupt {
                what: "the record belongs to another idempotency key".to_owned(),
            });
        }
        let status = Status::of(stored);
        let window = stored.record.lease.saturating_add(stored.record.ttl);
        let over = match status {
            Status::Expired => true,
            // An operator reset the key.
            Status::Released if found.state != TaskState::Creating => true,
            Status::Released | Status::Lapsed => stored.full_age() >= window,
            Status::Held { .. } | Status::Done { .. } | Status::Started { .. } => false,
        };
        if over || self.gone == Some(found.task_id) {
            return self.take(Some(&stored.record), self.new.clone(), stamp);
        }
        // Check this first, because "in progress" would invite a retry that can never succeed.
        if (&found.input_hash, &found.task_type) != (&self.new.input_hash, &self.new.task_type) {
            return Ok(Amend::Leave(ClaimResult::Rejected(SubmitError::Conflict)));
        }
        match status {
            // This submission holds the key already; the store's response was lost.
            Status::Held { .. } if stored.record.holder == Some(self.holder) => {
                Ok(Amend::Leave(ClaimResult::Claimed(found)))
            }
            Status::Held { left } => {
                let busy = SubmitError::InProgress { task_id: found.task_id, retry_after: left };
                Ok(Amend::Leave(ClaimResult::Rejected(busy)))
            }
            // Keep the task's id, because its message may have been published.
            Status::Lapsed | Status::Released => {
                let taken =
                    KeyRecord { updated_at: self.new.updated_at, expires_at: self.new.expires_at, ..found };
                self.take(Some(&stored.record), taken, stamp)
            }
            Status::Done { .. } | Status::Started { .. } | Status::Expired => {
                Ok(Amend::Leave(ClaimResult::Submitted(found)))
            }
        }
    }

    fn take(
        &self,
        found: Option<&Record>,
        next: KeyRecord,
        stamp: Stamp,
    ) -> Result<Amend<ClaimResult>, StoreError> {
        let found =
            found.cloned().unwrap_or_else(|| Record::blank(RunMode::Lock, self.creating_lease, self.ttl));
        let record = Record {
            state: State::Claimed,
            mode: RunMode::Lock,
            holder: Some(self.holder),
            lease: self.creating_lease,
            ttl: self.ttl,
            aged: Duration::ZERO,
            data: next.encode()?,
            ..higher(found, stamp)
        };
        Ok(Amend::Write(Box::new(record.stamped(stamp)), ClaimResult::Claimed(next)))
    }
}

impl KeyRecord {
    /// The record of a key that names a new task.
    pub(super) fn new(task: &Task, input_hash: String, ttl: Duration) -> Self {
        let scope = task.scope.clone().unwrap_or_default();
        let key = task.idempotency_key.clone().unwrap_or_default();
        Self {
            key_hash: format!("sha256:{}", spaces::hash(&joined(&scope, &key))),
            key,
            scope,
            task_id: task.task_id,
            task_key: spaces::task(&task.task_id.to_string()),
            task_type: task.task_type.clone(),
            input_hash,
            state: TaskState::Creating,
            why: None,
            result: None,
            queue: task.queue.clone(),
            tenant: task.tenant.clone(),
            created_at: task.created_at,
            updated_at: task.updated_at,
            expires_at: task.created_at + ttl,
        }
    }

    /// The record with the state of its task. It still expires at the same time.
    pub(super) fn with_task_state(stored: &Stored, task: &Task, stamp: Stamp) -> Result<Record, StoreError> {
        let Task { state, why, result, .. } = task.clone();
        let updated_at = document::time(stamp.now);
        let found = Self { state, why, result, updated_at, ..Self::decode(&stored.record)? };
        Ok(Record {
            state: State::Done,
            aged: stored.full_age(),
            data: found.encode()?,
            ..stored.record.clone()
        }
        .stamped(stamp))
    }

    /// The task, as far as the key's record describes it.
    pub(super) fn task(&self) -> Task {
        Task {
            task_id: self.task_id,
            task_type: self.task_type.clone(),
            state: self.state,
            why: self.why,
            result: self.result.clone(),
            queue: self.queue.clone(),
            tenant: self.tenant.clone(),
            scope: Some(self.scope.clone()),
            idempotency_key: Some(self.key.clone()),
            created_at: self.created_at,
            updated_at: self.updated_at,
            run_before: None,
        }
    }
}
