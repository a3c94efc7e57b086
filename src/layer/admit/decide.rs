//! The rules of admission, as pure functions over what was loaded: no store, no clock, no waiting.
//!
//! `decisions.md` is generated from them.

use std::sync::Arc;
use std::time::Duration;

use crate::document::time;
use crate::inbox::state::{Rerun, needs_operator, rerun};
use crate::inbox::storage::request::{Binding, StoredRequest};
use crate::layer::rejection::{Acked, NotRun, Rejection, ReplayRefusal};
use pushonce_core::__private::{EventTag, KeyHistory, Parked, Terms, has_other_payload};
use pushonce_core::key::Key;
use pushonce_core::lease::{RunError, Skip, Status};
use pushonce_core::outcome::Outcome;
use pushonce_core::random::Id;
use pushonce_core::store::record::State;
use pushonce_core::store::{Record, Stored};

/// The route's options that affect admission.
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

/// What is known about a delivery without reading the store.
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
    /// Whether the route is deferred, so that the event is acked first and a timer runs it.
    pub(super) is_deferred: bool,
    /// Whether a timer could run the event later.
    pub(super) can_wait: bool,
}

/// What was read from the store about the event.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) request: Request,
    pub(super) keys: Keys,
    /// Whether the event that was rejected under this key has the same payload as this event, ignoring formatting.
    pub(super) has_rejected_value: bool,
    /// Whether another run has changed the key since this delivery first tried to claim it.
    pub(super) is_contended: bool,
}

/// The event's stored request.
#[derive(Debug, Clone)]
pub(super) enum Request {
    /// The route doesn't keep requests, and the event is not a stored dead letter.
    None,
    Open(Box<StoredRequest>),
    /// The event has no key, and another delivery is running it. That run counts as active for this much longer.
    Busy(Duration),
    Discarded,
    Done,
}

#[derive(Debug, Clone)]
pub(super) enum Keys {
    None,
    /// The event's key is chosen. Contains the key's record, or `None` if there is none or it hasn't been read.
    Bound(Option<Stored>),
    /// The event's key is not chosen yet. `stored` is the key that is saved in the stored request. `current` is the key that
    /// the current key rule derives. It is `None` if it would equal `stored`, or if the rule derives no key.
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
    /// Another event is sleeping under the key. It may never finish, so give the arriving event a timer of its own.
    WaitBehind(Parked),
    /// The key is done, is rejected, or was used by an at-most-once run. `Skip` has the details for the response.
    Duplicate(Skip),
    /// The key is rejected, and this is a copy of the rejected event, so it needs no stored request of its own.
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
    /// A new key for this event alone. Later work has taken its usual key, and they must not share steps or effect ids.
    Restart,
}

/// What to do with the current rule's key while the event runs under the key of an earlier rule.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum CurrentRuleKey {
    Untouched,
    /// Hold the current key too, and complete it after a success, so that a late copy is a duplicate.
    Alias,
    /// Other work uses the current key, so leave it alone. A tombstone will tell late copies that this event has succeeded.
    Taken,
}

/// Compares the event's URL path with the paths saved in its key and stored request. `shared_consumer` saves no paths.
#[derive(Debug, Clone, Copy)]
pub(super) struct Paths {
    /// Whether a request to another path has completed the event's key.
    pub(super) is_done_by_other: bool,
    pub(super) request: RequestPath,
}

/// Whether the request that is stored under the event's id was sent to this event's URL path or to another.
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
    /// The event is acked only because a request to another path has used its key or id. Unless listed, it would be lost.
    SkippedForOtherPath,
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
    // Only a pending request is deferred. For a copy of a dead letter, the key's record decides whether it may run again.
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
        (Trigger::Wake { .. }, NotRun::Rejected(why))
            if matches!(why.verdict().outcome, Conflict | Unkeyed | Refused | Misuse) =>
        {
            return if paths.is_done_by_other { Listing::SkippedForOtherPath } else { Listing::DeadLetter };
        }
        (Trigger::Wake { .. } | Trigger::Replay { .. }, _) => false,
        // An event on another path has stored its request under the same id, and the timer will run only that event.
        (_, NotRun::Acked(Acked::Deferred | Acked::Waiting(_))) => paths.request == RequestPath::Other,
        // The event is listed already, or was discarded.
        _ if paths.request == RequestPath::Own { is_pending: false } => false,
        (_, NotRun::Acked(_)) => paths.is_done_by_other,
        (_, NotRun::Rejected(Rejection::Run(RunError::Skipped(Skip::Duplicate { .. })))) => {
            paths.is_done_by_other && !is_nacked
        }
        _ => false,
    };
    if is_skipped { Listing::SkippedForOtherPath } else { Listing::Nothing }
}

