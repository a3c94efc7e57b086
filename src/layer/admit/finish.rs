//! Brings the inbox up to date when the result of a delivery is known.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument as _;

use super::alias::Alias;
use super::copy::is_checked_copy;
use super::keeper::{Keeper, as_millis, note_run};
use crate::inbox::close::{delete_done, read_work_key, sweep};
use crate::inbox::state::is_done_with_same_payload;
use crate::inbox::storage::event::StoredEvent;
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{EventRecord, Space};
use crate::layer::read::key::Event;
use pushonce_core::__private::{DEAD_LETTER_TTL, PayloadHint};
use pushonce_core::chain::chain;
use pushonce_core::key::hidden;
use pushonce_core::lease::{History, Lease};
use pushonce_core::store::StoreError;
use pushonce_core::task;
use pushonce_core::time::within;

/// How long a response waits for the update. Cloud Run may throttle the CPU after it.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest backoff of Pub/Sub, after which the next slice is overdue.
const NEXT_SLICE_TIMEOUT: Duration = Duration::from_secs(600);

/// What the result of a delivery means for its request.
#[derive(Debug)]
pub(in crate::layer) enum Fate {
    /// This delivery has done the work, or nobody wants it any more.
    Succeeded,
    /// The same, but a step has not finished, and no replay can finish it.
    Incomplete,
    /// Its key, or an earlier one, has succeeded before.
    Duplicate,
    /// Its entity has begun a newer version.
    Stale,
    /// The rest of its work is published.
    Continued,
    /// It is stored or published as a dead letter.
    GivenUp,
    Failed {
        error: String,
        has_run: bool,
    },
    /// Its request is as it should be.
    Unchanged,
}

impl Keeper {
    /// Whether the inbox needs an update. A first success or a duplicate needs none, unless the route keeps requests.
    pub(in crate::layer) fn must_finish(&self, event: &Event, fate: &Fate, lease: Option<&Lease>) -> bool {
        let lists_keyless = event.job.is_none() && self.config.max_failures.is_some();
        let has_work = match fate {
            Fate::Unchanged => false,
            _ if self.record.is_some() => true,
            Fate::Stale => lists_keyless,
            Fate::Succeeded => has_history(lease) || lists_keyless || !self.siblings.is_empty(),
            Fate::Failed { .. } => lease.is_some() || lists_keyless,
            Fate::GivenUp | Fate::Incomplete => lease.is_some(),
            Fate::Duplicate | Fate::Continued => false,
        };
        has_work && !self.config.is_disabled
    }

    /// Updates the inbox. Call it only if [`must_finish`](Self::must_finish).
    pub(in crate::layer) async fn finish(
        self,
        event: Arc<Event>,
        fate: Fate,
        lease: Option<&Lease>,
        alias: Option<Box<Alias>>,
    ) {
        // An operator acts on the result, and a lock may depend on it.
        let limit = if self.is_restored { UPDATE_TIMEOUT * 30 } else { UPDATE_TIMEOUT };
        let (mut keeper, has_lease, has_history) = (self, lease.is_some(), has_history(lease));
        let update = async move {
            let must_stay = (matches!(fate, Fate::Succeeded | Fate::Incomplete) || event.is_done)
                && !complete(alias).await;
            let updated = match fate {
                _ if must_stay => Ok(()),
                Fate::Succeeded => Box::pin(keeper.delete_succeeded(&event, has_history)).await,
                Fate::Incomplete => Box::pin(keeper.list_incomplete(&event)).await,
                Fate::Stale => Box::pin(keeper.delete_stale(&event)).await,
                fate => Box::pin(keeper.update(&event, fate, has_lease)).await,
            };
            if let Err(error) = updated {
                tracing::warn!(
                    target: "pushonce::layer::keeper",
                    error = hidden(event.key(), &chain(&error)),
                    "the failure index or a kept request is out of date: `pushonce failures --scan` doesn't depend on it"
                );
            }
        };
        drop(within(limit, pin!(task::spawn(update.in_current_span()))).await);
    }

    async fn list_incomplete(&mut self, event: &Event) -> Result<(), StoreError> {
        let deleted = Box::pin(self.delete_succeeded(event, false)).await;
        if let Some(key) = event.key() {
            Marker::of_key(key)
                .for_event(event.delivery.note().message.as_deref())
                .write(&self.config.store, self.config.settings.ttl)
                .await?;
        }
        deleted
    }

    /// A dead letter stays, because it waits for an operator.
    async fn delete_stale(&mut self, event: &Event) -> Result<(), StoreError> {
        if self.record.is_none() {
            self.find_earlier(event).await?;
        }
        let is_pending = |own: &EventRecord| own.event.is_open() && !own.event.is_given_up();
        if let Some(own) = self.record.as_deref().filter(|own| is_pending(own))
            && !delete_done(own).await?
            && let Some(latest) = EventRecord::read(own.at.clone()).await?.filter(is_pending)
        {
            delete_done(&latest).await?;
        }
        Ok(())
    }

