//! The last part of admission under `serialize`: the entity of an event without a key, and the event's version.

use http::request::Parts;

use super::claim;
use super::keeper::Keeper;
use crate::layer::read::key::Event;
use crate::layer::rejection::Rejection;
use pushonce_core::__private::{Acquired, ClaimOptions, KeyHistory, NotAcquired, Stale};
use pushonce_core::lease::{AttemptOutcome, RunError};
use pushonce_core::store::Record;
use pushonce_core::task::Caller;

/// An extension by which the proxy says that the handler is in another process, which can outlive this one.
#[derive(Debug, Clone, Copy)]
pub struct RemoteHandler;

/// A stale event is admitted only if it can't be dropped. Its run then lists it, and doesn't call the handler.
pub(super) async fn admit(
    event: &Event,
    head: &Parts,
    keeper: &Keeper,
    caller: &mut Caller,
    options: ClaimOptions,
    acquired: Option<Acquired>,
) -> Result<Option<Acquired>, Rejection> {
    let reject =
        |why| Rejection::Stale { why, entity: event.entity().map(ToString::to_string).unwrap_or_default() };
    let Some(acquired) = acquired else {
        let Some(job) = &event.keyless_job else { return Ok(None) };
        return match claim::claim(job, keeper, caller, &ClaimOptions { tracking: None, ..options }).await {
            Err(NotAcquired::Stale(stale)) => Err(reject(stale)),
            acquired => Ok(Some(acquired.map_err(RunError::from)?)),
        };
    };
    let Some(stale) = acquired.stale().cloned() else { return Ok(Some(acquired)) };
    let key = acquired.record();
    match stale {
        Stale::Tie | Stale::OtherSteps { .. } => return Ok(Some(acquired)),
        Stale::Incomparable { .. } => acquired.give_back().await,
        // The key's steps and failures are those of another event.
        Stale::Older { .. } if options.versioned.is_some_and(|own| own.other_steps(key).is_some()) => {
            acquired.give_back().await;
        }
        Stale::Older { .. }
            if key.has_effects()
                || may_have_outlived_its_lease(head, key)
                || may_have_lost_its_steps(keeper, key) =>
        {
            return Ok(Some(acquired));
        }
        // The key isn't completed, because a newer event may have it too.
        Stale::Older { .. } => acquired.dismiss().await,
    }
    Err(reject(Box::new(stale)))
}

/// Whether the key's history began after this event first arrived, which has dropped any steps that it had.
fn may_have_lost_its_steps(keeper: &Keeper, key: &Record) -> bool {
    // A stale replay is refused, which leaves its event listed.
    keeper.open_record().is_some_and(|own| match keeper.is_restored {
        true => own.has_restarted() && keeper.is_wake(),
        false => own.has_restarted() || KeyHistory::of(key).began_after(own.arrivals()[0]),
    })
}

/// Whether an earlier run may have continued beside a newer event, without anybody noticing.
fn may_have_outlived_its_lease(head: &Parts, key: &Record) -> bool {
    let is_remote = head.extensions.get::<RemoteHandler>().is_some();
    let outcomes = key.attempts().into_iter().rev().map(|attempt| attempt.outcome);
    key.has_unobserved_end()
        || outcomes.take_while(|outcome| *outcome != AttemptOutcome::Succeeded).any(|outcome| match outcome {
            AttemptOutcome::Crashed | AttemptOutcome::Interrupted => is_remote,
            outcome => outcome == AttemptOutcome::TimedOut,
        })
}