/// Decides about a sender's delivery. Until its TTL ends, a done key makes every event with that key a duplicate.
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
        // A wake never reopens a rejected key. A replay does, unless another run has changed the key since the replay began.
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
    // After the key's TTL, an event may be new work that must not skip the recorded steps. So it resumes only if its sender
    // gave it an id and it first arrived before the TTL ended.
    let resumes = request.is_some_and(|request| {
        request.source_message_id.is_some()
            && request.arrivals()[0] < key.record.window_end()
            && rerun(Some(key), request) == Rerun::Resume
    });
    Decision::Claim(Terms { resumes: resumes && !conflict, unparks: false })
}

/// Stops a late copy that only an operator may run, such as when its recorded steps are gone. `None` lets the copy run.
fn leave_to_operator(arrival: &Arrival, request: &StoredRequest, key: &Stored) -> Option<Decision> {
    needs_operator(key, request, arrival.at_us).then(|| {
        match request.is_given_up() || rerun(Some(key), request) == Rerun::Lost {
            true => Decision::Ack(Acked::Listed),
            false => refuse(ReplayRefusal::HistoryGone),
        }
    })
}

/// Decides about an event whose key is parked until a timer fires. To avoid losing the event, it is acked only if it is
/// already closed, is listed for an operator, or has a timer.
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

/// Chooses between the request's stored key and the current rule's key, preferring the one that has the event's steps.
fn choose_key(
    route: &Policy,
    arrival: &Arrival,
    request: &StoredRequest,
    stored: Option<&Candidate>,
    current: Option<&Candidate>,
) -> Decision {
    use Rerun::{Done, Fresh, Gone, Held, Lost, Resume, Superseded};
    let reruns =
        (stored.map(|key| rerun(key.record.as_ref(), request)), current.map(|key| key.rerun_of(request)));
    let beside = match current {
        Some(current) if current.can_be_alias(request) => CurrentRuleKey::Alias,
        Some(_) if reruns.1 != Some(Done) => CurrentRuleKey::Taken,
        _ => CurrentRuleKey::Untouched,
    };
    let bind = |to, restarts| {
        let current = if to == Target::Stored { beside } else { CurrentRuleKey::Untouched };
        Decision::Bind { to, current, restarts }
    };
    let from_start = arrival.trigger == Trigger::Replay { from_start: true };
    // Without `keep_requests`, a sender's retry may have succeeded under the current key and left this request behind. Once
    // that key's record has expired, nothing shows the success, and a replay would repeat the work.
    let may_be_forgotten = !route.keeps_requests
        && request.is_pending()
        && (time(arrival.at_us) - request.received_at).to_std().is_ok_and(|age| age >= route.ttl)
        && current.is_some_and(|current| current.record.is_none());
    let start_over = || match (arrival.trigger, reruns) {
        (Trigger::Sender, _) => stored
            .and_then(|stored| leave_to_operator(arrival, request, stored.record.as_ref()?))
            .unwrap_or_else(|| bind(Target::Current, false)),
        _ if !from_start => refuse(ReplayRefusal::HistoryGone),
        (_, (Some(Gone), _)) => bind(Target::Stored, true),
        (_, (_, Some(Fresh | Resume))) => bind(Target::Current, true),
        _ => bind(Target::Restart, true),
    };
    let steps = |key: Option<&Candidate>| key.map(|key| key.steps);
    match reruns {
        (Some(Done), _) | (_, Some(Done)) => {
            let by = if reruns.1 == Some(Done) { current } else { stored };
            Decision::Done { by: by.and_then(|key| key.record.clone()), current: beside }
        }
        _ if may_be_forgotten && arrival.trigger != Trigger::Sender && !from_start => {
            refuse(ReplayRefusal::HistoryGone)
        }
        // The old key has another event's steps. The new rule may be meant to separate the two events, so don't reuse them.
        (Some(Resume | Held { .. }), Some(Fresh | Resume))
            if stored.is_some_and(|stored| stored.has_steps_of_another(request))
                && current.is_some_and(|current| reruns.1 == Some(Fresh) || !current.has_steps()) =>
        {
            start_over()
        }
        (Some(Held { .. } | Lost), _) => bind(Target::Stored, false),
        (_, Some(Lost)) => bind(Target::Current, false),
        (Some(Resume), Some(Held { left })) => current
            .and_then(|current| current.record.as_ref()?.parked().filter(|_| route.has_timers))
            .map_or_else(|| in_progress(left), |parked| wait_behind_current(arrival, request, parked)),
        (Some(Resume), Some(Resume)) if steps(current) > steps(stored) => bind(Target::Current, false),
        (Some(Resume), _) | (Some(Fresh), None) => bind(Target::Stored, false),
        (Some(Gone | Superseded), _) | (_, Some(Gone | Superseded)) => start_over(),
        (Some(Fresh) | None, _) => bind(Target::Current, false),
    }
}

