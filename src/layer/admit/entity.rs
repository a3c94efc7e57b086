//! The last part of admission under `serialize`: the entity of an event without a key, and the event's version.

use std::time::Duration;

use http::request::Parts;
use tokio::time::timeout;

use super::claim;
use super::keeper::Keeper;
use crate::inbox::close::{discard_stale, read_work_key};
use crate::inbox::state::{EventState, assess};
use crate::inbox::storage::letter::Source;
use crate::inbox::storage::records::{RequestRecord, Space};
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::rejection::Rejection;
use crate::timer::hasten::hasten;
use pushonce_core::__private::{Acquired, ClaimOptions, KeyHistory, NotAcquired, Stale};
use pushonce_core::key::Key;
use pushonce_core::lease::{AttemptOutcome, RunError};
use pushonce_core::store::Record;
use pushonce_core::task::Caller;

/// How long a response waits for the end of a replaced event.
const END_TIMEOUT: Duration = Duration::from_secs(1);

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
    let (key, supersedes) = (acquired.record(), keeper.config.supersedes);
    match stale {
        Stale::Tie if supersedes => dismiss_replaced(acquired, head, event).await,
        Stale::Tie | Stale::OtherSteps { .. } => return Ok(Some(acquired)),
        Stale::Incomparable { .. } => acquired.give_back().await,
        // The key's steps and failures are those of another event.
        Stale::Older { .. } if options.versioned.is_some_and(|own| own.other_steps(key).is_some()) => {
            acquired.give_back().await;
        }
        Stale::Older { .. } if supersedes => dismiss_replaced(acquired, head, event).await,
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

async fn dismiss_replaced(acquired: Acquired, head: &Parts, event: &Event) {
    if may_have_outlived_its_lease(head, acquired.record()) {
        tracing::warn!(
            key = event.key().map(ToString::to_string),
            "a newer event has replaced this one, whose handler may have continued after a timeout or a crash: unless its \
             writes are conditional on the version, check the entity's state"
        );
    }
    acquired.dismiss().await;
}

/// Closes the stored event that a newer one has replaced. If this fails, its timer, its retry or a replay does that.
pub(in crate::layer) async fn end_replaced(config: &Config, event: &Event, id: &str, is_tie: bool) {
    let end = async {
        // Routes that share a scope share their entities, and another entity's event may have taken the id.
        let is_own = |found: &RequestRecord| {
            found.consumer.as_deref() == Some(config.consumer.as_str())
                && found
                    .version
                    .as_ref()
                    .is_none_or(|own| Some(&*own.entity) == event.entity().map(Key::text))
        };
        let Some(request) = Space::Requests.read(&config.store, id).await?.filter(is_own) else {
            return Ok(());
        };
        let key = read_work_key(&request).await?;
        let parked =
            key.as_ref().and_then(|key| key.record.parked()).filter(|own| own.waiter == request.waiter());
        if let Some((parked, queue)) = parked.zip(config.queue()).filter(|_| request.is_pending()) {
            return hasten(&request, parked.timer, queue, |_| false, END_TIMEOUT).await;
        }
        // What a handler has rejected needs a person, and only a run completes a task.
        let has_failed = match assess(key.as_ref(), Some(&request)).state {
            EventState::Failing => key.is_some_and(|key| key.may_run_for().is_none()),
            state => state == EventState::DeadLettered && request.source == Source::Failures,
        };
        // After a tie, the failed event may be the later one.
        if has_failed && !is_tie && config.follow.is_none() {
            let _ = discard_stale(&request).await?;
            tracing::info!(
                event = "stale",
                id,
                "a failed event is closed, because a newer one has replaced it"
            );
        }
        Ok(())
    };
    if !matches!(timeout(END_TIMEOUT, end).await, Ok(Ok(()))) {
        tracing::info!(id, "a replaced event stays listed until its timer, its retry or a replay closes it");
    }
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
