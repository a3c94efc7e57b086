//! Submits a task: claims its key, records the task, publishes the message, and marks the key as submitted.

use std::error::Error;
use std::time::Duration;

use super::key_record::{self, ClaimResult, KeyClaim, KeyRecord};
use super::message::{self, publish};
use super::submission::{Submission, Submitted};
use super::{SubmitError, Task, TaskId, TaskState, Tasks, task_record};
use crate::document::{self, Document as _};
use pushonce_core::chain::{chain, chain_about};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Key, KeyInLogs};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::random;
use pushonce_core::store::record::{Record, State};
use pushonce_core::store::{StoreError, Stored};
use pushonce_core::task::outlive_caller;
use pushonce_core::time::{Stopwatch, micros};

/// The `retry_after` for a task that is in progress.
const PROCESSING_RETRY_AFTER: Duration = Duration::from_secs(5);
/// How many times to try to mark the key as submitted. The tries take more than a second, because Google Cloud
/// Storage accepts only one write of an object per second.
const MARK_ATTEMPTS: u32 = 4;

impl Submission {
    /// Submits the task.
    ///
    /// Once polled, the submission continues in the background if you drop this future, and
    /// [`drain`](pushonce::drain) waits for it. So a caller that disconnects doesn't block its own retry.
    ///
    /// # Errors
    /// [`SubmitError`], which says what to do.
    pub async fn send(self) -> Result<Submitted, SubmitError> {
        self.settings.checked()?;
        self.checked()?;
        outlive_caller(|_| submit_and_log(self)).await
    }
}

async fn submit_and_log(submission: Submission) -> Result<Submitted, SubmitError> {
    let sent = submit(&submission).await;
    submission.settings.store.note_use(&Space::Tasks.consumer());
    if let Err(error) = &sent {
        log(error, submission.key.as_deref());
    }
    sent
}

/// Logs what an operator must see, with the key hashed.
fn log(error: &SubmitError, key: Option<&str>) {
    let shown = |source: &(dyn Error + 'static)| match key.map(|key| Space::Idempotency.key(key)) {
        Some(Ok(key)) => chain_about(&key.in_logs(KeyInLogs::Hashed), source),
        Some(Err(_)) | None => chain(source),
    };
    match error {
        SubmitError::Publish { task_id, source, .. } => {
            tracing::error!(%task_id, error = shown(source), "a task is not known to be published");
        }
        SubmitError::Store(source) => {
            tracing::error!(error = shown(source), "a submission could not be recorded");
        }
        _ => {}
    }
}

async fn submit(submission: &Submission) -> Result<Submitted, SubmitError> {
    let hook = submission.settings.backpressure.as_ref();
    let overload = hook.and_then(|hook| hook(submission.queue.as_deref())).map(SubmitError::Overloaded);
    let task = new_task(submission);
    message::check(submission, &task)?;
    warn_if_key_expires_first(submission);
    match (&task.idempotency_key, overload) {
        (Some(_), None) => KeyedSubmission::new(submission, task)?.send().await,
        (Some(_), Some(overload)) => KeyedSubmission::new(submission, task)?.replay().await?.ok_or(overload),
        (None, Some(overload)) => Err(overload),
        (None, None) => {
            Ok(Submitted { task: record_and_publish(submission, &task).await?, duplicate: false })
        }
    }
}

fn warn_if_key_expires_first(submission: &Submission) {
    let (delay, ttl) = (submission.settings.publisher.delivery_delay(), submission.ttl);
    if submission.key.is_some() && delay >= ttl {
        submission.settings.delay_warning.call_once(|| {
            tracing::warn!(
                "tasks wait for {delay:?}, but their keys expire after {ttl:?}, so a resubmission can create a second \
                 task: raise `idempotency_ttl` above the delay"
            );
        });
    }
}

