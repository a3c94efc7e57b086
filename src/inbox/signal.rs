//! Signals end the [`Lease::wait_for`](crate::Lease::wait_for) of a handler. [`Inbox::signal`] sends one, and
//! `docs/signals.md` is the guide.

use std::time::Duration;

use serde::Serialize;
use serde_json::value::to_raw_value;

use crate::document::read_key;
use crate::inbox::Inbox;
use crate::inbox::locked::unless_locked;
use crate::inbox::spelling::{Consumers, resolve};
use crate::inbox::storage::records::Space;
use crate::inbox::storage::wait::Wait;
use crate::timer::hasten::hasten;
use crate::timer::route::{find_queue, has_route};
use pushonce_core::__private::{KeyHistory, MAX_SIGNALS, Mailbox, Posted, SIGNALS_LIMIT};
use pushonce_core::key::Key;
use pushonce_core::store::StoreError;

const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a signal is [`Signalled::Delayed`], and the remedy.
#[doc(hidden)]
pub const DELAYED: &str = "its handler gets it only at its deadline, because this process can't create a task for that \
    service. Send signals from that service, or with its `PUSHONCE_TIMER_QUEUE`, `PUSHONCE_SERVICE_URL` and \
    `PUSHONCE_TIMER_SERVICE_ACCOUNT`. `pushonce replay KEY` delivers this one now";

/// What has become of a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signalled {
    /// It counts. A handler that waits for it runs now, and one that waits later finds it.
    Sent,
    /// An earlier signal with this name counts, such as the first try of this one.
    AlreadySent,
    /// The wait has timed out, or the key is done, cancelled or replaced. No handler gets it.
    Late,
    /// It or an earlier one counts, but this process can't reach the waiter's queue of Cloud Tasks. The handler gets it
    /// at its deadline. This is logged with the remedy.
    Delayed,
}

impl Signalled {
    /// Its name in the CLI and the clients, such as `already-sent`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::AlreadySent => "already-sent",
            Self::Late => "late",
            Self::Delayed => "delayed",
        }
    }
}

/// Why a signal was not confirmed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SignalError {
    /// The store has failed. The signal may count already, so send it again.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The signal counts, but no timer could be created. Send it again, or its handler gets it only at its deadline.
    #[error(
        "the signal is stored, but its handler is not woken before its deadline unless you send it again"
    )]
    NotWoken(#[source] StoreError),
    /// The store knows other consumers, but not this one. Nothing was stored.
    #[error("no route has the consumer name `{name}`: the store knows {}", known.join(", "))]
    UnknownConsumer {
        /// The name as given.
        name: String,
        /// The names that the store knows.
        known: Vec<String>,
    },
    /// Its name is empty, or its value is no JSON. Nothing was stored.
    #[error("{0}")]
    Invalid(&'static str),
    /// It exceeds a limit. Nothing was stored.
    #[error(
        "a key is limited to {MAX_SIGNALS} signals with {SIGNALS_LIMIT} bytes of JSON together: send an id instead"
    )]
    TooLarge,
}

impl Inbox {
    /// Sends a signal to the handler of this key, which gets `value` from [`Lease::wait_for`](crate::Lease::wait_for).
    /// It may come before the wait, and up to the route's ttl before the event.
    ///
    /// The first value of a name counts, so it is safe to repeat. A key is limited to 100 signals, with 32 KiB of JSON
    /// together.
    ///
    /// ```
    /// use pushonce::{IntoKey, inbox::Inbox, signal::Signalled};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// let (inbox, key) = (Inbox::new(pushonce::Store::memory()), ("trials", "acme", 42).into_key()?);
    /// assert_eq!(inbox.signal(&key, "paid", &1250).await?, Signalled::Sent);
    /// assert_eq!(inbox.signal(&key, "paid", &1250).await?, Signalled::AlreadySent);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`SignalError`]. Return it, so that your own sender retries.
    #[doc(alias("send_event", "notify", "resume"))]
    pub async fn signal<T: Serialize + ?Sized>(
        &self,
        key: &Key,
        name: &str,
        value: &T,
    ) -> Result<Signalled, SignalError> {
        if name.is_empty() {
            return Err(SignalError::Invalid("the name of a signal must not be empty"));
        }
        let value =
            to_raw_value(value).map_err(|_| SignalError::Invalid("the value of a signal must be JSON"))?;
        let mut signalled = Signalled::Late;
        for key in Box::pin(self.find_addressees(key)).await? {
            let mailbox = Mailbox::of(self.store(), &key)?;
            signalled = match unless_locked(self.store(), Box::pin(mailbox.post(name, &value))).await? {
                Posted::Late => Signalled::Late,
                Posted::TimedOut => {
                    tracing::warn!(event = "signal-late", %key, signal = name,
                        "a signal is dropped, because its wait has timed out: if the handler waits for it again, send it again then");
                    Signalled::Late
                }
                Posted::Full => return Err(SignalError::TooLarge),
                _ if !Box::pin(self.wake(&key, name, &mailbox)).await? => Signalled::Delayed,
                Posted::New => Signalled::Sent,
                Posted::Repeated => Signalled::AlreadySent,
            };
        }
        Ok(signalled)
    }

    /// The key that this spelling stands for. Before its event, that may be a plain or a joined one. It fails if the
    /// store has neither its record nor its consumer.
    #[doc(hidden)]
    pub async fn find_addressees(&self, key: &Key) -> Result<Vec<Key>, SignalError> {
        let (store, mut keys) = (self.store(), resolve(self.store(), key).await?);
        let key = keys.last().unwrap_or(key).clone();
        keys.retain(|other| other.consumer() == key.consumer());
        if has_route(store, key.consumer()) || read_key(store, &key).await?.is_some() {
            return Ok(keys);
        }
        match Consumers::read(store).await?.unless_known(key.consumer()) {
            Some(known) => Err(SignalError::UnknownConsumer { name: key.consumer().to_string(), known }),
            None => Ok(keys),
        }
    }

    /// Returns false if a request waits for the signal, and its queue is out of reach.
    ///
    /// The sender writes the mailbox and then reads the request, and the waiter writes its request and then reads the
    /// mailbox. So one of them sees the other.
    async fn wake(&self, key: &Key, name: &str, mailbox: &Mailbox) -> Result<bool, SignalError> {
        let store = self.store();
        let Some(stored) = read_key(store, key).await? else { return Ok(true) };
        if stored.has_succeeded() {
            // The key may have finished while the value was being written, and then nobody else would remove that value.
            mailbox.sweep().await?;
            return Ok(true);
        }
        let parked = stored.record.parked();
        let ids = match &parked {
            Some(parked) => vec![parked.waiter.request.clone()],
            None => KeyHistory::of(&stored.record).into_requests(),
        };
        for id in ids {
            let Some(request) = Space::Requests.read(store, &id).await?.filter(|found| found.is_pending())
            else {
                continue;
            };
            let Some(awaited) = request.awaited().filter(|awaited| awaited.name == name) else { continue };
            let Some(queue) = find_queue(store, key.consumer(), awaited.service.as_deref()) else {
                tracing::warn!(event = "signal-delayed", %key, signal = name, "the signal counts, but {DELAYED}");
                return Ok(false);
            };
            // Prefer the key's timer id, because release 0.1.2 parks a key again without updating the id in the request.
            let timer = parked.as_ref().map_or(awaited.timer, |parked| parked.timer);
            let ends = |wait: &Wait| wait.step.as_deref() == Some(name);
            hasten(&request, timer, &*queue, ends, CREATE_TIMEOUT).await.map_err(SignalError::NotWoken)?;
        }
        Ok(true)
    }
}
