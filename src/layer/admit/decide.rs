//! The rules of admission, as pure functions over what was loaded: no store, no clock, no waiting.
//!
//! `decisions.md` is generated from them.

use std::sync::Arc;
use std::time::Duration;

use crate::document::time;
use crate::inbox::state::{Rerun, needs_operator, rerun};
use crate::inbox::storage::request::{Binding, StoredRequest};
use crate::layer::rejection::{Acked, Rejection, ReplayRefusal};
use pushonce_core::__private::{EventTag, KeyHistory, Parked, Terms, has_other_payload};
use pushonce_core::key::Key;
use pushonce_core::lease::{Skip, Status};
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

/// What has brought the event.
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
    /// The digests of its payload's bytes and value, if the route compares payloads.
    pub(super) digests: [Option<[u8; 32]>; 2],
    /// Whether the route nacks it if its key is done with another payload.
    pub(super) needs_own_payload: bool,
    /// Whether it is to be acked before its run.
    pub(super) is_deferred: bool,
    /// Whether a timer could run it.
    pub(super) can_wait: bool,
}

/// What the store says.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) request: Request,
    pub(super) keys: Keys,
    /// Whether the dead letter under its key has the same payload by value.
    pub(super) has_rejected_value: bool,
    /// Whether another run has changed the key since this delivery first tried to claim it.
    pub(super) is_contended: bool,
}

/// The event's stored request.
#[derive(Debug, Clone)]
pub(super) enum Request {
    /// The route keeps none, and the event is no dead letter.
    None,
    Open(Box<StoredRequest>),
    /// It has no key, and another delivery is running it.
    Busy(Duration),
    Discarded,
    Done,
}

#[derive(Debug, Clone)]
pub(super) enum Keys {
    None,
    /// The event runs under one key, which has this record as far as is known.
    Bound(Option<Stored>),
    /// The key that its request names, and the one that today's rule derives if that is another.
    Unbound {
        stored: Option<Candidate>,
        todays: Option<Candidate>,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) key: Key,
    pub(super) record: Option<Stored>,
    /// Counted only if both candidates have steps.
    pub(super) steps: usize,
}

#[derive(Debug)]
pub(super) enum Decision {
    /// Run it without a key.
    Run,
    /// Claim its key, after a wait if a run holds that.
    Claim(Terms),
    /// Free its key, which is rejected or past its ttl, with the steps. Then claim it.
    Reopen,
    /// Put it under one of its keys, then decide again. It `restarts` if no key has its steps any more.
    Bind {
        to: Target,
        todays: TodaysKey,
        restarts: bool,
    },
    /// One of its keys has succeeded for it, and has this record.
    Done {
        by: Option<Stored>,
        todays: TodaysKey,
    },
    /// Create its timer, and ack it.
    Defer,
    /// Give it a timer of its own, because the event that has parked its key may be discarded or rejected.
    WaitBehind(Parked),
    /// Its key is done, lost or rejected. The response depends on the receipt, and on whether the payloads conflict.
    Duplicate(Skip),
    /// The same, and the rejected event stands for it, so it needs no request of its own.
    CopyOfDeadLetter(Skip),
    /// Store and list it, because another event was rejected under its key. A wake has no `Skip`.
    ListBehind(Option<Skip>),
    Ack(Acked),
    Refuse(Rejection),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Target {
    Stored,
    Todays,
    /// A key that only this event has, so that later work keeps its record, its steps and its effect ids.
    Own,
}

/// What becomes of today's key while the event stays under its stored one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum TodaysKey {
    Untouched,
    /// Hold it, and complete it after a success, so that a late copy is a duplicate.
    Alias,
    /// Other work has it, so only a tombstone can lead a late copy to the success.
    Taken,
}

