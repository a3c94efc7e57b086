//! What each consumer has done in the last hour, for the console.
//!
//! An instance adds its counts to one of a few records when it logs them, so at most once a minute and never while idle.
//! It tries once. The figures may thus be too low, and nothing but the console depends on them.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::record::{Record, RunMode, State};
use super::{Store, StoreError, Stored};
use crate::chain::chain;
use crate::key::Consumer;
use crate::key::spaces::Space;
use crate::lease::{Amend, Entry, First};
use crate::random;
use crate::time::{duration_micros, micros};

/// So that the writes of many instances rarely meet.
const SHARDS: u8 = 8;
/// As many as fit a record.
const MAX_CONSUMERS: usize = 128;
const WINDOW: Duration = Duration::from_secs(60 * 60);
const BUCKET: Duration = Duration::from_secs(10 * 60);
const TTL: Duration = Duration::from_secs(31 * 24 * 60 * 60);
/// It must fit the grace period of a shutdown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

static OWN_SHARD: LazyLock<u8> =
    LazyLock::new(|| random::id().to_string().bytes().fold(0, u8::wrapping_add) % SHARDS);

/// The deliveries of one consumer. Times are microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    pub succeeded: u64,
    pub failed: u64,
    pub duplicates: u64,
    pub last_success_us: Option<u64>,
    /// When an instance last reported.
    pub reported_us: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct History {
    last_success_us: Option<u64>,
    reported_us: u64,
    /// Successes, failures and duplicates, by the number of their bucket.
    buckets: BTreeMap<u64, [u64; 3]>,
}

impl History {
    fn drop_old_buckets(&mut self, now: u64) {
        let oldest = now.saturating_sub(duration_micros(WINDOW)) / duration_micros(BUCKET);
        self.buckets.retain(|bucket, _| *bucket > oldest);
    }
}

impl Store {
    /// By consumer. The counts are those of the last 50 to 60 minutes.
    #[doc(hidden)]
    pub async fn activity(&self) -> Result<BTreeMap<String, Activity>, StoreError> {
        let read = async |shard| {
            entry(self, shard)?.amend(First::Unread, |current, _| Ok(Amend::Leave(decode(current)))).await
        };
        let mut all = BTreeMap::<_, Activity>::new();
        for (consumer, mut history) in
            try_join_all((0..SHARDS).map(read)).await?.into_iter().flat_map(|read| read.value)
        {
            history.drop_old_buckets(micros(self.clock().wall()));
            let sum = all.entry(consumer).or_default();
            sum.last_success_us = sum.last_success_us.max(history.last_success_us);
            sum.reported_us = sum.reported_us.max(history.reported_us);
            for [succeeded, failed, duplicates] in history.buckets.into_values() {
                sum.succeeded += succeeded;
                sum.failed += failed;
                sum.duplicates += duplicates;
            }
        }
        Ok(all)
    }
}

pub(super) async fn add(store: &Store, recent: &BTreeMap<Consumer, Activity>) {
    if recent.is_empty() || !store.outlives_process() {
        return;
    }
    let written = tokio::time::timeout(WRITE_TIMEOUT, write(store, recent)).await;
    if let Err(error) = written.unwrap_or_else(|_| Err(StoreError::unavailable("no response"))) {
        tracing::debug!(error = chain(&error), "the console's counts miss a minute");
    }
}

async fn write(store: &Store, recent: &BTreeMap<Consumer, Activity>) -> Result<(), StoreError> {
    let (entry, mut has_tried) = (entry(store, *OWN_SHARD)?, false);
    let written = entry.amend(First::Unread, |current, stamp| {
        if std::mem::replace(&mut has_tried, true) {
            return Ok(Amend::Leave(()));
        }
        let mut all = decode(current);
        for (consumer, recent) in recent {
            let history = all.entry(consumer.to_string()).or_default();
            history.last_success_us = history.last_success_us.max(recent.last_success_us);
            history.reported_us = stamp.now;
            let bucket = history.buckets.entry(stamp.now / duration_micros(BUCKET)).or_default();
            *bucket =
                [bucket[0] + recent.succeeded, bucket[1] + recent.failed, bucket[2] + recent.duplicates];
        }
        let mut newest: Vec<_> = all.into_iter().collect();
        newest.retain(|(_, history)| stamp.now.saturating_sub(history.reported_us) < duration_micros(TTL));
        newest.sort_by_key(|(_, history)| std::cmp::Reverse(history.reported_us));
        newest.iter_mut().for_each(|(_, history)| history.drop_old_buckets(stamp.now));
        let all: BTreeMap<_, _> = newest.into_iter().take(MAX_CONSUMERS).collect();
        let data = serde_json::to_vec(&all).map_err(|error| StoreError::refused(error.to_string()))?.into();
        let record = Record { state: State::Done, data, ..Record::blank(RunMode::Lock, Duration::ZERO, TTL) };
        Ok(Amend::Write(Box::new(record.stamped(stamp)), ()))
    });
    written.await.map(drop)
}

fn decode(stored: Option<&Stored>) -> BTreeMap<String, History> {
    stored.and_then(|stored| serde_json::from_slice(&stored.record.data).ok()).unwrap_or_default()
}

fn entry(store: &Store, shard: u8) -> Result<Entry, StoreError> {
    Entry::in_space(store, Space::Activity, shard.to_string())
}
