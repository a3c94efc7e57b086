//! Cancels the remaining work of a key, at an operator's request.

use super::close::{erase_event, read_work_key, sweep};
use super::spelling::resolve;
use super::state::{EventState, assess};
use super::storage::records::Space;
use super::storage::restarts::Restarts;
use pushonce_core::__private::{KeyHistory, Mailbox};
use pushonce_core::key::Key;
use pushonce_core::lease::{Entry, Status};
use pushonce_core::store::{Store, StoreError};

/// The state in which [`Inbox::cancel`](super::Inbox::cancel) found the key. Afterwards, the key is always done.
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

/// Cancels the key. Text such as `acme | po-123` can mean a plain key or one joined from parts. If neither has a record yet,
/// both are cancelled.
pub(super) async fn cancel(store: &Store, key: &Key) -> Result<Cancelled, StoreError> {
    let mut found = Vec::new();
    for key in resolve(store, key).await? {
        // `--from-start` may have moved events to separate keys, which can only be found through the events' open requests.
        // Cancelling `key` may close those requests, so cancel the separate keys first.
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
    // This only finds requests that the key's record refers to. A later wake or listing deletes any others.
    for id in KeyHistory::of(&found.record).into_requests().into_iter().chain(parked) {
        let Some(request) = Space::Requests.read(store, &id).await? else { continue };
        let state = assess(read_work_key(&request).await?.as_ref(), Some(&request)).state;
        // The cancel dropped the key's steps. Leave a tombstone, or a late copy would repeat them if the key rule changed.
        if is_replaced && request.is_open() && state == EventState::Done {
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
