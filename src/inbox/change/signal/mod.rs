//! Signals wake a handler that is waiting in [`Lease::wait_for`](crate::Lease::wait_for). Send one with [`Inbox::signal`].
//! See `docs/signals.md` for the guide.

mod addressee;

use std::time::Duration;

use serde::Serialize;
use serde_json::value::to_raw_value;
use tokio::time::timeout;

use self::addressee::{has_begun, is_closed};
use super::locked::unless_locked;
use super::spelling::{Consumers, find_missing_parts, resolve};
use crate::document::read_key;
use crate::inbox::Inbox;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::restarts::Restarts;
use crate::inbox::storage::wait::{Wait, WaitReason};
use crate::timer::hasten::hasten;
use crate::timer::route::{find_own_queue, find_queue, has_route};
use pushonce_core::__private::{KeyHistory, MAX_SIGNALS, Mailbox, Posted, SIGNALS_LIMIT};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::random::Id;
use pushonce_core::store::StoreError;

const CREATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the wake of a key that doesn't wait for the signal, because the sender waits for it too.
const EXTRA_WAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a signal is [`Signalled::Delayed`], and the remedy.
pub const DELAYED: &str = "its handler gets it only at its deadline, because this process can't create a task for that \
    service. Send signals from that service, or with its `PUSHONCE_TIMER_QUEUE`, `PUSHONCE_SERVICE_URL` and \
    `PUSHONCE_TIMER_SERVICE_ACCOUNT`. `pushonce replay KEY` delivers this one now";

/// The result of sending a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signalled {
    /// The signal is stored. A handler that is waiting for it runs now. A handler that waits later gets it then.
    Sent,
    /// A signal with this name and value is already stored, perhaps by an earlier try of this call.
    AlreadySent,
    /// No handler gets the signal, because its `wait_for` has timed out, its name has another value already, or the key is
    /// done, cancelled, replaced or discarded.
    Late,
    /// The signal is stored (or was already), but this process can't reach the Cloud Tasks queue that wakes the handler. The
    /// handler gets the signal only when its wait reaches the deadline. A warning in the log explains how to fix this.
    Delayed,
    /// Only from [`Inbox::signal_existing`]: no event of the key has begun, so nothing was stored.
    NotFound,
}

impl Signalled {
    /// Its name in the CLI and the clients, such as `already-sent`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::AlreadySent => "already-sent",
            Self::Late => "late",
            Self::Delayed => "delayed",
            Self::NotFound => "not-found",
        }
    }
}

/// Why a signal was not confirmed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SignalError {
    /// The store failed. The signal may or may not be stored, so send it again.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The signal is stored, but creating a timer failed. Send it again, or the handler gets it only at the wait's deadline.
    #[error(
        "the signal is stored, but its handler is not woken before its deadline unless you send it again"
    )]
    NotWoken(#[source] StoreError),
    /// The key's consumer is not among the consumers that the store knows. Nothing was stored.
    #[error("no route has the consumer name `{name}`: the store knows {}", known.join(", "))]
    UnknownConsumer {
        /// The name as given.
        name: String,
        /// The names that the store knows.
        known: Vec<String>,
    },
    /// The key has fewer parts than its consumer's key rule, so no event can have it. Nothing was stored.
    #[error("{0}")]
    MissingParts(String),
    /// The signal's name is empty, or its value can't be serialized as JSON. Nothing was stored.
    #[error("{0}")]
    Invalid(&'static str),
    /// The key would exceed its limit on the number or total size of signals. Nothing was stored.
    #[error(
        "a key is limited to {MAX_SIGNALS} signals with {SIGNALS_LIMIT} bytes of JSON together: send an id instead"
    )]
    TooLarge,
}

