//! Finds a request that an earlier delivery of the same event stored under a different id (see `identity.rs`).

use futures_util::future::try_join_all;

use super::{RequestWriter, identity};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::records::{self, RequestRecord, id_of_key};
use crate::inbox::storage::request::StoredRequest;
use crate::layer::read::key::Event;
use pushonce_core::__private::{DEAD_LETTER_TTL, KeyHistory};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Status;
use pushonce_core::store::record::State;
use pushonce_core::store::{StoreError, Stored};

pub(in crate::layer) enum Earlier {
    /// The event is neither discarded nor done. If it has a stored request, the `RequestWriter` now holds that request.
    Current,
    Discarded,
    /// The event has succeeded under the key of an earlier rule.
    Done,
}

impl RequestWriter {
    /// Checks whether an earlier delivery stored this event under a different id. If so, the writer continues with the
    /// earlier request, and deletes the one that this delivery stored. `key` is the key's record, if the caller has read it.
    pub(in crate::layer) async fn find_earlier(
        &mut self,
        event: &Event,
        key: Option<&Stored>,
    ) -> Result<Earlier, StoreError> {
        // The delivery that created the request has already searched. So skip the search for a replay, a wake, or an event
        // that has run before.
        if self.record().is_some_and(|own| !self.is_new && (own.has_run() || self.is_restored)) {
            return Ok(Earlier::Current);
        }
        let (arrived, named) = (self.arrived(event), key.and_then(named_requests));
        // A request may be stored under one of its former ids. To save reads, skip those that the key's record doesn't list.
        let is_named = |id: &String| named.as_ref().is_none_or(|named| named.contains(id));
        let may_be_bytewise = identity::may_have_bytewise_id(arrived, &self.id(event));
        let older = self.bytewise_ids(event).into_iter().filter(|id| may_be_bytewise || is_named(id));
        let ids = identity::ids(arrived).into_iter().chain(older).map(|id| (Space::Requests, id));
        let letter = event.key().map(id_of_key).filter(is_named).map(|id| (Space::Letters, id));
        let correction = key.and_then(|key| self.id_as_correction(event, key));
        let places = ids.chain(letter).chain(correction.clone().map(|id| (Space::Requests, id)));
        let mut others = self.read_same_event(arrived, places.collect()).await?;
        // A skipped event stays apart from its copies, unless a replay has run it under the key.
        others.retain(|found| {
            Some(&found.id) != correction.as_ref() || (found.has_run() && found.binding() == Binding::Named)
        });

        let earlier = match others.iter().find(|found| found.is_open() || found.is_discarded()) {
            Some(found) if found.is_open() || self.discard_stands(found, event).await? => found.clone(),
            _ if key.is_some_and(|key| {
                Status::of(key).is_free() || self.identity.conflict_with(key).is_some()
            }) && is_done_elsewhere(&others).await? =>
            {
                if let Some(own) = self.record.take() {
                    own.delete().await?;
                }
                return Ok(Earlier::Done);
            }
            _ => return Ok(Earlier::Current),
        };
        let mut is_open = earlier.is_open();
        if is_open && earlier.is_in(Space::Letters) {
            Marker::of_letter(&earlier.id).write(&self.config.store, DEAD_LETTER_TTL).await?;
        }
        self.is_new = false;
        if let Some(own) = self.record.replace(Box::new(earlier)) {
            is_open = is_open && self.store_arrival(event, None, None).await?;
            own.delete().await?;
        }
        Ok(if is_open { Earlier::Current } else { Earlier::Discarded })
    }

    /// Returns true if the event was discarded under a different id. If so, deletes the request that this copy stored.
    pub(in crate::layer) async fn delete_if_discarded_copy(&self, event: &Event) -> Result<bool, StoreError> {
        let Some(own) = self.open_record().filter(|own| !own.has_run()) else { return Ok(false) };
        let may_be_bytewise =
            self.is_restored || identity::may_have_bytewise_id(self.arrived(event), &own.id);
        let older = self.bytewise_ids(event).into_iter().filter(|_| may_be_bytewise);
        let ids = identity::ids(own).into_iter().chain(older);
        for found in self.read_same_event(own, ids.map(|id| (Space::Requests, id)).collect()).await? {
            if self.discard_stands(&found, event).await? {
                return own.delete().await.map(|_| true);
            }
        }
        Ok(false)
    }

    fn bytewise_ids(&self, event: &Event) -> Vec<String> {
        identity::bytewise_ids(&event.delivery, &self.head, self.arrived(event))
    }

    /// Returns the requests at `places` that belong to the same event as `request`. Skips the one that the writer holds.
    async fn read_same_event(
        &self,
        request: &StoredRequest,
        mut places: Vec<(Space, String)>,
    ) -> Result<Vec<RequestRecord>, StoreError> {
        places.retain(|(_, id)| self.record().is_none_or(|own| own.id != *id));
        let found =
            try_join_all(places.iter().map(|(space, id)| records::read(&self.config.store, *space, id)))
                .await?;
        let ttl = self.config.settings.ttl;
        Ok(found.into_iter().flatten().filter(|found| identity::is_same(found, request, ttl)).collect())
    }
}

/// The ids of the stored requests that a key lists. `None` if there are none, or the key is done or past its TTL.
pub(in crate::layer) fn named_requests(key: &Stored) -> Option<Vec<String>> {
    let is_current = key.record.state != State::Done && !key.is_past_ttl();
    Some(KeyHistory::of(&key.record).into_requests()).filter(|named| is_current && !named.is_empty())
}

/// Whether the event has succeeded under the key of an earlier rule, within that key's TTL.
async fn is_done_elsewhere(others: &[RequestRecord]) -> Result<bool, StoreError> {
    let Some(tombstone) = others.iter().find(|found| found.is_done() && found.needs_redirect()) else {
        return Ok(false);
    };
    Ok(tombstone.read_work_key().await?.is_some_and(|key| key.has_succeeded() && !key.is_past_ttl()))
}
