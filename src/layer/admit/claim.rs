//! Builds the options for an event's claim, and claims its key.

use std::sync::Arc;

use http::HeaderMap;

use crate::delivery::Trace;
use crate::inbox::storage::progress::Binding;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::request::RequestWriter;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::{
    Acquired, ClaimOptions, NotAcquired, Retain, TrackedEvent, Tracking, Versioned, acquire, event_name,
};
use pushonce_core::execution::Job;
use pushonce_core::key::Key;
use pushonce_core::task::Caller;

/// The options of a first try, which takes no key that may have stored requests. They spare most messages two hashes.
pub(super) fn first_options(
    config: &Config,
    event: &Event,
    writer: &RequestWriter,
    headers: &HeaderMap,
) -> ClaimOptions {
    let delivery = &event.delivery;
    let trace = Trace::of(headers).or_else(|| Trace::of_publisher(delivery));
    let retain = match () {
        () if config.keeps_requests => Retain::OnClaim,
        () if config.stores_dead_letters() || delivery.subscription().is_some() => Retain::UntilDone,
        () => Retain::OnRejection,
    };
    ClaimOptions {
        is_admitted: event.is_admitted,
        canonical_digest: event.canonical_digest(headers).map(Box::new),
        tracking: Some(Tracking {
            trace_id: trace.map(|trace| trace.id_bytes()),
            stores_errors: config.stores_errors,
            is_replay: delivery.is_stored_replay(),
            retain,
            event: None,
            identity: *writer.identity(),
            route: writer.route(),
        }),
        stops_at_history: config.stores_dead_letters(),
        stops_at_other_work: true,
        approval: None,
        versioned: event.version.as_ref().map(|version| {
            // Several consumers can share an entity through a scope, so the event's name includes its consumer.
            let name = event.key().map_or_else(|| writer.id(event), Key::in_full);
            let (version, allows_stale) = ((**version).clone(), event.overrides.allows_stale);
            let is_stable = config.newest.as_ref().is_some_and(|rule| !rule.is_of_delivery());
            Arc::new(Versioned {
                is_stable,
                version,
                name: event_name(&name),
                ttl: config.settings.ttl,
                allows_stale,
                request: config.supersedes.then(|| writer.id(event)),
            })
        }),
    }
}

pub(super) fn options(
    config: &Config,
    event: &Event,
    writer: &RequestWriter,
    headers: &HeaderMap,
) -> ClaimOptions {
    let mut options = first_options(config, event, writer, headers);
    if let Some(tracking) = options.tracking.as_mut().filter(|_| config.stores_dead_letters()) {
        let replayed = writer.record().filter(|_| writer.is_restored());
        // Under the default key, a copy runs under its original's id, which no other event can have.
        let has_original_id = config.key.is_message_id() && event.delivery.attribute(REDRIVEN_FROM).is_some();
        // Only this event and its copies can have such a key.
        let is_own_key = writer
            .record()
            .is_some_and(|own| own.identity.is_default_key || own.binding() == Binding::Restart);
        tracking.event = Some(Arc::new(TrackedEvent {
            tag: writer.tag(event),
            has_earlier_key: !(event.has_derived_key || has_original_id || is_own_key),
            request: (config.keeps_requests || writer.record().is_some()).then(|| writer.id(event)),
            arrival: replayed.map_or_else(|| writer.arrival(), |record| record.arrivals()[1]),
        }));
    }
    options
}

/// Claims the key. While the claim waits for another run, the stored request is renewed so that it isn't listed as stuck.
pub(super) async fn claim(
    job: &Job,
    writer: &RequestWriter,
    caller: &mut Caller,
    options: &ClaimOptions,
) -> Result<Acquired, NotAcquired> {
    tokio::select! {
        biased;
        acquired = acquire(job, caller, options) => acquired,
        never = writer.heartbeat() => match never {},
    }
}
