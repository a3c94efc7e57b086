//! Which events of a deferred route are acked before their run, and what becomes of one that gets no timer.

use std::time::Duration;

use super::keeper::Keeper;
use super::schedule::{Plan, Prepared, check_can_wait, create_timer, prepare, warn_of_omitted_headers};
use crate::delivery::Origin;
use crate::inbox::storage::timer::Place;
use crate::inbox::storage::wait::WaitReason;
use crate::layer::read::key::Event;
use crate::layer::rejection::Rejection;
use pushonce_core::chain::chain;
use pushonce_core::lease::{Misuse, RunError, Shutdown};
use pushonce_core::task;

/// How long a sender waits for its timer.
const DEFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Log filters depend on it.
const TARGET: &str = "pushonce::layer::admit::schedule";

const UNDEFERRED_COMMAND: &str = "a Slack command or button runs before its response, which Slack waits three seconds for: \
    to ack it at once and reply through `response_url`, add `defer_commands` to the sender, or `defer-commands` in the proxy";

/// The timer of an event that is acked before its run. `None` if it runs before its response.
pub(super) fn prepare_deferral(keeper: &mut Keeper, event: &Event) -> Result<Option<Prepared>, Rejection> {
    let config = keeper.config.clone();
    let Some(queue) = config.queue().filter(|_| config.is_deferred) else { return Ok(None) };
    match (event.delivery.origin(), &event.job) {
        (Some(Origin::Command), None) => {
            config.warn_once(UNDEFERRED_COMMAND);
            return Ok(None);
        }
        (Some(Origin::Dialog | Origin::Handshake), _) | (_, None) => return Ok(None),
        _ => {}
    }
    queue.check().map_err(|why| RunError::Misuse(Misuse::Setting(why.to_owned())))?;
    if let Err(why) = check_can_wait(keeper, event) {
        take_slot(keeper, event, &why)?;
        return Ok(None);
    }
    warn_of_omitted_headers(keeper, event);
    Ok(Some(prepare(keeper, Plan::after(keeper, WaitReason::Deferred, Duration::ZERO))))
}

/// Returns false if the event has no timer, and so must run now.
pub(super) async fn defer(
    keeper: &mut Keeper,
    event: &Event,
    prepared: Option<Prepared>,
) -> Result<bool, Rejection> {
    let Some(prepared) = prepared else { return Ok(false) };
    let config = keeper.config.clone();
    let patience = config.sender.as_ref().map_or(Duration::MAX, |sender| sender.patience().answer);
    let Err(error) = create_timer(keeper, prepared, DEFER_TIMEOUT.min(patience / 2)).await else {
        return Ok(true);
    };
    if let (false, Some(timers)) = (take_slot(keeper, event, &chain(&error))?, config.route_timers()) {
        // Its request is stored, so it is listed if the process ends first.
        tokio::select! {
            biased;
            slot = timers.slots.acquire(Place { due_us: keeper.now_us(), ..Place::default() }) => {
                keeper.slot = Some(Box::new(slot));
            }
            () = task::stopping() => return Err(RunError::Shutdown(Shutdown { began: false }).into()),
            never = keeper.heartbeat() => match never {},
        }
    }
    Ok(false)
}

/// For an event without a timer. One that would exceed the route's limit is left to its sender's retry. Returns false if
/// it has no slot, and no retry would come.
fn take_slot(keeper: &mut Keeper, event: &Event, why: &str) -> Result<bool, Rejection> {
    let (config, key) = (keeper.config.clone(), event.key().map(ToString::to_string));
    let Some(timers) = config.route_timers() else { return Ok(true) };
    let is_retried = !matches!(event.delivery.origin(), Some(Origin::Command))
        && config.sender.as_ref().is_none_or(|sender| !sender.patience().retries.is_zero());
    let slot = config.concurrency.map(|_| timers.slots.try_acquire(None));
    let has_room = !matches!(slot, Some(None));
    if is_retried && (timers.has_own_queue || !has_room) {
        tracing::error!(target: TARGET, event = "not-deferred", key, error = why, "not deferred, so its sender must retry it");
        return Err(Rejection::NotDeferred(why.to_owned()));
    }
    tracing::error!(target: TARGET, event = "not-deferred", key, error = why, "not deferred, so it runs before its response");
    keeper.slot = slot.flatten().map(Box::new);
    Ok(has_room)
}