/// A new task. Its record starts with `processing`, which saves a write after the message is published.
fn new_task(submission: &Submission) -> Task {
    let clock = submission.settings.store.clock();
    let now = document::time(micros(clock.wall()));
    let scope = || submission.scope.text(&submission.task_type, submission.tenant.as_deref());
    Task {
        task_id: TaskId::new(&**clock),
        task_type: submission.task_type.clone(),
        state: TaskState::Processing,
        why: None,
        result: None,
        queue: submission.queue.clone(),
        tenant: submission.tenant.clone(),
        scope: submission.key.as_ref().map(|_| scope()),
        idempotency_key: submission.key.clone(),
        created_at: now,
        updated_at: now,
        run_before: submission.run_within.map(|limit| now + limit),
    }
}

/// Records the task and publishes its message. If a crashed submission already published it, the task may
/// have ended; then nothing is published.
async fn record_and_publish(submission: &Submission, task: &Task) -> Result<Task, SubmitError> {
    let settings = &submission.settings;
    // The task's record must outlive its key's record and the task's time to start.
    let keyed = submission.ttl.saturating_add(settings.creating_lease);
    let late = submission.run_within.map_or(Duration::ZERO, |limit| limit.saturating_add(settings.task_ttl));
    let ttl = settings.task_ttl.max(keyed).max(late);
    let entry = task_record::entry(&settings.store, task.task_id)?;
    let input_hash = submission.input_hash.clone()?;
    let create = |current: Option<&_>, stamp| task_record::create(task, &input_hash, ttl, current, stamp);
    // A submission with a key was admitted with its claim.
    let permit = if submission.key.is_none() { Some(settings.store.admit().await?) } else { None };
    let task = entry.amend(First::Nothing, create).await?.value;
    drop(permit);
    if !task.state.is_terminal() {
        publish(submission, &task).await?;
    }
    Ok(task)
}

/// A submission with a key.
struct KeyedSubmission<'a> {
    submission: &'a Submission,
    entry: Entry,
    task: Task,
    claim: KeyClaim,
}

impl<'a> KeyedSubmission<'a> {
    fn new(submission: &'a Submission, task: Task) -> Result<Self, SubmitError> {
        let settings = &submission.settings;
        let new = KeyRecord::new(&task, submission.input_hash.clone()?, submission.ttl);
        let entry = key_record::entry(&settings.store, &new.scope, &new.key)?;
        let (creating_lease, ttl) = (settings.creating_lease, submission.ttl);
        let claim = KeyClaim { new, holder: random::id(), creating_lease, ttl, gone: None };
        Ok(Self { submission, entry, task, claim })
    }

    async fn send(mut self) -> Result<Submitted, SubmitError> {
        let mut first = First::Nothing;
        // Normally this runs once. If the idempotency key names a task whose record has expired, the second round claims the
        // key for a new task. If that round finds another such task, the submission fails instead of looping.
        loop {
            let permit = self.entry.store.admit().await?;
            let result = self.entry.amend(first, |current, stamp| self.claim.decide(current, stamp)).await?;
            drop(permit);
            let since = Stopwatch::start(self.entry.store.clock());
            let latest = result.latest.ok_or_else(vanished)?;
            let found = match result.value {
                ClaimResult::Claimed(found) => return self.create(found, latest, since).await,
                ClaimResult::Submitted(found) => found,
                ClaimResult::Rejected(refused) => return Err(refused),
            };
            // If this call had to read the key, its record is enough for a task that has ended, and saves a round trip.
            // Read an unfinished task itself, because its key's record may be out of date.
            if result.read && found.state.is_terminal() {
                return Ok(Submitted { task: found.task(), duplicate: true });
            }
            if let Some(submitted) = self.replay_task(&found).await? {
                return Ok(submitted);
            }
            if self.claim.gone.replace(found.task_id).is_some() {
                return Err(vanished().into());
            }
            first = First::Is(latest);
        }
    }

    /// Returns the response for a known key. Writes nothing.
    async fn replay(self) -> Result<Option<Submitted>, SubmitError> {
        let read = self.entry.amend(First::Unread, |current, stamp| {
            Ok(Amend::Leave(match self.claim.decide(current, stamp)? {
                Amend::Leave(result) => Some(result),
                Amend::Write(..) => None,
            }))
        });
        match read.await?.value {
            Some(ClaimResult::Submitted(found)) => self.replay_task(&found).await,
            Some(ClaimResult::Rejected(refused)) => Err(refused),
            Some(ClaimResult::Claimed(_)) | None => Ok(None),
        }
    }

