//! A key and its store. A lease calls its store only through this.

use std::time::{Duration, SystemTime};

use super::machine::Stamp;
use super::{MAX_ATTEMPTS, pause};
use crate::key::Key;
use crate::key::spaces::Space;
use crate::meter::{Operation, Trip, TripEnd};
use crate::random;
use crate::store::record::Record;
use crate::store::{BoxFuture, Commits, Completes, Store, StoreError, Stored, Swap, Version};
use crate::time::{NoAnswer, answer_within, micros};
use crate::timeouts::STORE_CALL_TIMEOUT;

/// A key and its store.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The store.
    pub store: Store,
    /// The key.
    pub key: Key,
}

impl Entry {
    /// One of pushonce's own records.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the text is blank.
    pub fn in_space(store: &Store, space: Space, text: impl AsRef<str>) -> Result<Self, StoreError> {
        let key = space.key(text).map_err(|error| StoreError::refused(error.to_string()))?;
        Ok(Self { store: store.clone(), key })
    }

    /// Identifies the key among all stores of this process.
    pub(crate) fn id(&self) -> (usize, &Key) {
        (self.store.address(), &self.key)
    }

    /// The time and a fresh token, for one write.
    pub(super) fn stamp(&self) -> Stamp {
        Self::stamp_at(self.store.clock().wall())
    }

    pub(super) fn stamp_at(wall: SystemTime) -> Stamp {
        Stamp { now: micros(wall), token: random::id() }
    }

    // Boxed, because a first message needs no read.
    pub(super) fn read(&self) -> BoxFuture<'_, Result<Option<Stored>, StoreError>> {
        Box::pin(async {
            let trip = Trip::begin(Operation::Read, self.store.clock());
            let read =
                call_with_timeout(STORE_CALL_TIMEOUT, || self.store.read(&self.key), StoreError::unavailable)
                    .await;
            trip.end(if read.is_ok() { TripEnd::Made } else { TripEnd::Failed });
            read
        })
    }

    /// Reads, and tries again while the store fails. `tries` calls have failed before.
    pub(crate) async fn read_with_retry(&self, mut tries: u32) -> Result<Option<Stored>, StoreError> {
        loop {
            match self.read().await {
                Err(error) if error.is_transient() && tries < MAX_ATTEMPTS => pause(tries).await,
                answer => return answer,
            }
            tries += 1;
        }
    }

    pub(super) async fn swap(&self, seen: Option<&Version>, next: &Record) -> Result<Swap, StoreError> {
        self.swap_within(STORE_CALL_TIMEOUT, seen, next).await
    }

    pub(super) async fn swap_within(
        &self,
        limit: Duration,
        seen: Option<&Version>,
        next: &Record,
    ) -> Result<Swap, StoreError> {
        let operation = if seen.is_none() { Operation::Create } else { Operation::Update };
        let trip = Trip::begin(operation, self.store.clock());
        let swap =
            call_with_timeout(limit, || self.store.swap(&self.key, seen, next), StoreError::unanswered).await;
        trip.end(match swap {
            Ok(Swap::Written(_)) => TripEnd::Made,
            Ok(Swap::Lost(_)) => TripEnd::Lost,
            Err(_) => TripEnd::Failed,
        });
        swap
    }

    /// Swaps in a transaction. Returns whether the record had that version.
    pub(super) async fn swap_in<B, Tx>(
        &self,
        backend: &B,
        tx: &mut Tx,
        seen: &Version,
        next: &Record,
    ) -> Result<bool, StoreError>
    where
        B: Completes<Tx>,
    {
        let trip = Trip::begin(Operation::Update, self.store.clock());
        let moved = call_with_timeout(
            STORE_CALL_TIMEOUT,
            || backend.swap_in(tx, &self.key, seen, next),
            StoreError::unavailable,
        )
        .await;
        trip.end(match moved {
            Ok(true) => TripEnd::Made,
            Ok(false) => TripEnd::Lost,
            Err(_) => TripEnd::Failed,
        });
        moved
    }

    pub(super) async fn commit<B, Tx>(&self, backend: &B, tx: Tx) -> Result<Option<Version>, StoreError>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
    {
        let trip = Trip::begin(Operation::Commit, self.store.clock());
        let committed =
            call_with_timeout(STORE_CALL_TIMEOUT, || backend.commit(tx), StoreError::unanswered).await;
        trip.end(if committed.is_ok() { TripEnd::Made } else { TripEnd::Failed });
        committed
    }
}

/// Makes one call with a time limit.
pub(super) async fn call_with_timeout<'a, T>(
    limit: Duration,
    call: impl FnOnce() -> BoxFuture<'a, Result<T, StoreError>>,
    fault: impl FnOnce(&'static str) -> StoreError,
) -> Result<T, StoreError> {
    answer_within(limit, async || call().await).await.unwrap_or_else(|why| {
        Err(fault(match why {
            NoAnswer::Panicked => "it panicked",
            NoAnswer::TimedOut => "no response in time",
        }))
    })
}
