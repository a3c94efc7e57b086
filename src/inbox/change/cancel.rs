//! Cancels the remaining work of a key, at an operator's request.

use super::close::erase_event;
use super::locked::unless_locked;
use super::spelling::{find_missing_parts, resolve};
use super::tidy::sweep;
use crate::inbox::state::assess::{assess, status};
use crate::inbox::storage::records;
use crate::inbox::storage::restarts::Restarts;
use crate::inbox::{EventStatus, Inbox};
use pushonce_core::__private::{KeyHistory, Mailbox};
use pushonce_core::key::Key;
use pushonce_core::lease::{Entry, Status};
use pushonce_core::store::{Store, StoreError};

/// The state in which [`Inbox::cancel`](crate::inbox::Inbox::cancel) found the key. Afterwards, the key is always done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cancelled {
    /// The work was waiting, failing or a dead letter. The rest of it never runs.
    Unfinished,
    /// A run was in flight. It can't record any more steps, but one more step may still have its side effect.
    Running,
    /// No work had begun, or the key's TTL was over. An event that arrives within the new TTL is skipped as a duplicate.
    NotBegun,
    /// The work had succeeded, or was cancelled before. Nothing has changed.
    AlreadyDone,
}

impl Inbox {
    /// Makes a key done without running the rest of its work, and deletes its steps, signals and stored requests. It also
    /// stops any of the key's events that [`from_start`](crate::inbox::Replay::from_start) has moved to a separate key.
    ///
    /// If the key has no record yet, it is marked done for 7 days. An event that arrives in that time runs **none of its
    /// steps**. To skip only a later step, such as a reminder, send a [`signal`](Self::signal) instead.
    ///
    /// ```
    /// use pushonce::{inbox::Inbox, key::IntoKey};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> pushonce::Result<()> {
    /// # let store = pushonce::Store::memory();
    /// Inbox::new(&store).cancel(&("exports", "acme", 42).into_key()?).await?;
    /// # Ok(()) }
    /// ```
    pub async fn cancel(&self, key: &Key) -> Result<Cancelled, StoreError> {
        unless_locked(&self.store, Box::pin(cancel(&self.store, key))).await
    }

    /// Closes a request whose key is cancelled, in case `cancel` missed it. Returns whether the event is now closed or gone.
    #[doc(hidden)]
    pub async fn close_if_cancelled(&self, id: &str) -> Result<bool, StoreError> {
        let Some(found) = records::find(&self.store, id).await?.filter(|found| found.is_open()) else {
            return Ok(true);
        };
        let is_cancelled =
            status(found.read_work_key().await?.as_ref(), Some(&found)) == Some(EventStatus::Cancelled);
        if is_cancelled && found.replace_older_if_cancelled().await? {
            erase_event(&found).await?;
        }
        Ok(is_cancelled)
    }
}

/// Cancels the key. Text such as `acme | po-123` is ambiguous: it can be a plain key, or a key made of two parts. If neither
/// key has a record yet, both are cancelled.
async fn cancel(store: &Store, key: &Key) -> Result<Cancelled, StoreError> {
    let (mut found, readings) = (Vec::new(), resolve(store, key).await?);
    if let Some(why) = find_missing_parts(store, &readings).await? {
        return Err(StoreError::refused(why));
    }
    for key in readings {
        // `--from-start` may have moved some events of `key` to separate keys, which must be cancelled too. Only the events'
        // stored requests lead to those keys, and cancelling `key` may close the requests. So cancel `key` last.
        for key in Restarts::own_keys(store, &key).await?.into_iter().chain([key]) {
            found.push(cancel_one(store, &key).await?);
            Mailbox::of(store, &key)?.sweep().await?;
        }
    }
    let open = [Cancelled::Running, Cancelled::Unfinished].into_iter().find(|open| found.contains(open));
    Ok(open.or(found.pop()).unwrap_or(Cancelled::NotBegun))
}

async fn cancel_one(store: &Store, key: &Key) -> Result<Cancelled, StoreError> {
    let (found, is_replaced) = Entry { store: store.clone(), key: key.clone() }.cancel().await?;
    let Some(found) = found else { return Ok(Cancelled::NotBegun) };
    let parked = found.record.parked().map(|parked| parked.waiter.request);
    // The key's record may not list all of its requests. The unlisted ones are deleted by a later wake or by `tidy`.
    for id in KeyHistory::of(&found.record).into_requests().into_iter().chain(parked) {
        let Some(request) = records::find(store, &id).await? else { continue };
        if !request.replace_older_if_cancelled().await? {
            continue;
        }
        let status = assess(request.read_work_key().await?.as_ref(), Some(&request)).status;
        // A late copy is normally skipped, because its key is now done. But if the route's key rule changes, the copy gets a
        // new key and would repeat the finished steps. A tombstone in place of the request prevents that.
        if is_replaced && request.is_open() && status == EventStatus::Done {
            erase_event(&request).await?;
        } else {
            sweep(&request).await?;
        }
    }
    Ok(match Status::of(&found) {
        _ if !is_replaced => Cancelled::AlreadyDone,
        Status::Held { .. } if found.parked().is_none() => Cancelled::Running,
        Status::Expired if !found.record.is_rejected() => Cancelled::NotBegun,
        _ => Cancelled::Unfinished,
    })
}