/// `rejection` is why the event can't run, if reading it has shown that.
pub(super) fn decide(
    route: &Policy,
    arrival: &Arrival,
    found: &Snapshot,
    rejection: Option<Rejection>,
) -> Decision {
    let request = match (&found.request, arrival.trigger) {
        (Request::Done, _) => return Decision::Ack(Acked::Done),
        (Request::Discarded, Trigger::Replay { .. }) => return refuse(ReplayRefusal::Closed),
        (Request::Discarded, _) => return Decision::Ack(Acked::Discarded),
        (Request::Busy(left), _) => return in_progress(*left),
        (Request::Open(request), _) => Some(&**request),
        (Request::None, _) => None,
    };
    if let Some(why) = rejection {
        return Decision::Refuse(why);
    }
    // Only its key knows whether a dead letter may run again.
    if arrival.is_deferred && request.is_some_and(StoredRequest::is_pending) {
        return Decision::Defer;
    }
    match (&found.keys, request) {
        (Keys::None, _) => Decision::Run,
        (Keys::Unbound { stored, todays }, Some(request)) => {
            choose_key(route, arrival, request, stored.as_ref(), todays.as_ref())
        }
        (Keys::Bound(Some(key)), Some(request)) if arrival.trigger != Trigger::Sender => {
            admit_restored(route, arrival, found, request, key)
        }
        (Keys::Bound(Some(key)), _) => admit_sent(route, arrival, found, request, key),
        _ => Decision::Claim(Terms::default()),
    }
}

/// Whether no later wake could run the event either, which makes it a dead letter.
pub(super) fn gives_up(trigger: Trigger, why: &Rejection) -> bool {
    use Outcome::{Conflict, Misuse, Refused, Unkeyed};
    let is_permanent = matches!(why.verdict().outcome, Conflict | Unkeyed | Refused | Misuse);
    is_permanent && matches!(trigger, Trigger::Wake { .. })
}

/// Whether a discard holds for a copy that has just arrived. A reset of the key lifts it.
pub(super) fn discard_stands(
    tombstone: &StoredRequest,
    arrived: &StoredRequest,
    key: Option<&Stored>,
    ttl: Duration,
) -> bool {
    // After the ttl, a reused id or a repeated payload without one is new work.
    let is_certain = tombstone.source_message_id.is_some()
        && (tombstone.meta.fingerprint.is_none() || tombstone.has_same_content(arrived));
    let age = (arrived.received_at - tombstone.received_at).to_std().unwrap_or_default();
    let reset = key.and_then(|key| KeyHistory::of(&key.record).last_reset());
    tombstone.is_discarded()
        && (is_certain || age < ttl)
        && reset.is_none_or(|reset| Some(time(reset)) < tombstone.discarded_at)
}

/// A sender's delivery follows the key's ttl, whichever event has used the key.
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

