//! The last part of admission under `serialize`: the entity of an event without a key, and the event's version.

use super::gate::{Admitted, Gate};
use crate::layer::rejection::Rejection;
use pushonce_core::__private::{Acquired, ClaimOptions, KeyHistory, NotAcquired, Stale, acquire};
use pushonce_core::lease::{AttemptOutcome, RunError};
use pushonce_core::store::Record;

/// An extension by which the proxy says that the handler is in another process, which can outlive this one.
#[derive(Debug, Clone, Copy)]
pub struct RemoteHandler;

impl Gate<'_> {
    /// A stale event is admitted only if it can't be dropped. Its run then lists it, and doesn't call the handler.
    pub(super) async fn admit_to_entity(&mut self, acquired: Option<Acquired>) -> Admitted {
        let Some(acquired) = acquired else { return self.claim_entity_alone().await };
        let Some(stale) = acquired.stale().cloned() else { return Ok(Some(acquired)) };
        let (record, versioned) = (acquired.record(), self.options().versioned);
        match stale {
            Stale::Tie | Stale::OtherSteps { .. } => return Ok(Some(acquired)),
            Stale::Incomparable { .. } => acquired.give_back().await,
            // The key's steps and failures are those of another event.
            Stale::Older { .. } if versioned.is_some_and(|own| own.other_steps(record).is_some()) => {
                acquired.give_back().await;
            }
            Stale::Older { .. } if record.has_effects() || self.may_have_outlived_its_lease(record) => {
                return Ok(Some(acquired));
            }
            Stale::Older { .. } if self.may_have_lost_its_steps(record) => return Ok(Some(acquired)),
            // The key isn't completed, because a newer event may have it too.
            Stale::Older { .. } => acquired.dismiss().await,
        }
        Err(self.reject_stale(stale))
    }

    /// Whether the key's history began after this event first arrived, which has dropped any steps that it had.
    fn may_have_lost_its_steps(&self, key: &Record) -> bool {
        let Some(own) = self.keeper.open_record().map(|own| &own.event) else { return false };
        // A stale replay is refused, which leaves its event listed.
        match self.keeper.is_restored {
            true => own.progress.has_restarted && self.keeper.is_wake(),
            false => own.progress.has_restarted || KeyHistory::of(key).began_after(own.arrivals()[0]),
        }
    }

    /// Whether an earlier run may have gone on beside a newer event, without anybody noticing.
    fn may_have_outlived_its_lease(&self, key: &Record) -> bool {
        let is_remote = self.head.extensions.get::<RemoteHandler>().is_some();
        let outcomes = key.attempts().into_iter().rev().map(|attempt| attempt.outcome);
        key.has_unobserved_end()
            || outcomes.take_while(|outcome| *outcome != AttemptOutcome::Succeeded).any(|outcome| {
                match outcome {
                    AttemptOutcome::Crashed | AttemptOutcome::Interrupted => is_remote,
                    outcome => outcome == AttemptOutcome::TimedOut,
                }
            })
    }

    fn reject_stale(&self, why: Stale) -> Rejection {
        Rejection::Stale {
            why: Box::new(why),
            entity: self.event.entity().map(ToString::to_string).unwrap_or_default(),
        }
    }

    async fn claim_entity_alone(&mut self) -> Admitted {
        let Some(job) = &self.event.keyless_job else { return Ok(None) };
        let options = ClaimOptions { tracking: None, ..self.options() };
        let acquired = tokio::select! {
            biased;
            acquired = acquire(job, self.caller, &options) => acquired,
            never = self.keeper.heartbeat() => match never {},
        };
        match acquired {
            Err(NotAcquired::Stale(stale)) => Err(self.reject_stale(*stale)),
            acquired => Ok(Some(acquired.map_err(RunError::from)?)),
        }
    }
}
