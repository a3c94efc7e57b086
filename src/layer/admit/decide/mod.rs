//! The rules of admission, as pure functions over what was loaded: no store, no clock, no waiting.
//!
//! `decisions.md` is generated from them.

mod changed_rule;

use std::sync::Arc;
use std::time::Duration;

use self::changed_rule::choose_key;
use crate::inbox::state::rerun::{Rerun, needs_operator, rerun};
use crate::inbox::storage::request::StoredRequest;
use crate::layer::rejection::{Acked, NotRun, Rejection, ReplayRefusal};
use pushonce_core::__private::{EventTag, KeyHistory, Parked, Terms, has_other_payload};
use pushonce_core::key::Key;
use pushonce_core::lease::{RunError, Skip, Status};
use pushonce_core::outcome::Outcome;
use pushonce_core::random::Id;
use pushonce_core::store::record::State;
use pushonce_core::store::{Record, Stored};

#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) keeps_requests: bool,
    pub(super) has_timers: bool,
    pub(super) ttl: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Trigger {
    Sender,
    Replay { from_start: bool },
    Wake { timer: Id },
}

#[derive(Debug, Clone)]
pub(super) struct Arrival {
    pub(super) trigger: Trigger,
    /// In microseconds since the Unix epoch.
    pub(super) at_us: u64,
    pub(super) message: Option<Arc<str>>,
    pub(super) tag: EventTag,
    /// The digests of the payload's bytes and of its canonical form, if the route compares payloads.
    pub(super) digests: [Option<[u8; 32]>; 2],
    /// Whether the route nacks this event if its key has already succeeded with a different payload.
    pub(super) needs_own_payload: bool,
    /// Whether an operator's redrive has published this message.
    pub(super) is_redriven: bool,
    /// Whether the route is deferred, so that the event is acked first and a timer runs it.
    pub(super) is_deferred: bool,
    /// Whether a timer could run the event later.
    pub(super) can_wait: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) request: Request,
    pub(super) keys: Keys,
    /// Whether the arriving event has the same payload as the event that was rejected under its key, ignoring formatting.
    pub(super) has_rejected_value: bool,
    /// Whether another run has changed the key since this delivery first tried to claim it.
    pub(super) is_contended: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Request {
    /// The route doesn't keep requests, and the event is not a stored dead letter.
    None,
    Open(Box<StoredRequest>),
    /// The event has no key, and another delivery is running it. Contains the time left until that run counts as stuck.
    Busy(Duration),
    Discarded,
    Done,
}

#[derive(Debug, Clone)]
pub(super) enum Keys {
    None,
    /// The event's key is chosen. Contains the key's record, or `None` if there is none or it hasn't been read.
    Bound(Option<Stored>),
    /// The key is not chosen yet, because the key rule may have changed. `stored` is the key in the stored request.
    /// `current` is the key that the current rule derives, and is set only if it differs from `stored`.
    Unbound {
        stored: Option<Candidate>,
        current: Option<Candidate>,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) key: Key,
    pub(super) record: Option<Stored>,
    /// The number of recorded steps. It is loaded only to choose between two keys, and is 0 otherwise.
    pub(super) steps: usize,
}

