//! A sleep is a step that records a deadline, and ends the run if that is still ahead.

use std::convert::Infallible;
use std::future::pending;
use std::mem::DropGuard;
use std::time::{Duration, SystemTime};

use super::begin::outer_step;
use super::error::StepError;
use super::execute::StepCall;
use super::format::Deadline;
use super::record::record;
use super::state::{AFTER_COMMIT, Steps};
use crate::lease::Holder;
use crate::time::micros;

/// The longest sleep or delay of a retry.
pub const MAX_WAIT: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// A time that has moved by less than this is no surprise, because clocks differ.
const MAX_SKEW: Duration = Duration::from_secs(1);

const NOT_ALLOWED: &str = "only a route with timers can sleep: add `.timers()` to its layer, or `timers` in the proxy. \
    `at_most_once`, `Idempotency-Key` and `PUSHONCE_DISABLED` rule that out, and a function must become a service first";
const INSIDE_STEP: &str =
    "a sleep ends the run, so it can't be inside another step: put it between two steps";
const REUSED_NAME: &str = "the handler has already used its name: in a loop, give each sleep its own";
const REUSED_SIGNAL: &str = "the handler has already used its name, and a signal is received only once: give the next one another name";
const TOO_LONG: &str = "a sleep is limited to 366 days";
const BESIDE_WAIT: &str = "a wait for a signal can't run beside another wait or a sleep: await them in turn, or send one \
    signal whose value says what has happened";

pub(super) async fn sleep(call: StepCall<'_>, until: SystemTime, is_fixed: bool) -> Result<(), StepError> {
    if begin(call, until, is_fixed).await? { wait_until_dropped(call.holder).await } else { Ok(()) }
}

pub(super) async fn wait_until_dropped<T>(holder: &Holder) -> T {
    holder.steps.lock().slice.fall_asleep(&holder.slice_ended);
    pending().await
}

/// Returns whether the deadline is still ahead.
pub(crate) async fn begin(call: StepCall<'_>, until: SystemTime, is_fixed: bool) -> Result<bool, StepError> {
    halt_if_failed(call, record_sleep(call, until, is_fixed).await)
}

async fn record_sleep(call: StepCall<'_>, until: SystemTime, is_fixed: bool) -> Result<bool, StepError> {
    let StepCall { holder, name } = call;
    let _open = open(call, until, false)?;
    let Deadline { sleep_until, .. } = record_deadline(call, until).await?;
    let is_skipped = holder.steps.lock().waits.take_skip(name);
    let (deadline, now) = (SystemTime::from(sleep_until), holder.now());
    if is_skipped {
        // Recorded, so that a retry doesn't sleep again.
        record(holder, call.checkpoint(&Deadline { sleep_until: now.into(), ended_by: None })).await?;
    } else if deadline > now {
        holder.steps.lock().waits.fall_asleep(name, micros(deadline), false);
    } else if is_fixed && until > now + MAX_SKEW {
        tracing::warn!(event = "moved-sleep", key = %holder.key(), step = name,
            "a sleep has returned although its time is still ahead, because the first run's time counts: to move it, \
             send a new event on a route with `newest` and `supersede`, or put the time into the sleep's name");
    }
    Ok(!is_skipped && deadline > now)
}

/// After an error, no further step begins, because it would happen without the delay.
pub(super) fn halt_if_failed<T>(call: StepCall<'_>, result: Result<T, StepError>) -> Result<T, StepError> {
    call.holder.steps.lock().waits.set_failed(call.name, result.is_err());
    result.inspect_err(|error| call.note_error(error))
}

/// Checks that the handler may sleep here. The sleep is open until the result is dropped.
pub(super) fn open(
    call: StepCall<'_>,
    until: SystemTime,
    awaits_signal: bool,
) -> Result<impl Sized, StepError> {
    let StepCall { holder, name } = call;
    let Steps { waits, outcomes, slice, .. } = &mut *holder.steps.lock();
    // With timers, the sleep's own step reports this mistake.
    let is_late = !waits.is_allowed() && holder.is_result_final();
    if is_late {
        outcomes.reject_late(name);
    }
    let mistakes = [
        (is_late, AFTER_COMMIT),
        (!waits.is_allowed(), NOT_ALLOWED),
        (outer_step().is_some(), INSIDE_STEP),
        (waits.would_overlap(awaits_signal), BESIDE_WAIT),
        (outcomes.has_returned(name), if awaits_signal { REUSED_SIGNAL } else { REUSED_NAME }),
        (until > holder.now() + MAX_WAIT, TOO_LONG),
    ];
    if let Some((_, why)) = mistakes.into_iter().find(|(is_made, _)| *is_made) {
        return Err(call.misuse(why));
    }
    waits.open(name, awaits_signal);
    outcomes.in_flight(|name| slice.is_running(name)).for_each(|step| waits.warn_of_race(holder.key(), step));
    Ok(DropGuard::new((), move |()| holder.steps.lock().waits.close(name)))
}

/// Returns the first call's deadline.
pub(super) async fn record_deadline(call: StepCall<'_>, until: SystemTime) -> Result<Deadline, StepError> {
    let first = Deadline { sleep_until: until.max(SystemTime::UNIX_EPOCH).into(), ended_by: None };
    let deadline = call.finish(call.run(async |_| Ok::<_, Infallible>(first)).await)?;
    call.holder.steps.lock().waits.reserve_name(call.name);
    Ok(deadline)
}
