//! Builds the options for an event's claim, and claims its key.

use std::sync::Arc;

use http::HeaderMap;

use crate::delivery::Trace;
use crate::key_rule::EVENT_ID;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::request::RequestWriter;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::{
    Acquired, ClaimOptions, KeyHistory, NotAcquired, PayloadHint, Retain, TrackedEvent, Tracking, Versioned,
    acquire, event_name, short_digest,
};
use pushonce_core::key::Key;
use pushonce_core::store::Record;
use pushonce_core::task::Caller;
use pushonce_core::verbs::Job;

pub(super) fn options(
    config: &Config,
    event: &Event,
    writer: &RequestWriter,
    headers: &HeaderMap,
) -> ClaimOptions {
    let delivery = &event.delivery;
    let trace = Trace::of(headers).or_else(|| Trace::of_publisher(delivery));
    let retain = match delivery.attempt() {
        _ if config.keeps_requests => Retain::OnClaim,
        // Pub/Sub counts attempts only for a subscription with a dead-letter topic.
        Some(_) if config.sender.is_none() => Retain::OnFailure,
        _ => Retain::OnRejection,
    };
    let tracked = config.allows_replay.then(|| {
        let replayed = writer.record().filter(|_| writer.is_restored());
        // Under the default key, a copy runs under its original's id, which no other event can have.
        let has_original_id = config.key.is_message_id() && delivery.attribute(REDRIVEN_FROM).is_some();
        Arc::new(TrackedEvent {
            tag: writer.tag(event),
            has_earlier_key: !(event.has_derived_key || has_original_id),
            request: (config.keeps_requests || writer.record().is_some()).then(|| writer.id(event)),
            arrival: replayed.map_or_else(|| writer.arrival(), |record| record.arrivals()[1]),
        })
    });
    ClaimOptions {
        is_admitted: event.is_admitted,
        canonical_digest: event.canonical_digest(headers).map(Box::new),
        tracking: Some(Tracking {
            trace_id: trace.map(|trace| trace.id_bytes()),
            stores_errors: config.stores_errors,
            is_replay: delivery.is_replay(),
            retain,
            retain_after_runs: event.runs_before_forwarding(),
            event: tracked,
            payload: payload_hint(config, event).map(Arc::new),
            route: writer.route(),
        }),
        stops_at_history: config.stores_dead_letters(),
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

/// Warns if a duplicate's key was cancelled, or was completed with a different payload. Call it if no claim has checked.
pub(super) fn warn_of_duplicate(config: &Config, event: &Event, done: &Record) {
    event.key().inspect(|key| done.warn_if_cancelled(key));
    if let Some((hint, job)) = payload_hint(config, event).zip(event.job.as_ref()) {
        hint.compare(&job.entry.key, done, &job.note);
    }
}

fn payload_hint(config: &Config, event: &Event) -> Option<PayloadHint> {
    let retries_differ = config.sender.as_ref().is_none_or(|sender| sender.retries_differ());
    // Some senders change the payload between retries. If the key is the event's id, such a change is not worth a warning.
    let is_pointless =
        retries_differ && config.is_keyed_by_id(event.task_id.as_deref()) && !is_published_by_step(event);
    if config.explicit.check || config.compares_payloads() || is_pointless {
        return None;
    }
    let payload = short_digest(&event.delivery.digest().ok()?)[..8].to_owned();
    Some(PayloadHint { payload, retries_differ, warned_at: config.payload_warned_at.clone() })
}

/// Whether the event's id looks like an effect id, which means that a step has published the event. If that step runs again,
/// it reuses the id, possibly with a different payload.
fn is_published_by_step(event: &Event) -> bool {
    event
        .delivery
        .attribute(EVENT_ID)
        .is_some_and(|id| id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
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

/// Tells `writer` which marker and requests to delete after a success. Warns if the run inherits another event's steps.
pub(super) fn inspect(acquired: &Acquired, writer: &mut RequestWriter, event: &Event) {
    if acquired.record().members.is_empty() {
        return;
    }
    writer.note_claim(acquired.record());
    if !acquired.record().may_have_requests() {
        return;
    }
    let history = KeyHistory::of(acquired.record());
    // A payload check has already compared the payloads by value. Any remaining difference is formatting, so don't warn.
    let retries_differ = writer.config().compares_payloads()
        || writer.config().sender.as_ref().is_some_and(|sender| sender.retries_differ());
    if history.steps_owner().zip(history.claimant()).is_some_and(|(steps, own)| {
        (steps.name != own.name || !retries_differ) && steps.payload != own.payload
    }) {
        tracing::warn!(
            target: "pushonce::layer::keeper",
            key = event.key().map(ToString::to_string),
            "this run resumes after the steps of another event with another payload: if they are different work, add \
             what tells them apart to the key rule, or set `payload_check`"
        );
    }
}
