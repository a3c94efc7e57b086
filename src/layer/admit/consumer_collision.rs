//! Warns if two subscriptions, queues, jobs or ticks share a key, and so skip each other's messages.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use crate::delivery::Shape;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use crate::sender::CloudScheduler;
use pushonce_core::key::split;
use pushonce_core::store::record::Receipt;

/// The most entries in `LOGGED`. Each is a pair of subscriptions, queues or jobs whose keys have collided.
const MAX_PAIRS: usize = 256;

static LOGGED: Mutex<BTreeSet<[String; 2]>> = Mutex::new(BTreeSet::new());

fn is_new(pair: [&str; 2]) -> bool {
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    logged.len() < MAX_PAIRS && logged.insert(pair.map(str::to_owned))
}

/// Logs an error if an event was skipped as a duplicate of one from a different subscription, queue or job. Each pair is
/// logged once. A route that deduplicates across sources on purpose can turn this off with `shared_consumer`.
pub(super) fn log_other_source(config: &Config, receipt: &Receipt, event: &Event) {
    let (consumer, delivery) = (&config.consumer, &event.delivery);
    if config.shares_consumer {
        return;
    }
    if let Some((other, here)) = receipt.delivery.as_deref().zip(delivery.subscription())
        && other != here
        && is_new([other, here])
    {
        tracing::error!(
            target: "pushonce::layer::shared_name",
            event = "shared-consumer",
            %consumer,
            "a message from {here} was acked without a run, because {other} has the same consumer name and may have \
             handled it. If both must handle every message, give each a path of its own, and then set `keys_per_route` \
             or give each `IdempotentLayer` a name of its own. If not, set `shared_consumer`"
        );
    }
    // For `Shape::Event`, the message id consists of several parts. The second-to-last part names the queue or job.
    let source = |id| split(CloudScheduler::tick_of(id).unwrap_or(id))?.into_iter().nth_back(1);
    let id = delivery.message_id().filter(|_| delivery.shape() == Shape::Event);
    let sources = id.and_then(source).zip(receipt.message.as_deref().and_then(source));
    let Some((here, other)) = sources.filter(|(here, other)| here != other) else { return };
    // Don't log the source's query string, which may hold a secret.
    let [other, here] = [other, here].map(|source| source.split('?').next().unwrap_or_default());
    if !config.is_keyed_by_id(event.task_id.as_deref()) && is_new([other, here]) {
        tracing::error!(
            target: "pushonce::layer::shared_name",
            event = "shared-consumer",
            %consumer,
            "an event from {here:?} did not run, because one from {other:?} had the same key. If ids repeat between \
             queues, jobs, paths or queries, add what tells them apart to the key rule, or give each its own route"
        );
    }
}

/// Warns if a tick is skipped because an earlier tick fell into the same period. Forced runs have a warning of their own.
pub(super) fn log_second_tick(config: &Config, receipt: &Receipt, event: &Event) {
    let delivery = &event.delivery;
    // With further parts, as in a daily digest for each user, the key is meant to skip later messages.
    let is_tick = delivery.attribute(CloudScheduler::SCHEDULE_TIME).is_some() || config.key.is_single();
    let is_own = config.key.period().is_some() && is_tick && delivery.attribute(REDRIVEN_FROM).is_none();
    let ids = delivery.receipt_fields().message.zip(receipt.message.clone()).filter(|_| is_own);
    if ids.is_some_and(|(own, first)| {
        own != first && [own, first].iter().all(|id| CloudScheduler::tick_of(id).is_none())
    }) {
        tracing::warn!(
            event = "tick-skipped",
            key = event.key().map(ToString::to_string),
            "a tick is skipped, because an earlier tick has its period. Unless this is a forced run, give the key the job's own \
             time zone, and a period in which the job ticks once. Then run the skipped work by hand"
        );
    }
}
