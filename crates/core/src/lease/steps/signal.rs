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
    /// a [step](Self::step). A signal that has come earlier is found, and every later run gets the same result. Use `()`
    /// for `T` if the value doesn't matter.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn mail(template: &str, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn trial(lease: pushonce::Lease) -> pushonce::Result {
    ///     match lease.wait_for::<()>("paid", Duration::from_secs(3 * 86_400)).await? {
    ///         Some(()) => lease.step("thanks", |id| mail("thanks", id)).await?,
    ///         None => lease.step("reminder", |id| mail("reminder", id)).await?,
    ///     }
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`sleep`](Self::sleep), and if the value is no `T`. It is also misuse beside another wait or sleep, as in a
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
                let decoded = decode(&value)
                    .map_err(|why| StepError::Failed { name: name.clone(), source: why.into() });
                self.note_if_failed(&name, decoded).map(Some)
            }
            Some(WaitEnd::Timeout) => Ok(None),
            None => self.wait_until_dropped().await,
        }
    }

    /// `None` if the wait goes on. The run is then parked whatever its handler returns.
    #[doc(hidden)]
    pub async fn begin_wait(&self, name: &str, timeout: Duration) -> Result<Option<WaitEnd>, StepError> {
        self.note_if_failed(name, Box::pin(self.record_wait(name, timeout)).await)
    }

    async fn record_wait(&self, name: &str, timeout: Duration) -> Result<Option<WaitEnd>, StepError> {
        // Longer than the limit, without overflowing.
        let until = self.now() + timeout.min(MAX_WAIT * 2);
        let _open = self.open_sleep(name, until, true)?;
        let (Deadline { sleep_until, ended_by }, is_skipped) = self.record_deadline(name, until).await?;
        self.steps().sleeps.has_signals = true;
        if ended_by.is_some() {
            return Ok(ended_by);
        }
        let until_us = micros(sleep_until.into());
        let received = self.receive(name, is_skipped || until_us <= micros(self.now())).await;
        let ended_by = received.map_err(|source| StepError::Store { name: name.to_owned(), source })?;
        match ended_by.clone() {
            None => self.fall_asleep(Sleeper { name: name.to_owned(), until_us, awaits_signal: true }),
            ended_by => self.record_step(self.checkpoint(name, &Deadline { sleep_until, ended_by })).await?,
        }
        Ok(ended_by)
    }

    /// Whether the wait under this name has ended by now.
    #[doc(hidden)]
    pub async fn is_signalled(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.receive(name, false).await?.is_some())
    }

    /// Whether the handler has reached a wait, so that its key may have a mailbox.
    #[doc(hidden)]
    pub fn has_signals(&self) -> bool {
        self.0.steps.get().is_some() && self.steps().sleeps.has_signals
    }

    async fn receive(&self, name: &str, times_out: bool) -> Result<Option<WaitEnd>, StoreError> {
        Mailbox::of(&self.0.entry.store, self.key())?.receive(name, self.fence(), times_out).await
    }
}

/// The error doesn't quote the value.
fn decode<T: DeserializeOwned>(value: &RawValue) -> Result<T, String> {
    let ignored =
        |error| if size_of::<T>() == 0 { serde_json::from_str("null").or(Err(error)) } else { Err(error) };
    serde_json::from_str(value.get()).or_else(ignored).map_err(|error| {
        let detail = Some(error.to_string()).filter(|detail| detail.starts_with("missing field"));
        format!(
            "its signal's value is no `{}`{}. Deploy a type that reads it, or drop it with `pushonce keys reset --step` and \
             send another",
            std::any::type_name::<T>(),
            detail.map(|detail| format!(": {detail}")).unwrap_or_default()
        )
    })
}
