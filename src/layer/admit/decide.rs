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

/// The options of the route that matter here.
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) keeps_requests: bool,
    pub(super) has_timers: bool,
    pub(super) ttl: Duration,
}

/// What has started this delivery.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Trigger {
    Sender,
    Replay { from_start: bool },
    Wake { timer: Id },
}

/// What the delivery itself says.
#[derive(Debug, Clone)]
pub(super) struct Arrival {
    pub(super) trigger: Trigger,
    /// In microseconds since the Unix epoch.
    pub(super) at_us: u64,
    pub(super) message: Option<Arc<str>>,
    pub(super) tag: EventTag,
    /// The digests of the payload's bytes and of its canonical form, if the route compares payloads.
    pub(super) digests: [Option<[u8; 32]>; 2],
    /// Whether the route nacks the event if its key is done with another payload.
    pub(super) needs_own_payload: bool,
    /// Whether the route is deferred, so that the event is acked first and a timer runs it.
    pub(super) is_deferred: bool,
    /// Whether a timer could run the event later.
    pub(super) can_wait: bool,
}

/// What the store says.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) request: Request,
    pub(super) keys: Keys,
    /// Whether the key's dead letter has the same payload as this event, ignoring formatting.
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
    /// The event has no key, and another delivery is running it for this much longer.
    Busy(Duration),
    Discarded,
    Done,
}

#[derive(Debug, Clone)]
pub(super) enum Keys {
    None,
    /// The event's key is decided. This is the key's record, if one was read.
    Bound(Option<Stored>),
    /// The key is not decided yet. `stored` is the key in the request, and `current` is by the current rule, if that
    /// differs.
    Unbound {
        stored: Option<Candidate>,
        current: Option<Candidate>,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) key: Key,
    pub(super) record: Option<Stored>,
    /// The number of recorded steps. It is loaded only to choose between two keys that both have steps.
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
    /// Choose one of the event's keys, then decide again. It `restarts` if neither key still has the event's steps.
    Bind {
        to: Target,
        current: CurrentRuleKey,
        restarts: bool,
    },
    /// One of the event's keys has succeeded for it. `by` is that key's record.
    Done {
        by: Option<Stored>,
        current: CurrentRuleKey,
    },
    /// Create a timer for the event, and ack it.
    Defer,
    /// Another event sleeps under the key. That event may never finish, so give this one a timer of its own.
    WaitBehind(Parked),
    /// The key is done, lost or rejected. The response depends on its receipt, and on whether the payloads conflict.
    Duplicate(Skip),
    /// The key is rejected, and this is a copy of the rejected event, so it needs no stored request of its own.
    CopyOfDeadLetter(Skip),
    /// Store and list the event, because another was rejected under its key. `Skip` is for a sender's response.
    ListBehind(Option<Skip>),
    Ack(Acked),
    Refuse(Rejection),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Target {
    Stored,
    Current,
    /// A new key for this event alone. Later work has taken the usual key, and keeps its steps and effect ids.
    Restart,
}

/// What becomes of the current rule's key while the event runs under the key that it was stored with.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum CurrentRuleKey {
    Untouched,
    /// Hold the current key too, and complete it after a success, so that a late copy is a duplicate.
    Alias,
    /// Other work uses the current key. A late copy then finds the success through the request's tombstone.
    Taken,
}

/// How the event's path compares with those in the store. A route with `shared_consumer` has no path to compare.
#[derive(Debug, Clone, Copy)]
pub(super) struct Paths {
    /// Whether a request to another path has completed the event's key.
    pub(super) is_done_by_other: bool,
    pub(super) request: RequestPath,
}

/// The path of the request that is stored under the event's id.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum RequestPath {
    /// There is no such request, or it has no path.
    Unknown,
    Own {
        is_pending: bool,
    },
    Other,
}

