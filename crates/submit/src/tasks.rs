//! `Tasks`: looks up tasks, cancels them, and updates them as their messages are handled.

use std::time::Duration;

use serde_json::Value;

use super::key_record::{self, KeyRecord};
use super::{Listed, Task, TaskId, TaskState, Why, task_record};
use crate::document::{self, Document as _};
use pushonce::layer::{End, Follow, Wanted};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, First, Stamp};
use pushonce_core::store::{BoxError, BoxFuture, Page, Store, StoreError, Stored};

/// The tasks in a store.
///
/// Give this to the layer that guards the tasks' handler, and the layer updates the tasks' states:
/// `IdempotentLayer::new("charge", store).follow(tasks)`.
#[derive(Debug, Clone)]
pub struct Tasks {
    store: Store,
}

/// The result of a cancellation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a task that had ended was not cancelled"]
pub enum Cancelled {
    /// The task is cancelled, by this call or an earlier one. If its handler is already running, it continues,
    /// and the task completes if the handler succeeds.
    Cancelled(Task),
    /// The task had already ended. Nothing changed.
    Over(Task),
    /// The store has no task with this id.
    Unknown,
}

/// A change of a task's state.
#[derive(Debug, Clone)]
enum Transition {
    /// Completes the task with this result, even if it was cancelled or had failed, because the work is done.
    Completed(Option<Value>),
    /// Fails the task, unless it has ended.
    Failed(Why),
    /// Lets the task run again, unless it was completed or cancelled.
    Redriven,
    /// Fails the task as expired if its time to start is over. Its message was skipped.
    Skipped,
}

impl Tasks {
    /// The tasks in this store.
    pub fn new(store: impl Into<Store>) -> Self {
        Self { store: store.into() }
    }

    /// Looks up a task. Returns `None` if the store doesn't know it.
    ///
    /// # Errors
    /// [`StoreError`]. Try again.
    pub async fn get(&self, id: TaskId) -> Result<Option<Task>, StoreError> {
        document::load(&task_record::entry(&self.store, id)?).await
    }

    /// Returns one page of tasks in any state.
    ///
    /// # Errors
    /// [`StoreError`]. Request the same page again.
    pub async fn list(&self, page: &Page) -> Result<Listed<Task>, StoreError> {
        Listed::read(&self.store, Space::Tasks.consumer(), page).await
    }

    /// Cancels a task, so that its handler doesn't start any more.
    ///
    /// # Errors
    /// [`StoreError`]. The task may be cancelled or not. Cancel it again.
    pub async fn cancel(&self, id: TaskId) -> Result<Cancelled, StoreError> {
        Ok(match self.apply(id, Transition::Failed(Why::Cancelled)).await? {
            None => Cancelled::Unknown,
            Some(task) if task.why == Some(Why::Cancelled) => Cancelled::Cancelled(task),
            Some(task) => Cancelled::Over(task),
        })
    }

    /// Updates the task's record, then its key's record. The second is checked even if the first needs no
    /// change, because an earlier call may have failed between the two.
    async fn apply(&self, id: TaskId, to: Transition) -> Result<Option<Task>, StoreError> {
        let entry = task_record::entry(&self.store, id)?;
        let updated = entry.amend(First::Unread, |current, stamp| {
            let Some((stored, task)) = Task::find(current)? else { return Ok(Amend::Leave(None)) };
            let Some((state, why)) = to.next_state(&task, stored.full_age()) else {
                return Ok(Amend::Leave(Some(task)));
            };
            let run_before = task.run_before.filter(|_| !matches!(to, Transition::Redriven));
            let result = if let Transition::Completed(result) = &to { result.clone() } else { None };
            let updated_at = document::time(stamp.now);
            let task = Task { state, why, result, run_before, updated_at, ..task };
            Ok(Amend::Write(task.updated_record(stored, stamp)?, Some(task)))
        });
        let Some(task) = updated.await?.value else { return Ok(None) };
        if let (Some(scope), Some(key)) = (&task.scope, &task.idempotency_key) {
            let entry = key_record::entry(&self.store, scope, key)?;
            entry.amend(First::Unread, |current, stamp| update_key(current, &task, stamp)).await?;
        }
        Ok(Some(task))
    }

