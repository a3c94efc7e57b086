//! Reads what a decision needs: the event's request under each id that it may have, and the records of its keys.

use futures_util::future::try_join_all;

use super::decide::{Arrival, Candidate, Keys, Request, Snapshot};
use super::identity;
use super::keeper::Keeper;
use crate::document::read_key;
use crate::inbox::close::read_work_key;
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{RequestRecord, Space, id_of_key};
use crate::inbox::storage::request::StoredRequest;
use crate::layer::read::key::Event;
use pushonce_core::__private::{DEAD_LETTER_TTL, KeyHistory};
use pushonce_core::key::Key;
use pushonce_core::lease::Status;
use pushonce_core::store::record::State;
use pushonce_core::store::{StoreError, Stored};

impl Snapshot {
    /// What is known without another call to the store.
    pub(super) fn of(keeper: &Keeper, event: &Event) -> Self {
        let keys = if event.job.is_some() { Keys::Bound(None) } else { Keys::None };
        Self { request: own_request(keeper), keys, has_rejected_value: false, is_contended: false }
    }
}

pub(super) fn own_request(keeper: &Keeper) -> Request {
    match keeper.record.as_deref() {
        None => Request::None,
        Some(own) if own.is_open() => Request::Open(Box::new(own.request.clone())),
        Some(_) => Request::Discarded,
    }
}

/// Whether today's rule derives the key that the request names, if there is one.
pub(super) fn has_stored_key(keeper: &Keeper, event: &Event) -> bool {
    keeper.record.as_ref().is_none_or(|own| own.work_key().as_ref() == event.key())
}

/// Loads what a sender's stored delivery needs before its claim.
pub(super) async fn sent(
    keeper: &mut Keeper,
    event: &Event,
    is_rejected: bool,
    is_deferred: bool,
) -> Result<Snapshot, StoreError> {
    let mut found = Snapshot::of(keeper, event);
    match keeper.open_record() {
        Some(own) if is_rejected || (is_deferred && own.is_pending()) => {
            // Under its id alone, a deferred event is spared this read. Its wake checks in any case.
            let may_collide = is_rejected || identity::may_share_id(&keeper.config, event);
            if may_collide && is_discarded_copy(keeper, event).await? {
                found.request = Request::Discarded;
            }
        }
        Some(own) if !has_stored_key(keeper, event) => found.keys = both_keys(keeper, event, own).await?,
        _ if event.job.is_none() => found.request = find_earlier(keeper, event, None).await?,
        _ => {}
    }
    Ok(found)
}

/// Loads the request and the keys of a replay or a wake.
pub(super) async fn restored(keeper: &Keeper, event: &Event) -> Result<Snapshot, StoreError> {
    let mut found = Snapshot::of(keeper, event);
    match keeper.open_record() {
        None if keeper.record.is_none() => found.request = Request::Done,
        None => {}
        Some(own) => match own.busy_for().filter(|_| own.key.is_none()) {
            Some(left) => found.request = Request::Busy(left),
            None if is_discarded_copy(keeper, event).await? => found.request = Request::Discarded,
            None => found.keys = both_keys(keeper, event, own).await?,
        },
    }
    Ok(found)
}

/// Reads the key that the request names and the one of today's rule.
async fn both_keys(keeper: &Keeper, event: &Event, request: &StoredRequest) -> Result<Keys, StoreError> {
    let store = &keeper.config.store;
    let stored = request.work_key().map(|key| key.in_logs(keeper.config.key_in_logs));
    let todays = event.key().filter(|key| Some(*key) != stored.as_ref()).cloned();
    let read = async |key: Option<Key>| match key {
        Some(key) => {
            Ok::<_, StoreError>(Some(Candidate { record: read_key(store, &key).await?, key, steps: 0 }))
        }
        None => Ok(None),
    };
    let (mut stored, mut todays) = tokio::try_join!(read(stored), read(todays))?;
    if stored.is_some() && todays.as_ref().is_some_and(Candidate::has_steps) {
        for candidate in stored.iter_mut().chain(&mut todays) {
            let Some(key) = &candidate.record else { continue };
            candidate.steps = store.steps(&candidate.key, &key.record).await?.len();
        }
    }
    Ok(Keys::Unbound { stored, todays })
}

/// Adds what matters for a sender's delivery whose claim has found this record.
pub(super) async fn history(
    keeper: &mut Keeper,
    event: &Event,
    arrival: &Arrival,
    key: &Stored,
    found: &mut Snapshot,
) -> Result<(), StoreError> {
    let is_stored = keeper.record.is_some();
    let may_have_earlier = match Status::of(key) {
        Status::Done { .. } if key.record.is_rejected() && !arrival.is_nacked_by(&key.record) => {
            found.has_rejected_value = !arrival.repeats_rejected(&key.record, false)
                && has_rejected_value(keeper, event, key).await?;
            // Two copies arrive at once. The first creates the request and the second changes it, so the first can't
            // delete it any more. The second must therefore look for the dead letter.
            (is_stored && !keeper.is_new) || !arrival.repeats_rejected(&key.record, found.has_rejected_value)
        }
        Status::Done { .. } => {
            is_stored && identity::may_have_bytewise_id(keeper.arrived(event), &keeper.id(event))
        }
        Status::Started { .. } => is_stored,
        status => status.is_free(),
    };
    if may_have_earlier {
        found.request = find_earlier(keeper, event, Some(key)).await?;
    }
    Ok(())
}