/// A replay or a wake follows its own history under the key, however old that is.
fn admit_restored(
    route: &Policy,
    arrival: &Arrival,
    found: &Snapshot,
    request: &StoredRequest,
    key: &Stored,
) -> Decision {
    let (is_rejected, is_wake) = (key.record.is_rejected(), matches!(arrival.trigger, Trigger::Wake { .. }));
    match (rerun(Some(key), request), key.parked().filter(|_| route.has_timers)) {
        (Rerun::Done, _) => Decision::Done { by: Some(key.clone()), todays: TodaysKey::Untouched },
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
    // Without an id, the same payload may be new work. So is an id that first arrives after the ttl.
    let resumes = request.is_some_and(|request| {
        request.source_message_id.is_some()
            && request.arrivals()[0] < key.record.window_end()
            && rerun(Some(key), request) == Rerun::Resume
    });
    Decision::Claim(Terms { resumes: resumes && !conflict, unparks: false })
}

/// A late copy must not run if later work has replaced its steps, or if it is lost.
fn leave_to_operator(arrival: &Arrival, request: &StoredRequest, key: &Stored) -> Option<Decision> {
    needs_operator(key, request, arrival.at_us).then(|| {
        match request.is_given_up() || rerun(Some(key), request) == Rerun::Lost {
            true => Decision::Ack(Acked::Listed),
            false => refuse(ReplayRefusal::HistoryGone),
        }
    })
}

/// The key is parked. A sender or a timer is acked only if its event is closed, listed, or has a timer.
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

/// A stored event keeps the key that has its steps and effect ids.
fn choose_key(
    route: &Policy,
    arrival: &Arrival,
    request: &StoredRequest,
    stored: Option<&Candidate>,
    todays: Option<&Candidate>,
) -> Decision {
    use Rerun::{Done, Fresh, Gone, Held, Lost, Resume, Superseded};
    let reruns =
        (stored.map(|key| rerun(key.record.as_ref(), request)), todays.map(|key| key.rerun_of(request)));
    let beside = match todays {
        Some(todays) if todays.can_be_alias(request) => TodaysKey::Alias,
        Some(_) if reruns.1 != Some(Done) => TodaysKey::Taken,
        _ => TodaysKey::Untouched,
    };
    let bind = |to, restarts| {
        let todays = if to == Target::Stored { beside } else { TodaysKey::Untouched };
        Decision::Bind { to, todays, restarts }
    };
    let from_start = arrival.trigger == Trigger::Replay { from_start: true };
    // Only a route that keeps requests remembers a success beyond its ttl, and the sender was free to retry.
    let may_be_forgotten = !route.keeps_requests
        && request.is_pending()
        && (time(arrival.at_us) - request.received_at).to_std().is_ok_and(|age| age >= route.ttl)
        && todays.is_some_and(|todays| todays.record.is_none());
    let start_over = || match (arrival.trigger, reruns) {
        (Trigger::Sender, _) => stored
            .and_then(|stored| leave_to_operator(arrival, request, stored.record.as_ref()?))
            .unwrap_or_else(|| bind(Target::Todays, false)),
        _ if !from_start => refuse(ReplayRefusal::HistoryGone),
        (_, (Some(Gone), _)) => bind(Target::Stored, true),
        (_, (_, Some(Fresh | Resume))) => bind(Target::Todays, true),
        _ => bind(Target::Own, true),
    };
    let steps = |key: Option<&Candidate>| key.map(|key| key.steps);
    match reruns {
        (Some(Done), _) | (_, Some(Done)) => {
            let by = if reruns.1 == Some(Done) { todays } else { stored };
            Decision::Done { by: by.and_then(|key| key.record.clone()), todays: beside }
        }
        _ if may_be_forgotten && arrival.trigger != Trigger::Sender && !from_start => {
            refuse(ReplayRefusal::HistoryGone)
        }
        // The new rule may have been made to tell the two events apart.
        (Some(Resume | Held { .. }), Some(Fresh | Resume))
            if stored.is_some_and(|stored| stored.has_steps_of_another(request))
                && todays.is_some_and(|todays| reruns.1 == Some(Fresh) || !todays.has_steps()) =>
        {
            start_over()
        }
        (Some(Held { .. } | Lost), _) => bind(Target::Stored, false),
        (_, Some(Lost)) => bind(Target::Todays, false),
        (Some(Resume), Some(Held { left })) => todays
            .and_then(|todays| todays.record.as_ref()?.parked().filter(|_| route.has_timers))
            .map_or_else(|| in_progress(left), |parked| wait_behind_todays(arrival, request, parked)),
        (Some(Resume), Some(Resume)) if steps(todays) > steps(stored) => bind(Target::Todays, false),
        (Some(Resume), _) | (Some(Fresh), None) => bind(Target::Stored, false),
        (Some(Gone | Superseded), _) | (_, Some(Gone | Superseded)) => start_over(),
        (Some(Fresh) | None, _) => bind(Target::Todays, false),
    }
}

/// The event stays under its stored key, so it can't take today's even if it has parked that.
fn wait_behind_todays(arrival: &Arrival, request: &StoredRequest, parked: Parked) -> Decision {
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

    /// Whether it is the event that was rejected under this key, or the same one published again.
    pub(super) fn repeats_rejected(&self, key: &Record, has_same_value: bool) -> bool {
        let (history, own) = (KeyHistory::of(key), &self.tag);
        // Another URL may be another tenant's, whom the key rule has overlooked. Other attributes may be a correction.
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
    /// Today's key has lost nothing of the event if it has no record.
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

    /// Whether the event's success under its stored key may complete this one, without ending other work.
    fn can_be_alias(&self, request: &StoredRequest) -> bool {
        if request.binding() == Binding::Own && request.named_key().as_ref() == Some(&self.key) {
            return false;
        }
        let Some(Stored { record, .. }) = &self.record else { return true };
        match self.rerun_of(request) {
            // Past its ttl, the key may still have steps that the replay of another event needs.
            Rerun::Fresh => !(self.has_steps_of_another(request) && record.may_have_requests()),
            // A retry claims today's key before it finds its request, and gives that claim back.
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
