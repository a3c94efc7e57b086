//! Closes an event that is not done, and leaves a tombstone in place of its request.

use std::time::Duration;

use super::half_done;
use super::naming::name_in_used_key;
use crate::document::{self, Document as _};
use crate::inbox::state::assess::discard_is_final;
use crate::inbox::storage::finding;
use crate::inbox::storage::lock::{LockError, seconds, with_lock};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::progress::{ClosedAs, Closure};
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{Finding, Inbox, StoredRequest};
use pushonce_core::__private::Mailbox;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{StoreError, Stored, Version};

/// The result of discarding a dead letter.
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a redriven dead letter is not discarded"]
pub enum Discarded {
    /// The dead letter was discarded, by this call or an earlier one. It can't be redriven any more.
    Discarded(StoredRequest),
    /// The dead letter had already been redriven. Nothing changed.
    Redriven(StoredRequest),
    /// The store has no such dead letter.
    Unknown,
}

/// Why a dead letter was not discarded. Try again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscardError {
    /// Another call is receiving, redriving or discarding the dead letter. This call changed nothing.
    #[error("another call is using this dead letter: try again in {}", seconds(*.left))]
    InProgress {
        /// The time until the other call's lease ends.
        left: Duration,
    },
    /// The store failed. The dead letter may or may not be discarded.
    #[error("the dead letter may or may not be discarded")]
    Store(#[from] StoreError),
}

impl From<LockError> for DiscardError {
    fn from(error: LockError) -> Self {
        match error {
            LockError::InProgress { left } => Self::InProgress { left },
            LockError::Store(error) => Self::Store(error),
            LockError::Interrupted(error) => Self::Store(LockError::interrupted(error)),
        }
    }
}

impl Inbox {
    /// Deletes an event's data and request. If the event was a dead letter, a late copy is acked without a run until the key
    /// is reset. If the event was only failing, its sender's next retry still runs.
    ///
    /// Unlike `pushonce discard`, it doesn't end the event's task. For that, call `Follow::ended` afterwards.
    pub async fn discard(&self, id: &str) -> Result<Discarded, DiscardError> {
        if records::entry(&self.store, Space::Requests, id).is_none() {
            return Ok(Discarded::Unknown);
        }
        let (store, own_id) = (self.store.clone(), id.to_owned());
        let discard = async move {
            let Some(found) = records::find(&store, &own_id).await? else { return Ok(Discarded::Unknown) };
            discard_as(&found, None, None).await
        };
        Ok(with_lock(&self.store, id, discard).await??)
    }

    /// Removes a finding. Its key and its events stay as they are.
    pub async fn dismiss(&self, finding: &Finding) -> Result<(), StoreError> {
        finding::remove(&self.store, finding).await
    }
}

/// Like `discard`, but does nothing if the record has changed since the caller read it as `found`.
pub(crate) async fn discard_unchanged(found: &RequestRecord) -> Result<Discarded, StoreError> {
    discard_as(found, None, Some(&found.stored.version)).await
}

/// Like `discard`, but marks the tombstone as stale, because a newer event has replaced this one.
pub(crate) async fn discard_stale(known: &RequestRecord) -> Result<Discarded, StoreError> {
    let found = RequestRecord::read(known.at.clone()).await?.filter(|found| known.is_still(found));
    let Some(found) = found else { return Ok(Discarded::Unknown) };
    discard_as(&found, Some(ClosedAs::Stale), None).await
}

pub(crate) async fn report_half_done(
    replaced: &RequestRecord,
    stored: Option<&Stored>,
) -> Result<(), StoreError> {
    let Some((key, stored)) = replaced.work_key().zip(stored) else { return Ok(()) };
    half_done::report(&replaced.at.store, &key, &stored.record, Some(replaced)).await
}

