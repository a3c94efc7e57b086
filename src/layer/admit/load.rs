//! Reads what `decide` needs from the store: the event's stored request, and the records of its keys.

use futures_util::future::try_join_all;

use super::decide::{Arrival, Candidate, Keys, Request, Snapshot};
use crate::document::read_key;
use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::records;
use crate::inbox::storage::request::StoredRequest;
use crate::inbox::storage::wait::WaitReason;
use crate::layer::read::key::Event;
use crate::layer::request::lookup::Earlier;
use crate::layer::request::{RequestWriter, identity};
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Status;
use pushonce_core::store::{StoreError, Stored};

impl Snapshot {
    /// Builds a snapshot from what the delivery already knows, without reading the store.
    pub(super) fn of(writer: &RequestWriter, event: &Event) -> Self {
        let keys = if event.job.is_some() { Keys::Bound(None) } else { Keys::None };
        Self { request: own_request(writer), keys, has_rejected_value: false, is_contended: false }
    }
}

pub(super) fn own_request(writer: &RequestWriter) -> Request {
    match writer.record() {
        None => Request::None,
        Some(own) if own.is_open() => Request::Open(Box::new(own.request.clone())),
        Some(_) => Request::Discarded,
    }
}

/// Whether the current rule derives the key that the stored request names. True if there is no stored request.
pub(super) fn has_stored_key(writer: &RequestWriter, event: &Event) -> bool {
    writer.record().is_none_or(|own| own.work_key().as_ref() == event.key())
}

/// Loads what `decide` needs for a sender's delivery whose request has just been stored.
pub(super) async fn sent(
    writer: &mut RequestWriter,
    event: &Event,
    is_rejected: bool,
    is_deferred: bool,
) -> Result<Snapshot, StoreError> {
    let mut found = Snapshot::of(writer, event);
    match writer.open_record() {
        Some(own) if is_rejected || (is_deferred && own.is_pending()) => {
            // If two events have the same id, the later one is stored under a second id. Look there too for a discard. A
            // deferred event with a unique id can skip that read.
            let may_collide = is_rejected || identity::may_share_id(writer.config(), event);
            if may_collide && writer.delete_if_discarded_copy(event).await? {
                found.request = Request::Discarded;
            }
        }
        Some(own) if !has_stored_key(writer, event) => found.keys = both_keys(writer, event, own).await?,
        _ if event.job.is_none() => found.request = find_earlier(writer, event, None).await?,
        _ => {}
    }
    Ok(found)
}

pub(super) async fn restored(writer: &RequestWriter, event: &Event) -> Result<Snapshot, StoreError> {
    let mut found = Snapshot::of(writer, event);
    match writer.open_record() {
        None if writer.record().is_none() => found.request = Request::Done,
        None => {}
        Some(own) => match own.busy_for().filter(|_| own.key.is_none()) {
            Some(left) => found.request = Request::Busy(left),
            None => {
                found.keys = both_keys(writer, event, own).await?;
                // A deferred event has looked for a discard on arrival. Only a key with a history calls for another look.
                let is_checked = writer.is_wake()
                    && own.meta.wait.as_ref().is_some_and(|wait| wait.reason == WaitReason::Deferred)
                    && matches!(
                        &found.keys,
                        Keys::Unbound { stored: Some(Candidate { record: None, .. }), current: None }
                    );
                if !is_checked && writer.delete_if_discarded_copy(event).await? {
                    found = Snapshot { request: Request::Discarded, ..Snapshot::of(writer, event) };
                }
            }
        },
    }
    Ok(found)
}

