//! What would happen if an event ran again under a key. Admission, replays and statuses all ask this.

use std::time::Duration;

use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::request::StoredRequest;
use pushonce_core::__private::{KeyHistory, OtherWork, Subject, has_payload_value, short_digest};
use pushonce_core::lease::{Status, is_started};
use pushonce_core::store::Stored;
use pushonce_core::store::record::{Record, RunMode, State};

/// How the reason of a skipped event begins, if another event on its route has used its key. It must never change.
pub(crate) const OTHER_EVENT: &str = "acked without a run, because another event has used its key";

/// What would happen if the event ran again under a given key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rerun {
    /// The event has never run under this key.
    Fresh,
    /// The key still records the event's earlier runs and steps, so the next run resumes after them.
    Resume,
    Held {
        left: Duration,
    },
    /// The key is at-most-once and a run has already begun, so the event must not run again.
    Lost,
    /// The event has run, but its key's record has expired or was deleted.
    Gone,
    /// Later work has reused the key, so the key's record holds none of this event's steps.
    Superseded,
    Done,
}

/// What would happen if the event ran again under `key`. After a change to the route's key rule, `key` may be new to it.
pub(crate) fn rerun(key: Option<&Stored>, request: &StoredRequest) -> Rerun {
    // This event was skipped because other work had used its key. The event may really be a duplicate of that work, so it
    // runs only if an operator passes `--from-start`.
    if request.is_skipped && !request.has_run() && request.binding() != Binding::Restart {
        return match key {
            Some(key) if has_succeeded_itself(key, request) => Rerun::Done,
            Some(key) if is_copy_of(key, request) && key.is_in_use() && !key.has_succeeded() => {
                unfinished(key)
            }
            Some(_) => Rerun::Superseded,
            None => Rerun::Gone,
        };
    }
    let Some(stored @ Stored { record, .. }) = key else {
        return if !request.has_run() || request.key.is_none() { Rerun::Fresh } else { Rerun::Gone };
    };
    if request.identity.conflict_with(stored).is_some() && !has_succeeded_before(record, request) {
        return Rerun::Superseded;
    }
    // Pub/Sub doesn't deliver a message again after forwarding it, and a replay deletes it. So this may be a twin's success.
    if request.may_be_twins_success(stored) {
        return Rerun::Superseded;
    }
    let (history, name) = (KeyHistory::of(record), request.name());
    let payloads = payload_digests(record, request);
    let subject = Subject {
        name: name.as_deref(),
        // A redrive publishes a new message, and the key records that message's request id. This request's id can't match.
        id: request.redriven.is_none().then_some(&request.id),
        payloads: request.needs_own_payload().then_some(&payloads),
        canonical: request.by_value.as_ref().map(|value| value.digest.as_str()),
    };
    let Some(arrival) = request.arrivals().into_iter().find(|arrival| !history.covers(&subject, *arrival))
    else {
        // The key has succeeded. But if it did so on a different URL path, this event's handler may never have run.
        let is_skipped = (request.is_pending() || request.is_skipped)
            && stored.has_succeeded()
            && record.is_done_by_other_route(request.route);
        return if is_skipped { Rerun::Superseded } else { Rerun::Done };
    };
    let rejected = record
        .receipt
        .as_ref()
        .filter(|_| record.is_rejected())
        .and_then(|receipt| receipt.message.as_deref());
    let is_own = name.is_some_and(|name| history.is_work_of(&name))
        || (rejected.is_some() && rejected == request.source_message_id.as_deref());
    let has_other_steps = !record.data.is_empty()
        && request.meta.checked_digest.is_some()
        && record.digest.is_some_and(|steps| !payloads.contains(&short_digest(&steps)));
    let is_finished = record.state == State::Done && !record.is_rejected() && !is_started(record);
    match () {
        () if !is_own && history.began_after(arrival) => Rerun::Superseded,
        () if stored.is_past_ttl() && (is_finished || (!is_own && arrival >= record.window_end())) => {
            Rerun::Fresh
        }
        () if is_finished || (has_other_steps && !is_own) => Rerun::Superseded,
        () => unfinished(stored),
    }
}

/// What would happen to the event whose unfinished work is under `key`.
fn unfinished(key @ Stored { record, .. }: &Stored) -> Rerun {
    match Status::of(key) {
        Status::Held { left } => Rerun::Held { left },
        Status::Started { .. } | Status::Expired if is_started(record) => Rerun::Lost,
        _ if record.is_incomplete() && record.mode == RunMode::AtMostOnce => Rerun::Lost,
        _ => Rerun::Resume,
    }
}