#[derive(Debug)]
pub(super) enum Decision {
    /// Run the event without a key.
    Run,
    /// Claim the key. If another run holds the key, wait for that run first.
    Claim(Terms),
    /// Free a key that is rejected or past its TTL, keeping its steps, and then claim it.
    Reopen,
    /// Switch to the key `to`, then decide again. `restarts` is true if `--from-start` makes the event start over.
    Bind {
        to: Target,
        current: CurrentRuleKey,
        restarts: bool,
    },
    /// The event has already succeeded under one of its keys. `by` is that key's record.
    Done {
        by: Option<Stored>,
        current: CurrentRuleKey,
    },
    /// Create a timer for the event, and ack it.
    Defer,
    /// Another event is sleeping under the key and may never finish, so set a timer to try the arriving event again later.
    WaitBehind(Parked),
    /// The key is done, is rejected, or was used by an at-most-once run. `Skip` has the details for the response.
    Duplicate(Skip),
    /// The arriving event is a copy of the dead letter that was rejected under its key, so don't store it a second time.
    CopyOfDeadLetter(Skip),
    /// Another event was rejected under this key, so list this event for an operator instead of running it. The `Skip` is
    /// the response to a sender, and is `None` for a wake.
    ListBehind(Option<Skip>),
    Ack(Acked),
    Refuse(Rejection),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Target {
    Stored,
    Current,
    /// A new key for `--from-start`, so that the event shares no steps or effect ids with later work under its usual key.
    Restart,
}

/// After the key rule has changed, an event may run under its old key. This says what happens to the new rule's key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum CurrentRuleKey {
    Untouched,
    /// Claim the new key too, and complete both keys on success. A late copy derives the new key, and so is a duplicate.
    Alias,
    /// Other work uses the new key, so leave it alone. On success, a tombstone tells late copies that the event is done.
    Taken,
}

/// Used to detect that two URL paths have used the same key or event id. Under `shared_consumer`, paths are not compared.
#[derive(Debug, Clone, Copy)]
pub(super) struct Paths {
    /// Whether a request to another path has completed the event's key.
    pub(super) is_done_by_other: bool,
    pub(super) request: RequestPath,
}

/// Compares the arriving event's URL path with the path of the request that is stored under the event's id.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum RequestPath {
    /// There is no such request, or it has no path.
    Unknown,
    Own {
        is_pending: bool,
    },
    Other,
}

/// Whether an event that doesn't run must still be stored and listed for an operator.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Listing {
    Nothing,
    /// The event is skipped because another event, or a request to another path, used its key or id. It may be different work, so list it.
    Skipped,
    /// A wake could not run the event, and a later wake would fail too, so the event becomes a dead letter.
    DeadLetter,
}

/// Decides what to do with the event. `rejection` is set if it is already known that the event can't run.
pub(super) fn decide(
    route: &Policy,
    arrival: &Arrival,
    found: &Snapshot,
    rejection: Option<Rejection>,
) -> Decision {
    let request = match (&found.request, arrival.trigger) {
        (Request::Done, _) => return Decision::Ack(Acked::DoneElsewhere),
        (Request::Discarded, Trigger::Replay { .. }) => return refuse(ReplayRefusal::Closed),
        (Request::Discarded, _) => return Decision::Ack(Acked::Discarded),
        (Request::Busy(left), _) => return in_progress(*left),
        (Request::Open(request), _) => Some(&**request),
        (Request::None, _) => None,
    };
    if let Some(why) = rejection {
        return Decision::Refuse(why);
    }
    // A copy of a dead letter is not pending, so it gets no timer here. The checks below decide whether it may run again.
    if arrival.is_deferred && request.is_some_and(StoredRequest::is_pending) {
        return Decision::Defer;
    }
    match (&found.keys, request) {
        (Keys::None, _) => Decision::Run,
        (Keys::Unbound { stored, current }, Some(request)) => {
            choose_key(route, arrival, request, stored.as_ref(), current.as_ref())
        }
        (Keys::Bound(Some(key)), Some(request)) if arrival.trigger != Trigger::Sender => {
            admit_restored(route, arrival, found, request, key)
        }
        (Keys::Bound(Some(key)), _) => admit_sent(route, arrival, found, request, key),
        _ => Decision::Claim(Terms::default()),
    }
}