impl Inbox {
    /// Sends a signal to the handler of this key, which gets `value` from [`Lease::wait_for`](crate::Lease::wait_for). You
    /// may send it before the handler waits. You may even send it before the event arrives, by at most the route's TTL.
    ///
    /// Only the first value sent under a name is kept, so a retry is safe, and another value is [late](Signalled::Late). A key
    /// is limited to 100 signals, totalling 32 KiB of JSON.
    ///
    /// ```
    /// use pushonce::{inbox::{Inbox, Signalled}, key::IntoKey};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// let (inbox, key) = (Inbox::new(pushonce::Store::memory()), ("trials", "acme", 42).into_key()?);
    /// assert_eq!(inbox.signal(&key, "paid", &1250).await?, Signalled::Sent);
    /// assert_eq!(inbox.signal(&key, "paid", &1250).await?, Signalled::AlreadySent);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`SignalError`]. If you call this from a handler, return the error, so that the handler is retried.
    #[doc(alias("send_event", "notify", "resume"))]
    pub async fn signal<T: Serialize + ?Sized>(
        &self,
        key: &Key,
        name: &str,
        value: &T,
    ) -> Result<Signalled, SignalError> {
        self.send_signal(key, name, value, false).await
    }

    /// Like [`signal`](Self::signal), but returns [`Signalled::NotFound`] unless an event of this key has begun to run. Use it
    /// where a caller chooses the key, as on an approval page, so that nobody can approve what doesn't exist yet.
    ///
    /// # Errors
    /// [`SignalError`].
    pub async fn signal_existing<T: Serialize + ?Sized>(
        &self,
        key: &Key,
        name: &str,
        value: &T,
    ) -> Result<Signalled, SignalError> {
        self.send_signal(key, name, value, true).await
    }

    async fn send_signal<T: Serialize + ?Sized>(
        &self,
        key: &Key,
        name: &str,
        value: &T,
        needs_event: bool,
    ) -> Result<Signalled, SignalError> {
        if name.is_empty() {
            return Err(SignalError::Invalid("the name of a signal must not be empty"));
        }
        let value =
            to_raw_value(value).map_err(|_| SignalError::Invalid("the value of a signal must be JSON"))?;
        let (store, mut signalled) =
            (&self.store, if needs_event { Signalled::NotFound } else { Signalled::Late });
        for mut key in Box::pin(self.find_addressees(key)).await? {
            let found = read_key(store, &key).await?.filter(has_begun);
            let (mut is_closed, is_done) = match &found {
                Some(stored) => (Box::pin(is_closed(self, &key, stored)).await?, stored.has_succeeded()),
                None if needs_event => continue,
                None => (false, false),
            };
            // If a reset has left the key without work, the signal is for an event that `--from-start` has moved.
            if found.is_some_and(|it| it.record.holder.is_none() && !is_done && it.record.data.is_empty())
                && let Some(own) = Box::pin(Restarts::own_keys(store, &key)).await?.into_iter().next()
            {
                (key, is_closed) = (own, false);
            }
            let mut mailbox = Mailbox::of(store, &key)?;
            let mut posted = unless_locked(store, Box::pin(mailbox.post(name, &value, is_closed))).await?;
            // `--from-start` may have moved a later event of the key to a key of its own.
            if (is_closed || is_done)
                && matches!(posted, Posted::Late | Posted::Second | Posted::TimedOut)
                && let Some(own) = Box::pin(Restarts::own_keys(store, &key)).await?.into_iter().next()
            {
                (mailbox, key) = (Mailbox::of(store, &own)?, own);
                posted = unless_locked(store, Box::pin(mailbox.post(name, &value, false))).await?;
            }
            signalled = match posted {
                Posted::Late => Signalled::Late,
                Posted::Second => {
                    tracing::warn!(event = "signal-late", %key, signal = name,
                        "a signal is dropped, because one with its name and another value came first");
                    Signalled::Late
                }
                Posted::TimedOut => {
                    tracing::warn!(event = "signal-late", %key, signal = name,
                        "a signal is dropped, because it came after the deadline of its wait");
                    Signalled::Late
                }
                Posted::Full => return Err(SignalError::TooLarge),
                _ if !Box::pin(self.wake(&key, name, &mailbox, posted == Posted::New)).await? => {
                    Signalled::Delayed
                }
                Posted::New | Posted::Batched => Signalled::Sent,
                Posted::Repeated => Signalled::AlreadySent,
            };
        }
        Ok(signalled)
    }

