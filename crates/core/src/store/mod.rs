//! Stores keep one versioned [`Record`] for each key, and swap it on a condition.

pub(crate) mod activity;
pub mod address;
mod admission;
mod advance;
pub(crate) mod budget;
#[cfg(feature = "testing")]
pub mod chaos;
mod counts;
mod directory;
pub mod document;
mod handle;
mod members;
mod memory;
mod outage;
mod page;
pub mod record;
#[doc(alias = "batch")]
#[path = "batch/mod.rs"]
pub mod shared;
pub mod startup;
mod transaction;

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::address::InvalidAddress;
pub use self::admission::Permit;
pub use self::budget::Reserved;
pub use self::handle::Store;
pub use self::members::Members;
pub use self::memory::Memory;
pub use self::page::{Filter, Found, Listing, Page, Pages};
pub use self::record::Record;
pub use self::transaction::{Commits, Completes};
use crate::key::Key;

/// A boxed future, for traits that must be usable as `dyn`.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
/// Any error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// What some keys had when they were read.
#[doc(hidden)]
pub type Records = HashMap<Key, Option<Stored>>;

/// The trait that a store implements. It keeps one versioned [`Record`] for each key.
///
/// Only [`read`](Self::read) and [`swap`](Self::swap) are required. A store knows nothing of leases. Each call makes
/// one attempt, because only the caller can recognize its own earlier write, and so try again.
/// `crates/testing/src/laws/write-a-store.md` is the guide, and `pushonce_testing` has the tests for a store.
pub trait Backend: Any + fmt::Debug + Send + Sync {
    /// Returns the record of the key, by a strongly consistent read.
    ///
    /// # Errors
    /// [`StoreError`], including when the record can't be understood. It must never look absent.
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>>;

    /// Writes `next` if the record still has the version `seen`. `None` means that there must be no record.
    ///
    /// # Errors
    /// [`StoreError`]. If [`StoreError::may_have_written`] returns true, the write may have landed or may land later,
    /// and only a read can tell.
    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>>;

    /// Checks that the server can be reached, permits the calls of a claim, and keeps the writes that it confirms. By
    /// default it does nothing.
    ///
    /// # Errors
    /// [`StoreError::Refused`] is permanent: end the process and show the text. Any other error may be temporary.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Deletes up to `limit` expired records and returns how many. Each deletion is conditional, so a key that was
    /// claimed again stays. The default implementation returns an error.
    ///
    /// # Errors
    /// [`StoreError`]. Call again. `Refused` says what else deletes expired records from this store.
    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        let _ = limit;
        Box::pin(std::future::ready(Err(StoreError::refused(
            "this store can't purge: delete expired records with a policy of the server, or with a job",
        ))))
    }

    /// Returns one page of the records that match the filter. It looks at `page.limit` records at most, so a page may
    /// be empty and still have a `next`. A record that changes meanwhile may be missed or seen twice. A record that
    /// can't be understood matches every state. The default implementation returns an error.
    ///
    /// # Errors
    /// [`StoreError`]. Ask for the same page again.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        let _ = (filter, page);
        Box::pin(std::future::ready(Err(StoreError::refused("this store can't list its records"))))
    }

    /// Reads up to 100 distinct keys in one call, for a listing. It may leave out any key, which the caller then reads alone.
    #[doc(hidden)]
    fn read_many<'a>(&'a self, _: &'a [Key]) -> BoxFuture<'a, Result<Records, StoreError>> {
        Box::pin(std::future::ready(Ok(Records::new())))
    }

    /// Deletes the record if it still has this version, and returns whether it did. If not, the caller blanks it.
    #[doc(hidden)]
    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        match self.inner() {
            Some(inner) => inner.delete(key, seen),
            None => Box::pin(std::future::ready(Ok(false))),
        }
    }

    /// Whether this error of [`check`](Self::check) is a missing IAM permission, which may still be propagating.
    #[doc(hidden)]
    fn is_access_denied(&self, error: &StoreError) -> bool {
        self.inner().is_some_and(|inner| inner.is_access_denied(error))
    }

    /// `Some` if any open transaction that has written blocks all other writes.
    #[doc(hidden)]
    fn single_writer(&self) -> Option<WriteCounts> {
        self.inner()?.single_writer()
    }

    /// Whether [`list`](Self::list) returns the timers of one consumer in the order of their stored names.
    #[doc(hidden)]
    fn lists_in_order(&self) -> bool {
        self.inner().is_some_and(Backend::lists_in_order)
    }

    /// Makes a listing of one consumer's timers include those that are stored without an index entry. It may be called
    /// often, so a store that needs a scan for it limits how often it scans.
    #[doc(hidden)]
    fn index_timers(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.inner().map_or_else(|| Box::pin(std::future::ready(Ok(()))) as _, Backend::index_timers)
    }

    /// The records whose origin has this tag, if the store indexes it. The index may be turned off, and then finds nothing.
    #[doc(hidden)]
    fn find_by_origin(&self, tag: i64) -> BoxFuture<'_, Result<Vec<Found>, StoreError>> {
        self.inner().map_or_else(
            || Box::pin(std::future::ready(Ok(Vec::new()))) as _,
            |inner| inner.find_by_origin(tag),
        )
    }

    /// Whether another process can open this store. If so, a service writes its consumers' names into it, for the CLI.
    #[doc(hidden)]
    fn outlives_process(&self) -> bool {
        false
    }

    /// The backend that this one wraps, if any. [`Store::backend`] looks there too.
    fn inner(&self) -> Option<&dyn Backend> {
        None
    }
}

