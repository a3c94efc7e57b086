//! Removes an event's payload when the event is done or an operator discards it.

use super::half_done;
use super::state::{EventState, assess, needs_operator};
use super::status::is_reset_since;
use super::storage::letter::{DeadLetterEntry, DeadLetterState};
use super::storage::marker::Marker;
use super::storage::records::{self, RequestRecord, Space};
use super::storage::request::{ClosedAs, Closure, StoredRequest};
use crate::document::{self, Document as _, read_key};
use pushonce_core::__private::Mailbox;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{Store, StoreError, Stored, Version};

/// The result of discarding a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a redriven dead letter is not discarded"]
pub enum Discarded {
    /// The dead letter was discarded, by this call or an earlier one. It can't be redriven any more.
    Discarded(DeadLetterEntry),
    /// The dead letter had already been redriven. Nothing changed.
    Redriven(DeadLetterEntry),
    /// The store has no such dead letter.
    Unknown,
}

pub(crate) async fn read_work_key(record: &RequestRecord) -> Result<Option<Stored>, StoreError> {
    match record.work_key() {
        Some(key) => read_key(&record.at.store, &key).await,
        None => Ok(None),
    }
}

/// Returns whether the event is done, and if so deletes its request. The request stays if a copy arrives meanwhile.
pub(crate) async fn sweep(record: &RequestRecord) -> Result<bool, StoreError> {
    if record.state == DeadLetterState::Discarded {
        return record.finish_erasing().await.map(|()| record.is_done());
    }
    if !record.is_deleted_when_done()
        || assess(read_work_key(record).await?.as_ref(), Some(record)).state != EventState::Done
    {
        return Ok(false);
    }
    delete_leftover(record).await.map(|_| true)
}

/// Deletes a request whose key has succeeded. The key's signals go first: without the request, a retry couldn't find them.
pub(crate) async fn delete_leftover(record: &RequestRecord) -> Result<bool, StoreError> {
    if !record.replace_older_if_cancelled().await? {
        return Ok(false);
    }
    if let Some(key) = record.work_key() {
        Mailbox::of(&record.at.store, &key)?.sweep().await?;
    }
    delete_done(record).await
}

/// Deletes a done request and any marker. Returns false, and deletes nothing, if the record has changed since it was read.
pub(crate) async fn delete_done(record: &RequestRecord) -> Result<bool, StoreError> {
    let is_deleted = record.delete().await?;
    if is_deleted && record.is_in(Space::Letters) {
        Marker::of_letter(&record.id).delete(&record.at.store).await?;
    }
    Ok(is_deleted)
}

pub(crate) async fn discard(store: Store, id: String) -> Result<Discarded, StoreError> {
    let Some(found) = records::find(&store, &id).await? else { return Ok(Discarded::Unknown) };
    discard_as(&found, None, None).await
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

/// Closes a waiting event that a newer one has replaced, whose own timer would do that only at its old time.
pub(super) async fn close_replaced(found: &RequestRecord) -> Result<(), StoreError> {
    if found.version.as_ref().is_some_and(|version| version.has_task) {
        return Ok(());
    }
    report_half_done(found, read_work_key(found).await?.as_ref()).await?;
    // The signals go first, because no listing looks for them once the request is closed.
    if let Some(key) = found.work_key().filter(|_| found.signal.is_some()) {
        Mailbox::of(&found.at.store, &key)?.erase().await?;
    }
    discard_as(found, Some(ClosedAs::Stale), Some(&found.stored.version)).await.map(drop)
}

pub(crate) async fn report_half_done(
    replaced: &RequestRecord,
    stored: Option<&Stored>,
) -> Result<(), StoreError> {
    let Some((key, stored)) = replaced.work_key().zip(stored) else { return Ok(()) };
    half_done::report(&replaced.at.store, &key, &stored.record, Some(replaced)).await
}

/// Whether a late copy is acked without a run after the event's discard, until a reset of its key. If the sender was still
/// retrying the event, its next retry must run despite the discard.
pub(super) fn discard_is_final(key: Option<&Stored>, request: &RequestRecord) -> bool {
    // No route looks for the dead letter of a topic.
    if !request.is_in(Space::Requests) {
        return false;
    }
    if !request.is_open() {
        return request.is_discarded() && !is_reset_since(key, request);
    }
    let is_acked = request.meta.wait.is_some()
        || matches!(
            assess(key, Some(request)).state,
            EventState::DeadLettered | EventState::Lost | EventState::Incomplete
        );
    is_acked || key.is_some_and(|key| needs_operator(key, request, request.now_us()))
}

async fn discard_as(
    found: &RequestRecord,
    closed_as: Option<ClosedAs>,
    only_at: Option<&Version>,
) -> Result<Discarded, StoreError> {
    let (store, id) = (&found.at.store, &found.id);
    let key = read_work_key(found).await?;
    // A run that crashed after its success has left its signals, which no listing looks for once the request is closed.
    if let Some(done) = found.work_key().filter(|_| key.as_ref().is_some_and(Stored::has_succeeded)) {
        Mailbox::of(store, &done)?.sweep().await?;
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
    if record.state == DeadLetterState::Redriven {
        return Ok(Discarded::Redriven(record.request.letter));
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
    Ok(Discarded::Discarded(record.request.letter))
}

/// Replaces the request with a tombstone. A late copy finds the tombstone by event id, and is acked without a run even if it
/// now maps to a different key. Returns false, and writes nothing, if a different event has taken the request's id.
pub(super) async fn erase_event(found: &RequestRecord) -> Result<bool, StoreError> {
    let is_cancelled =
        found.is_open() && read_work_key(found).await?.is_none_or(|key| key.record.is_cancelled());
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
