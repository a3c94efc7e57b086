//! What an operator can do about the events that wait for a timer.

use chrono::{DateTime, Utc};

use super::close::{erase_event, read_work_key, sweep};
use super::listing::Sources;
use super::operator::Inbox;
use super::state::{EventState, assess, pending_wait};
use super::storage::letter::DeadLetterEntry;
use super::storage::records::{EventRecord, Space, read_key};
use super::storage::wait::WaitReason;
use crate::document::time;
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::Key;
use pushonce_core::lease::{Entry, Status};
use pushonce_core::store::{StoreError, Stored};

/// An event that is acked, and waits for its timer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Waiting {
    /// Its key.
    pub key: Key,
    /// When it runs.
    pub due_at: DateTime<Utc>,
    /// Why it waits.
    pub reason: WaitReason,
    /// The name of its sleep.
    pub step: Option<String>,
    /// Its stored request, without the data.
    pub request: DeadLetterEntry,
}

impl Waiting {
    pub(super) fn of(stored: Option<&Stored>, request: &EventRecord) -> Option<Self> {
        let wait = pending_wait(stored, request)?;
        Some(Self {
            key: request.event.named_key()?,
            due_at: time(wait.due_us),
            reason: wait.reason,
            step: wait.step.clone(),
            request: request.event.letter.clone().without_data(),
        })
    }
}

/// What [`Inbox::cancel`] has found. The key is done in each case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cancelled {
    /// The work was waiting, failing or a dead letter. The rest of it never runs.
    Unfinished,
    /// A run was in flight. It can't record a step any more, but one more may have its effect.
    Running,
    /// No work had begun, or its ttl was over. An event that comes within the ttl is a duplicate.
    NotBegun,
    /// The work had succeeded, or was cancelled before. Nothing has changed.
    AlreadyDone,
}

impl Inbox {
    /// Lists the events that wait for a timer, the next one first. An overdue one is a [failure](Self::failures) instead.
    /// It reads every stored request.
    pub async fn waiting(&self) -> Result<Vec<Waiting>, StoreError> {
        Sources::requests(&self.store).await?.into_waiting(&self.store).await
    }

    /// The event that has parked this key. To run it now, [replay](Self::replay) its request with
    /// [`now`](super::Replay::now).
    pub async fn waiting_for(&self, key: &Key) -> Result<Option<Waiting>, StoreError> {
        let stored = read_key(&self.store, key).await?;
        let Some(parked) = stored.as_ref().and_then(Stored::parked) else { return Ok(None) };
        let request = Space::Requests.read(&self.store, &parked.waiter.request).await?;
        Ok(request.and_then(|request| Waiting::of(stored.as_ref(), &request)))
    }

    /// Makes a key done without running the rest of its work, and deletes its steps and stored requests. A key without
    /// a record is done for 7 days, so this may come before its event.
    ///
    /// ```
    /// use pushonce::{IntoKey, inbox::Inbox};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// # let store = pushonce::Store::memory();
    /// // The invoice is paid, so its reminder must not be sent.
    /// Inbox::new(&store).cancel(&("reminders", "inv-42").into_key()?).await?;
    /// # Ok(()) }
    /// ```
    pub async fn cancel(&self, key: &Key) -> Result<Cancelled, StoreError> {
        let (found, is_replaced) = Entry { store: self.store.clone(), key: key.clone() }.cancel().await?;
        let Some(found) = found else { return Ok(Cancelled::NotBegun) };
        let parked = found.record.parked().map(|parked| parked.waiter.request);
        // A request that the key doesn't name is deleted by its wake, or by a listing.
        for id in KeyHistory::of(&found.record).into_requests().into_iter().chain(parked) {
            let Some(request) = Space::Requests.read(&self.store, &id).await? else { continue };
            let state = assess(read_work_key(&request).await?.as_ref(), Some(&request)).state;
            // Without its steps, a copy under a new key rule would start over.
            if is_replaced && request.event.is_open() && state == EventState::Done {
                erase_event(&request).await?;
            } else {
                sweep(&request).await?;
            }
        }
        Ok(match Status::of(&found) {
            _ if !is_replaced => Cancelled::AlreadyDone,
            Status::Held { .. } if found.parked().is_none() => Cancelled::Running,
            Status::Expired if !found.record.is_rejected() => Cancelled::NotBegun,
            _ => Cancelled::Unfinished,
        })
    }
}