    async fn delete_succeeded(&mut self, event: &Event, has_history: bool) -> Result<(), StoreError> {
        let store = self.config.store.clone();
        if event.job.is_none() && self.record.is_none() {
            self.find_earlier(event).await?;
        }
        if let Some(own) = self.open_record()
            && !delete_done(own).await?
            && let Some(latest) = EventRecord::read(own.at.clone()).await?
        {
            // Without a key, nothing else can tell later that it is done.
            match latest.event.is_open() && latest.event.work_key().as_ref() != event.key()
                || event.job.is_none()
            {
                true if latest.event.is_open() => drop(delete_done(&latest).await?),
                _ => drop(sweep(&latest).await?),
            }
        }
        let own = self.record.as_ref().map(|own| own.event.id.as_str());
        for id in self.siblings.iter().filter(|id| Some(id.as_str()) != own) {
            if let Some(sibling) = Space::Requests.read(&store, id).await?
                && sweep(&sibling).await?
            {
                self.compare_payloads(event, &sibling.event);
            }
        }
        let Some(marker) = event.key().filter(|_| has_history || self.is_restored).map(Marker::of_key) else {
            return Ok(());
        };
        match Space::Letters.read(&store, &marker.id).await? {
            Some(older) if older.event.state != crate::dead_letter::DeadLetterState::Discarded => {
                sweep(&older).await.map(drop)
            }
            _ => marker.delete(&store).await,
        }
    }

    /// Warns if the event's success has closed one with another payload, which may never come again.
    fn compare_payloads(&self, event: &Event, closed: &StoredEvent) {
        let is_silenced = self.config.explicit.check && !self.config.compares_payloads();
        // A dead letter is often followed by its correction.
        if is_silenced || !closed.is_open() || closed.is_given_up() {
            return;
        }
        let own = self.copy(event);
        let fingerprints = closed.progress.fingerprint.as_ref().zip(own.progress.fingerprint.as_ref());
        if let Some(key) = event.key()
            && closed.name() != own.name()
            && fingerprints.is_some_and(|(closed, own)| closed != own)
        {
            PayloadHint::warn(key, &self.config.payload_warned_at);
        }
    }

    /// Deletes the request of a duplicate whose claim has found the same payload in another formatting.
    async fn sweep_reformatted(&self, event: &Event, own: &EventRecord) -> Result<bool, StoreError> {
        let is_done = own.is_from_route()
            && own.event.work_key().as_ref() == event.key()
            && own.event.progress.needs_own_payload
            && is_checked_copy(event, &own.event)
            && read_work_key(own).await?.is_some_and(|key| is_done_with_same_payload(&key, &own.event));
        Ok(is_done && delete_done(own).await?)
    }

    async fn update(&mut self, event: &Event, fate: Fate, has_lease: bool) -> Result<(), StoreError> {
        let (config, store) = (self.config.clone(), &self.config.store.clone());
        match (fate, self.open_record()) {
            // A replay may have found it done under today's key, which its record doesn't name.
            (Fate::Duplicate, Some(own)) if self.is_new || event.is_done => delete_done(own).await.map(drop),
            (Fate::Duplicate, Some(own)) => {
                match sweep(own).await? || self.sweep_reformatted(event, own).await? {
                    true => Ok(()),
                    false => own.update(|stored, _| stored.progress.busy_until_age_ms = None).await.map(drop),
                }
            }
            (Fate::Continued, Some(own)) => {
                let busy = own.update(|stored, age| {
                    (stored.progress.is_unrun, stored.progress.error) = (false, None);
                    stored.progress.busy_until_age_ms = Some(as_millis(age + NEXT_SLICE_TIMEOUT));
                });
                busy.await.map(drop)
            }
            (Fate::Failed { error, has_run }, own) if own.is_some() || event.job.is_none() => {
                // An overloaded store is spared these writes.
                let _permit = store.admit().await?;
                let arrival = (has_run && !self.is_restored).then(|| self.arrival());
                let error = (!error.is_empty()).then_some(error);
                self.write_after_run(event, &|stored| {
                    stored.progress.is_unrun &= !has_run;
                    stored.progress.busy_until_age_ms = None;
                    stored.progress.error = error.clone().or(stored.progress.error.take());
                    note_run(stored, arrival);
                })
                .await
            }
            (fate @ (Fate::Failed { .. } | Fate::GivenUp), None) if has_lease && self.record.is_none() => {
                let Some(key) = event.key() else { return Ok(()) };
                let ttl = config.settings.ttl;
                let _permit = store.admit().await?;
                Marker::of_key(key)
                    .for_event(event.delivery.note().message.as_deref())
                    .write(store, if matches!(fate, Fate::GivenUp) { ttl.max(DEAD_LETTER_TTL) } else { ttl })
                    .await
            }
            _ => Ok(()),
        }
    }
}

/// If today's key can't be completed, the request stays, so that a copy still finds the earlier key.
async fn complete(alias: Option<Box<Alias>>) -> bool {
    match alias {
        Some(alias) => Box::pin(alias.complete()).await,
        None => true,
    }
}

fn has_history(lease: Option<&Lease>) -> bool {
    lease.is_some_and(|lease| lease.history() != History::Fresh)
}
