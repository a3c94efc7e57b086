//! `Keeper`: stores the request of one delivery, and keeps it up to date.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::copy::{self, Head};
use super::schedule::Prepared;
use crate::document::time;
use crate::inbox::close::read_work_key;
use crate::inbox::storage::event::StoredEvent;
use crate::inbox::storage::last_attempt::LastAttempt;
use crate::inbox::storage::letter::{DeadLetterState, Source};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::payload::MAX_FIELD_BYTES;
use crate::inbox::storage::records::{EventRecord, Space, id_of_key, read_key};
use crate::inbox::storage::upsert::{Merge, renew, upsert};
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::timer::wake::Token;
use pushonce_core::__private::{DEAD_LETTER_TTL, EventTag, KeyHistory, UrlTag};
use pushonce_core::key::Key;
use pushonce_core::store::StoreError;
use pushonce_core::time::micros;

type Change<'a> = &'a (dyn Fn(&mut StoredEvent) + Send + Sync);

pub(in crate::layer) struct Keeper {
    pub(super) config: Arc<Config>,
    head: Head,
    /// In microseconds since the Unix epoch. Zero until something needs it.
    arrival: u64,
    copy: OnceLock<Box<StoredEvent>>,
    /// The event's record, once this delivery has found or written it.
    pub(super) record: Option<Box<EventRecord>>,
    /// Whether this delivery has created that record.
    pub(super) is_new: bool,
    /// Whether a replay or a timer has started this delivery.
    pub(super) is_restored: bool,
    pub(super) wake: Option<Box<Token>>,
    /// The route's new path, which a replay leaves to the event's timers.
    pub(super) moved_to: Option<Box<str>>,
    /// The other requests that the key's record names.
    pub(super) siblings: Vec<String>,
    /// The digest that the event's key has for the same payload, perhaps in another formatting.
    pub(super) equal_digest: Option<[u8; 32]>,
}

impl Keeper {
    pub(in crate::layer) fn new(
        config: &Arc<Config>,
        event: &Event,
        head: &http::request::Parts,
        has_parameters: bool,
    ) -> Self {
        Self {
            head: Head::of(config, &event.delivery, head, has_parameters),
            arrival: if config.allows_replay { micros(config.store.clock().wall()) } else { 0 },
            config: config.clone(),
            copy: OnceLock::new(),
            record: None,
            is_new: false,
            is_restored: event.delivery.is_restored(),
            wake: None,
            moved_to: None,
            siblings: Vec::new(),
            equal_digest: None,
        }
    }

    pub(super) fn arrival(&self) -> u64 {
        if self.arrival == 0 { micros(self.config.store.clock().wall()) } else { self.arrival }
    }

    pub(super) fn copy(&self, event: &Event) -> &StoredEvent {
        self.copy.get_or_init(|| Box::new(copy::build(&self.config, event, &self.head, self.arrival())))
    }

    /// What its key's record calls the event. A replay stands for the stored request, wherever it is sent.
    pub(super) fn tag(&self, event: &Event) -> EventTag {
        let url = match self.record.as_ref().filter(|_| self.is_restored) {
            Some(record) => record.event.progress.url.clone(),
            None if self.head.has_url_tag() => self.copy(event).progress.url.clone(),
            None => UrlTag::default(),
        };
        copy::tag(&event.delivery, url)
    }

    /// The id that the event has, or most likely gets.
    pub(in crate::layer) fn id(&self, event: &Event) -> String {
        self.record.as_ref().map_or_else(|| self.copy(event).id.clone(), |record| record.event.id.clone())
    }

    pub(super) fn open_record(&self) -> Option<&EventRecord> {
        self.record.as_deref().filter(|record| record.event.is_open())
    }

    pub(in crate::layer) fn is_wake(&self) -> bool {
        self.wake.is_some()
    }

    /// Why its last delivery failed.
    pub(in crate::layer) fn stored_error(&self) -> Option<String> {
        self.open_record()?.event.progress.error.clone()
    }

    /// Stores the request before its run, or with the error that rejects it. Returns false if it was discarded.
    pub(super) async fn store_arrival(
        &mut self,
        event: &Event,
        error: Option<String>,
    ) -> Result<bool, StoreError> {
        self.store_arrival_with(event, error, None).await
    }

