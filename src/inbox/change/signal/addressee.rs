//! Whether a key has an event that can still take a signal.

use crate::inbox::storage::progress::{ClosedAs, Closure};
use crate::inbox::storage::records;
use crate::inbox::{Depth, EventStatus, Inbox};
use pushonce_core::__private::KeyHistory;
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Status;
use pushonce_core::store::{StoreError, Stored};

/// Whether the key's record belongs to an event that has begun. Unfinished work can be resumed after its TTL, so it counts.
pub(super) fn has_begun(key: &Stored) -> bool {
    !key.is_past_ttl() || (!key.has_succeeded() && !key.record.data.is_empty())
}

/// Whether the key's events were replaced or discarded, and no retry can still run one of them.
pub(super) async fn is_closed(inbox: &Inbox, name: &Key, key: &Stored) -> Result<bool, StoreError> {
    let parked = key.record.parked();
    let is_running = parked.is_none() && matches!(Status::of(key), Status::Held { .. });
    if is_running || key.has_succeeded() || key.is_past_ttl() {
        return Ok(false);
    }
    let mut ids = KeyHistory::of(&key.record).into_requests();
    ids.extend(parked.map(|parked| parked.waiter.request).filter(|id| !ids.contains(id)));
    let (mut is_closed, mut is_discarded) = (key.record.is_stale(), false);
    for id in ids {
        let Some(mut request) = records::read(&inbox.store, Space::Requests, &id).await? else { continue };
        is_closed = match request.closure() {
            Some(Closure::Done) => continue,
            Some(Closure::Discarded) => {
                is_discarded |= request.closed_as != Some(ClosedAs::Stale);
                true
            }
            Some(Closure::Withdrawn) => request.closed_as == Some(ClosedAs::Stale),
            None => request.is_pending() && request.check_replaced().await?,
        };
        if !is_closed {
            break;
        }
    }
    // After a discard, a deferred route may have acked a new event, which the key's record doesn't list before it runs.
    // If the search for one stops early, the key counts as open, because a dropped signal would be lost.
    if is_closed && is_discarded {
        let found = inbox.events_of(name, Depth::Search).await?;
        return Ok(
            !found.is_undecided() && found.row().is_none_or(|event| event.status > EventStatus::Waiting)
        );
    }
    Ok(is_closed)
}
