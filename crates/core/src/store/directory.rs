//! The directory of a store's consumers: one record, by which the CLI finds a key without its consumer.
//!
//! Stored names begin with a hash, so no listing short of a scan finds a quiet consumer. The directory is only a hint:
//! a consumer with records may have no entry, and no delivery waits for it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use super::record::{Record, RunMode, State};
use super::{Store, StoreError, Stored};
use crate::chain::chain;
use crate::key::Consumer;
use crate::key::spaces::Space;
use crate::lease::{Amend, Entry, First};
use crate::measure::CONSUMERS;
use crate::sync::lock;
use crate::time::{duration_micros, micros};

const REFRESH_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Longer than a key's sleep and retention.
const TTL: Duration = Duration::from_secs(400 * 24 * 60 * 60);
/// It must fit the grace period of a shutdown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// When each consumer was last seen, in microseconds since the Unix epoch.
type Names = BTreeMap<String, u64>;

/// When this process last found each consumer in the directory.
#[derive(Default)]
pub(super) struct Registered(Mutex<HashMap<Consumer, u64>>);

impl Store {
    /// The consumers that the directory has.
    #[doc(hidden)]
    pub async fn consumers(&self) -> Result<Vec<Consumer>, StoreError> {
        let read = entry(self)?.amend(First::Unread, |current, _| Ok(Amend::Leave(decode(current)))).await?;
        Ok(read.value.into_keys().filter_map(|name| Consumer::new(name).ok()).collect())
    }
}

/// Adds consumers. After an error, the next report of counts tries again.
pub(super) async fn register(store: &Store, mut consumers: Vec<Consumer>) {
    let (registered, now) = (&store.registered().0, micros(store.clock().wall()));
    consumers.retain(|consumer| !consumer.is_reserved() && is_due(lock(registered).get(consumer), now));
    if consumers.is_empty() || !store.outlives_process() {
        return;
    }
    let written = tokio::time::timeout(WRITE_TIMEOUT, write(store, &consumers)).await;
    match written.unwrap_or_else(|_| Err(StoreError::unavailable("no response"))) {
        Ok(()) => {
            let mut registered = lock(registered);
            registered.retain(|_, at| !is_due(Some(at), now));
            registered.extend(consumers.into_iter().map(|consumer| (consumer, now)));
        }
        Err(error) => tracing::debug!(error = chain(&error), "the directory of consumers is not written yet"),
    }
}

async fn write(store: &Store, consumers: &[Consumer]) -> Result<(), StoreError> {
    let entry = entry(store)?;
    let written = entry.amend(First::Unread, |current, stamp| {
        let mut names = decode(current);
        if !consumers.iter().any(|consumer| is_due(names.get(consumer.as_str()), stamp.now)) {
            return Ok(Amend::Leave(()));
        }
        names.extend(consumers.iter().map(|consumer| (consumer.to_string(), stamp.now)));
        let mut newest: Vec<_> = names.into_iter().collect();
        newest.retain(|(_, at)| stamp.now.saturating_sub(*at) < duration_micros(TTL));
        newest.sort_by_key(|(_, at)| std::cmp::Reverse(*at));
        let names: Names = newest.into_iter().take(CONSUMERS).collect();
        let data = serde_json::to_vec(&names).map_err(|error| StoreError::refused(error.to_string()))?.into();
        let record = Record { state: State::Done, data, ..Record::blank(RunMode::Lock, Duration::ZERO, TTL) };
        Ok(Amend::Write(Box::new(record.stamped(stamp)), ()))
    });
    written.await.map(drop)
}

fn is_due(seen: Option<&u64>, now: u64) -> bool {
    seen.is_none_or(|seen| now.saturating_sub(*seen) >= duration_micros(REFRESH_AFTER))
}

fn decode(stored: Option<&Stored>) -> Names {
    stored.and_then(|stored| serde_json::from_slice(&stored.record.data).ok()).unwrap_or_default()
}

fn entry(store: &Store) -> Result<Entry, StoreError> {
    Entry::in_space(store, Space::Consumers, "all")
}