    /// The same for an event that may be deferred.
    pub(super) async fn store_arrival_with(
        &mut self,
        event: &Event,
        error: Option<String>,
        deferral: Option<&Prepared>,
    ) -> Result<bool, StoreError> {
        let (arrival, lease) = (self.arrival(), as_millis(self.config.settings.lease));
        let arrive = |stored: &mut StoredEvent| {
            stored.progress.retries += u32::from(stored.arrivals()[1] < arrival);
            stored.progress.last_arrival_us = Some(stored.arrivals()[1].max(arrival));
            stored.progress.busy_until_age_ms = error.is_none().then_some(lease);
            stored.progress.error = error.clone().or(stored.progress.error.take());
            deferral.filter(|_| !stored.is_given_up()).inspect(|deferral| deferral.apply(stored));
        };
        self.write(
            event,
            &arrive,
            |found| if found.is_final_tombstone() { Merge::Leave } else { Merge::Replace },
        )
        .await?;
        let Some(tombstone) = self.record.as_ref().filter(|record| !record.event.is_open()) else {
            if let Some(own) = &self.record {
                // Without it, the message is only listed twice.
                let _ = LastAttempt::write(&self.config.store, self.copy(event), &own.event).await;
            }
            return Ok(true);
        };
        if self.is_binding(&tombstone.event, event).await? {
            return Ok(false);
        }
        self.write(event, &arrive, |_| Merge::Replace).await.map(|()| true)
    }

    /// Whether the discard still stands for this delivery.
    async fn is_binding(&self, tombstone: &StoredEvent, event: &Event) -> Result<bool, StoreError> {
        if !tombstone.is_final_tombstone() {
            return Ok(false);
        }
        // After the ttl, a reused id or a repeated payload without one is new work.
        let fingerprint = &tombstone.progress.fingerprint;
        let is_certain = tombstone.source_message_id.is_some()
            && (fingerprint.is_none() || *fingerprint == self.copy(event).progress.fingerprint);
        let age = (time(self.arrival()) - tombstone.received_at).to_std().unwrap_or_default();
        if !is_certain && age >= self.config.settings.ttl {
            return Ok(false);
        }
        let Some(key) = tombstone.named_key().or_else(|| event.key().cloned()) else { return Ok(true) };
        let reset = read_key(&self.config.store, &key)
            .await?
            .and_then(|stored| KeyHistory::of(&stored.record).last_reset());
        Ok(reset.is_none_or(|reset| Some(time(reset)) < tombstone.discarded_at))
    }

    /// Whether the request is a late copy of an event that was discarded under its second id. It is then deleted.
    pub(super) async fn is_discarded_copy(&self, event: &Event) -> Result<bool, StoreError> {
        let Some(own) = self.open_record().filter(|own| own.event.progress.is_unrun) else {
            return Ok(false);
        };
        match Space::Requests.read(&self.config.store, &copy::second_id(&own.event)).await? {
            Some(found) if self.is_binding(&found.event, event).await? => own.delete().await.map(|_| true),
            _ => Ok(false),
        }
    }

    /// Looks under the event's other ids, and continues with what it finds. Returns false if it was discarded.
    pub(super) async fn find_earlier(&mut self, event: &Event) -> Result<bool, StoreError> {
        // A concurrent copy may have created the record, and not have looked yet.
        let is_unchecked =
            |own: &EventRecord| self.is_new || (own.event.progress.is_unrun && !self.is_restored);
        if self.record.as_deref().is_some_and(|own| !is_unchecked(own)) {
            return Ok(true);
        }
        let (store, copy) = (self.config.store.clone(), self.copy(event));
        let mut places = vec![(Space::Requests, copy.id.clone()), (Space::Requests, copy::second_id(copy))];
        places.extend(event.key().map(|key| (Space::Letters, id_of_key(key))));
        places.retain(|(_, id)| self.record.as_ref().is_none_or(|own| own.event.id != *id));
        let found =
            futures_util::future::try_join_all(places.iter().map(|(space, id)| space.read(&store, id)))
                .await?;
        let is_earlier = |found: &EventRecord| {
            copy::is_same(&found.event, copy, self.config.settings.ttl)
                && (found.event.is_open() || found.event.is_final_tombstone())
        };
        let Some(found) = found.into_iter().flatten().find(is_earlier) else { return Ok(true) };
        let is_open = found.event.is_open();
        if !is_open && !self.is_binding(&found.event, event).await? {
            return Ok(true);
        }
        if is_open && found.is_in(Space::Letters) {
            Marker::of_letter(&found.event.id).write(&store, DEAD_LETTER_TTL).await?;
        }
        self.is_new = false;
        let Some(own) = self.record.replace(Box::new(found)) else { return Ok(is_open) };
        let is_open = is_open && self.store_arrival(event, None).await?;
        own.delete().await.map(|_| is_open)
    }