/// Whether a skipped event or a copy of it has succeeded, which can happen once its key is reset or its TTL has ended.
fn has_succeeded_itself(key: &Stored, request: &StoredRequest) -> bool {
    let is_redelivery = || {
        key.record
            .receipt
            .as_ref()
            .is_some_and(|done| done.message.as_deref() == request.source_message_id.as_deref())
            && request.name().is_some_and(|name| KeyHistory::of(&key.record).has_run(&name))
    };
    key.has_succeeded()
        && !key.record.is_done_by_other_route(request.route)
        && request.identity.separate_from(&key.record).is_none()
        && (is_redelivery() || is_copy_of(key, request))
}

/// Whether the key's work is an event with the same content, on the same route.
fn is_copy_of(key: &Stored, request: &StoredRequest) -> bool {
    request.identity.has_content_of(&key.record) == Some(true)
        && request.route.is_none_or(|route| key.record.is_of_route(route))
        && request.version.is_none()
}

/// Whether the event's own success has ended before the key's current work began.
fn has_succeeded_before(key: &Record, request: &StoredRequest) -> bool {
    let history = KeyHistory::of(key);
    request.name().is_some_and(|name| history.has_succeeded_before(&name, key))
}

/// Whether the request was stored before its delivery saw other work under the key. Its next run moves to a key of its own.
pub(super) fn gets_own_key(key: Option<&Stored>, request: &StoredRequest) -> bool {
    !request.has_run()
        && !request.is_skipped
        && request.binding() == Binding::Named
        && key.is_some_and(|key| request.identity.separate_from(&key.record).is_some())
}

/// Why the event can't resume after the steps under its key, if other work has that key.
pub(crate) fn other_work(key: Option<&Stored>, request: &StoredRequest) -> Option<OtherWork> {
    if gets_own_key(key, request) || !matches!(rerun(key, request), Rerun::Gone | Rerun::Superseded) {
        return None;
    }
    let is_listed_for_content =
        request.reason.as_deref().is_some_and(|reason| reason.starts_with(OTHER_EVENT));
    match key.filter(|_| !request.has_run()).and_then(|key| request.identity.conflict_with(key)) {
        _ if request.is_skipped && is_listed_for_content => Some(OtherWork::Event),
        _ if request.is_skipped => Some(OtherWork::Route),
        _ if key
            .is_some_and(|key| key.has_succeeded() && key.record.is_done_by_other_route(request.route)) =>
        {
            Some(OtherWork::Route)
        }
        Some(OtherWork::Route) => Some(OtherWork::Route),
        conflict => conflict.map(|_| OtherWork::Event),
    }
}

/// Whether the event can take the place of the unfinished event under its key.
pub(crate) fn can_correct(key: Option<&Stored>, request: &StoredRequest) -> bool {
    other_work(key, request) == Some(OtherWork::Event)
        && key.is_some_and(|key| key.record.state != State::Done || key.record.is_rejected())
}

/// The short digests that identify this request's payload. The first is the digest of its exact bytes. The digest in the
/// key's record is added if the key's payload has the same value, such as the same JSON with different whitespace.
fn payload_digests(key: &Record, request: &StoredRequest) -> Vec<String> {
    let is_equal = || request.by_value.as_ref().is_some_and(|value| has_payload_value(key, &value.digest));
    let equal = key.digest.as_ref().filter(|_| is_equal()).map(short_digest);
    request.meta.checked_digest.iter().cloned().chain(equal).collect()
}

/// Whether a late redelivery is unsafe to run without an operator's decision. It would repeat side effects if later work has
/// replaced the event's recorded steps, or if an at-most-once run has already begun.
pub(crate) fn needs_operator(key: &Stored, request: &StoredRequest, arrival: u64) -> bool {
    let since = request.arrivals()[0];
    // A request to a different URL path has completed the key. That dropped this event's steps, so a run would repeat them.
    if request.is_pending()
        && request.has_run()
        && key.has_succeeded()
        && key.record.is_done_by_other_route(request.route)
    {
        return true;
    }
    // Only an event with an id from its sender is held back. Without one, this may be new work with the same payload.
    request.source_message_id.is_some()
        && Duration::from_micros(arrival.saturating_sub(since)) >= key.record.ttl
        && match rerun(Some(key), request) {
            Rerun::Superseded => KeyHistory::of(&key.record).began_after(since),
            rerun => rerun == Rerun::Lost,
        }
}