/// Decides whether to list an event that doesn't run. `is_nacked` is true if it is nacked for a payload conflict.
pub(super) fn decide_listing(trigger: Trigger, why: &NotRun, is_nacked: bool, paths: Paths) -> Listing {
    use Outcome::{Conflict, Misuse, Refused, Unkeyed};
    let is_skipped = match (trigger, why) {
        (_, NotRun::Acked(Acked::OtherWork(..))) => true,
        (Trigger::Wake { .. }, NotRun::Rejected(why))
            if matches!(why.verdict().outcome, Conflict | Unkeyed | Refused | Misuse) =>
        {
            return if paths.is_done_by_other { Listing::Skipped } else { Listing::DeadLetter };
        }
        (Trigger::Wake { .. } | Trigger::Replay { .. }, _) => false,
        // If the stored request with this id came from another URL path, the timer runs that request and skips this event.
        (_, NotRun::Acked(Acked::Deferred | Acked::Waiting(_))) => paths.request == RequestPath::Other,
        // The event is listed already, or was discarded.
        _ if paths.request == RequestPath::Own { is_pending: false } => false,
        (_, NotRun::Acked(_)) => paths.is_done_by_other,
        (_, NotRun::Rejected(Rejection::Run(RunError::Skipped(Skip::Duplicate { .. })))) => {
            paths.is_done_by_other && !is_nacked
        }
        _ => false,
    };
    if is_skipped { Listing::Skipped } else { Listing::Nothing }
}

fn admit_sent(
    route: &Policy,
    arrival: &Arrival,
    found: &Snapshot,
    request: Option<&StoredRequest>,
    key: &Stored,
) -> Decision {
    if let Some(parked) = key.parked().filter(|_| route.has_timers) {
        return wait_for(arrival, request, parked);
    }
    match Status::of(key) {
        Status::Done { .. } if key.record.is_rejected() && !arrival.is_nacked_by(&key.record) => {
            match arrival.repeats_rejected(&key.record, found.has_rejected_value) {
                true => Decision::CopyOfDeadLetter(arrival.duplicate_of(&key.record)),
                false => Decision::ListBehind(Some(arrival.duplicate_of(&key.record))),
            }
        }
        Status::Done { .. } | Status::Started { .. } => {
            Decision::Duplicate(arrival.duplicate_of(&key.record))
        }
        Status::Held { .. } => Decision::Claim(Terms::default()),
        _ => request
            .and_then(|request| leave_to_operator(arrival, request, key))
            .unwrap_or_else(|| claim_free(arrival, request, key)),
    }
}

/// Decides about a replay or a wake. Both resume after the event's recorded steps, even if the key's TTL has ended.
fn admit_restored(
    route: &Policy,
    arrival: &Arrival,
    found: &Snapshot,
    request: &StoredRequest,
    key: &Stored,
) -> Decision {
    let (is_rejected, is_wake) = (key.record.is_rejected(), matches!(arrival.trigger, Trigger::Wake { .. }));
    match (rerun(Some(key), request), key.parked().filter(|_| route.has_timers)) {
        (Rerun::Done, _) => Decision::Done { by: Some(key.clone()), current: CurrentRuleKey::Untouched },
        (Rerun::Lost, _) => refuse(ReplayRefusal::Lost),
        (Rerun::Superseded, _) => refuse(ReplayRefusal::HistoryGone),
        (_, Some(parked)) => wait_for(arrival, Some(request), parked),
        (Rerun::Held { .. }, _) => Decision::Claim(Terms::default()),
        // Only a replay may reopen a rejected key, so a wake lists its event instead. If another run has changed the key
        // during the replay, the rejection is a new one, and the replay counts as a duplicate.
        (Rerun::Resume, _) if is_rejected && is_wake => Decision::ListBehind(None),
        (Rerun::Resume, _) if is_rejected && found.is_contended => {
            Decision::Duplicate(arrival.duplicate_of(&key.record))
        }
        (Rerun::Resume, _) if is_rejected || (key.record.state != State::Done && key.is_past_ttl()) => {
            Decision::Reopen
        }
        _ => claim_free(arrival, Some(request), key),
    }
}

