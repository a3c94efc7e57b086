//! The rules for an event whose stored request names a key, which the current key rule may no longer derive.

use super::{
    Arrival, Candidate, CurrentRuleKey, Decision, Policy, Target, Trigger, in_progress, leave_to_operator,
    refuse, wait_for,
};
use crate::document::time;
use crate::inbox::StoredRequest;
use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::progress::Binding;
use crate::layer::rejection::{Acked, ReplayRefusal};
use pushonce_core::__private::{KeyHistory, Parked};
use pushonce_core::store::Stored;

/// Chooses between the request's stored key and the current rule's key, preferring the one that has the event's steps.
pub(super) fn choose_key(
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
    // Without `keep_requests`, a retry can succeed under the current rule's key without deleting the stored request. After
    // the TTL, that key's record is gone, so the request looks unfinished although a replay could repeat the work.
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
        (_, (_, Some(Held { left }))) => in_progress(left),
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
        // The steps under the old key belong to a different event. Don't reuse them: the key rule may have been changed to
        // tell the two events apart.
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

/// Makes the event wait while its key under the current rule is parked. It later resumes under its stored key.
fn wait_behind_current(arrival: &Arrival, request: &StoredRequest, parked: Parked) -> Decision {
    match request.waiter() == parked.waiter {
        true => Decision::Ack(Acked::Waiting(parked.due_us)),
        false => wait_for(arrival, Some(request), parked),
    }
}

impl Candidate {
    /// Like `rerun`, but a missing record means `Fresh`, because the event may never have used this key.
    fn rerun_of(&self, request: &StoredRequest) -> Rerun {
        match &self.record {
            None => Rerun::Fresh,
            // Unless this key is a message id too, a twin's success under it is this event's as well.
            Some(record) if request.may_be_twins_success(record) => rerun(
                Some(record),
                &StoredRequest { key: Some(self.key.text().to_owned()), ..request.clone() },
            ),
            Some(record) => rerun(Some(record), request),
        }
    }

    pub(in crate::layer::admit) fn has_steps(&self) -> bool {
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
            // The key's TTL has ended, but completing it would drop steps that a replay of another event may need.
            Rerun::Fresh => !(self.has_steps_of_another(request) && record.may_have_requests()),
            // A record doesn't always mean other work. A retry of this event claims the current rule's key before it learns
            // that its stored request names an older key. The retry then releases the claim, but the record stays.
            Rerun::Resume => {
                KeyHistory::of(record).is_claimed_by(request.name().as_deref())
                    || (record.runs == 0 && !record.is_rejected() && !self.has_steps())
            }
            _ => false,
        }
    }
}
