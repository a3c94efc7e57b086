//! `Redrive`: publishes a dead letter again.

pub(crate) mod copy;
pub(crate) mod error;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use self::copy::Prediction;
use self::error::RedriveError;
use super::replay::resolve::{hold_back, reopen_for_letter};
use crate::document;
use crate::follow::{End, Follow};
use crate::inbox::change::receive::index::Origins;
use crate::inbox::storage::lock::with_lock;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{Inbox, Republished, StoredRequest};
use crate::publish::{Message, PublishError, Publisher};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::Store;
use pushonce_core::time::{micros, within};

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(60);

/// A prepared redrive. [`to`](Self::to) runs it.
///
/// A redrive first resets the rejected key, so that the message won't be skipped as a duplicate. It then sets the message's
/// task to `processing` (with `follow`), publishes the message, and marks the dead letter as redriven. The message keeps its
/// data, ordering key and attributes, and gains up to four attributes that begin with `pushonce-`. The handler resumes after
/// its finished steps. If a redrive fails or crashes, redrive again. Only one call at a time can work on a dead letter.
///
/// Every subscription of the topic gets the message. If the topic has several, prefer `pushonce redrive`, which tells the
/// other pushonce routes to skip it.
#[derive(Debug)]
#[must_use = "nothing happens before `to`"]
#[doc(alias = "replay")]
pub struct Redrive {
    store: Store,
    id: String,
    follow: Option<Arc<dyn Follow>>,
    dry_run: bool,
    from_start: bool,
    /// Whether a dead letter with a hazard is refused.
    holds_back: bool,
    origins: Arc<Origins>,
    subscriptions: Arc<[String]>,
}

/// The result of a redrive.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Redriven {
    /// This call published the message.
    Published(Republished),
    /// An earlier call published the message. Nothing changed.
    Before(Republished),
    /// The result of a dry run, which changes nothing.
    WouldPublish {
        /// The topic.
        topic: String,
        /// The rejected key that would be reset, if any.
        key: Option<Key>,
        /// The task that would be set to `processing`, if any. Always `None` without
        /// [`follow`](Redrive::follow).
        task: Option<String>,
        /// The length of the data in bytes.
        bytes: u64,
    },
}

impl Inbox {
    /// Prepares a redrive, which publishes the message to a topic again.
    pub fn redrive(&self, id: impl Into<String>) -> Redrive {
        Redrive {
            store: self.store.clone(),
            id: id.into(),
            follow: None,
            dry_run: false,
            from_start: false,
            holds_back: false,
            origins: Origins::new(&self.store),
            subscriptions: Arc::default(),
        }
    }
}

impl Redrive {
    /// Also sets the task that tracks this message back to `processing`. Pass `Submitter::tasks` from `pushonce-submit`.
    #[doc(alias = "track")]
    pub fn follow(mut self, follow: impl Follow) -> Self {
        self.follow = Some(Arc::new(follow));
        self
    }

    /// Publishes the message even if the store no longer has the history of its key. Finished steps whose results were lost
    /// then run again. Any step that is still recorded is skipped.
    ///
    /// It also publishes a dead letter that was redriven to another topic, as after a mistake.
    pub fn from_start(mut self) -> Self {
        self.from_start = true;
        self
    }

    /// Reports what would happen, without changing anything.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// Publishes the message to `topic`: the original one, or any other.
    ///
    /// # Errors
    /// [`RedriveError`]. Each variant says whether the message was published, and what to do.
    pub async fn to(self, publisher: &Arc<dyn Publisher>, topic: &str) -> Result<Redriven, RedriveError> {
        self.predict_and_publish(publisher, topic).await.1
    }

    async fn run(
        self,
        publisher: Arc<dyn Publisher>,
        topic: String,
        prediction: &mut Prediction,
    ) -> Result<Redriven, RedriveError> {
        let mut record = self.read().await?;
        let mut hazard = None;
        if record.is_open() {
            (record, hazard) = Box::pin(self.origins.resolve(record, self.dry_run)).await?;
        }
        if let Some(before) =
            record.redriven.as_ref().filter(|before| !self.from_start || before.topic == topic)
        {
            return Ok(Redriven::Before(before.clone()));
        }
        *prediction = copy::predict(&record, hazard.clone());
        if let Some(hazard) = prediction.hazard.as_ref().filter(|_| self.holds_back) {
            if !self.dry_run {
                hold_back(&record, hazard).await?;
            }
            return Err(RedriveError::HeldBack);
        }
        if hazard.is_some() {
            // The operator takes it for another message than the one under that key.
            (record.request.key, record.request.source_message_id) = (None, None);
        }
        let entry = &record.request;
        let (key, resumed) =
            reopen_for_letter(&record, self.dry_run, self.from_start, &mut prediction.starts_over).await?;
        let task = self.task(entry).await?;
        // A task's key is its id, which the copy keeps.
        prediction.starts_over &= task.is_none() || prediction.key.is_some();
        if self.dry_run {
            let task = task.map(|(_, task)| task.to_owned());
            return Ok(Redriven::WouldPublish { topic, key, task, bytes: entry.data_len });
        }
        if let Some((follow, task)) = task {
            follow.redriven(task).await.map_err(RedriveError::Follow)?;
        }
        let (copy, _) = copy::build(&record, resumed.as_ref(), &self.subscriptions);
        let message_id = match publish(&*publisher, &topic, &copy).await {
            Ok(message_id) => message_id,
            Err(error) if error.may_have_published() => return Err(RedriveError::Unanswered(error)),
            Err(publish) => return Err(fail_task_again(task, publish).await),
        };
        self.mark_redriven(&record, message_id, topic).await
    }

