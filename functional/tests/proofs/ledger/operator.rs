//! The operator's commands, through the API that the CLI uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use pushonce::Store;
use pushonce::inbox::Inbox;
use pushonce::key::IntoKey as _;
use pushonce::publish::Publisher;
use pushonce::store::Force;
use serde::{Deserialize, Serialize};

use super::route::TOKEN;

/// A stored request that an operator can act on.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) id: String,
    pub(super) event: usize,
    pub(super) key: Option<String>,
    pub(super) is_dead_letter: bool,
}

/// The options of a replay.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Options {
    pub(super) from_start: bool,
    pub(super) supplies_token: bool,
    pub(super) is_now: bool,
}

/// The state of each listed request, by its id.
pub(super) async fn list(store: &Store, has_timers: bool) -> Option<BTreeMap<String, String>> {
    let failures = Inbox::new(store).failures().await.ok()?;
    Inbox::new(store).tidy(&failures).await;
    assert!(failures.unreadable.is_empty(), "{:?}", failures.unreadable);
    let rows = failures
        .found
        .into_iter()
        .filter_map(|failure| Some((failure.request?.id, failure.status.name().to_owned())));
    let waiting = if has_timers { Inbox::new(store).waiting().await.ok()? } else { Vec::new() };
    Some(waiting.into_iter().map(|waiting| (waiting.id.unwrap(), "waiting".to_owned())).chain(rows).collect())
}

/// The outcome, and what the operator is told that the request lacks.
pub(super) async fn replay(
    store: &Store,
    app: Router,
    id: &str,
    Options { from_start, supplies_token, is_now }: Options,
) -> Option<(String, Vec<String>)> {
    let replay = Inbox::new(store).replay(id);
    let replay = if from_start { replay.from_start() } else { replay };
    let replay = if supplies_token { replay.set_query(TOKEN, "t") } else { replay };
    let replay = if is_now { replay.now() } else { replay };
    let replayed = replay.send(app).await.ok()?;
    Some((replayed.outcome.name().to_owned(), replayed.omitted))
}

pub(super) async fn redrive(store: &Store, id: &str, topic: Arc<dyn Publisher>) -> bool {
    Inbox::new(store).redrive(id).to(&topic, "projects/p/topics/t").await.is_ok()
}

pub(super) async fn discard(store: &Store, id: &str) -> bool {
    Inbox::new(store).discard(id).await.is_ok()
}

pub(super) async fn reset(store: &Store, key: &str, drops_steps: bool) -> bool {
    let (inbox, key) = (Inbox::new(store), ("shop", key).into_key().unwrap());
    if drops_steps { inbox.restart(&key, Force::No).await } else { inbox.reset(&key, Force::No).await }
        .is_ok()
}