    /// The keys to signal. There is usually one, but text such as `acme | po-123` can be a plain key or a key of two parts.
    /// If neither has a record yet, both are returned. Fails for a new key whose consumer is known not to exist.
    #[doc(hidden)]
    pub async fn find_addressees(&self, key: &Key) -> Result<Vec<Key>, SignalError> {
        let (store, mut keys) = (&self.store, resolve(&self.store, key).await?);
        let key = keys.last().unwrap_or(key).clone();
        keys.retain(|other| other.consumer() == key.consumer());
        if let Some(why) = find_missing_parts(store, &keys).await? {
            return Err(SignalError::MissingParts(why));
        }
        if has_route(store, key.consumer()) || read_key(store, &key).await?.is_some() {
            return Ok(keys);
        }
        match Consumers::read(store).await?.unless_known(key.consumer()) {
            Some(known) => Err(SignalError::UnknownConsumer { name: key.consumer().to_string(), known }),
            None => Ok(keys),
        }
    }

    /// Wakes the event that waits for this signal, if any. Returns false if this process can't reach that event's queue.
    ///
    /// A handler may start to wait just as the signal is sent. `signal` stores the signal and then looks for a wait, while
    /// the handler stores its wait and then looks for a signal. So at least one of them sees what the other has stored.
    ///
    /// Only the first new signal of a write wakes a handler that waits for something else, because that run sees them all.
    async fn wake(
        &self,
        key: &Key,
        name: &str,
        mailbox: &Mailbox,
        is_first_new: bool,
    ) -> Result<bool, SignalError> {
        let store = &self.store;
        let Some(stored) = read_key(store, key).await? else { return Ok(true) };
        if stored.has_succeeded() {
            // A success deletes the key's signals, but this signal may have been stored just after that. Delete it too.
            mailbox.sweep().await?;
            return Ok(true);
        }
        let parked = stored.record.parked();
        let ids = match &parked {
            Some(parked) => vec![parked.waiter.request.clone()],
            None => KeyHistory::of(&stored.record).into_requests(),
        };
        for id in ids {
            let Some(request) =
                records::read(store, Space::Requests, &id).await?.filter(|found| found.is_pending())
            else {
                continue;
            };
            let Some(awaited) = request.awaited().filter(|awaited| awaited.name == name) else {
                if let Some(parked) = parked.as_ref().filter(|_| is_first_new) {
                    let _ = timeout(EXTRA_WAKE_TIMEOUT, wake_sleeper(&request, key, parked.timer)).await;
                }
                continue;
            };
            let Some(queue) = find_queue(store, key.consumer(), awaited.service.as_deref()) else {
                tracing::warn!(event = "signal-delayed", %key, signal = name, "the signal counts, but {DELAYED}");
                return Ok(false);
            };
            // Prefer the timer id in the key's record. The id in the stored request may be outdated.
            let timer = parked.as_ref().map_or(awaited.timer, |parked| parked.timer);
            let ends = |wait: &Wait| wait.step.as_deref() == Some(name);
            hasten(&request, timer, &*queue, ends, CREATE_TIMEOUT).await.map_err(SignalError::NotWoken)?;
        }
        Ok(true)
    }
}

/// Runs a handler that sleeps or waits for another signal, because a deploy may have made it wait for this one instead.
/// Otherwise the handler reaches its sleep again, whose deadline is recorded. The delay of a retry is not cut short.
async fn wake_sleeper(request: &RequestRecord, key: &Key, timer: Id) -> Result<(), StoreError> {
    let (store, is_sleep) = (&request.at.store, |wait: &Wait| wait.reason == WaitReason::Sleep);
    let Some(wait) = request.meta.wait.as_deref().filter(|wait| is_sleep(wait)) else { return Ok(()) };
    let queue = match request.signal.as_ref().and_then(|awaited| awaited.service.as_deref()) {
        // Only a wake over the network has a secret. A sleep doesn't store its service.
        None if !wait.secrets.is_empty() => find_own_queue(store, key.consumer()),
        service => find_queue(store, key.consumer(), service),
    };
    let Some(queue) = queue else { return Ok(()) };
    hasten(request, timer, &*queue, is_sleep, EXTRA_WAKE_TIMEOUT).await
}
