//! Shared helpers: a producer whose publisher can fail and whose store can hang.

use pushonce::Store;
use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use pushonce::Outcome;
use pushonce::key::Key;
use pushonce::store::Memory;
use pushonce_submit::{Submission, SubmitError, Submitted, Submitter, TaskId};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::faulty_store::FaultyStore;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::sync::Notify;

use crate::support::{WAIT_TIMEOUT, poll, pushed};

/// The input of [`World::charge`].
pub(crate) const CHARGE: &[u8] = br#"{"order":1,"amount":12}"#;

/// The tasks whose messages were published, in order.
pub(crate) fn tasks_of(topic: &FakeTopic) -> Vec<TaskId> {
    topic.messages().iter().map(|message| message.attributes["task-id"].parse().unwrap()).collect()
}

/// A store that records the keys of its calls, and can hang.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) inner: Store,
    keys: Mutex<Vec<Key>>,
    /// After this number of writes, all further writes hang, as if the process were gone.
    pub(crate) left: Mutex<Option<usize>>,
    pub(crate) held: Arc<Notify>,
}

impl Watched {
    pub(crate) fn new(inner: Store) -> Arc<Self> {
        Arc::new(Self { inner, keys: Mutex::default(), left: Mutex::new(None), held: Arc::default() })
    }

    /// The only key that was used in this key space.
    pub(crate) fn key(&self, space: &str) -> Key {
        let keys = self.keys.lock().unwrap();
        let mut of: Vec<_> = keys.iter().filter(|key| key.consumer().as_str() == space).collect();
        of.dedup();
        let [key] = of[..] else { panic!("not one key of {space}: {of:?}") };
        key.clone()
    }

    pub(crate) fn spaces(&self) -> Vec<String> {
        self.keys.lock().unwrap().iter().map(|key| key.consumer().to_string()).collect()
    }

    fn to_store(self: &Arc<Self>) -> Store {
        let (reader, writer) = (self.clone(), self.clone());
        let store = FaultyStore::over(&self.inner).on_read(async move |read| {
            reader.saw(&read.key);
            read.send().await
        });
        let store = store.on_swap(async move |write| {
            writer.saw(&write.key);
            let left = writer
                .left
                .lock()
                .unwrap()
                .as_mut()
                .map(|left| std::mem::replace(left, left.saturating_sub(1)));
            if left == Some(0) {
                writer.held.notify_one();
                return pending().await;
            }
            write.send().await
        });
        store.build()
    }

    fn saw(&self, key: &Key) {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner).push(key.clone());
    }
}

/// A producer with its own connections.
pub(crate) struct World {
    pub(crate) store: Arc<Watched>,
    pub(crate) publisher: Arc<FakeTopic>,
    pub(crate) submitter: Submitter,
}

impl World {
    pub(crate) fn on(store: Store) -> Self {
        let (store, publisher) = (Watched::new(store), FakeTopic::new());
        let submitter = Submitter::new(store.to_store(), publisher.clone(), "tasks").checked().unwrap();
        Self { store, publisher, submitter }
    }

    pub(crate) fn in_memory() -> Self {
        Self::on(Arc::new(Memory::new()).into())
    }

    pub(crate) fn tasks(&self) -> Vec<TaskId> {
        tasks_of(&self.publisher)
    }

    /// Pushes all published messages to a worker, in order.
    pub(crate) async fn push_to(&self, worker: &Router) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for (number, message) in self.publisher.messages().iter().enumerate() {
            outcomes
                .push(pushed(message, &format!("submitted-{number}")).send(worker).await.outcome.unwrap());
        }
        outcomes
    }

    /// Changes the submitter's settings.
    pub(crate) fn with(self, set: impl FnOnce(Submitter) -> Submitter) -> Self {
        Self { submitter: set(self.submitter).checked().unwrap(), ..self }
    }

    /// The submission that most tests make.
    pub(crate) fn charge(&self, key: &str) -> Submission {
        self.submitter.submit("charge", &json!({ "order": 1, "amount": 12 })).idempotency_key(key)
    }

    /// The same key with another input.
    pub(crate) fn other(&self, key: &str) -> Submission {
        self.submitter.submit("charge", &json!({ "order": 2, "amount": 12 })).idempotency_key(key)
    }

    pub(crate) async fn submitted(&self, key: &str) -> TaskId {
        let submitted = self.charge(key).send().await.unwrap();
        assert!(!submitted.duplicate);
        submitted.task.task_id
    }
}

pub(crate) type Answer = Result<Submitted, SubmitError>;

pub(crate) fn is_conflict(answer: &Answer) -> bool {
    matches!(answer, Err(SubmitError::Conflict))
}

/// The task in an `InProgress` error.
pub(crate) fn in_progress(answer: &Answer) -> Option<TaskId> {
    match answer {
        Err(SubmitError::InProgress { task_id, .. }) => Some(*task_id),
        _ => None,
    }
}

/// The finished task that the answer replays.
pub(crate) fn replayed(answer: &Answer) -> Option<TaskId> {
    answer.as_ref().ok().filter(|submitted| submitted.duplicate).map(|submitted| submitted.task.task_id)
}

/// Polls until the condition returns something.
pub(crate) async fn eventually<T>(what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
    poll(what, WAIT_TIMEOUT, Duration::from_millis(50), condition).await
}

/// Runs `work` on its own runtime, and then abandons that runtime's tasks, as a crashed process does.
pub(crate) async fn crash_after<T: Send + 'static>(work: impl AsyncFnOnce() -> T + Send + 'static) -> T {
    let process = std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let result = runtime.block_on(work());
        runtime.shutdown_background();
        result
    });
    tokio::task::spawn_blocking(move || process.join().unwrap()).await.unwrap()
}
