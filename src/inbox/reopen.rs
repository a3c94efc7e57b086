//! Frees an event's key for a replay or a redrive, so that the next run resumes after the recorded steps.

use super::state::{Rerun, rerun};
use super::storage::request::StoredRequest;
use pushonce_core::__private::{KeyHistory, Mailbox, dismissed, reopened};
use pushonce_core::key::Key;
use pushonce_core::lease::{Amend, Entry, First, Force, Reset, Status};
use pushonce_core::store::record::{Record, State};
use pushonce_core::store::{Store, StoreError, Stored, Version};

/// A key's record lists the ids of its 16 latest requests. Events keep arriving after a key is rejected, and their ids would
/// push out the id of the rejected event. So a rejected key accepts no more ids once it has this many.
const MAX_NAMED_BEHIND: usize = 8;

/// Frees the key for a replay. Returns the latest record, with `false` if the record has changed since `seen` was read.
pub(crate) async fn reopen_for_replay(
    key: &Entry,
    seen: Option<Stored>,
    request_id: &str,
) -> Result<(bool, Option<Stored>), StoreError> {
    let version = seen.as_ref().map(|seen| seen.version.clone());
    let amended = key.amend(seen.map_or(First::Unread, First::Is), |current, stamp| {
        let unchanged = current.filter(|current| Some(&current.version) == version.as_ref());
        let Some(mut next) = unchanged.and_then(|stored| reopened(stored, stamp)) else {
            return Ok(Amend::Leave(unchanged.is_some()));
        };
        KeyHistory::note_request(&mut next, request_id);
        Ok(Amend::Write(Box::new(next.stamped(stamp)), true))
    });
    amended.await.map(|amended| (amended.value, amended.latest))
}

/// Frees the key for a redrive. Does nothing unless the event can resume after its recorded steps and `consents` returns
/// true for the key's record. Returns the event's `Rerun` and the key's record, both as they were before the change.
pub(super) async fn reopen_for_redrive(
    key: &Entry,
    request: &StoredRequest,
    consents: impl Fn(&Stored) -> bool + Send + Sync,
) -> Result<(Rerun, Option<Stored>), StoreError> {
    let amended = key.amend(First::Unread, |current, stamp| {
        let found = (rerun(current, request), current.cloned());
        let Some(stored) = current.filter(|stored| found.0 == Rerun::Resume && consents(stored)) else {
            return Ok(Amend::Leave(found));
        };
        let unchanged = || Box::new(Record { aged: stored.full_age(), ..stored.record.clone() });
        let mut next = reopened(stored, stamp).unwrap_or_else(unchanged);
        next.set_redriven();
        if request.route().is_some() {
            KeyHistory::note_request(&mut next, &request.id);
        }
        Ok(Amend::Write(Box::new(next.stamped(stamp)), found))
    });
    Ok(amended.await?.value)
}

/// Lists a request in the record of a rejected key, so that `show` and a later success can find the request from the key.
/// The key's TTL is not restarted.
pub(crate) async fn name_in_rejected_key(key: &Entry, request_id: &str) -> Result<(), StoreError> {
    let has_room = |key: &Record| KeyHistory::of(key).into_requests().len() < MAX_NAMED_BEHIND;
    name_in_key(key, request_id, |stored| stored.record.is_rejected() && has_room(&stored.record))
        .await
        .map(drop)
}

/// The same for the dead letter of a message that Pub/Sub has forwarded. The record of a key in use belongs to its holder.
/// Returns false if it is in use or done, or no longer has the version `seen`.
pub(crate) async fn name_in_idle_key(
    key: &Entry,
    letter_id: &str,
    seen: Option<&Version>,
) -> Result<bool, StoreError> {
    let is_idle = |stored: &Stored| {
        !stored.has_succeeded()
            && !matches!(Status::of(stored), Status::Held { .. })
            && seen.is_none_or(|seen| *seen == stored.version)
    };
    name_in_key(key, letter_id, is_idle).await
}

/// The same for an event that is skipped because other work has its key. `show` searches no requests for a done key.
pub(crate) async fn name_in_used_key(key: &Entry, request_id: &str) -> Result<(), StoreError> {
    let is_idle = |stored: &Stored| {
        !matches!(Status::of(stored), Status::Held { .. })
            && KeyHistory::of(&stored.record).into_requests().len() < MAX_NAMED_BEHIND
    };
    name_in_key(key, request_id, |stored| stored.has_succeeded() || is_idle(stored)).await.map(drop)
}

async fn name_in_key(
    key: &Entry,
    request_id: &str,
    consents: impl Fn(&Stored) -> bool + Send + Sync,
) -> Result<bool, StoreError> {
    let amended = key.amend(First::Unread, |current, stamp| {
        let Some(stored) = current.filter(|stored| consents(stored)) else { return Ok(Amend::Leave(false)) };
        let mut next = Record { aged: stored.full_age(), ..stored.record.clone() };
        KeyHistory::note_request(&mut next, request_id);
        Ok(Amend::Write(Box::new(next.stamped(stamp)), true))
    });
    Ok(amended.await?.value)
}

/// Lets a redriven message resume after its recorded steps, even if its failed key is past its TTL. A redrive normally
/// reopens the key itself. The route calls this for a message that doesn't carry its original key.
pub(crate) async fn reopen_for_redriven(entry: &Entry) -> Result<(), StoreError> {
    let amended = entry.amend(First::Unread, |current, stamp| {
        let failed =
            current.filter(|stored| stored.record.state != State::Done && !stored.record.data.is_empty());
        Ok(failed
            .and_then(|stored| reopened(stored, stamp))
            .map_or(Amend::Leave(()), |next| Amend::Write(next, ())))
    });
    amended.await.map(drop)
}

/// Frees a key in any state, so that it is no longer listed as a failure.
pub(super) async fn reset(
    store: &Store,
    key: &Key,
    force: Force,
    drops_steps: bool,
) -> Result<Reset, StoreError> {
    let reset = if drops_steps { store.restart(key, force).await? } else { store.reset(key, force).await? };
    if reset == Reset::Free || (reset == Reset::Freed && drops_steps) {
        let entry = Entry { store: store.clone(), key: key.clone() };
        let amended = entry.amend(First::Unread, |current, stamp| {
            Ok(current
                .and_then(|stored| dismissed(stored, stamp))
                .map_or(Amend::Leave(()), |next| Amend::Write(next, ())))
        });
        amended.await?;
    }
    if drops_steps {
        forget_signals(store, key, reset, None).await?;
    }
    Ok(reset)
}

/// After a successful reset, removes the stored signal and timeout for `name`, or for every name if `name` is `None`.
pub(super) async fn forget_signals(
    store: &Store,
    key: &Key,
    reset: Reset,
    name: Option<&str>,
) -> Result<(), StoreError> {
    match reset {
        Reset::Freed | Reset::Free => Mailbox::of(store, key)?.forget(name).await,
        Reset::Held { .. } | Reset::Overtaken => Ok(()),
    }
}