/// The result of [`Backend::swap`].
#[derive(Debug, Clone)]
#[must_use = "a swap that was lost has written nothing"]
pub enum Swap {
    /// The record was written, and this is its version.
    Written(Version),
    /// Nothing was written, because the record has another version, or because another transaction holds it.
    Lost(Standing),
}

/// The current record, after a lost swap.
#[derive(Debug, Clone)]
#[doc(alias("CurrentRecord"))]
pub enum Standing {
    /// This record.
    Is(Box<Stored>),
    /// No record.
    Absent,
    /// The store didn't return it. Read it.
    Unknown,
}

/// A record in a store, with its version and age.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The record.
    pub record: Record,
    /// Its version.
    pub version: Version,
    /// The time since it was written, by the store's own clock.
    pub age: Duration,
}

impl Stored {
    /// The age that leases and TTLs are compared with. A write that must not extend them saves the earlier age in `aged`.
    pub fn full_age(&self) -> Duration {
        self.record.aged.saturating_add(self.age)
    }
}

/// The version of a record, like an ETag. A store compares it before each write, and only the store can interpret it.
///
/// A key never has the same version twice, not even after a deletion. A store without versions of its own uses the
/// record's `token`, which is random for each write.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version(Name);

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
enum Name {
    Number(u64),
    Text(Arc<str>),
}

impl Version {
    /// A version that is a number.
    pub fn number(number: u64) -> Self {
        Self(Name::Number(number))
    }

    /// A version that is a string, such as an ETag or a token.
    pub fn text(text: impl Into<Arc<str>>) -> Self {
        Self(Name::Text(text.into()))
    }

    /// The number, if the version is one.
    pub fn as_number(&self) -> Option<u64> {
        match self.0 {
            Name::Number(number) => Some(number),
            Name::Text(_) => None,
        }
    }

    /// The text, if the version is one.
    pub fn as_text(&self) -> Option<&str> {
        match &self.0 {
            Name::Number(_) => None,
            Name::Text(text) => Some(text),
        }
    }
}

/// The error of a store. See [`StoreError::may_have_written`] for writes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store did not respond, or can't do it now. Try again. Return 503 if the work has not begun, and never nack
    /// after it.
    #[error("the store is unavailable ({what})")]
    Unavailable {
        /// What happened, without secrets.
        what: String,
        /// Whether the write may still have reached the store.
        may_have_written: bool,
        /// What the driver said.
        #[source]
        source: Option<BoxError>,
    },
    /// The store rejects the call, for example because a permission is missing. A retry can't help. Fix the
    /// configuration.
    #[error("the store refuses ({what})")]
    Refused {
        /// What happened and what to fix, without secrets.
        what: String,
        /// What the driver said.
        #[source]
        source: Option<BoxError>,
    },
    /// A newer major version wrote the record, which stays unchanged. Return 503, and deploy that version.
    #[error(
        "the record has format {found}, and this version reads formats below {limit}: deploy the newer version \
         everywhere"
    )]
    NewerFormat {
        /// The format of the record.
        found: u16,
        /// The first format that this version does not understand.
        limit: u16,
    },
    /// The value under the key is not a record, and stays unchanged. Look at it by hand.
    #[error("the stored value is not a record ({what})")]
    Corrupt {
        /// What is wrong with it.
        what: String,
    },
}

impl StoreError {
    /// A temporary error. The write did not reach the store.
    pub fn unavailable(what: impl Into<String>) -> Self {
        Self::Unavailable { what: what.into(), may_have_written: false, source: None }
    }

    /// A temporary error. The write may have reached the store.
    pub fn unanswered(what: impl Into<String>) -> Self {
        Self::Unavailable { what: what.into(), may_have_written: true, source: None }
    }

    /// A permanent error.
    pub fn refused(what: impl Into<String>) -> Self {
        Self::Refused { what: what.into(), source: None }
    }

    /// Whether another try may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }

    /// Whether a write that ended in this error may have landed, or may land later. If so, only a read can tell.
    pub fn may_have_written(&self) -> bool {
        matches!(self, Self::Unavailable { may_have_written: true, .. })
    }
}

/// What has become of a store's writes so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriteCounts {
    /// Those that took effect.
    pub committed: u64,
    /// Those that were sent.
    pub attempted: u64,
}
