//! Records when the machine or the store was too slow for a heartbeat, independently of the instances under test.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use pushonce::Store;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::record::RunMode;
use pushonce::store::{Record, StoreError};
use pushonce_core::random;

use crate::storm::work::LEASE;
use crate::storm::{POLL, journal};

/// A probe that takes longer is a stall. It is a quarter of a renewal's timeout, because an instance has its own queue too.
const MAX_PROBE_TIME: Duration = Duration::from_millis(250);

/// The start and end of each stall, in microseconds since the epoch.
#[derive(Debug, Default)]
pub(crate) struct Stalls(Mutex<Vec<(u64, u64)>>);

impl Stalls {
    /// Rewrites a record again and again, as a heartbeat does.
    pub(crate) async fn watch(&self, store: &Store) -> Infallible {
        let key = ("stalls", "probe").into_key().unwrap();
        loop {
            let from = journal::now();
            tokio::time::sleep(POLL).await;
            let probed = rewrite(store, &key).await;
            let until = journal::now();
            if probed.is_err() || Duration::from_micros(until.saturating_sub(from)) > POLL + MAX_PROBE_TIME {
                self.add(from, until);
            }
        }
    }

    pub(crate) fn add(&self, from: u64, until: u64) {
        self.0.lock().unwrap().push((from, until));
    }

    /// Whether there was a stall between these times.
    pub(crate) fn any_between(&self, from: u64, until: u64) -> bool {
        self.0.lock().unwrap().iter().any(|&(began, ended)| began <= until && from <= ended)
    }

    pub(crate) fn total(&self) -> Duration {
        self.0.lock().unwrap().iter().map(|&(began, ended)| Duration::from_micros(ended - began)).sum()
    }
}

async fn rewrite(store: &Store, key: &Key) -> Result<(), StoreError> {
    const HOUR_IN_MICROS: u64 = 3_600_000_000;
    let stored = store.read(key).await?;
    let written = journal::now();
    let blank = Record::blank(RunMode::Lock, LEASE, LEASE);
    let next = Record { token: random::id(), written, expires: written + HOUR_IN_MICROS, ..blank };
    store.swap(key, stored.as_ref().map(|stored| &stored.version), &next).await.map(drop)
}