    /// Whether the event has succeeded under another key than today's, within that key's ttl. A route that keeps
    /// requests learns this when it stores the copy.
    pub(super) async fn is_done_elsewhere(&self, event: &Event) -> Result<bool, StoreError> {
        let (store, copy) = (&self.config.store, self.copy(event));
        for id in [copy.id.clone(), copy::second_id(copy)] {
            let found = Space::Requests.read(store, &id).await?.filter(|EventRecord { event, .. }| {
                event.progress.is_done
                    && event.progress.needs_tombstone()
                    && copy::is_same(event, copy, self.config.settings.ttl)
            });
            if let Some(tombstone) = found {
                let key = read_work_key(&tombstone).await?;
                return Ok(key.is_some_and(|key| key.has_succeeded() && !key.is_past_ttl()));
            }
        }
        Ok(false)
    }

    /// Stores the request as a dead letter.
    pub(in crate::layer) async fn give_up(
        &mut self,
        event: &Event,
        source: Source,
        reason: &str,
    ) -> Result<(), StoreError> {
        let arrival = (!self.is_restored).then(|| self.arrival());
        self.write_after_run(event, &|stored| {
            // It has been acked as a success, so only a replay that names it may ever run it.
            let source = if stored.source == Source::Incomplete { stored.source } else { source };
            (stored.source, stored.reason) = (source, Some(reason.to_owned()));
            (stored.progress.is_unrun, stored.progress.busy_until_age_ms, stored.progress.error) =
                (false, None, None);
            note_run(stored, arrival);
        })
        .await
    }

    /// Stores the request of an event that is about to be acked, because another was rejected under its key.
    pub(super) async fn store_duplicate(&mut self, event: &Event) -> Result<(), StoreError> {
        self.write_after_run(event, &|stored| {
            stored.progress.busy_until_age_ms = None;
            if !stored.is_given_up() {
                stored.source = Source::Duplicate;
                stored.reason =
                    Some("acked without a run, because another event with its key was rejected".to_owned());
            }
        })
        .await
    }

    /// Never brings back what an operator has closed since this delivery arrived.
    pub(super) async fn write_after_run(
        &mut self,
        event: &Event,
        change: Change<'_>,
    ) -> Result<(), StoreError> {
        if self.is_restored {
            let Some(record) = &self.record else { return Ok(()) };
            if self.config.queue().is_some() {
                // It may have waited for longer than its retention.
                self.record = renew(record, change).await?.map(Box::new);
                return Ok(());
            }
            let updated = record.update(|stored, _| change(stored)).await?;
            self.record = updated.map(Box::new).or(self.record.take());
            return Ok(());
        }
        let (arrival, was_stored) = (time(self.arrival()), self.record.is_some());
        let is_dead_letter = {
            let mut probe = self.copy(event).clone();
            change(&mut probe);
            probe.is_given_up()
        };
        let was_final = self.record.as_ref().is_some_and(|record| record.event.is_final_tombstone());
        self.write(event, change, |mut found| {
            let closed_at = found.discarded_at.or(found.redriven.as_ref().map(|redriven| redriven.at));
            // The key is free only if the discard has been overridden, which `find_earlier` has checked.
            let is_overridden = !found.is_final_tombstone() || (event.key().is_some() && !was_final);
            if !was_stored && closed_at < Some(arrival) && is_overridden {
                Merge::Replace
            } else if is_dead_letter
                && found.state == DeadLetterState::Discarded
                && !found.is_final_tombstone()
            {
                found.progress.is_final = true;
                Merge::Update(found)
            } else {
                Merge::Leave
            }
        })
        .await
    }

