//! `Keeper`: stores the request of one delivery, and keeps it up to date.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::decide;
use super::identity::{self, Head};
use super::other_route::route_of;
use crate::document::{read_key, time};
use crate::inbox::close::discard_unchanged;
use crate::inbox::reopen::name_in_rejected_key;
use crate::inbox::storage::last_attempt::LastAttempt;
use crate::inbox::storage::letter::Source;
use crate::inbox::storage::payload::MAX_FIELD_BYTES;
use crate::inbox::storage::records::{RequestRecord, Space};
use crate::inbox::storage::request::{Binding, Closure, RequestState, StoredRequest};
use crate::inbox::storage::upsert::{Merge, renew, upsert};
use crate::inbox::storage::wait::Wait;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::timer::slots::Slot;
use crate::timer::wake::Token;
use pushonce_core::__private::{EventTag, UrlTag};
use pushonce_core::key::Key;
use pushonce_core::store::{StoreError, Version};
use pushonce_core::time::micros;

const BY_REPLAY: &str = "replay it by its id";
const BY_RESET: &str = "reset the key, then send it again or redrive it";

pub(super) type Change<'a> = &'a (dyn Fn(&mut StoredRequest) + Send + Sync);

/// What a delivery knows of its key's marker.
#[derive(Debug, PartialEq)]
pub(super) enum KnownMarker {
    Unknown,
    /// The key's failures are listed by their stored requests.
    None,
    /// An earlier run has left it with this version.
    At(Box<Version>),
    /// This delivery has written it.
    Written,
}

