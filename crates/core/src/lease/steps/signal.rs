//! A sleep that a signal can end. Its step has the deadline at first, and then also how the wait has ended.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::StepError;
use super::sleep::{Deadline, MAX_WAIT, Sleeper};
use crate::lease::{Lease, Mailbox, WaitEnd};
use crate::store::StoreError;
use crate::time::micros;

impl Lease {
    /// Waits for the signal `name` to this key, and returns its value, or `None` after `timeout`. The route needs
    /// `timers`, and `Inbox::signal` sends one.
    ///
    /// It waits as [`sleep`](Self::sleep) does: the handler runs again **from its start**, so put each side effect into
    /// a [step](Self::run_step). A signal that has come earlier is found, and every later run gets the same result. Use `()`
    /// for `T` if the value doesn't matter.
    ///
    /// After a timeout the signal is late, until the handler waits for the same name again, as in a loop that polls.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn mail(template: &str, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn trial(lease: pushonce::Lease) -> pushonce::Result {
    ///     match lease.wait_for::<()>("paid", Duration::from_secs(3 * 86_400)).await? {
    ///         Some(()) => lease.run_step("thanks", |id| mail("thanks", id)).await?,
    ///         None => lease.run_step("reminder", |id| mail("reminder", id)).await?,
    ///     }
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`sleep`](Self::sleep), if the value is no `T`, and if the handler has received this signal before. It is also misuse beside another wait or sleep, as in a
    /// `select!`: send one signal, whose value says what has happened.
    #[doc(alias("wait_for_event", "wait_for_signal", "recv", "signal"))]
    pub async fn wait_for<T: DeserializeOwned>(
        &self,
        name: impl Into<String>,
        timeout: Duration,
    ) -> Result<Option<T>, StepError> {
        let name = name.into();
        match self.begin_wait(&name, timeout).await? {
            Some(WaitEnd::Signal(value)) => {
                let step =
                    step_name(&name, self.steps().sleeps.timeouts.get(&name).copied().unwrap_or_default());
                let decoded =
                    decode(&value, &step).map_err(|why| StepError::Failed { name: step, source: why.into() });
                self.note_if_failed(&name, decoded).map(Some)
            }
            Some(WaitEnd::Timeout) => Ok(None),
            None => self.wait_until_dropped().await,
        }
    }

    /// `None` if the wait goes on. The run is then parked whatever its handler returns.
    #[doc(hidden)]
    pub async fn begin_wait(&self, name: &str, timeout: Duration) -> Result<Option<WaitEnd>, StepError> {
        self.halt_if_failed(name, Box::pin(self.record_wait(name, timeout)).await)
    }

    async fn record_wait(&self, name: &str, timeout: Duration) -> Result<Option<WaitEnd>, StepError> {
        // Longer than the limit, without overflowing.
        let until = self.now() + timeout.min(MAX_WAIT * 2);
        let round = self.steps().sleeps.timeouts.get(name).copied().unwrap_or_default();
        let step = &step_name(name, round);
        let _open = self.open_sleep(step, until, true)?;
        let Deadline { sleep_until, mut ended_by } = self.record_deadline(step, until).await?;
        self.steps().sleeps.has_signals = true;
        if ended_by.is_none() {
            let until_us = micros(sleep_until.into());
            let times_out = self.take_skip(name) || until_us <= micros(self.now());
            let received = self.receive((name, round), times_out).await;
            ended_by = received.map_err(|source| StepError::Store { name: step.clone(), source })?;
            match ended_by.clone() {
                None => self.fall_asleep(Sleeper { name: name.to_owned(), until_us, awaits_signal: true }),
                ended_by => {
                    self.record_step(self.checkpoint(step, &Deadline { sleep_until, ended_by })).await?;
                }
            }
        }
        if matches!(ended_by, Some(WaitEnd::Timeout)) {
            self.steps().sleeps.timeouts.insert(name.to_owned(), round + 1);
        }
        Ok(ended_by)
    }

    /// Whether the wait under this name has ended by now.
    #[doc(hidden)]
    pub async fn is_signalled(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.receive((name, 0), false).await?.is_some())
    }

    /// Whether the handler has reached a wait, so that its key may have a mailbox.
    #[doc(hidden)]
    pub fn has_signals(&self) -> bool {
        self.0.steps.get().is_some() && self.steps().sleeps.has_signals
    }

    async fn receive(&self, wait: (&str, u32), times_out: bool) -> Result<Option<WaitEnd>, StoreError> {
        Mailbox::of(&self.0.entry.store, self.key())?.receive(wait, self.fence(), times_out).await
    }
}

/// `round` counts the earlier waits for this signal, which have timed out.
pub(super) fn step_name(signal: &str, round: u32) -> String {
    if round == 0 { signal.to_owned() } else { format!("{signal}#{}", round + 1) }
}

/// The reverse of [`step_name`].
#[doc(hidden)]
pub fn signal_name(step: &str) -> &str {
    step.rsplit_once('#').filter(|(_, round)| round.parse::<u32>().is_ok()).map_or(step, |(name, _)| name)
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