pub(super) async fn discard_as(
    found: &RequestRecord,
    closed_as: Option<ClosedAs>,
    only_at: Option<&Version>,
) -> Result<Discarded, StoreError> {
    let (store, id) = (&found.at.store, &found.id);
    let key = found.read_work_key().await?;
    // A run that crashed after its success has left its signals, which no listing looks for once the request is closed.
    if let Some(done) = found.work_key().filter(|_| key.as_ref().is_some_and(Stored::has_succeeded)) {
        Mailbox::of(store, &done)?.sweep().await?;
    }
    // A late copy looks for a discard only if its key names a request.
    let names_none = key.as_ref().is_some_and(|key| !key.record.may_have_requests());
    if let Some(key) = found.work_key().filter(|_| names_none && found.is_given_up()) {
        name_in_used_key(&Entry { store: store.clone(), key }, id).await?;
    }
    let discarded = found.at.amend(First::Unread, |current, stamp| {
        let Some((stored, request)) = StoredRequest::find(current)?.filter(|(stored, request)| {
            request.is_open() && found.is_still(request) && only_at.is_none_or(|only| *only == stored.version)
        }) else {
            return Ok(Amend::Leave(()));
        };
        let is_final = discard_is_final(key.as_ref(), found);
        let closure = if is_final { Closure::Discarded } else { Closure::Withdrawn };
        let mut tombstone = request.close(closure);
        (tombstone.discarded_at, tombstone.closed_as) = (Some(document::time(stamp.now)), closed_as);
        Ok(Amend::Write(tombstone.updated_record(stored, stamp)?, ()))
    });
    let record = RequestRecord::of(found.at.clone(), discarded.await?.latest)?;
    let Some(record) = record.filter(|record| !record.is_done() && !record.is_open()) else {
        return Ok(Discarded::Unknown);
    };
    if record.is_redriven() {
        return Ok(Discarded::Redriven(record.request));
    }
    record.finish_erasing().await?;
    if let Some(key) = found.work_key().filter(|_| found.meta.wait.is_some()) {
        Entry { store: store.clone(), key }.release_parked(&found.waiter()).await?;
    }
    if record.is_in(Space::Letters) {
        Marker::of_letter(id).delete(store).await?;
    }
    if let Some(marker) = found
        .named_key()
        .map(|key| Marker::of_key(&key))
        .filter(|marker| marker.id != *id && !found.is_skipped)
    {
        marker.delete_unless_kept(store).await?;
    }
    Ok(Discarded::Discarded(record.request))
}

/// Replaces the request with a tombstone. A late copy finds the tombstone by event id, and is acked without a run even if it
/// now maps to a different key. Returns false, and writes nothing, if a different event has taken the request's id.
pub(super) async fn erase_event(found: &RequestRecord) -> Result<bool, StoreError> {
    let is_cancelled =
        found.is_open() && found.read_work_key().await?.is_none_or(|key| key.record.is_cancelled());
    let erased = found.at.amend(First::Unread, |current, stamp| {
        // The caller has already made the key done, so a concurrent delivery or listing may have deleted the request. In
        // that case, build the tombstone from `found`.
        let live = StoredRequest::find(current).ok().flatten();
        let (stored, request) = live.unwrap_or_else(|| (&found.stored, found.request.clone()));
        if !found.is_still(&request) {
            return Ok(Amend::Leave(false));
        }
        let mut tombstone = request.close(if found.is_done() { Closure::Done } else { Closure::Discarded });
        tombstone.closed_as = tombstone.closed_as.or(is_cancelled.then_some(ClosedAs::Cancelled));
        tombstone.erase_head(&found.request);
        tombstone.discarded_at = Some(document::time(stamp.now));
        Ok(Amend::Write(tombstone.updated_record(stored, stamp)?, true))
    });
    let erased = erased.await?;
    if let Some(tombstone) = RequestRecord::of(found.at.clone(), erased.latest)? {
        tombstone.finish_erasing().await?;
    }
    if found.is_in(Space::Letters) {
        Marker::of_letter(&found.id).delete(&found.at.store).await?;
    }
    Ok(erased.value)
}
