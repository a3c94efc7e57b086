//! Decides which events a `.deferred()` route acks at once and runs by a timer, and what to do if that timer can't be set.

use std::time::Duration;

use super::RequestWriter;
use super::timer::{NextWake, PreparedTimer, check_can_wait, create_timer, prepare, warn_of_omitted_headers};
use crate::delivery::Origin;
use crate::inbox::storage::timer::Place;
use crate::inbox::storage::wait::WaitReason;
use crate::layer::read::key::Event;
use crate::layer::rejection::Rejection;
use pushonce_core::chain::chain;
use pushonce_core::lease::{Misuse, RunError, Shutdown};
use pushonce_core::task;

/// How long the response to a sender waits for the timer to be created.
const DEFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Users' log filters depend on this name.
const TARGET: &str = "pushonce::layer::admit::schedule";

const UNDEFERRED_COMMAND: &str = "a Slack command or button runs before its response, which Slack waits three seconds for: \
    to ack it at once and reply through `response_url`, add `defer_replies` to the sender, or `defer-replies` in the proxy";

/// Prepares the timer of an event that is acked before it runs. `None` if the event must run before the response instead.
pub(in crate::layer) fn prepare_deferral(
    writer: &mut RequestWriter,
    event: &Event,
) -> Result<Option<PreparedTimer>, Rejection> {
    let config = writer.config.clone();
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
    if let Err(why) = check_can_wait(writer, event) {
        take_slot(writer, event, &why)?;
        return Ok(None);
    }
    warn_of_omitted_headers(writer, event);
    Ok(Some(prepare(writer, NextWake::after(writer, WaitReason::Deferred, Duration::ZERO))))
}

/// Creates the timer and returns true. Returns false if there is no timer, so that the event must run now.
pub(in crate::layer) async fn defer(
    writer: &mut RequestWriter,
    event: &Event,
    prepared: Option<PreparedTimer>,
) -> Result<bool, Rejection> {
    let Some(prepared) = prepared else { return Ok(false) };
    let config = writer.config.clone();
    let timeout = config.sender.as_ref().map_or(Duration::MAX, |sender| sender.retry_policy().timeout);
    let Err(error) = create_timer(writer, prepared, DEFER_TIMEOUT.min(timeout / 2)).await else {
        return Ok(true);
    };
    if let (false, Some(timers)) = (take_slot(writer, event, &chain(&error))?, config.route_timers()) {
        // Wait for a slot. The request is stored, so the event is listed as a failure if the process ends first.
        tokio::select! {
            biased;
            slot = timers.slots.acquire(Place { due_us: writer.now_us(), ..Place::default() }) => {
                writer.slot = Some(Box::new(slot));
            }
            () = task::stopping() => return Err(RunError::Shutdown(Shutdown { began: false }).into()),
            never = writer.heartbeat() => match never {},
        }
    }
    Ok(false)
}

/// Takes a `concurrency` slot for a deferred event that got no timer. Returns true if the event can run now, and false if it
/// must wait for a slot. If the sender is known to retry, this may instead return an error, which nacks the event.
fn take_slot(writer: &mut RequestWriter, event: &Event, why: &str) -> Result<bool, Rejection> {
    let (config, key) = (writer.config.clone(), event.key().map(ToString::to_string));
    let Some(timers) = config.route_timers() else { return Ok(true) };
    let is_retried = !matches!(event.delivery.origin(), Some(Origin::Command))
        && config.sender.as_ref().is_none_or(|sender| !sender.retry_policy().window.is_zero());
    let slot = config.concurrency.map(|_| timers.slots.try_acquire(None));
    let has_room = !matches!(slot, Some(None));
    if is_retried && (timers.has_own_queue || !has_room) {
        tracing::error!(target: TARGET, event = "not-deferred", key, error = why, "not deferred, so its sender must retry it");
        return Err(Rejection::NotDeferred(why.to_owned()));
    }
    tracing::error!(target: TARGET, event = "not-deferred", key, error = why, "not deferred, so it runs before its response");
    writer.slot = slot.flatten().map(Box::new);
    Ok(has_room)
}
