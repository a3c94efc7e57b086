//! `Receiver`: keeps the dead letters of a subscription and marks their tasks as failed.

use std::sync::Arc;

use crate::document;
use pushonce::__private::letters::{self, Origins, with_lock};
use pushonce::Delivery;
use pushonce::inbox::{DeadLetterEntry, DeadLetterState, NotKept};
use pushonce::layer::{End, Follow};
use pushonce_core::store::Store;
use pushonce_core::time::micros;

/// Keeps the messages of a dead-letter subscription in a store. Push them to the [`router`](Self::router), or
/// pass each to [`keep`](Self::keep).
#[derive(Debug, Clone)]
#[must_use = "nothing is received before `router` or `keep`"]
pub struct Receiver {
    pub(crate) store: Store,
    follow: Option<Arc<dyn Follow>>,
    origins: Arc<Origins>,
}

/// The result for a dead letter that may now be acked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Received {
    /// This call stored it.
    Kept(DeadLetterEntry),
    /// It was stored before. Nothing changed.
    Copy(DeadLetterEntry),
}

/// Keeps dead letters in this store.
pub fn receiver(store: impl Into<Store>) -> Receiver {
    let store = store.into();
    Receiver { origins: Origins::without_scan(&store), store, follow: None }
}

impl Receiver {
    /// Marks the tasks of dead letters as failed. Pass [`Submitter::tasks`](crate::Submitter::tasks).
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
        let entry = letters::parse(delivery, document::time(micros(self.store.clock().wall())))?;
        let (origins, id) = (self.origins.clone(), entry.id.clone());
        match self.task(delivery) {
            None => keep(&origins, entry).await,
            Some((follow, task)) => {
                let data = delivery.data().map_err(NotKept::Data)?;
                let work = async move {
                    let received = keep(&origins, entry).await?;
                    // Do this for a copy too, because an earlier call may have stored the dead letter and
                    // then failed.
                    if received.entry().state == DeadLetterState::Kept
                        && follow.knows(&task, &data).await.map_err(NotKept::Follow)?
                    {
                        follow.ended(&task, End::DeadLettered).await.map_err(NotKept::Follow)?;
                    }
                    Ok::<_, NotKept>(received)
                };
                with_lock(&self.store, &id, work).await?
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
    pub fn entry(&self) -> &DeadLetterEntry {
        match self {
            Self::Kept(entry) | Self::Copy(entry) => entry,
        }
    }
}

async fn keep(origins: &Origins, entry: DeadLetterEntry) -> Result<Received, NotKept> {
    let (entry, is_new) = Box::pin(letters::receive(origins, entry)).await?;
    Ok(if is_new { Received::Kept(entry) } else { Received::Copy(entry) })
}