    async fn read(&self) -> Result<RequestRecord, RedriveError> {
        let id = self.id.clone();
        match records::find(&self.store, &id).await?.filter(|found| !found.is_done()) {
            None => Err(RedriveError::Unknown { id }),
            Some(found) if found.is_tombstone() => Err(RedriveError::Discarded { id }),
            Some(found) if !found.has_data() => Err(RedriveError::TooLarge { id, bytes: found.data_len }),
            Some(found) => found.with_payload().await?.ok_or(RedriveError::Unknown { id }),
        }
    }

    /// The message's task, if the task's record confirms that it belongs to this message.
    async fn task<'a>(
        &'a self,
        entry: &'a StoredRequest,
    ) -> Result<Option<(&'a dyn Follow, &'a str)>, RedriveError> {
        let Some(follow) = self.follow.as_deref() else { return Ok(None) };
        let id = entry.attributes.get(follow.attribute()).filter(|id| !id.trim().is_empty());
        let (Some(id), Some(data)) = (id, &entry.data) else { return Ok(None) };
        let is_known = follow.knows(id, data).await.map_err(RedriveError::Follow)?;
        Ok(is_known.then_some((follow, id)))
    }

    async fn mark_redriven(
        self,
        record: &RequestRecord,
        message_id: Arc<str>,
        topic: String,
    ) -> Result<Redriven, RedriveError> {
        let (message_id, now) = (message_id.to_string(), micros(self.store.clock().wall()));
        let republished = Republished { message_id: message_id.clone(), topic, at: document::time(now) };
        let is_request = record.is_from_route();
        let marked = record.update(|event, _| {
            event.mark_redriven(republished.clone());
            if is_request {
                // A success only counts for events that arrived within the key's TTL, so treat the redrive as a new arrival.
                (event.meta.since_us, event.meta.last_arrival_us) = (Some(now), Some(now));
            }
        });
        match marked.await {
            Ok(_) => Ok(Redriven::Published(republished)),
            Err(source) => Err(RedriveError::NotMarked { message_id, source }),
        }
    }
}

#[doc(hidden)]
impl Redrive {
    /// Gives the full names of the topic's subscriptions. If the dead letter's is among them, the others skip the copy.
    pub fn among(self, subscriptions: Arc<[String]>) -> Self {
        Self { subscriptions, ..self }
    }

    /// Shares what one command has read. With `holds_back`, a dead letter whose copy may repeat work is refused.
    pub fn in_command(self, origins: Arc<Origins>, holds_back: bool) -> Self {
        Self { holds_back, origins, ..self }
    }

    /// Like [`to`](Self::to), and also says what the route will do with the copy.
    pub async fn predict_and_publish(
        self,
        publisher: &Arc<dyn Publisher>,
        topic: &str,
    ) -> (Prediction, Result<Redriven, RedriveError>) {
        let (store, id, dry_run) = (self.store.clone(), self.id.clone(), self.dry_run);
        if records::entry(&store, Space::Letters, &id).is_none() {
            return (Prediction::default(), Err(RedriveError::Unknown { id }));
        }
        let (publisher, topic) = (publisher.clone(), topic.to_owned());
        let work = Box::pin(async move {
            let mut prediction = Prediction::default();
            let result = Box::pin(self.run(publisher, topic, &mut prediction)).await;
            (prediction, result)
        });
        // A dry run must not write, so it takes no lock.
        if dry_run {
            return work.await;
        }
        with_lock(&store, &id, work).await.unwrap_or_else(|error| (Prediction::default(), Err(error.into())))
    }
}

async fn publish(
    publisher: &dyn Publisher,
    topic: &str,
    message: &Message,
) -> Result<Arc<str>, PublishError> {
    let what = || format!("no response within {PUBLISH_TIMEOUT:?}");
    let published = within(PUBLISH_TIMEOUT, pin!(publisher.publish(topic, message))).await;
    published.unwrap_or_else(|| Err(PublishError::Unanswered { what: what(), source: None }))
}

/// Called when publishing fails. The redrive has already set the task to `processing`, so this sets it back to failed.
async fn fail_task_again(task: Option<(&dyn Follow, &str)>, publish: PublishError) -> RedriveError {
    let Some((follow, task)) = task else { return RedriveError::NotPublished(publish) };
    match follow.ended(task, End::DeadLettered).await {
        Ok(()) => RedriveError::NotPublished(publish),
        Err(follow) => RedriveError::NotSetBack { publish, follow },
    }
}