    async fn is_wanted(&self, id: TaskId, data: &[u8]) -> Result<Wanted, StoreError> {
        let entry = task_record::entry(&self.store, id)?;
        let read = entry.amend(First::Unread, |current, _| {
            let Some((stored, task)) = Task::find(current)? else { return Ok(Amend::Leave(Wanted::Yes)) };
            Ok(Amend::Leave(match task.why {
                _ if !task_record::is_input(&stored.record, data) => Wanted::Conflict,
                _ if is_late(&task, stored.full_age()) => Wanted::Late { why: "expired" },
                Some(Why::Cancelled) => Wanted::No { why: "cancelled" },
                Some(Why::Expired) => Wanted::No { why: "expired" },
                _ => Wanted::Yes,
            }))
        });
        Ok(read.await?.value)
    }
}

impl Transition {
    /// The new state, or `None` if the state doesn't change.
    fn next_state(&self, task: &Task, age: Duration) -> Option<(TaskState, Option<Why>)> {
        let next = match self {
            Self::Completed(_) => (TaskState::Completed, None),
            Self::Failed(_) if task.state.is_terminal() => return None,
            Self::Failed(why) => (TaskState::Failed, Some(*why)),
            Self::Redriven if task.state == TaskState::Completed || task.why == Some(Why::Cancelled) => {
                return None;
            }
            Self::Redriven => (TaskState::Processing, None),
            Self::Skipped if !is_late(task, age) => return None,
            Self::Skipped => (TaskState::Failed, Some(Why::Expired)),
        };
        Some(next).filter(|next| *next != (task.state, task.why))
    }
}

/// Whether the task's time to start is over. The time is counted from `updated_at`, which is the time of the
/// submission here, because a task that was redriven has no `run_before`.
fn is_late(task: &Task, age: Duration) -> bool {
    let limit = task.run_before.map(|before| (before - task.updated_at).to_std().unwrap_or_default());
    !task.state.is_terminal() && limit.is_some_and(|limit| age >= limit)
}

/// Gives the key's record the task's state, unless the key refers to another task by now.
fn update_key(current: Option<&Stored>, task: &Task, stamp: Stamp) -> Result<Amend<()>, StoreError> {
    let Some(stored) = current else { return Ok(Amend::Leave(())) };
    let found = KeyRecord::decode(&stored.record)?;
    if found.task_id != task.task_id || (found.state, found.why) == (task.state, task.why) {
        return Ok(Amend::Leave(()));
    }
    // Completed is final. This caller read the task before it was completed.
    if found.state == TaskState::Completed {
        return Ok(Amend::Leave(()));
    }
    Ok(Amend::Write(Box::new(KeyRecord::with_task_state(stored, task, stamp)?), ()))
}

impl Follow for Tasks {
    fn attribute(&self) -> &str {
        "task-id"
    }

    fn is_id(&self, text: &str) -> bool {
        text.parse::<TaskId>().is_ok()
    }

    fn wanted<'a>(&'a self, id: &'a str, data: &'a [u8]) -> BoxFuture<'a, Result<Wanted, BoxError>> {
        Box::pin(async move {
            let Ok(id) = id.parse() else { return Ok(Wanted::Yes) };
            Ok(self.is_wanted(id, data).await?)
        })
    }

    fn ended<'a>(&'a self, id: &'a str, end: End) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let Ok(id) = id.parse() else { return Ok(()) };
            let to = match end {
                End::Completed(result) => Transition::Completed(result),
                End::DeadLettered => Transition::Failed(Why::DeadLettered),
                End::Lost => Transition::Failed(Why::Lost),
                End::Skipped => Transition::Skipped,
            };
            self.apply(id, to).await?;
            Ok(())
        })
    }

    fn redriven<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let Ok(id) = id.parse() else { return Ok(()) };
            self.apply(id, Transition::Redriven).await?;
            Ok(())
        })
    }
}
