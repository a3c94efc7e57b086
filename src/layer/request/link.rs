//! Writes the link by which a message that Pub/Sub forwards to a dead-letter topic finds its request or its key again.

use super::{RequestWriter, identity};
use crate::inbox::storage::last_attempt::{LastAttempt, MIN_FORWARDED_ATTEMPT, Original};
use crate::layer::read::key::Event;
use crate::publish::MAX_VALUE_BYTES;
use pushonce_core::__private::short_digest;
use pushonce_core::lease::{History, Lease};
use pushonce_core::store::StoreError;

impl Event {
    /// After how many earlier runs Pub/Sub may forward the message if this delivery fails too. `None` for other senders.
    pub(in crate::layer) fn runs_before_forwarding(&self) -> Option<u32> {
        self.delivery.subscription().filter(|_| !self.delivery.is_restored())?;
        // The emulator sends no delivery count, and its attempts may have failed before they reached the service.
        let is_late = self.is_from_emulator || self.delivery.attempt() >= Some(MIN_FORWARDED_ATTEMPT);
        Some(if is_late { 0 } else { MIN_FORWARDED_ATTEMPT - 1 })
    }
}

impl RequestWriter {
    /// Whether a failure of this delivery needs a link. Pub/Sub's last attempts may all miss the service, so the first run
    /// to record a failure writes one too. For a late attempt, a route that keeps requests has written it on arrival.
    pub(in crate::layer) fn needs_link(&self, event: &Event, lease: Option<&Lease>) -> bool {
        let is_early = event.delivery.attempt() < Some(MIN_FORWARDED_ATTEMPT);
        self.needs_late_link(event, lease)
            || (is_early && event.runs_before_forwarding().is_some() && lacks_link(event, lease))
    }

    /// A crash writes nothing, so a late attempt writes the link before its run if the last run has crashed. So does a replay
    /// of a message without a link, whose success would otherwise leave nothing to hold its dead letter back.
    pub(in crate::layer) fn needs_link_before_run(&self, event: &Event, lease: Option<&Lease>) -> bool {
        let has_crashed = lease.is_some_and(|lease| matches!(lease.history(), History::Unknown { .. }));
        (has_crashed && self.needs_late_link(event, lease))
            || (event.delivery.is_replay() && lacks_link(event, lease))
    }

    fn needs_late_link(&self, event: &Event, lease: Option<&Lease>) -> bool {
        let config = &self.config;
        event.runs_before_forwarding().is_some_and(|runs| self.earlier_runs(lease) >= runs)
            && !(config.stores_requests() || config.is_disabled)
            && (event.job.is_some() || config.max_failures.is_some())
    }

    pub(in crate::layer) async fn write_link(
        &self,
        event: &Event,
        lease: Option<&Lease>,
    ) -> Result<(), StoreError> {
        let (config, delivery) = (&self.config, &event.delivery);
        let Some(at) = LastAttempt::place_of(&config.store, delivery) else { return Ok(()) };
        // A redrive carries the key in an attribute, so a longer key would be of no use.
        let key = event.key().map(|key| key.in_full()).filter(|key| key.len() <= MAX_VALUE_BYTES);
        let original = key.zip(delivery.message_id()).map(|(key, message_id)| Original {
            key,
            message_id: message_id.to_owned(),
            arrival_us: self.arrival(),
            own_payload: (delivery.digest().ok().as_ref().map(short_digest))
                .filter(|_| identity::needs_own_payload(config, event)),
            identity: Some(self.identity).filter(|identity| identity.is_default_key),
        });
        let link = LastAttempt {
            request: self.open_record().map(|own| own.id.clone()).unwrap_or_default(),
            attempt: delivery.attempt().unwrap_or(self.earlier_runs(lease).saturating_add(1)),
            original,
            taken_by: None,
        };
        link.write(&at).await
    }

    /// Counts the earlier runs of the key, or the earlier deliveries of the stored request if those are more.
    fn earlier_runs(&self, lease: Option<&Lease>) -> u32 {
        let runs = match lease.map(Lease::history) {
            Some(History::Failed { runs } | History::Unknown { runs }) => runs,
            Some(History::Fresh) | None => 0,
        };
        runs.max(self.open_record().map_or(0, |own| own.meta.retries))
    }
}

/// Whether Pub/Sub may forward the message, and the key's last run, if any, has recorded no failure.
fn lacks_link(event: &Event, lease: Option<&Lease>) -> bool {
    // Pub/Sub counts attempts only for a subscription with a dead-letter topic, and the emulator never does.
    (event.delivery.attempt().is_some() || event.is_from_emulator)
        && matches!(lease.map(Lease::history), Some(History::Fresh | History::Unknown { .. }))
}
