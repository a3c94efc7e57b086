//! A caller that submits one key until it is accepted, and notes the answers.

use pushonce::Store;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use pushonce::publish::Publisher;
use pushonce_submit::{SubmitError, Submitted, TaskId};

use crate::submit_crashes::site::Site;
use crate::submit_crashes::{PATIENCE, pause, work};

/// A caller with its answers so far.
pub(crate) struct Caller {
    store: Store,
    publisher: Arc<dyn Publisher>,
    topic: String,
    pub(crate) key: String,
    pub(crate) answers: Answers,
}

#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// The ids of the tasks for its key.
    pub(crate) ids: BTreeSet<TaskId>,
    /// "In progress" answers while the key could still be held.
    pub(crate) early: usize,
    /// "In progress" answers after the key had to be free.
    pub(crate) late: usize,
}

impl Caller {
    pub(crate) fn new(site: &Site, publisher: Arc<dyn Publisher>, topic: &str, key: &str) -> Self {
        let (topic, key) = (topic.to_owned(), key.to_owned());
        Self { store: site.store(), publisher, topic, key, answers: Answers::default() }
    }

    pub(crate) async fn submit(&mut self) -> Result<Submitted, SubmitError> {
        let sent = work::submit(self.store.clone(), self.publisher.clone(), &self.topic, &self.key).await;
        self.answers.ids.extend(match &sent {
            Ok(submitted) => Some(submitted.task.task_id),
            Err(SubmitError::InProgress { task_id, .. }) => Some(*task_id),
            Err(_) => None,
        });
        sent
    }

    /// Submits until the key is accepted. From `free` on, the key must no longer be held.
    pub(crate) async fn accepted(&mut self, free: Instant) -> Submitted {
        let accepted = async {
            loop {
                let begun = Instant::now();
                match self.submit().await {
                    Ok(submitted) => return submitted,
                    Err(SubmitError::InProgress { .. }) if begun >= free => self.answers.late += 1,
                    Err(SubmitError::InProgress { .. }) => self.answers.early += 1,
                    Err(error) => panic!("{error:?}"),
                }
                pause().await;
            }
        };
        tokio::time::timeout(PATIENCE, accepted).await.expect("the key of a dead submitter becomes free")
    }
}
