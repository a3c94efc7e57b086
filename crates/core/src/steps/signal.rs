//! A wait is a sleep that a signal can end. Its step first stores the deadline, and later adds the signal or the timeout.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::error::StepError;
use super::execute::StepCall;
use super::format::Deadline;
use super::names::step_name;
use super::record::record;
use super::sleep::{MAX_WAIT, halt_if_failed, open, record_deadline, wait_until_dropped};
use crate::lease::mailbox::NotReceived;
use crate::lease::{Holder, Mailbox, WaitEnd};
use crate::store::StoreError;
use crate::time::micros;

const TOO_MANY_NAMES: &str =
    "a key is limited to 100 names that time out: in a loop, wait under the same name with `interim_wait`";

pub(super) async fn wait<T: DeserializeOwned>(
    call: StepCall<'_>,
    timeout: Duration,
    is_interim: bool,
) -> Result<Option<T>, StepError> {
    match begin(call, timeout, is_interim).await? {
        Some(WaitEnd::Signal(value)) => {
            let step = latest_step(call.holder, call.name);
            let decoded = decode(&value, &step).map_err(|why| StepCall { name: &step, ..call }.failed(why));
            decoded.map(Some).inspect_err(|error| call.note_error(error))
        }
        Some(WaitEnd::Timeout) => Ok(None),
        None => wait_until_dropped(call.holder).await,
    }
}

pub(crate) fn latest_step(holder: &Holder, signal: &str) -> String {
    step_name(signal, holder.steps.lock().waits.round(signal))
}

/// Returns `None` if the wait continues.
pub(crate) async fn begin(
    call: StepCall<'_>,
    timeout: Duration,
    is_interim: bool,
) -> Result<Option<WaitEnd>, StepError> {
    loop {
        let end = halt_if_failed(call, Box::pin(record_wait(call, timeout, is_interim)).await)?;
        // The waits for one name are matched by position. If a deploy has removed an interim wait, `wait_for` finds the
        // timeout of that wait in its place. That timeout is no deadline, so `wait_for` continues with the next position.
        let is_own = is_interim || call.holder.steps.lock().waits.is_past_deadline(call.name);
        if is_own || !matches!(end, Some(WaitEnd::Timeout)) {
            return Ok(end);
        }
    }
}

async fn record_wait(
    call: StepCall<'_>,
    timeout: Duration,
    is_interim: bool,
) -> Result<Option<WaitEnd>, StepError> {
    let StepCall { holder, name: signal } = call;
    // Longer than the limit, without overflowing.
    let (until, round) = (holder.now() + timeout.min(MAX_WAIT * 2), holder.steps.lock().waits.round(signal));
    let name = step_name(signal, round);
    let step = StepCall { name: &name, ..call };
    let _open = open(step, until, true)?;
    if is_interim {
        holder.steps.lock().waits.mark_interim(&name);
    }
    let Deadline { sleep_until, mut ended_by } = record_deadline(step, until).await?;
    let is_interim = holder.steps.lock().waits.is_interim(&name);
    holder.steps.lock().waits.note_wait(signal);
    if ended_by.is_none() {
        let until_us = micros(sleep_until.into());
        let times_out = holder.steps.lock().waits.take_skip(signal) || until_us <= micros(holder.now());
        ended_by = match receive(holder, (signal, round), times_out && !is_interim).await {
            Ok(end) => end.or(times_out.then_some(WaitEnd::Timeout)),
            Err(NotReceived::Full) => return Err(step.misuse(TOO_MANY_NAMES)),
            Err(NotReceived::Store(source)) => return Err(StepError::Store { name: name.clone(), source }),
        };
        match ended_by.clone() {
            None => holder.steps.lock().waits.fall_asleep(signal, until_us, true),
            ended_by => record(holder, step.checkpoint(&Deadline { sleep_until, ended_by })).await?,
        }
    }
    if matches!(ended_by, Some(WaitEnd::Timeout)) {
        holder.steps.lock().waits.note_timeout(signal, is_interim);
    }
    Ok(ended_by)
}

pub(crate) async fn has_ended(holder: &Holder, signal: &str) -> Result<bool, StoreError> {
    match receive(holder, (signal, 0), false).await {
        Err(NotReceived::Store(error)) => Err(error),
        received => Ok(matches!(received, Ok(Some(_)))),
    }
}

async fn receive(
    holder: &Holder,
    wait: (&str, u32),
    times_out: bool,
) -> Result<Option<WaitEnd>, NotReceived> {
    let mailbox = Mailbox::of(&holder.entry.store, holder.key()).map_err(NotReceived::Store)?;
    mailbox.receive(wait, holder.fence, times_out).await
}

/// The error doesn't quote the value.
fn decode<T: DeserializeOwned>(value: &RawValue, step: &str) -> Result<T, String> {
    let ignored =
        |error| if size_of::<T>() == 0 { serde_json::from_str("null").or(Err(error)) } else { Err(error) };
    serde_json::from_str(value.get()).or_else(ignored).map_err(|error| {
        let detail = Some(error.to_string()).filter(|detail| detail.starts_with("missing field"));
        format!(
            "its signal's value is no `{}`{}. Deploy a type that reads it. Or drop it with `pushonce reset KEY --step \
             {step} --force`, signal again, and replay the key",
            std::any::type_name::<T>(),
            detail.map(|detail| format!(": {detail}")).unwrap_or_default()
        )
    })
}
