//! A replay normally runs under the event's original key. If later work has reused that key, `--from-start` gives the event
//! a separate key. `Restarts` lists such events by original key, so that cancelling the original key finds them too.

use serde::{Deserialize, Serialize};

use super::progress::Binding;
use super::records::{self, RequestRecord, id_of_key};
use crate::document::{self, Document};
use pushonce_core::__private::DEAD_LETTER_TTL;
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{Store, StoreError};

/// Keeps the list within a record's size limit: 800 ids fill about half of a record.
const MAX_REQUESTS: usize = 800;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Restarts {
    requests: Vec<String>,
}

impl Document for Restarts {
    const NAME: &str = "a key's restarted events";
}

impl Restarts {
    /// Adds the request to the list for its original key, and renews the list's TTL. Call this before every run under the
    /// separate key. A run can extend the request's retention, and the list must not expire before the request does.
    pub(crate) async fn add(request: &RequestRecord) -> Result<(), StoreError> {
        let Some(at) = request.named_key().and_then(|key| entry(&request.at.store, &key)) else {
            return Ok(());
        };
        let added = at.amend(First::Nothing, |current, stamp| {
            let mut all = Self::unexpired(current)?.unwrap_or_default();
            all.requests.retain(|id| *id != request.id);
            all.requests.insert(0, request.id.clone());
            all.requests.truncate(MAX_REQUESTS);
            Ok(Amend::Write(Box::new(all.new_record(current, DEAD_LETTER_TTL, stamp)?.stamped(stamp)), ()))
        });
        added.await.map(drop)
    }

    pub(crate) async fn ids(store: &Store, key: &Key) -> Result<Vec<String>, StoreError> {
        let Some(at) = entry(store, key) else { return Ok(Vec::new()) };
        Ok(document::load::<Self>(&at).await?.unwrap_or_default().requests)
    }

    /// The separate keys of the open events that were restarted from `key`.
    pub(crate) async fn own_keys(store: &Store, key: &Key) -> Result<Vec<Key>, StoreError> {
        let mut keys = Vec::new();
        for id in Self::ids(store, key).await? {
            let found = records::read(store, Space::Requests, &id).await?;
            let is_own = |found: &RequestRecord| {
                found.is_open()
                    && found.binding() == Binding::Restart
                    && found.named_key().as_ref() == Some(key)
            };
            keys.extend(found.filter(is_own).and_then(|found| found.work_key()));
        }
        Ok(keys)
    }
}

fn entry(store: &Store, key: &Key) -> Option<Entry> {
    Entry::in_space(store, Space::Restarts, id_of_key(key)).ok()
}