    /// Changes the event if it is open, and creates it if it isn't stored. Otherwise `closed` decides.
    async fn write(
        &mut self,
        event: &Event,
        change: Change<'_>,
        closed: impl Fn(StoredEvent) -> Merge + Send + Sync,
    ) -> Result<(), StoreError> {
        let (store, copy) = (&self.config.store, self.copy(event));
        let ids = [copy.id.clone(), copy::second_id(copy)];
        let places = ids.iter().filter_map(|id| Space::Requests.entry(store, id));
        let places: Vec<_> = self.record.iter().map(|known| known.at.clone()).chain(places).collect();
        let (count, mut written) = (places.len(), None);
        for (index, at) in places.into_iter().enumerate() {
            let is_own = |found: &StoredEvent| {
                index + 1 == count || copy::is_same(found, copy, self.config.settings.ttl)
            };
            let mut fresh = copy.clone();
            at.key.text().clone_into(&mut fresh.id);
            change(&mut fresh);
            let upserted = upsert(at, fresh, |mut found| match is_own(&found) {
                true if found.is_open() => {
                    change(&mut found);
                    Merge::Update(found)
                }
                true => closed(found),
                false => Merge::Leave,
            });
            let upserted = upserted.await?;
            if is_own(&upserted.record.event) {
                written = Some(upserted);
                break;
            }
        }
        if let Some(written) = written {
            self.is_new = written.is_new;
            self.record = written.record.with_head().await?.map(Box::new);
        }
        Ok(())
    }

    /// Moves the event to another key, or to one of its own, before it runs there.
    pub(super) async fn rebind(&mut self, key: &Key, has_own_key: bool) -> Result<(), StoreError> {
        let rule = self.config.rule_tag();
        self.update_open(&|stored| {
            // A longer key may not fit the record. The next run derives it again.
            if key.text().len() <= MAX_FIELD_BYTES && stored.key.as_deref() != Some(key.text()) {
                (stored.key, stored.progress.key_tag) =
                    (Some(key.text().to_owned()), Some(copy::key_tag(key)));
                stored.progress.rule.clone_from(&rule);
            }
            (stored.progress.has_own_key, stored.progress.is_unrun) = (has_own_key, true);
            stored.progress.lacks_alias = false;
        })
        .await?;
        // Steps under a key that the event doesn't name would be repeated after the next change of the rule.
        let is_bound = self.open_record().is_some_and(|EventRecord { event, .. }| {
            let has_key = key.text().len() > MAX_FIELD_BYTES || event.key.as_deref() == Some(key.text());
            has_key && event.progress.has_own_key == has_own_key
        });
        if is_bound {
            Ok(())
        } else {
            Err(StoreError::unavailable("the event was closed just before its run"))
        }
    }

    /// Changes the event if it is open.
    pub(super) async fn update_open(&mut self, change: Change<'_>) -> Result<(), StoreError> {
        let Some(record) = self.open_record() else { return Ok(()) };
        if let Some(updated) = record.update(|stored, _| change(stored)).await? {
            self.record = updated.with_head().await?.map(Box::new);
        }
        Ok(())
    }

    /// Shows that the event is in progress during `work`, for which no lease does that.
    pub(in crate::layer) fn heartbeat(
        &self,
    ) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let (record, lease) = (self.open_record().cloned(), self.config.settings.lease);
        async move {
            let Some(record) = record else { return std::future::pending().await };
            loop {
                tokio::time::sleep(lease / 3).await;
                let _ = record
                    .update(|stored, age| stored.progress.busy_until_age_ms = Some(as_millis(age + lease)))
                    .await;
            }
        }
    }
}

/// A sender's run stands for the event's earlier arrivals. A replay is no arrival.
pub(super) fn note_run(stored: &mut StoredEvent, arrival: Option<u64>) {
    if let Some(arrival) = arrival {
        let [since, last] = stored.arrivals().map(|known| Some(known.max(arrival)));
        (stored.progress.since_us, stored.progress.last_arrival_us) = (since, last);
    }
}

pub(super) fn as_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
