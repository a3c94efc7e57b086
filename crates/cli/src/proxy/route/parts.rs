//! `Parts`: the store, the publisher and the connections that all routes share.

use std::sync::{Arc, LazyLock};

use pushonce::Store;
use pushonce::publish::Publisher;
use pushonce_submit::Tasks;
use pushonce_submit::publish::{CloudPubSub, InvalidPublisher};

use crate::BoxError;
use crate::proxy::{steps::Runs, upstream::Upstream};

pub(crate) struct Parts {
    pub(crate) store: Store,
    /// Only a route with a topic builds it, because its credentials load every root certificate and fetch a token.
    publisher: LazyLock<Result<CloudPubSub, InvalidPublisher>>,
    /// Replaces Pub/Sub in a rehearsal.
    pub(crate) fake_publisher: Option<Arc<dyn Publisher>>,
    pub(crate) tasks: Option<Tasks>,
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) runs: Runs,
}

impl Parts {
    pub(crate) fn new(store: Store, runs: Runs, upstream: Arc<Upstream>, tasks: Option<Tasks>) -> Self {
        Self {
            store,
            publisher: LazyLock::new(CloudPubSub::from_env),
            fake_publisher: None,
            tasks,
            upstream,
            runs,
        }
    }

    pub(super) fn publisher(&self, topic: &str) -> Result<Arc<dyn Publisher>, BoxError> {
        if !topic.starts_with("projects/") || !topic.contains("/topics/") {
            return Err(
                format!("the topic {topic:?} is invalid: expected projects/PROJECT/topics/TOPIC").into()
            );
        }
        let publisher = match &self.fake_publisher {
            Some(fake) => fake.clone(),
            None => Arc::new(self.publisher.as_ref().map_err(ToString::to_string)?.clone()),
        };
        publisher.check(topic)?;
        Ok(publisher)
    }
}