pub(in crate::layer) struct Keeper {
    pub(super) config: Arc<Config>,
    head: Head,
    /// In microseconds since the Unix epoch. Zero until something needs it.
    arrival: u64,
    arrived: OnceLock<Box<StoredRequest>>,
    /// The event's record, once this delivery has found or written it.
    pub(super) record: Option<Box<RequestRecord>>,
    /// Whether this delivery has created that record.
    pub(super) is_new: bool,
    /// Whether a replay or a timer has started this delivery.
    pub(in crate::layer) is_restored: bool,
    pub(super) wake: Option<Box<Token>>,
    /// That of a deferred event which runs without a timer.
    pub(super) slot: Option<Box<Slot>>,
    /// The route's new path, which a replay leaves to the event's timers.
    pub(super) moved_to: Option<Box<str>>,
    /// The other requests that the key's record names.
    pub(super) siblings: Vec<String>,
    pub(super) marker: KnownMarker,
    /// A hash of its path, unless the route shares keys on purpose.
    pub(super) route: Option<u32>,
    /// What the last record of its key has said.
    pub(in crate::layer) is_done_by_other_route: bool,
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
            arrived: OnceLock::new(),
            record: None,
            is_new: false,
            is_restored: event.delivery.is_restored(),
            wake: None,
            slot: None,
            moved_to: None,
            siblings: Vec::new(),
            marker: KnownMarker::Unknown,
            route: route_of(config, event, head, has_parameters),
            is_done_by_other_route: false,
        }
    }

    pub(super) fn arrival(&self) -> u64 {
        if self.arrival == 0 { self.now_us() } else { self.arrival }
    }

    /// The request as this delivery would first store it.
    pub(super) fn arrived(&self, event: &Event) -> &StoredRequest {
        self.arrived.get_or_init(|| {
            let request = identity::build(&self.config, event, &self.head, self.arrival());
            Box::new(StoredRequest { route: self.route, ..request })
        })
    }

    pub(super) fn has_parameters(&self) -> bool {
        self.head.has_parameters
    }

    pub(super) fn is_senders_credential(&self, field: &str) -> bool {
        self.head.is_senders_credential(field)
    }

    pub(super) fn bytewise_ids(&self, event: &Event) -> Vec<String> {
        identity::bytewise_ids(&event.delivery, &self.head, self.arrived(event))
    }

    /// What its key's record calls the event. A replay stands for the stored request, wherever it is sent.
    pub(in crate::layer) fn tag(&self, event: &Event) -> EventTag {
        let url = match self.record.as_ref().filter(|_| self.is_restored) {
            Some(record) => record.meta.url.clone(),
            None if self.head.has_url_tag() => self.arrived(event).meta.url.clone(),
            None => UrlTag::default(),
        };
        let tag = identity::tag(&event.delivery, url);
        // Without an id, each formatting of a payload has the name that its request has.
        let name = match &self.record {
            _ if event.delivery.note().message.is_some() => None,
            Some(record) => record.name(),
            None if self.config.compares_payloads() => self.arrived(event).name(),
            None => None,
        };
        EventTag { name: name.unwrap_or(tag.name), ..tag }
    }

    /// The id that the event has, or most likely gets.
    pub(in crate::layer) fn id(&self, event: &Event) -> String {
        self.record.as_ref().map_or_else(|| self.arrived(event).id.clone(), |record| record.id.clone())
    }

    pub(in crate::layer) fn open_record(&self) -> Option<&RequestRecord> {
        self.record.as_deref().filter(|record| record.is_open())
    }

    pub(in crate::layer) fn is_wake(&self) -> bool {
        self.wake.is_some()
    }

    pub(in crate::layer) fn now_us(&self) -> u64 {
        micros(self.config.store.clock().wall())
    }

    /// Stores the request before its run, with the error that rejects it or the wait that defers it. Returns false if
    /// it was discarded.
    pub(super) async fn store_arrival(
        &mut self,
        event: &Event,
        error: Option<String>,
        deferral: Option<&Wait>,
    ) -> Result<bool, StoreError> {
        let (arrival, lease) = (self.arrival(), as_millis(self.config.settings.lease));
        let arrive = |stored: &mut StoredRequest| {
            stored.meta.retries += u32::from(stored.arrivals()[1] < arrival);
            stored.meta.last_arrival_us = Some(stored.arrivals()[1].max(arrival));
            stored.meta.busy_until_age_ms = error.is_none().then_some(lease);
            stored.meta.error = error.clone().or(stored.meta.error.take());
            if let Some(wait) = deferral.filter(|_| stored.is_pending()) {
                stored.meta.wait = Some(wait.after(stored.meta.wait.take()));
                stored.entity = event.entity_tag();
                // An earlier delivery may have got no timer.
                stored.meta.error = stored.meta.error.take().filter(|_| stored.has_run());
            }
        };
        self.write(event, &arrive, |found| if found.is_discarded() { Merge::Leave } else { Merge::Replace })
            .await?;
        match &self.record {
            // Without it, the message is only listed twice.
            Some(own) if own.is_open() => {
                drop(LastAttempt::write(&self.config.store, self.arrived(event), own).await);
            }
            Some(tombstone) if self.discard_stands(tombstone, event).await? => return Ok(false),
            Some(_) => self.write(event, &arrive, |_| Merge::Replace).await?,
            None => {}
        }
        Ok(true)
    }

    /// Reads the key only if a reset could make the difference.
    pub(super) async fn discard_stands(
        &self,
        tombstone: &StoredRequest,
        event: &Event,
    ) -> Result<bool, StoreError> {
        let stands =
            |key| decide::discard_stands(tombstone, self.arrived(event), key, self.config.settings.ttl);
        match tombstone.named_key().or_else(|| event.key().cloned()).filter(|_| stands(None)) {
            Some(key) => Ok(stands(read_key(&self.config.store, &key).await?.as_ref())),
            None => Ok(stands(None)),
        }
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
            (stored.meta.busy_until_age_ms, stored.meta.error) = (None, None);
            stored.note_run(arrival);
        })
        .await
    }

    /// Stores the request of an event that is about to be acked, because another was rejected under its key.
    pub(super) async fn list_behind_dead_letter(&mut self, event: &Event) -> Result<(), StoreError> {
        let remedy = if self.config.allows_replay { BY_REPLAY } else { BY_RESET };
        let reason = format!(
            "acked without a run, because another event with its key was rejected. If this one should run, {remedy}. It \
             skips that event's finished steps"
        );
        let was_listed = self.open_record().is_some_and(|own| own.is_given_up());
        self.write_after_run(event, &|stored| {
            stored.meta.busy_until_age_ms = None;
            if stored.is_pending() {
                (stored.source, stored.reason) = (Source::Duplicate, Some(reason.clone()));
            }
        })
        .await?;
        let Some((own, job)) = self.open_record().zip(event.job.as_ref()) else { return Ok(()) };
        if !was_listed {
            let (key, id) = (job.entry.key.to_string(), own.id.as_str());
            tracing::warn!(target: "pushonce::layer::keeper", event = "behind-dead-letter", key, id, "{reason}");
            // A listing finds it in any case.
            let _ = name_in_rejected_key(&job.entry, id).await;
        }
        Ok(())
    }

    /// Takes back the request that this delivery has created, because a dead letter stands for the event.
    pub(super) async fn drop_new_request(&mut self, event: &Event) -> Result<(), StoreError> {
        match self.record.take().filter(|_| self.is_new) {
            Some(own) if own.work_key() == self.arrived(event).work_key() => own.delete().await.map(drop),
            // It has replaced a tombstone, and only a new one leads the next copy to the rejected key.
            Some(own) => discard_unchanged(&own).await.map(drop),
            None => Ok(()),
        }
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
            let mut probe = self.arrived(event).clone();
            change(&mut probe);
            probe.is_given_up()
        };
        let was_discarded = self.record.as_ref().is_some_and(|record| record.is_discarded());
        self.write(event, change, |found| {
            let closed_at = found.discarded_at.or(found.redriven.as_ref().map(|redriven| redriven.at));
            // The key is free only if the discard has been overridden, which `find_earlier` has checked.
            let is_overridden = !found.is_discarded() || (event.key().is_some() && !was_discarded);
            if !was_stored && closed_at < Some(arrival) && is_overridden {
                Merge::Replace
            } else if is_dead_letter && found.state() == RequestState::Closed(Closure::Withdrawn) {
                Merge::Update(found.close(Closure::Discarded))
            } else {
                Merge::Leave
            }
        })
        .await
    }

    /// Changes the event if it is open, and creates it if it isn't stored. Otherwise `closed` decides.
    pub(super) async fn write(
        &mut self,
        event: &Event,
        change: Change<'_>,
        closed: impl Fn(StoredRequest) -> Merge + Send + Sync,
    ) -> Result<(), StoreError> {
        let (store, arrived) = (&self.config.store, self.arrived(event));
        let ids = identity::ids(arrived);
        let places = ids.iter().filter_map(|id| Space::Requests.entry(store, id));
        let places: Vec<_> = self.record.iter().map(|known| known.at.clone()).chain(places).collect();
        let (count, mut written) = (places.len(), None);
        for (index, at) in places.into_iter().enumerate() {
            let is_own = |found: &StoredRequest| {
                index + 1 == count || identity::is_same(found, arrived, self.config.settings.ttl)
            };
            let mut fresh = arrived.clone();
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
            if is_own(&upserted.record) {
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
    pub(super) async fn rebind(&mut self, key: &Key, binding: Binding) -> Result<(), StoreError> {
        let rule = self.config.rule_tag();
        self.update_open(&|stored| {
            // A longer key may not fit the record. The next run derives it again.
            if key.text().len() <= MAX_FIELD_BYTES && stored.key.as_deref() != Some(key.text()) {
                (stored.key, stored.meta.key_tag) =
                    (Some(key.text().to_owned()), Some(identity::key_tag(key)));
                stored.meta.rule.clone_from(&rule);
            }
            stored.bind(binding);
        })
        .await?;
        // Steps under a key that the event doesn't name would be repeated after the next change of the rule.
        let is_bound = self.open_record().is_some_and(|own| {
            own.binding() == binding
                && (key.text().len() > MAX_FIELD_BYTES || own.key.as_deref() == Some(key.text()))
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
                    .update(|stored, age| stored.meta.busy_until_age_ms = Some(as_millis(age + lease)))
                    .await;
            }
        }
    }
}

pub(super) fn as_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