    /// The response for a task that was submitted earlier, or `None` if its record is gone.
    async fn replay_task(&self, found: &KeyRecord) -> Result<Option<Submitted>, SubmitError> {
        match Tasks::new(&self.entry.store).get(found.task_id).await? {
            Some(task) if !task.state.is_terminal() => {
                Err(SubmitError::InProgress { task_id: task.task_id, retry_after: PROCESSING_RETRY_AFTER })
            }
            task => Ok(task.map(|task| Submitted { task, duplicate: true })),
        }
    }

    /// Creates the key's task.
    async fn create(
        self,
        found: KeyRecord,
        latest: Stored,
        since: Stopwatch,
    ) -> Result<Submitted, SubmitError> {
        let task = Task { task_id: found.task_id, created_at: found.created_at, ..self.task.clone() };
        let result = record_and_publish(self.submission, &task).await;
        // Use the steady clock, because a wall clock that was set forward must not end the key's time early.
        let latest = Stored { age: latest.age.saturating_add(since.steady()), ..latest };
        match result {
            Ok(task) => Ok(self.mark_submitted(task, latest).await),
            Err(error) => {
                self.release(latest).await;
                Err(error)
            }
        }
    }

    /// Marks the key as submitted, unless the task's worker or another submission has done so.
    async fn mark_submitted(&self, task: Task, latest: Stored) -> Submitted {
        let decide = |current: Option<&Stored>, stamp| {
            let Some(stored) = current else { return Ok(Amend::Leave(task.clone())) };
            let found = KeyRecord::decode(&stored.record)?;
            if found.task_id != task.task_id {
                return Ok(Amend::Leave(task.clone()));
            }
            if found.state != TaskState::Creating {
                return Ok(Amend::Leave(Task {
                    state: found.state,
                    why: found.why,
                    result: found.result,
                    ..task.clone()
                }));
            }
            Ok(Amend::Write(Box::new(KeyRecord::with_task_state(stored, &task, stamp)?), task.clone()))
        };
        let mut updated = self.entry.amend(First::Is(latest), decide).await;
        for _ in 1..MARK_ATTEMPTS {
            if !updated.as_ref().is_err_and(StoreError::is_transient) {
                break;
            }
            updated = self.entry.amend(First::Unread, decide).await;
        }
        let duplicate = task.state.is_terminal();
        match updated {
            Ok(updated) => Submitted { task: updated.value, duplicate },
            // The task is published, so this is a success. A retry claims the key again, with the same task.
            Err(error) => {
                let (task_id, error) = (task.task_id, chain_about(&self.hashed_key(), &error));
                tracing::warn!(%task_id, error, "the task is published, but its key is not marked as submitted");
                Submitted { task, duplicate }
            }
        }
    }

    /// The key for logs, hashed because its text is the caller's.
    fn hashed_key(&self) -> Key {
        self.entry.key.clone().in_logs(KeyInLogs::Hashed)
    }

    /// Releases the key, so that the next submission can use it at once.
    async fn release(&self, latest: Stored) {
        let released = self.entry.amend(First::Is(latest), |current, stamp| {
            let mine = |stored: &&Stored| {
                stored.record.holder == Some(self.claim.holder) && stored.record.state == State::Claimed
            };
            let Some(stored) = current.filter(mine) else { return Ok(Amend::Leave(())) };
            let next = Record { state: State::Released, aged: stored.full_age(), ..stored.record.clone() };
            Ok(Amend::Write(Box::new(next.stamped(stamp)), ()))
        });
        if let Err(error) = released.await {
            let error = chain_about(&self.hashed_key(), &error);
            tracing::warn!(
                error,
                "the task may not be published, and its key stays locked until `creating_lease` is over"
            );
        }
    }
}

fn vanished() -> StoreError {
    StoreError::unavailable("the record of the key or of its task was deleted while it was being read")
}