/// Reads the records of two keys: the one that the stored request names, and the one that the current rule derives.
async fn both_keys(
    writer: &RequestWriter,
    event: &Event,
    request: &StoredRequest,
) -> Result<Keys, StoreError> {
    let store = &writer.config().store;
    let stored = request.work_key().map(|key| key.in_logs(writer.config().key_in_logs));
    let current = event.key().filter(|key| Some(*key) != stored.as_ref()).cloned();
    let read = async |key: Option<Key>| match key {
        Some(key) => {
            Ok::<_, StoreError>(Some(Candidate { record: read_key(store, &key).await?, key, steps: 0 }))
        }
        None => Ok(None),
    };
    let (mut stored, mut current) = tokio::try_join!(read(stored), read(current))?;
    // A late copy of a restarted event inherits the restart's key. A deferred copy hasn't read its usual key on arrival,
    // so its wake must look for a cancel there.
    let is_deferred = request.meta.wait.as_ref().is_some_and(|wait| wait.reason == WaitReason::Deferred);
    if current.is_none() && writer.is_wake() && is_deferred && request.binding() == Binding::Restart {
        let is_cancelled =
            |key: &Stored| key.record.is_cancelled() && rerun(Some(key), request) == Rerun::Done;
        current =
            read(request.named_key()).await?.filter(|usual| usual.record.as_ref().is_some_and(is_cancelled));
    }
    if stored.is_some() && current.as_ref().is_some_and(Candidate::has_steps) {
        for candidate in stored.iter_mut().chain(&mut current) {
            let Some(key) = &candidate.record else { continue };
            candidate.steps = store.steps(&candidate.key, &key.record).await?.len();
        }
    }
    Ok(Keys::Unbound { stored, current })
}

/// Looks for a request stored by an earlier delivery of the event, and adds it to `found`. `key` is the key's record.
pub(super) async fn history(
    writer: &mut RequestWriter,
    event: &Event,
    arrival: &Arrival,
    key: &Stored,
    found: &mut Snapshot,
) -> Result<(), StoreError> {
    let is_stored = writer.record().is_some();
    let may_have_earlier = match Status::of(key) {
        Status::Done { .. } if key.record.is_rejected() && !arrival.is_nacked_by(&key.record) => {
            found.has_rejected_value = !arrival.repeats_rejected(&key.record, false)
                && has_rejected_value(writer, event, key).await?;
            // A copy of a dead letter normally deletes the request that it has just stored. If copy B updates copy A's
            // request first, A's deletion fails. So B, which didn't create the request, finds the dead letter and deletes
            // the request.
            (is_stored && !writer.is_new())
                || !arrival.repeats_rejected(&key.record, found.has_rejected_value)
        }
        // A duplicate of a done key is acked and its request is deleted, so earlier requests don't matter. An event that is
        // nacked for its payload keeps its request. Look for its tombstone first, or a discarded event would be listed again.
        Status::Done { .. } => {
            is_stored
                && (arrival.is_nacked_by(&key.record)
                    || identity::may_have_bytewise_id(writer.arrived(event), &writer.id(event)))
        }
        Status::Started { .. } => is_stored,
        status => status.is_free(),
    };
    if may_have_earlier {
        found.request = find_earlier(writer, event, Some(key)).await?;
    }
    Ok(())
}

async fn has_rejected_value(writer: &RequestWriter, event: &Event, key: &Stored) -> Result<bool, StoreError> {
    let (history, arrived) = (KeyHistory::of(&key.record), writer.arrived(event));
    let ids = if arrived.by_value.is_some() { history.clone().into_requests() } else { Vec::new() };
    let named =
        try_join_all(ids.iter().map(|id| records::read(&writer.config().store, Space::Requests, id))).await?;
    Ok(named
        .iter()
        .flatten()
        .any(|found| history.is_claimed_by(found.name().as_deref()) && found.has_same_value(arrived)))
}

async fn find_earlier(
    writer: &mut RequestWriter,
    event: &Event,
    key: Option<&Stored>,
) -> Result<Request, StoreError> {
    Ok(match writer.find_earlier(event, key).await? {
        Earlier::Current => own_request(writer),
        Earlier::Discarded => Request::Discarded,
        Earlier::Done => Request::Done,
    })
}
