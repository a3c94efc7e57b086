//! Creates and updates the stored request.

use std::time::Duration;

use super::{RequestWriter, identity};
use crate::document::{read_key, time};
use crate::inbox::change::close::discard_unchanged;
use crate::inbox::change::naming::name_in_rejected_key;
use crate::inbox::storage::payload::MAX_FIELD_BYTES;
use crate::inbox::storage::progress::{Binding, Closure};
use crate::inbox::storage::records;
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::inbox::storage::upsert::{Merge, renew, upsert};
use crate::inbox::storage::wait::Wait;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use pushonce_core::__private::heartbeat_period;
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::StoreError;

type Change<'a> = &'a (dyn Fn(&mut StoredRequest) + Send + Sync);

/// How long a request counts as in progress while it waits for its next slice. This is Pub/Sub's longest backoff.
const NEXT_SLICE_TIMEOUT: Duration = Duration::from_secs(600);
/// How often the request of an event that keeps failing is written again, unless the route keeps requests.
const NOTE_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

impl RequestWriter {
    /// Stores the request before its run. Returns false if an operator has discarded the event. `error` is set if the event
    /// can't run, and `deferral` is set if a timer will run it.
    pub(in crate::layer) async fn store_arrival(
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
                // The event has a timer now, so drop the error of an earlier delivery that could not create one.
                stored.meta.error = stored.meta.error.take().filter(|_| stored.has_run());
            }
        };
        self.write(event, &arrive, |found| if found.is_discarded() { Merge::Leave } else { Merge::Replace })
            .await?;
        match &self.record {
            Some(own) if own.is_open() => {}
            Some(tombstone) if self.discard_stands(tombstone, event).await? => return Ok(false),
            Some(_) => self.write(event, &arrive, |_| Merge::Replace).await?,
            None => {}
        }
        Ok(true)
    }

    /// Whether an operator's discard still applies to this copy. This may read the key, because a reset lifts the discard.
    pub(super) async fn discard_stands(
        &self,
        tombstone: &StoredRequest,
        event: &Event,
    ) -> Result<bool, StoreError> {
        let stands =
            |key| identity::discard_stands(tombstone, self.arrived(event), key, self.config.settings.ttl);
        match tombstone.named_key().or_else(|| event.key().cloned()).filter(|_| stands(None)) {
            Some(key) => Ok(stands(read_key(&self.config.store, &key).await?.as_ref())),
            None => Ok(stands(None)),
        }
    }

    /// Notes that this delivery has ended without a success. If `error` is `None`, the request keeps its previous error.
    pub(in crate::layer) async fn note_failure(
        &mut self,
        event: &Event,
        error: Option<&str>,
        has_run: bool,
    ) -> Result<(), StoreError> {
        // Skip this write if the store is overloaded. The sender or the timer retries the event anyway.
        let config = self.config.clone();
        let _permit = config.store.admit().await?;
        let arrival = (!self.is_restored).then(|| self.arrival());
        self.write_after_run(event, &|stored| {
            stored.meta.busy_until_age_ms = None;
            stored.meta.error = error.map(str::to_owned).or(stored.meta.error.take());
            if has_run {
                stored.note_run(arrival);
            }
        })
        .await
    }

    /// Whether a failure of this delivery stores its request. The replay of a topic's dead letter has that dead letter instead.
    pub(in crate::layer) fn stores_failure(&self, event: &Event) -> bool {
        self.config.stores_dead_letters() && !event.delivery.is_replay() && !self.is_restored
    }

    /// Whether an earlier delivery has stored this failing event, recently enough that its retention needn't start again.
    pub(in crate::layer) fn is_failure_noted(&self, event: &Event) -> bool {
        !self.config.keeps_requests
            && !self.is_restored
            && self.open_record().is_some_and(|own| {
                let age = Duration::from_micros(self.arrival().saturating_sub(own.arrivals()[0]));
                own.is_pending()
                    && own.has_run()
                    && own.work_key().as_ref() == event.key()
                    && age < (self.config.settings.ttl / 4).min(NOTE_INTERVAL)
            })
    }

    pub(in crate::layer) async fn note_idle(&self) -> Result<(), StoreError> {
        let Some(own) = self.open_record() else { return Ok(()) };
        own.update(|stored, _| stored.meta.busy_until_age_ms = None).await.map(drop)
    }

    /// Notes that the run has published its next slice. The request then isn't listed as stuck until the slice is overdue.
    pub(in crate::layer) async fn note_slice(&self) -> Result<(), StoreError> {
        let Some(own) = self.open_record() else { return Ok(()) };
        let noted = own.update(|stored, age| {
            stored.note_run(None);
            (stored.meta.error, stored.meta.busy_until_age_ms) =
                (None, Some(as_millis(age + NEXT_SLICE_TIMEOUT)));
        });
        noted.await.map(drop)
    }

    pub(in crate::layer) async fn give_up(
        &mut self,
        event: &Event,
        source: Source,
        reason: &str,
    ) -> Result<(), StoreError> {
        let arrival = (!self.is_restored).then(|| self.arrival());
        self.write_after_run(event, &|stored| {
            // `replay --all` skips events that succeeded with an unfinished step. Keep `Incomplete`, so that stays true.
            let source = if stored.source == Source::Incomplete { stored.source } else { source };
            (stored.source, stored.reason) = (source, Some(reason.to_owned()));
            (stored.meta.busy_until_age_ms, stored.meta.error) = (None, None);
            stored.note_run(arrival);
        })
        .await
    }

    /// Stores and lists an event that is about to be acked without a run, because its key has another event's dead letter.
    pub(in crate::layer) async fn list_behind_dead_letter(
        &mut self,
        event: &Event,
    ) -> Result<(), StoreError> {
        let remedy =
            if self.arrived(event).can_replay() { "replay it by its id" } else { "redrive it by its id" };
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
            // This write is best effort, because a listing finds the request anyway.
            let _ = name_in_rejected_key(&job.entry, id).await;
        }
        Ok(())
    }

    /// Deletes the request that this delivery has just created, because the event is already stored as a dead letter.
    pub(in crate::layer) async fn drop_new_request(&mut self, event: &Event) -> Result<(), StoreError> {
        match self.record.take().filter(|_| self.is_new) {
            Some(own) if own.work_key() == self.arrived(event).work_key() => own.delete().await.map(drop),
            // The new request has overwritten a tombstone that pointed to an earlier rule's key. The next copy of the event
            // needs to find that key too, so turn the request back into a tombstone.
            Some(own) => discard_unchanged(&own).await.map(drop),
            None => Ok(()),
        }
    }

    /// Updates or creates the request, but never reopens one that an operator has closed since this delivery arrived.
    pub(super) async fn write_after_run(
        &mut self,
        event: &Event,
        change: Change<'_>,
    ) -> Result<(), StoreError> {
        if self.is_restored {
            let Some(record) = &self.record else { return Ok(()) };
            if self.config.queue().is_some() {
                // With timers, an event can wait for longer than its request is kept, so each write restarts the retention.
                self.record = renew(record, change).await?.map(Box::new);
                return Ok(());
            }
            let updated = record.update(|stored, _| change(stored)).await?;
            self.record = updated.map(Box::new).or(self.record.take());
            return Ok(());
        }
        let (arrival, was_stored) = (time(self.arrival()), self.record.is_some());
        let mut probe = self.arrived(event).clone();
        change(&mut probe);
        let is_dead_letter = probe.is_given_up();
        // A delivery that is rejected before its claim has not looked for a discard.
        let has_looked = event.key().is_some() && (is_dead_letter || probe.has_run());
        let was_discarded = self.record.as_ref().is_some_and(|record| record.is_discarded());
        self.write(event, change, |found| {
            // `find_earlier` checked for a discard before the run, and found none that applies.
            let is_overridden = !found.is_discarded() || (has_looked && !was_discarded);
            if !was_stored && found.closed_at() < Some(arrival) && is_overridden {
                Merge::Replace
            } else if is_dead_letter && found.closure() == Some(Closure::Withdrawn) {
                Merge::Update(found.close(Closure::Discarded))
            } else {
                Merge::Leave
            }
        })
        .await
    }

    /// Applies `change` to the request, and creates it if needed. If a tombstone is there, `closed` decides what to write.
    pub(super) async fn write(
        &mut self,
        event: &Event,
        change: Change<'_>,
        closed: impl Fn(StoredRequest) -> Merge + Send + Sync,
    ) -> Result<(), StoreError> {
        let (store, arrived) = (&self.config.store, self.arrived(event));
        let ids = identity::ids(arrived);
        let places = ids.iter().filter_map(|id| records::entry(store, Space::Requests, id));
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
                    let lacked_key = found.lacks_key();
                    change(&mut found);
                    // It was stored under a rule that gave it no key, and has now run under today's.
                    if let Some(key) = event.key().filter(|_| lacked_key && found.has_run()) {
                        name_key(&mut found, key, &self.config);
                    }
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

    pub(in crate::layer) async fn rebind(&mut self, key: &Key, binding: Binding) -> Result<(), StoreError> {
        let config = self.config.clone();
        self.update_open(&|stored| {
            name_key(stored, key, &config);
            stored.bind(binding);
        })
        .await?;
        // Steps are saved under the key. After a change of the key rule, a retry can only find them through the key in the
        // stored request. So don't run unless the request has that key.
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

    /// Applies `change` to the stored request, if that is pending or a dead letter.
    pub(in crate::layer) async fn update_open(&mut self, change: Change<'_>) -> Result<(), StoreError> {
        let Some(record) = self.open_record() else { return Ok(()) };
        if let Some(updated) = record.update(|stored, _| change(stored)).await? {
            self.record = updated.with_head().await?.map(Box::new);
        }
        Ok(())
    }

    /// Keeps marking the request as in progress, so that an event which holds no lease isn't listed as stuck.
    pub(in crate::layer) fn heartbeat(
        &self,
    ) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let (record, lease) = (self.open_record().cloned(), self.config.settings.lease);
        async move {
            let Some(record) = record else { return std::future::pending().await };
            loop {
                tokio::time::sleep(heartbeat_period(lease)).await;
                let _ = record
                    .update(|stored, age| stored.meta.busy_until_age_ms = Some(as_millis(age + lease)))
                    .await;
            }
        }
    }
}

/// A long key may not fit in the record. It is left out, and the next run derives it again.
fn name_key(stored: &mut StoredRequest, key: &Key, config: &Config) {
    if key.text().len() <= MAX_FIELD_BYTES && stored.key.as_deref() != Some(key.text()) {
        (stored.key, stored.meta.key_tag) = (Some(key.text().to_owned()), Some(identity::key_tag(key)));
        stored.meta.rule = config.rule_tag();
    }
}

fn as_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
