//! Adds a request's id to its key's record, so that the request can be found from the key without a search.

use pushonce_core::__private::KeyHistory;
use pushonce_core::lease::{Amend, Entry, First, Status};
use pushonce_core::store::{Record, StoreError, Stored, Version};

/// A key's record lists the ids of its 16 latest requests. Events keep arriving after a key is rejected, and their ids would
/// push out the id of the rejected event. So a rejected key accepts no more ids once it has this many.
const MAX_NAMED_BEHIND: usize = 8;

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

/// The same for an event that is discarded, or skipped because other work has its key. `show` searches no requests for a
/// done key.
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
