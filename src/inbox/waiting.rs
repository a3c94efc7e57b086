//! Finds the events that wait for a timer.

use chrono::{DateTime, Utc};
use futures_util::{StreamExt as _, stream};

use super::close::read_work_key;
use super::listing::{CONCURRENT_READS, Sources, is_unreadable};
use super::state::pending_wait;
use super::storage::letter::DeadLetterEntry;
use super::storage::records::{RequestRecord, Space};
use super::storage::restarts::Restarts;
use super::storage::wait::WaitReason;
use crate::document::{read_key, time};
use pushonce_core::key::Key;
use pushonce_core::store::{Store, StoreError, Stored};

/// An event that is acked, and waits for its timer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Waiting {
    /// Its key.
    pub key: Key,
    /// When it runs.
    pub due_at: DateTime<Utc>,
    /// Why it waits.
    pub reason: WaitReason,
    /// The name of its sleep.
    pub step: Option<String>,
    /// Its stored request, without the data.
    pub request: DeadLetterEntry,
}

impl Waiting {
    fn of(stored: Option<&Stored>, request: &RequestRecord) -> Option<Self> {
        let wait = pending_wait(stored, request)?;
        Some(Self {
            key: request.named_key()?,
            due_at: time(wait.due_us),
            reason: wait.reason,
            step: wait.step.clone(),
            request: request.request.letter.clone().without_data(),
        })
    }
}

pub(super) async fn list(store: &Store) -> Result<Vec<Waiting>, StoreError> {
    let requests =
        Sources::requests(store).await?.requests.into_iter().filter(|request| request.meta.wait.is_some());
    let read = |request: RequestRecord| async move {
        Ok(Waiting::of(read_work_key(&request).await?.as_ref(), &request))
    };
    let (mut cases, mut found) =
        (stream::iter(requests).map(read).buffer_unordered(CONCURRENT_READS), Vec::new());
    while let Some(case) = cases.next().await {
        match case {
            Ok(waiting) => found.extend(waiting),
            // The listing of failures reports it.
            Err(error) if is_unreadable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    found.sort_by_key(|waiting| waiting.due_at);
    Ok(found)
}

pub(super) async fn under_key(store: &Store, key: &Key) -> Result<Option<Waiting>, StoreError> {
    for key in [key.clone()].into_iter().chain(Restarts::own_keys(store, key).await?) {
        let stored = read_key(store, &key).await?;
        let Some(parked) = stored.as_ref().and_then(Stored::parked) else { continue };
        let request = Space::Requests.read(store, &parked.waiter.request).await?;
        return Ok(request.and_then(|request| Waiting::of(stored.as_ref(), &request)));
    }
    Ok(None)
}
