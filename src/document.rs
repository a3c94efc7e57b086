//! Stores tasks, idempotency keys and dead letters as JSON in the data of a record.

use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::Serialize;
use serde::de::DeserializeOwned;

use pushonce_core::key::Key;
use pushonce_core::lease::{Amend, Entry, First, Stamp, Status, higher};
use pushonce_core::store::record::{Record, RunMode, State};
use pushonce_core::store::{Store, StoreError, Stored};
use pushonce_core::time::duration_micros;

pub trait Document: Serialize + DeserializeOwned + Send {
    /// What errors call it, with its article.
    const NAME: &str;

    fn encode(&self) -> Result<Bytes, StoreError> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| StoreError::Refused {
            what: format!("{} cannot be encoded", Self::NAME),
            source: Some(error.into()),
        })
    }

    fn decode(record: &Record) -> Result<Self, StoreError> {
        decode_json(record)
    }

    /// The current record and its document, unless it has expired.
    fn find(current: Option<&Stored>) -> Result<Option<(&Stored, Self)>, StoreError> {
        let live = current.filter(|stored| Status::of(stored) != Status::Expired);
        live.map(|stored| Ok((stored, Self::decode(&stored.record)?))).transpose()
    }

    /// Like [`find`](Self::find), without the record.
    fn unexpired(current: Option<&Stored>) -> Result<Option<Self>, StoreError> {
        Ok(Self::find(current)?.map(|(_, document)| document))
    }

    /// An unstamped record that replaces `current` and starts a new ttl.
    fn new_record(
        &self,
        current: Option<&Stored>,
        ttl: Duration,
        stamp: Stamp,
    ) -> Result<Record, StoreError> {
        let blank = || Record::blank(RunMode::Lock, Duration::ZERO, ttl);
        let base = higher(current.map_or_else(blank, |stored| stored.record.clone()), stamp);
        Ok(Record { state: State::Done, ttl, aged: Duration::ZERO, data: self.encode()?, ..base })
    }

    /// The stored record with this document. It still expires at the same time.
    fn updated_record(&self, stored: &Stored, stamp: Stamp) -> Result<Box<Record>, StoreError> {
        let base = higher(stored.record.clone(), stamp);
        let next = Record { aged: stored.full_age(), data: self.encode()?, ..base }.stamped(stamp);
        // The store would otherwise keep a payload for another whole ttl.
        let passed = duration_micros(next.aged.min(next.ttl));
        Ok(Box::new(Record { expires: next.expires.saturating_sub(passed), ..next }))
    }
}

pub(crate) fn decode_json<T: Document>(record: &Record) -> Result<T, StoreError> {
    let corrupt = |error| StoreError::Corrupt { what: format!("invalid record of {}: {error}", T::NAME) };
    serde_json::from_slice(&record.data).map_err(corrupt)
}

/// Reads a key's record, with a few tries.
pub(crate) async fn read_key(store: &Store, key: &Key) -> Result<Option<Stored>, StoreError> {
    let entry = Entry { store: store.clone(), key: key.clone() };
    Ok(entry.amend(First::Unread, |_, _| Ok(Amend::Leave(()))).await?.latest)
}

/// Reads a document, unless it has expired.
pub async fn load<T: Document>(entry: &Entry) -> Result<Option<T>, StoreError> {
    Ok(entry.amend(First::Unread, |current, _| T::unexpired(current).map(Amend::Leave)).await?.value)
}

/// Converts microseconds since the Unix epoch.
pub fn time(micros: u64) -> DateTime<Utc> {
    i64::try_from(micros).ok().and_then(DateTime::from_timestamp_micros).unwrap_or_default()
}
