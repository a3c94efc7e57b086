//! Builds a route's layer from its options.

use std::sync::{Arc, LazyLock};

use http::StatusCode;
use pushonce::key::KeyInLogs;
use pushonce::layer::PayloadCheck;
use pushonce::publish::Publisher;
use pushonce::sender::Sender;
use pushonce::{IdempotentLayer, Store};
use pushonce_submit::Tasks;
use pushonce_submit::publish::{CloudPubSub, InvalidPublisher};

use super::function::Trigger;
use super::{Check, Route};
use crate::BoxError;
use crate::proxy::{steps::Runs, terminal::print_steps_in_terminal, upstream::Upstream};

/// GitHub sends up to 25 MB, and never retries.
const GITHUB_BODY_LIMIT: usize = 25 * 1024 * 1024;
/// A small server has few threads, and the wakes that queue up in it delay its pages and use their time limit.
const DEFAULT_CONCURRENCY: usize = 4;

/// What all routes share.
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

impl Route {
    pub(super) fn layer(
        &self,
        sender: Option<Arc<dyn Sender>>,
        parts: &Parts,
    ) -> Result<IdempotentLayer, BoxError> {
        // The platform has authenticated a function's event, and keeps its token.
        let new = if self.trigger.is_some() { IdempotentLayer::without_env } else { IdempotentLayer::new };
        let mut layer = new(self.consumer()?, parts.store.clone()).guard_methods(self.more_methods()?);
        if let Some(status) = self.duplicate_status {
            let invalid = |_| "the duplicate status is not an HTTP status: expected one such as 200";
            layer = layer.duplicate_status(StatusCode::from_u16(status).map_err(invalid)?);
        }
        layer = set_if_some(layer, sender, IdempotentLayer::sender);
        layer = set_if_some(layer, self.lease, IdempotentLayer::lease);
        layer = set_if_some(layer, self.time_limit, IdempotentLayer::time_limit);
        layer = set_if_some(layer, self.ttl, IdempotentLayer::ttl);
        layer = set_if_some(layer, self.wait, IdempotentLayer::wait);
        let body_limit = self.body_limit.or((self.sender_name() == "github").then_some(GITHUB_BODY_LIMIT));
        layer = set_if_some(layer, body_limit, IdempotentLayer::body_limit);
        // The process takes up to twice its budget, and must fit Cloud Run's default of 512 MiB.
        layer = layer.body_budget(body_limit.unwrap_or(0).saturating_mul(8).clamp(128 << 20, 256 << 20));
        let [key, entity, version] = self.rules().map(|rule| self.rule_with_fallback(rule));
        layer = set_if_some(layer, key?, IdempotentLayer::key);
        layer = set_if_some(layer, entity?, IdempotentLayer::serialize);
        layer = set_if_some(layer, version?, IdempotentLayer::newest);
        let concurrency = self.concurrency.or(self.has_timers().then_some(DEFAULT_CONCURRENCY));
        layer = set_if_some(layer, concurrency, IdempotentLayer::concurrency);
        layer = set_if_some(layer, self.max_failures, IdempotentLayer::max_failures);
        layer = layer.store_fields(&self.store_fields).omit_fields(&self.omit_fields).compare(&self.compare);
        let switches: [(bool, fn(_) -> _); _] = [
            (self.supersede, IdempotentLayer::supersede),
            (self.keys_per_route, IdempotentLayer::keys_per_route),
            (self.shared_consumer, IdempotentLayer::shared_consumer),
            (!self.is_strict(), IdempotentLayer::lenient),
            (self.at_most_once, IdempotentLayer::at_most_once),
            (self.allow_unguarded, IdempotentLayer::allow_unguarded),
            (self.keep_requests, IdempotentLayer::keep_requests),
            (self.timers, IdempotentLayer::timers),
            (self.deferred, IdempotentLayer::deferred),
            (self.trigger == Some(Trigger::Other), IdempotentLayer::never_give_up),
            (self.allow_replay == Some(true), IdempotentLayer::allow_replay),
            (self.allow_replay == Some(false), IdempotentLayer::deny_replay),
            (self.omit_errors, IdempotentLayer::omit_errors),
        ];
        layer = switches.into_iter().filter(|(is_on, _)| *is_on).fold(layer, |layer, (_, set)| set(layer));
        if self.hash_keys {
            layer = layer.key_in_logs(KeyInLogs::Hashed);
        }
        layer = match self.payload_check {
            None => layer,
            Some(Check::Off) => layer.payload_check(PayloadCheck::Off),
            Some(Check::Alert) => layer.payload_check(PayloadCheck::Alert),
            Some(Check::Refuse) => layer.payload_check(PayloadCheck::Refuse),
        };
        if let Some(topic) = &self.dead_letters {
            layer = layer.dead_letters(parts.publisher(topic)?, topic.as_str());
        }
        layer = set_if_some(layer, parts.tasks.clone(), IdempotentLayer::follow);
        layer = print_steps_in_terminal(layer);
        layer.check()?;
        Ok(layer)
    }
}

pub(super) fn set_if_some<B, T>(builder: B, value: Option<T>, set: impl Fn(B, T) -> B) -> B {
    value.into_iter().fold(builder, set)
}