/// What an operator is told about an event that doesn't run, beyond what the [`Decision`] has stored.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Listing {
    Nothing,
    /// The event is acked only because of another path's work, so it would be lost without a trace.
    SkippedForOtherPath,
    /// No later wake could run the event either, which makes it a dead letter.
    DeadLetter,
}

/// `rejection` is set if reading the event has already shown that it can't run, such as for a missing key.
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
    // A copy of a dead letter isn't deferred, because its key's record must first say whether it may run again.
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

/// The last decision about an event that doesn't run. `is_nacked` says whether a conflict of payloads gets an error status.
pub(super) fn decide_listing(trigger: Trigger, why: &NotRun, is_nacked: bool, paths: Paths) -> Listing {
    use Outcome::{Conflict, Misuse, Refused, Unkeyed};
    let is_skipped = match (trigger, why) {
        (Trigger::Wake { .. }, NotRun::Rejected(why))
            if matches!(why.verdict().outcome, Conflict | Unkeyed | Refused | Misuse) =>
        {
            return if paths.is_done_by_other { Listing::SkippedForOtherPath } else { Listing::DeadLetter };
        }
        (Trigger::Wake { .. } | Trigger::Replay { .. }, _) => false,
        // The other path's event has the same id, and the timer will run only that event.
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

/// For a sender's delivery, the key is deduplicated within its TTL, whichever event has used it.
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

/// A replay or a wake resumes the event's own earlier runs, even if the key's TTL has passed since.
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
        // Only an operator reopens a rejected key, and only for a rejection that came before the replay.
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
    // A late retry resumes after old steps only if it has an id and first arrived within the TTL. Otherwise it may be new
    // work.
    let resumes = request.is_some_and(|request| {
        request.source_message_id.is_some()
            && request.arrivals()[0] < key.record.window_end()
            && rerun(Some(key), request) == Rerun::Resume
    });
    Decision::Claim(Terms { resumes: resumes && !conflict, unparks: false })
}

/// A sender's late copy must not run if later work has replaced its steps, or if its at-most-once run was lost.
fn leave_to_operator(arrival: &Arrival, request: &StoredRequest, key: &Stored) -> Option<Decision> {
    needs_operator(key, request, arrival.at_us).then(|| {
        match request.is_given_up() || rerun(Some(key), request) == Rerun::Lost {
            true => Decision::Ack(Acked::Listed),
            false => refuse(ReplayRefusal::HistoryGone),
        }
    })
}

/// The key is parked for a sleep. A delivery may be acked only if its event is closed, is listed, or has a timer.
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

/// Chooses between the stored key and the current rule's. An event stays under the key that has its steps and effect ids.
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
    // Without kept requests, a retry may have succeeded since, and its record expired. A replay could then repeat the work.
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
        // The old key has another event's steps. The new rule may exist to separate the two, so don't inherit those steps.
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

/// The current rule's key is parked. This event runs under its stored key, so it waits even if it has parked that key
/// itself.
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

    /// Whether this is the event that was rejected under the key, or the same event published again.
    pub(super) fn repeats_rejected(&self, key: &Record, has_same_value: bool) -> bool {
        let (history, own) = (KeyHistory::of(key), &self.tag);
        // A different URL may mean another tenant, and different attributes a correction. Neither counts as a copy.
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

    /// Whether the event's success under its stored key may also complete this key, without ending other work.
    fn can_be_alias(&self, request: &StoredRequest) -> bool {
        if request.binding() == Binding::Restart && request.named_key().as_ref() == Some(&self.key) {
            return false;
        }
        let Some(Stored { record, .. }) = &self.record else { return true };
        match self.rerun_of(request) {
            // An expired key may still have steps that the replay of another event needs, and completing the key would drop
            // them.
            Rerun::Fresh => !(self.has_steps_of_another(request) && record.may_have_requests()),
            // This event's own retry may have left the record: it claims the current key, finds its request, and releases
            // the claim.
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
