//! The subscriptions whose messages have run under a key of their own, by consumer. They lead `show` from a message id to
//! all of its runs, without a scan and without a write for each message.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::document::{self, Document, read_key};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Consumer, Key, join, split};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{Store, StoreError};

const MAX_SUBSCRIPTIONS: usize = 32;
const TTL: Duration = Duration::from_secs(400 * 24 * 60 * 60);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Subscriptions {
    names: Vec<String>,
}

impl Document for Subscriptions {
    const NAME: &str = "a consumer's subscriptions";
}

/// When a layer has last stored each subscription.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownNames(Arc<Mutex<HashMap<String, SystemTime>>>);

impl KnownNames {
    /// Best effort, because a scan finds the runs anyway.
    pub(crate) async fn add(&self, store: &Store, consumer: &Consumer, name: &str) {
        let (now, noted) = (store.clock().wall(), || self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let is_fresh = |at: &SystemTime| now < *at + RENEWAL_INTERVAL;
        {
            let mut noted = noted();
            noted.retain(|_, at| is_fresh(at));
            if noted.len() >= MAX_SUBSCRIPTIONS || noted.contains_key(name) {
                return;
            }
            noted.insert(name.to_owned(), now);
        }
        let Some(at) = entry(store, consumer) else { return };
        let added = at.amend(First::Nothing, |current, stamp| {
            let mut all = Subscriptions::unexpired(current)?.unwrap_or_default();
            all.names.retain(|own| own != name);
            all.names.insert(0, name.to_owned());
            all.names.truncate(MAX_SUBSCRIPTIONS);
            Ok(Amend::Write(Box::new(all.new_record(current, TTL, stamp)?.stamped(stamp)), ()))
        });
        if added.await.is_err() {
            noted().remove(name);
        }
    }
}

impl Subscriptions {
    /// The keys under which other subscriptions have run the message of `key`.
    pub(crate) async fn runs_of(store: &Store, key: &Key) -> Result<Vec<Key>, StoreError> {
        let Some(at) = entry(store, key.consumer()) else { return Ok(Vec::new()) };
        let mut runs = Vec::new();
        for name in document::load::<Self>(&at).await?.unwrap_or_default().names {
            if let Some(run) = with_part(key, &name)
                && read_key(store, &run).await?.is_some()
            {
                runs.push(run);
            }
        }
        Ok(runs)
    }
}

/// The key with one more part.
pub(crate) fn with_part(key: &Key, part: &str) -> Option<Key> {
    let parts = split(key.text()).unwrap_or_else(|| vec![key.text()]).into_iter().chain([part]);
    Key::new(key.consumer().clone(), join(&parts.map(str::to_owned).collect::<Vec<_>>())).ok()
}

fn entry(store: &Store, consumer: &Consumer) -> Option<Entry> {
    Entry::in_space(store, Space::Subscriptions, consumer.as_str()).ok()
}
