//! Stops the work of a key for an operator.

use super::close::{erase_event, read_work_key, sweep};
use super::spelling::resolve;
use super::state::{EventState, assess};
use super::storage::records::Space;
use super::storage::restarts::Restarts;
use pushonce_core::__private::{KeyHistory, Mailbox};
use pushonce_core::key::Key;
use pushonce_core::lease::{Entry, Status};
use pushonce_core::store::{Store, StoreError};

/// What [`Inbox::cancel`](super::Inbox::cancel) has found. The key is done in each case.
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

/// If no event has used the key yet, its text may mean a plain key or a joined one, so both are cancelled.
pub(super) async fn cancel(store: &Store, key: &Key) -> Result<Cancelled, StoreError> {
    let mut found = Vec::new();
    for key in resolve(store, key).await? {
        // Cancel the separate keys of `--from-start` runs first: cancelling `key` may close the requests that lead to them.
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
    // A request that the key doesn't name is deleted by its wake, or by a listing.
    for id in KeyHistory::of(&found.record).into_requests().into_iter().chain(parked) {
        let Some(request) = Space::Requests.read(store, &id).await? else { continue };
        let state = assess(read_work_key(&request).await?.as_ref(), Some(&request)).state;
        // The cancel dropped the key's steps. Without a tombstone, a late copy under a new key rule would repeat them.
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
