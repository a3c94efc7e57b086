//! Warns if two routes or subscriptions have the same consumer name, and so skip each other's messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use axum::extract::OriginalUri;
use http::request::Parts;

use crate::delivery::{Delivery, Shape, path_params};
use pushonce_core::key::{Consumer, split};
use pushonce_core::store::record::Receipt;

/// The path of a route, known from its first request. `None` if it has parameters: see [`super::path_collision`].
pub(in crate::layer) type Route = OnceLock<Option<String>>;

struct Registry {
    /// The routes of each consumer in this process.
    routes: BTreeMap<String, BTreeSet<String>>,
    /// The pairs that were logged.
    logged: BTreeSet<[String; 2]>,
}

impl Registry {
    fn is_new(&mut self, pair: &[String; 2]) -> bool {
        self.logged.len() < MAX_ENTRIES && self.logged.insert(pair.clone())
    }
}

/// The most paths and pairs that are kept, so that a service whose paths all differ does not fill the memory.
const MAX_ENTRIES: usize = 256;

static REGISTRY: Mutex<Registry> = Mutex::new(Registry { routes: BTreeMap::new(), logged: BTreeSet::new() });

fn registry() -> MutexGuard<'static, Registry> {
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Notes the path of a route, and returns whether it has parameters.
pub(in crate::layer) fn register_route(route: &Route, consumer: &Consumer, head: &Parts) -> bool {
    let path = route.get_or_init(|| {
        let path = path_params(head).is_none().then(|| full_path(head).to_owned())?;
        let mut registry = registry();
        let routes = registry.routes.entry(consumer.to_string()).or_default();
        if routes.len() < MAX_ENTRIES {
            routes.insert(path.clone());
        }
        Some(path)
    });
    path.is_none()
}

/// The path with the prefix that `Router::nest` cuts off.
pub(in crate::layer) fn full_path(head: &Parts) -> &str {
    head.extensions.get::<OriginalUri>().map_or(&head.uri, |original| &original.0).path()
}

/// Whether this is the first report about the paths of a consumer.
pub(in crate::layer) fn is_first_report(consumer: &Consumer) -> bool {
    registry().is_new(&[consumer.to_string(), String::new()])
}

/// Logs, once for each pair, that a message was skipped here because another subscription or route has handled it.
/// This can be intended: with a shared name an order that comes from two topics runs once.
pub(in crate::layer) fn log_once(
    consumer: &Consumer,
    route: &Route,
    done_by: Option<&str>,
    came_by: Option<&str>,
) {
    let mut registry = registry();
    let pair = match (done_by, came_by) {
        (Some(done), Some(came)) if done != came => [done.to_owned(), came.to_owned()],
        _ => {
            let Some(here) = route.get().and_then(Option::as_deref) else { return };
            let routes = registry.routes.get(consumer.as_str());
            match routes.and_then(|routes| routes.iter().find(|path| *path != here)) {
                Some(other) => [other.clone(), here.to_owned()],
                None => return,
            }
        }
    };
    if !registry.is_new(&pair) {
        return;
    }
    drop(registry);
    let [other, here] = pair;
    tracing::error!(
        target: "pushonce::layer::shared_name",
        event = "shared-consumer",
        consumer = %consumer,
        "a message from {here} was acked without a run, because {other} has the same consumer name and may have \
         handled it. If both must handle every message, give each `IdempotentLayer` a name of its own"
    );
}

/// Logs, once for each pair, that the key rule made an event a duplicate of one from another queue, job or URI. This
/// too can be intended.
pub(in crate::layer) fn log_other_source(consumer: &Consumer, receipt: &Receipt, delivery: &Delivery) {
    // The id of such an event ends with its source and its name there.
    let source = |id| split(id)?.into_iter().nth_back(1);
    let id = delivery.message_id().filter(|_| delivery.shape() == Shape::Event);
    let sources = id.and_then(source).zip(receipt.message.as_deref().and_then(source));
    let Some((here, other)) = sources.filter(|(here, other)| here != other) else { return };
    // A query may hold a secret.
    let pair = [other, here].map(|source| source.split('?').next().unwrap_or_default().to_owned());
    if !registry().is_new(&pair) {
        return;
    }
    let [other, here] = pair;
    tracing::error!(
        target: "pushonce::layer::shared_name",
        event = "shared-consumer",
        consumer = %consumer,
        "an event from {here:?} did not run, because one from {other:?} had the same key. If ids repeat between \
         queues, paths or queries, add what tells them apart to the key rule, or use `message_id()`"
    );
}
