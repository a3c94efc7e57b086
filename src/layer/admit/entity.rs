//! The last part of admission under `serialize`: checks the event's version, and claims the entity if the event has no key.

use http::request::Parts;

use super::claim;
use crate::document::read_key;
use crate::inbox::change::half_done;
use crate::layer::read::key::Event;
use crate::layer::rejection::Rejection;
use crate::layer::request::RequestWriter;
use pushonce_core::__private::{Acquired, ClaimOptions, KeyHistory, NotAcquired, Stale};
use pushonce_core::lease::{AttemptOutcome, RunError};
use pushonce_core::store::Record;
use pushonce_core::task::Caller;

/// A request extension that the proxy sets. It says that the handler runs in another process, and so may keep running
/// after the proxy stops.
#[derive(Debug, Clone, Copy)]
pub struct RemoteHandler;

/// Checks the event's version. A stale event is normally rejected. If it needs an operator, as when some of its steps have
/// already run, it is admitted so that `run` can make it a dead letter without calling the handler.
pub(super) async fn admit(
    event: &Event,
    head: &Parts,
    writer: &RequestWriter,
    caller: &mut Caller,
    options: ClaimOptions,
    acquired: Option<Acquired>,
) -> Result<Option<Acquired>, Rejection> {
    let Some(acquired) = acquired else {
        let Some(job) = &event.keyless_job else { return Ok(None) };
        return match claim::claim(job, writer, caller, &ClaimOptions { tracking: None, ..options }).await {
            Err(NotAcquired::Stale(stale)) => Err(reject_stale(event, stale)),
            acquired => Ok(Some(acquired.map_err(RunError::from)?)),
        };
    };
    let Some(stale) = acquired.stale().cloned() else { return Ok(Some(acquired)) };
    let (key, supersedes) = (acquired.record(), writer.config().supersedes);
    match stale {
        Stale::Tie if supersedes => dismiss_replaced(acquired, head, event, writer).await?,
        Stale::Tie | Stale::OtherSteps { .. } => return Ok(Some(acquired)),
        Stale::Incomparable { .. } => acquired.give_back().await,
        // The key's steps and failures belong to another event, so release the key unchanged.
        Stale::Older { .. } if options.versioned.is_some_and(|own| own.other_steps(key).is_some()) => {
            acquired.give_back().await;
        }
        Stale::Older { .. } if supersedes => dismiss_replaced(acquired, head, event, writer).await?,
        Stale::Older { .. }
            if key.has_effects()
                || may_have_outlived_its_lease(head, key)
                || may_have_lost_its_steps(writer, key) =>
        {
            return Ok(Some(acquired));
        }
        // Release the key without completing it, because a newer event may have the same key.
        Stale::Older { .. } => acquired.dismiss().await,
    }
    Err(reject_stale(event, Box::new(stale)))
}

pub(super) fn reject_stale(event: &Event, why: Box<Stale>) -> Rejection {
    Rejection::Stale { why, entity: event.entity().map(ToString::to_string).unwrap_or_default() }
}

/// Under `supersede`, raises the entity's version for an event that doesn't run because its key is cancelled. Otherwise the
/// previous version would still run. Returns the id of the stored request that the event has replaced.
pub(super) async fn replace_if_cancelled(
    event: &Event,
    writer: &RequestWriter,
    caller: &mut Caller,
    options: ClaimOptions,
) -> Result<Option<Box<str>>, RunError> {
    let entity = event.job.as_ref().and_then(|job| job.entity.as_deref());
    let Some((entity, own)) = entity.zip(options.versioned.as_deref()) else { return Ok(None) };
    let read = async |key| read_key(&entity.entry.store, key).await.map_err(RunError::Store);
    let Some(key) = event.key() else { return Ok(None) };
    if read(key).await?.is_none_or(|key| !key.record.is_cancelled()) {
        return Ok(None);
    }
    let found = read(&entity.entry.key).await?;
    // With an equal version, a late copy of the cancelled event would replace the other event of a tie.
    if found.is_some_and(|found| !own.is_ahead_of(&found.record)) {
        return Ok(None);
    }
    let acquired =
        match claim::claim(entity, writer, caller, &ClaimOptions { tracking: None, ..options }).await {
            Err(NotAcquired::Stale(_)) => return Ok(None),
            acquired => acquired?,
        };
    let replaced = acquired.record().replaced_request().map(Box::from);
    acquired.run(entity, Box::new(|_| Box::pin(async { Ok(()) }))).await.result.map(|()| replaced)
}

async fn dismiss_replaced(
    acquired: Acquired,
    head: &Parts,
    event: &Event,
    writer: &RequestWriter,
) -> Result<(), Rejection> {
    let (store, request) = (&writer.config().store, writer.open_record().map(|own| &own.request));
    if let Some(key) = event.key()
        && let Err(error) = Box::pin(half_done::report(store, key, acquired.record(), request)).await
    {
        acquired.give_back().await;
        return Err(error.into());
    }
    if may_have_outlived_its_lease(head, acquired.record()) {
        tracing::warn!(
            key = event.key().map(ToString::to_string),
            "a newer event has replaced this one, whose handler may have continued after a timeout or a crash: unless its \
             writes are conditional on the version, check the entity's state"
        );
    }
    acquired.dismiss().await;
    Ok(())
}

/// Whether the event's recorded steps may be gone, because it was restarted or new work has begun under its key.
fn may_have_lost_its_steps(writer: &RequestWriter, key: &Record) -> bool {
    // A replay returns false: a stale replay is refused anyway, and its event stays listed for the operator.
    writer.open_record().is_some_and(|own| match writer.is_restored() {
        true => own.has_restarted() && writer.is_wake(),
        false => own.has_restarted() || KeyHistory::of(key).began_after(own.arrivals()[0]),
    })
}

/// Whether an earlier run's handler may have kept running after its lease ended, and so overlapped with a newer event.
fn may_have_outlived_its_lease(head: &Parts, key: &Record) -> bool {
    let is_remote = head.extensions.get::<RemoteHandler>().is_some();
    let outcomes = key.attempts().into_iter().rev().map(|attempt| attempt.outcome);
    key.has_unobserved_end()
        || outcomes.take_while(|outcome| *outcome != AttemptOutcome::Succeeded).any(|outcome| match outcome {
            AttemptOutcome::Crashed | AttemptOutcome::Interrupted => is_remote,
            outcome => outcome == AttemptOutcome::TimedOut,
        })
}
