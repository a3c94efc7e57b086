//! A caller that submits one key, and notes the tasks that it is told of.

use pushonce::Store;
use std::collections::BTreeSet;
use std::sync::Arc;

use functional::aging::expire_lease;
use pushonce::publish::Publisher;
use pushonce_core::key::join;
use pushonce_core::key::spaces::Space;
use pushonce_submit::{SubmitError, Submitted, TaskId};

use crate::submit_crashes::site::Site;
use crate::submit_crashes::work;

pub(crate) struct Caller {
    store: Store,
    publisher: Arc<dyn Publisher>,
    topic: String,
    pub(crate) key: String,
    /// The ids of the tasks for its key.
    pub(crate) ids: BTreeSet<TaskId>,
}

impl Caller {
    pub(crate) fn new(site: &Site, publisher: Arc<dyn Publisher>, topic: &str, key: &str) -> Self {
        let (topic, key) = (topic.to_owned(), key.to_owned());
        Self { store: site.store(), publisher, topic, key, ids: BTreeSet::new() }
    }

    pub(crate) async fn submit(&mut self) -> Result<Submitted, SubmitError> {
        let sent = work::submit(self.store.clone(), self.publisher.clone(), &self.topic, &self.key).await;
        self.ids.extend(match &sent {
            Ok(submitted) => Some(submitted.task.task_id),
            Err(SubmitError::InProgress { task_id, .. }) => Some(*task_id),
            Err(_) => None,
        });
        sent
    }

    /// Checks that a killed submitter still blocks the key, and then expires its lease.
    pub(crate) async fn outwait_killed_submitter(&mut self) {
        let blocked = self.submit().await;
        assert!(matches!(blocked, Err(SubmitError::InProgress { .. })), "{blocked:?}");
        let key = Space::Idempotency.key(join(&["type:charge".to_owned(), self.key.clone()])).unwrap();
        expire_lease(&self.store, &key).await;
    }
}