fn claim_free(arrival: &Arrival, request: Option<&StoredRequest>, key: &Stored) -> Decision {
    let conflict = arrival.conflicts_with(&key.record);
    if conflict && !key.record.data.is_empty() && !key.is_past_ttl() {
        return refuse(Skip::Duplicate { receipt: None, conflict });
    }
    // After its TTL, a key is normally reused for new work, which must not skip the old steps. A late retry should still
    // resume after them. An event counts as a retry if it has an id from its sender and first arrived within the TTL.
    let resumes = request.is_some_and(|request| {
        request.source_message_id.is_some()
            && request.arrivals()[0] < key.record.window_end()
            && rerun(Some(key), request) == Rerun::Resume
    });
    Decision::Claim(Terms { resumes: resumes && !conflict, unparks: false })
}

/// Stops a late copy that is unsafe to run automatically, as when its recorded steps are gone. `None` lets the copy run.
fn leave_to_operator(arrival: &Arrival, request: &StoredRequest, key: &Stored) -> Option<Decision> {
    needs_operator(key, request, arrival.at_us).then(|| {
        match request.is_given_up() || rerun(Some(key), request) == Rerun::Lost {
            true => Decision::Ack(Acked::Listed),
            false => refuse(ReplayRefusal::HistoryGone),
        }
    })
}

/// Decides about an event whose key is parked until a timer fires. An ack ends the sender's retries, so the event is acked
/// only if it can't get lost: it has a timer, is listed for an operator, or was discarded.
fn wait_for(arrival: &Arrival, request: Option<&StoredRequest>, parked: Parked) -> Decision {
    let Some(request) = request else { return Decision::Ack(Acked::Discarded) };
    let takes = Decision::Claim(Terms { resumes: false, unparks: true });
    match (request.waiter() == parked.waiter, arrival.trigger) {
        (true, Trigger::Replay { .. }) => takes,
        (true, Trigger::Wake { timer }) if timer == parked.timer => takes,
        (true, _) => Decision::Ack(Acked::Waiting(parked.due_us)),
        (_, Trigger::Sender) if request.is_given_up() => Decision::Ack(Acked::Listed),
        _ if request.is_given_up() || !arrival.can_wait => {
            in_progress(Duration::from_micros(parked.overdue_us.saturating_sub(arrival.at_us)))
        }
        _ => Decision::WaitBehind(parked),
    }
}

fn refuse(why: impl Into<Rejection>) -> Decision {
    Decision::Refuse(why.into())
}

fn in_progress(left: Duration) -> Decision {
    refuse(Skip::InProgress { left })
}

impl Arrival {
    pub(super) fn conflicts_with(&self, key: &Record) -> bool {
        has_other_payload(key, self.digests[0], self.digests[1].as_ref())
    }

    pub(super) fn is_nacked_by(&self, key: &Record) -> bool {
        self.needs_own_payload && self.conflicts_with(key)
    }

    fn duplicate_of(&self, key: &Record) -> Skip {
        Skip::Duplicate { receipt: key.receipt.clone(), conflict: self.conflicts_with(key) }
    }

    /// Whether the arriving event is the one that was rejected under the key, either redelivered or published again.
    pub(super) fn repeats_rejected(&self, key: &Record, has_same_value: bool) -> bool {
        let (history, own) = (KeyHistory::of(key), &self.tag);
        // A matching message id identifies a redelivery. With another URL path, it may be another tenant's event.
        if self.message.is_some()
            && key.receipt.as_ref().is_some_and(|receipt| receipt.message == self.message)
        {
            return own.url.path.is_none()
                || history.claimant().is_none_or(|rejected| rejected.url.path == own.url.path);
        }
        // Under a new id, the payload, URL and attributes must all match, because any difference may be a correction. A
        // redriven message never counts as a copy: the redrive has closed its dead letter, so dropping it loses the event.
        history.claimant().filter(|_| !self.is_redriven).is_some_and(|rejected| {
            (rejected.payload == own.payload || has_same_value)
                && (&rejected.url, &rejected.attributes) == (&own.url, &own.attributes)
        })
    }
}

#[cfg(test)]
mod tests;