/// Makes an event wait while the current rule's key is parked, although the event will resume under its stored key.
fn wait_behind_current(arrival: &Arrival, request: &StoredRequest, parked: Parked) -> Decision {
    match request.waiter() == parked.waiter {
        true => Decision::Ack(Acked::Waiting(parked.due_us)),
        false => wait_for(arrival, Some(request), parked),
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
        // The event is no copy if its URL differs (it may be another tenant's) or its attributes do (it may be a
        // correction).
        if self.message.is_some()
            && key.receipt.as_ref().is_some_and(|receipt| receipt.message == self.message)
        {
            return own.url.path.is_none()
                || history.claimant().is_none_or(|rejected| rejected.url.path == own.url.path);
        }
        history.claimant().is_some_and(|rejected| {
            (rejected.payload == own.payload || has_same_value)
                && (&rejected.url, &rejected.attributes) == (&own.url, &own.attributes)
        })
    }
}

impl Candidate {
    /// What a run of the request would find under this key. A key without a record counts as unused, not as expired.
    fn rerun_of(&self, request: &StoredRequest) -> Rerun {
        self.record.as_ref().map_or(Rerun::Fresh, |record| rerun(Some(record), request))
    }

    pub(super) fn has_steps(&self) -> bool {
        self.record.as_ref().is_some_and(|key| !key.record.data.is_empty())
    }

    fn has_steps_of_another(&self, request: &StoredRequest) -> bool {
        self.record.as_ref().filter(|_| self.has_steps()).is_some_and(|key| {
            KeyHistory::of(&key.record).steps_owner().is_some_and(|owner| {
                Some(&owner.name) != request.name().as_ref() || owner.url.path != request.meta.url.path
            })
        })
    }

    /// Whether this key can be marked as done along with the event's stored key. False if that would affect other work.
    fn can_be_alias(&self, request: &StoredRequest) -> bool {
        if request.binding() == Binding::Restart && request.named_key().as_ref() == Some(&self.key) {
            return false;
        }
        let Some(Stored { record, .. }) = &self.record else { return true };
        match self.rerun_of(request) {
            // Completing an expired key would drop its steps, which the replay of another event may still need.
            Rerun::Fresh => !(self.has_steps_of_another(request) && record.may_have_requests()),
            // This event may have created the record itself. Its retry claims the current key, then finds the stored request
            // with the old key, and releases the claim. That leaves a record behind.
            Rerun::Resume => {
                KeyHistory::of(record).is_claimed_by(request.name().as_deref())
                    || (record.runs == 0 && !record.is_rejected() && !self.has_steps())
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
