//! Batches the calls of concurrent messages.
//!
//! A call is sent at once if there is a free slot. The others queue until a request ends, and leave together as the
//! next one. So a backlog makes requests larger, not more frequent. A distant server has more slots than a busy one.

mod dispatch;
mod pace;
mod queue;

use std::future::{Future, ready};
use std::sync::Arc;

use self::queue::Call;
pub use self::queue::Writes;
use super::{Record, StoreError, Version, document};
use crate::key::Key;

/// A thousand years in microseconds. Some databases have no date after the year 9999.
const MAX_RETENTION: u64 = 1000 * 365 * 24 * 60 * 60 * 1_000_000;

/// A swap in the form that a server gets.
#[derive(Debug)]
pub struct Put {
    /// The name of the record on the server.
    pub name: String,
    /// The token of the new record, which is its version.
    pub token: String,
    /// The new record.
    pub document: String,
    /// In microseconds. The server adds it to its own time.
    pub retention: i64,
    /// The token that the record must have. `None` if there must be no record.
    pub seen: Option<String>,
}

impl Put {
    /// Encodes a swap.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the record is too large, or the version is from another store.
    pub fn new(name: String, key: &Key, seen: Option<&Version>, next: &Record) -> Result<Self, StoreError> {
        let foreign = || {
            StoreError::refused("the version is from another store: pass one that `read` or `swap` returned")
        };
        let token =
            |version: &Version| version.as_text().filter(|token| !token.is_empty()).map(str::to_owned);
        let seen = seen.map(|version| token(version).ok_or_else(foreign)).transpose()?;
        let retention = next.expires.saturating_sub(next.written).min(MAX_RETENTION);
        Ok(Self {
            name,
            token: next.token.to_string(),
            document: document::encode(key, next)?,
            retention: i64::try_from(retention).unwrap_or(i64::MAX),
            seen,
        })
    }

    /// Whether there must be no record yet.
    pub fn is_create(&self) -> bool {
        self.seen.is_none()
    }

    /// Deletes the record that has this token. Only for a server that knows [`is_deletion`](Self::is_deletion).
    pub fn deletion(name: String, seen: &str) -> Self {
        Self {
            name,
            token: format!("-{seen}"),
            document: String::new(),
            retention: 0,
            seen: Some(seen.to_owned()),
        }
    }

    /// Whether it deletes the record.
    pub fn is_deletion(&self) -> bool {
        self.document.is_empty()
    }
}

/// The server's answer to a write.
#[derive(Debug)]
pub enum Done<F> {
    /// The record was written.
    Written,
    /// The record has another version, and this is what the server returned of it.
    Lost(F),
}

/// A server that takes several writes in one request.
pub trait Server: Send + Sync + 'static {
    /// What it returns of a record that has another version.
    type Found: Send + 'static;
    /// How many requests it works on at a time. While those are stuck, as many again may be sent.
    const PLACES: usize;

    /// How many requests may be in flight, if most of them are on the wire and not at the server.
    fn max_in_flight(&self) -> usize {
        Self::PLACES
    }

    /// Whether [`send`](Self::send) takes creates and updates together.
    fn mixes_writes(&self) -> bool {
        false
    }

    /// The writes that wait. `None` if it takes each write alone.
    fn writes(&self) -> Option<&Writes<Self::Found>>;

    /// Sends writes that are all creates or all updates, and returns the answer to each. If it fails for another reason
    /// than an outage, they are sent again in smaller batches, so it must recognize the ones that have landed.
    fn send(&self, puts: &[&Put]) -> impl Future<Output = Result<Vec<Done<Self::Found>>, StoreError>> + Send;

    /// Returns what the server has under each name, in the same order. A name may repeat. Only [`read`] calls it.
    fn read_batch(
        &self,
        _names: &[&str],
    ) -> impl Future<Output = Result<Vec<Self::Found>, StoreError>> + Send {
        ready(Err(StoreError::refused("this store doesn't batch reads")))
    }
}

/// Writes a record if it has the version that the caller has seen.
///
/// # Errors
/// [`StoreError`] of the server.
pub async fn write<S: Server>(server: &Arc<S>, put: Put) -> Result<Done<S::Found>, StoreError> {
    dispatch::submit(server, Call::Write(put)).await
}

/// Reads a record. The request is sent after this call began, so the read is as consistent as an unbatched one.
pub async fn read<S: Server>(server: &Arc<S>, name: String) -> Result<S::Found, StoreError> {
    match dispatch::submit(server, Call::Read(name)).await? {
        Done::Lost(found) => Ok(found),
        Done::Written => Err(StoreError::unavailable("the response to a read has no record")),
    }
}

#[cfg(test)]
mod distance_tests;
#[cfg(test)]
mod tests;
