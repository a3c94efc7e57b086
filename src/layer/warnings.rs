//! Logs each warning about a layer's settings only once, even if axum applies the layer again for each connection.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::subscriber::NoSubscriber;

use pushonce_core::key::Consumer;

/// Bounds memory use. One warning quotes the request's HTTP method, so a client could cause endless distinct warnings.
const MAX_WARNINGS: usize = 32;

/// Warnings raised before a `tracing` subscriber was set. `pushonce::serve` logs them once it has set a subscriber.
pub(crate) static UNLOGGED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The warnings that a layer and its clones have logged, each with whether a `tracing` subscriber existed. A warning that
/// had no subscriber was lost, so it may be logged once more.
#[derive(Clone, Default)]
pub(super) struct Warnings(Arc<Mutex<BTreeSet<(String, bool)>>>);

impl Warnings {
    pub(super) fn log_once(&self, consumer: &Consumer, warning: &str) {
        let has_log = !tracing::dispatcher::get_default(|log| log.is::<NoSubscriber>());
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < MAX_WARNINGS && logged.insert((warning.to_owned(), has_log)) {
            drop(logged);
            tracing::warn!(%consumer, "{warning}");
            let mut unlogged = UNLOGGED.lock().unwrap_or_else(PoisonError::into_inner);
            if !has_log && unlogged.len() < MAX_WARNINGS {
                unlogged.push(format!("{consumer}: {warning}"));
            }
        }
    }
}
