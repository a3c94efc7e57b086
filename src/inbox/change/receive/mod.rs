//! `Receiver`: keeps the dead letters of a subscription and marks their tasks as failed.
//!
//! `message.rs` parses a dead letter, `origin.rs` finds the key of its earlier runs, and `store_letter` stores it.

pub(crate) mod index;
pub(crate) mod message;
pub(crate) mod origin;
mod route;

use std::sync::Arc;
use std::time::Duration;

use self::index::Origins;
use self::origin::Match;
use self::origin::name_letter;
use crate::follow::{End, Follow};
use crate::inbox::storage::lock::{LockError, seconds, with_lock};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records;
use crate::inbox::storage::upsert::{Merge, Upserted, renew, upsert};
use crate::inbox::{Source, StoredRequest};
use crate::pubsub::PayloadError;
use crate::{Delivery, document};
use pushonce_core::__private::DEAD_LETTER_TTL;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::{BoxError, Store, StoreError};
use pushonce_core::time::micros;

/// Keeps the messages of a dead-letter subscription in a store. Push them to the [`router`](Self::router), or
/// pass each to [`keep`](Self::keep).
#[derive(Debug, Clone)]
#[must_use = "nothing is received before `router` or `keep`"]
pub struct Receiver {
    follow: Option<Arc<dyn Follow>>,
    origins: Arc<Origins>,
}

/// The result for a dead letter that may now be acked.
#[derive(Debug, Clone, PartialEq)]
pub enum Received {
    /// This call stored it.
    Kept(StoredRequest),
    /// It was stored before. Nothing changed.
    Copy(StoredRequest),
}

/// Keeps dead letters in this store.
pub fn receiver(store: impl Into<Store>) -> Receiver {
    Receiver { origins: Origins::without_scan(&store.into()), follow: None }
}

impl Receiver {
    /// Marks the tasks of dead letters as failed. Pass `Submitter::tasks` from `pushonce-submit`.
    #[doc(alias = "track")]
    pub fn follow(mut self, follow: impl Follow) -> Self {
        self.follow = Some(Arc::new(follow));
        self
    }

    /// For a command, which may scan the store for the keys of its dead letters.
    #[doc(hidden)]
    pub fn in_command(self, origins: Arc<Origins>) -> Self {
        Self { origins, ..self }
    }

    /// Stores a dead letter and marks its task as failed. A copy changes nothing, not even a task that was
    /// redriven since.
    ///
    /// # Errors
    /// [`NotKept`]. Don't ack the dead letter.
    pub async fn keep(&self, delivery: &Delivery) -> Result<Received, NotKept> {
        let entry = message::parse(delivery, document::time(micros(self.origins.store.clock().wall())))?;
        let (origins, id) = (self.origins.clone(), entry.id.clone());
        match self.task(delivery) {
            None => Ok(Box::pin(store_letter(&origins, entry)).await?),
            Some((follow, task)) => {
                let data = delivery.data().map_err(NotKept::Data)?;
                let work = async move {
                    let received = Box::pin(store_letter(&origins, entry)).await?;
                    // Do this for a copy too, because an earlier call may have stored the dead letter and
                    // then failed.
                    if received.entry().is_open()
                        && follow.knows(&task, &data).await.map_err(NotKept::Follow)?
                    {
                        follow.ended(&task, End::DeadLettered).await.map_err(NotKept::Follow)?;
                    }
                    Ok::<_, NotKept>(received)
                };
                with_lock(&self.origins.store, &id, work).await?
            }
        }
    }

    /// The message's task id, and where its record is updated.
    fn task(&self, delivery: &Delivery) -> Option<(Arc<dyn Follow>, String)> {
        let follow = self.follow.as_ref()?;
        let id = delivery.attribute(follow.attribute()).filter(|id| !id.trim().is_empty())?;
        Some((follow.clone(), id.to_owned()))
    }
}

impl Received {
    /// The stored dead letter.
    pub fn entry(&self) -> &StoredRequest {
        match self {
            Self::Kept(entry) | Self::Copy(entry) => entry,
        }
    }
}

/// Stores a dead letter. If the event is already stored, by an earlier call or by its route, that request is reused.
/// If the dead letter was published after that request's redrive, the redriven message has failed again, and the new dead
/// letter replaces the request.
pub async fn store_letter(origins: &Origins, mut letter: StoredRequest) -> Result<Received, StoreError> {
    let (store, published) = (&origins.store, letter.forwarded_at);
    let received = |request, is_new| if is_new { Received::Kept(request) } else { Received::Copy(request) };
    match Box::pin(origins.find(&letter)).await? {
        Match::Request(request) => {
            let is_new = request.is_open() && request.message_id.is_none();
            // The dead letter is acked after this, so its request must last as long as a new dead letter would.
            let marked = match is_new {
                true => renew(&request, |event| event.mark_received(&letter)).await?,
                false => None,
            };
            let marked = marked.unwrap_or(*request).request;
            // If a twin has taken the request meanwhile, or the request has been closed, store `letter` separately.
            if letter.source != Source::Attempts || marked.message_id == letter.message_id {
                return Ok(received(marked, is_new));
            }
        }
        Match::Key(original, stored) if name_letter(store, &original, &stored, &letter.id).await? => {
            original.apply_to(&mut letter);
        }
        _ => {}
    }
    let at = records::entry(store, Space::Letters, &letter.id);
    let at = at.ok_or_else(|| StoreError::refused("the id of a dead letter is invalid"))?;
    let written = upsert(at, letter.clone(), |found| {
        let redriven = found.redriven.as_ref().map(|redriven| redriven.at);
        // A large message may be stored without its data, so replace such a request with this complete one.
        let is_outdated = (found.is_open() && !found.has_data())
            || redriven.zip(published).is_some_and(|(redriven, published)| published > redriven);
        if is_outdated { Merge::Replace } else { Merge::Leave }
    });
    let Upserted { record, is_new } = written.await?;
    if record.is_open() {
        Marker::of_letter(&record.id).write(store, DEAD_LETTER_TTL).await?;
    }
    Ok(received(if is_new { letter } else { record.request }, is_new))
}

/// Why a dead letter was not stored. Don't ack the message, so that Pub/Sub delivers it again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "ReceiveError")]
pub enum NotKept {
    /// Status 400. The push has no message id, so its redeliveries can't be recognized. Turn off payload unwrapping on the
    /// subscription, or set `write_metadata`.
    #[error(
        "the push has no message id: let the dead-letter subscription wrap its pushes, or set `write_metadata` on it"
    )]
    Unnamed,
    /// Status 400. The data is unreadable.
    #[error(transparent)]
    Data(PayloadError),
    /// Status 503. Another call is redriving or discarding the dead letter.
    #[error("another call is using this dead letter, for up to {}", seconds(*.left))]
    InProgress {
        /// The time until the other call's lease ends.
        left: Duration,
    },
    /// Status 503. The dead letter was stored, but its `pushonce-submit` task could not be marked as failed.
    #[error("the dead letter is kept, but its task is not marked as failed")]
    Follow(#[source] BoxError),
    /// Status 503. The store failed, or the process is shutting down.
    #[error("the dead letter may not be kept")]
    Store(#[from] StoreError),
}

impl From<LockError> for NotKept {
    fn from(error: LockError) -> Self {
        match error {
            LockError::InProgress { left } => Self::InProgress { left },
            LockError::Store(error) => Self::Store(error),
            LockError::Interrupted(error) => Self::Store(LockError::interrupted(error)),
        }
    }
}
