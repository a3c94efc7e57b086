//! Wakes a waiting event before its timer does: for a signal, or because a newer event has replaced it.

use std::time::Duration;

use super::queue::{Queue, create_timer};
use super::wake::Token;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::wait::Wait;
use pushonce_core::key::spaces::hash;
use pushonce_core::random::{self, Id};
use pushonce_core::store::StoreError;
use pushonce_core::time::micros;

/// Creates a second timer, which is due now. It has the `timer` id of the first, because a parked key lets in no other.
/// The wait is due too if it `ends`.
pub(crate) async fn hasten(
    request: &RequestRecord,
    timer: Id,
    queue: &dyn Queue,
    ends: impl Fn(&Wait) -> bool + Send + Sync,
    limit: Duration,
) -> Result<(), StoreError> {
    let now_us = micros(request.at.store.clock().wall());
    let secret = if queue.needs_secret() { random::id().to_string() } else { String::new() };
    let updated = request.update(|stored, _| {
        let Some(wait) = &mut stored.meta.wait else { return };
        if ends(wait) {
            wait.due_us = wait.due_us.min(now_us);
        }
        if !secret.is_empty() {
            wait.add_secret(hash(&secret));
        }
    });
    let Some(updated) = updated.await? else { return Ok(()) };
    let Some(updated) = updated.with_head().await? else { return Ok(()) };
    let waiter = updated.waiter();
    let token = Token { request: waiter.request, received_us: waiter.received_us, timer, secret };
    // The route's time limit is unknown here, so the wake gets the longest that the queue allows.
    create_timer(queue, &updated, token, now_us, Duration::MAX, limit).await
}