async fn has_rejected_value(keeper: &Keeper, event: &Event, key: &Stored) -> Result<bool, StoreError> {
    let (history, arrived) = (KeyHistory::of(&key.record), keeper.arrived(event));
    let ids = if arrived.by_value.is_some() { history.clone().into_requests() } else { Vec::new() };
    let named = try_join_all(ids.iter().map(|id| Space::Requests.read(&keeper.config.store, id))).await?;
    Ok(named
        .iter()
        .flatten()
        .any(|found| history.is_claimed_by(found.name().as_deref()) && found.has_same_value(arrived)))
}

/// Whether the key's work is unfinished, within its ttl, and names its stored requests.
pub(super) fn named_requests(key: &Stored) -> Option<Vec<String>> {
    let is_current = key.record.state != State::Done && !key.is_past_ttl();
    Some(KeyHistory::of(&key.record).into_requests()).filter(|named| is_current && !named.is_empty())
}

/// Looks under the event's other ids, and continues with the request that it finds there.
pub(super) async fn find_earlier(
    keeper: &mut Keeper,
    event: &Event,
    key: Option<&Stored>,
) -> Result<Request, StoreError> {
    // If another copy has created the request and no run has begun, that copy may not have looked yet.
    let is_unchecked = |own: &RequestRecord| keeper.is_new || !(own.has_run() || keeper.is_restored);
    if keeper.record.as_deref().is_some_and(|own| !is_unchecked(own)) {
        return Ok(own_request(keeper));
    }
    let (arrived, named) = (keeper.arrived(event), key.and_then(named_requests));
    // A key that names its requests spares most events the ids of earlier releases.
    let is_named = |id: &String| named.as_ref().is_none_or(|named| named.contains(id));
    let may_be_bytewise = identity::may_have_bytewise_id(arrived, &keeper.id(event));
    let older = keeper.bytewise_ids(event).into_iter().filter(|id| may_be_bytewise || is_named(id));
    let ids = identity::ids(arrived).into_iter().chain(older).map(|id| (Space::Requests, id));
    let letter = event.key().map(id_of_key).filter(is_named).map(|id| (Space::Letters, id));
    let others = read_same_event(keeper, arrived, ids.chain(letter).collect()).await?;

    let earlier = others.iter().find(|found| found.is_open() || found.is_discarded());
    let earlier = match earlier {
        Some(found) if found.is_open() || keeper.discard_stands(found, event).await? => found.clone(),
        // A route that keeps requests has learned this when it stored the copy.
        _ if keeper.record.is_none() && key.is_some_and(|key| Status::of(key).is_free()) => {
            return Ok(if is_done_elsewhere(&others).await? { Request::Done } else { Request::None });
        }
        _ => return Ok(own_request(keeper)),
    };
    let mut is_open = earlier.is_open();
    if is_open && earlier.is_in(Space::Letters) {
        Marker::of_letter(&earlier.id).write(&keeper.config.store, DEAD_LETTER_TTL).await?;
    }
    keeper.is_new = false;
    if let Some(own) = keeper.record.replace(Box::new(earlier)) {
        is_open = is_open && keeper.store_arrival(event, None, None).await?;
        own.delete().await?;
    }
    Ok(if is_open { own_request(keeper) } else { Request::Discarded })
}

/// Whether the event has succeeded under another key than today's, within that key's ttl.
async fn is_done_elsewhere(others: &[RequestRecord]) -> Result<bool, StoreError> {
    let Some(tombstone) = others.iter().find(|found| found.is_done() && found.needs_redirect()) else {
        return Ok(false);
    };
    Ok(read_work_key(tombstone).await?.is_some_and(|key| key.has_succeeded() && !key.is_past_ttl()))
}

/// Whether the request is a late copy of an event that was discarded under another id. It is then deleted.
async fn is_discarded_copy(keeper: &Keeper, event: &Event) -> Result<bool, StoreError> {
    let Some(own) = keeper.open_record().filter(|own| !own.has_run()) else { return Ok(false) };
    let ids = identity::ids(own).into_iter().chain(keeper.bytewise_ids(event));
    for found in read_same_event(keeper, own, ids.map(|id| (Space::Requests, id)).collect()).await? {
        if keeper.discard_stands(&found, event).await? {
            return own.delete().await.map(|_| true);
        }
    }
    Ok(false)
}

/// Leaves out the request that the keeper has.
async fn read_same_event(
    keeper: &Keeper,
    request: &StoredRequest,
    mut places: Vec<(Space, String)>,
) -> Result<Vec<RequestRecord>, StoreError> {
    places.retain(|(_, id)| keeper.record.as_ref().is_none_or(|own| own.id != *id));
    let found = try_join_all(places.iter().map(|(space, id)| space.read(&keeper.config.store, id))).await?;
    Ok(found
        .into_iter()
        .flatten()
        .filter(|found| identity::is_same(found, request, keeper.config.settings.ttl))
        .collect())
}
