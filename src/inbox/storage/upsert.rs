//! Stores an incoming request, or merges it with the request that is already stored under its id.

use std::time::Duration;

use super::records::RequestRecord;
use super::request::StoredRequest;
use crate::document::Document as _;
use pushonce_core::__private::DEAD_LETTER_TTL;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::store::{StoreError, Stored};

/// Chunks outlive the request's record by this much, so a redelivery within this time needn't extend their TTL.
const CHUNK_MARGIN: Duration = Duration::from_secs(24 * 60 * 60);

/// What to do if a request is already stored under the id.
pub(crate) enum Merge {
    Leave,
    Replace,
    /// Writes the given request. If that request is open (pending or a dead letter), its 30-day retention starts again.
    Update(StoredRequest),
}

pub(crate) struct Upserted {
    pub(crate) record: RequestRecord,
    /// Whether this call stored the incoming request, instead of keeping an existing one.
    pub(crate) is_new: bool,
}

enum Step {
    Wrote { replaced: Option<StoredRequest> },
    Found,
    NeedsChunks,
    MustExtend(StoredRequest),
}

/// Stores the request, in one round trip if it is new and small. If its id is taken, `merge` decides what to write.
pub(crate) async fn upsert(
    at: Entry,
    mut arrived: StoredRequest,
    merge: impl Fn(StoredRequest) -> Merge + Send + Sync,
) -> Result<Upserted, StoreError> {
    let (mut is_ready, mut is_extended) = (arrived.fits()?, false);
    // A small request is written without a read. For a large one, read first, so that a duplicate uploads no chunks.
    let mut first = if is_ready { First::Nothing } else { First::Unread };
    loop {
        let amended = at.amend(first, |current, stamp| {
            let write = |request: &StoredRequest, step| {
                let record = request.new_record(current, DEAD_LETTER_TTL, stamp)?;
                Ok(Amend::Write(Box::new(record.stamped(stamp)), step))
            };
            let found = StoredRequest::find(current)?;
            let decision = match &found {
                // The record already lists the chunks that this call uploaded: an earlier try of the write succeeded, but
                // its response was lost. Leave the record, because replacing it would erase the chunks that it still needs.
                Some((_, request)) if !arrived.chunks.is_empty() && request.chunks == arrived.chunks => {
                    Merge::Leave
                }
                Some((_, request)) if !request.is_done() || request.needs_redirect() => {
                    merge(request.clone())
                }
                _ => Merge::Replace,
            };
            match (decision, found) {
                (Merge::Replace, _) if !is_ready => Ok(Amend::Leave(Step::NeedsChunks)),
                (Merge::Replace, None) => write(&arrived, Step::Wrote { replaced: None }),
                (Merge::Replace, Some((_, closed))) => {
                    write(&arrived.clone().resuming(&closed), Step::Wrote { replaced: Some(closed) })
                }
                (Merge::Update(request), Some((stored, _))) if !request.is_open() => {
                    Ok(Amend::Write(request.updated_record(stored, stamp)?, Step::Found))
                }
                (Merge::Update(request), _) if !is_extended && must_extend(&request, &arrived) => {
                    Ok(Amend::Leave(Step::MustExtend(request)))
                }
                (Merge::Update(mut request), found) => {
                    found.inspect(|(stored, _)| rebase_grants(&mut request, stored));
                    write(&request, Step::Found)
                }
                (Merge::Leave, _) => Ok(Amend::Leave(Step::Found)),
            }
        });
        let amended = amended.await.inspect_err(|error| {
            if error.is_transient() && !error.may_have_written() {
                arrived.abandon_chunks(&at);
            }
        })?;
        first = amended.latest.clone().map_or(First::Nothing, First::Is);
        let (unused, is_new) = match amended.value {
            Step::NeedsChunks => {
                (arrived, is_ready) = (arrived.write_chunks(&at).await?, true);
                continue;
            }
            Step::MustExtend(request) => {
                for blob in request.chunks.values() {
                    match blob.read(&at, DEAD_LETTER_TTL).await {
                        // `read` extends the chunk's TTL. A missing chunk means the request is being deleted, so retry.
                        Ok(_) | Err(StoreError::Corrupt { .. }) => is_extended = true,
                        Err(error) => return Err(error),
                    }
                }
                continue;
            }
            Step::Wrote { replaced } => (replaced, true),
            Step::Found => (Some(arrived), false),
        };
        let record = RequestRecord::of(at, amended.latest)?;
        let record =
            record.ok_or_else(|| StoreError::unavailable("a stored request expired as it was written"))?;
        let unused = unused.filter(|unused| unused.chunks.is_empty() || unused.chunks != record.chunks);
        for blob in unused.map(|unused| unused.blobs()).unwrap_or_default() {
            if blob.erase(&record.at).await.is_err() {
                blob.abandon(&record.at);
            }
        }
        return Ok(Upserted { record, is_new });
    }
}

/// Changes an open event, and starts its retention again. `None` if it is closed or gone.
pub(crate) async fn renew(
    record: &RequestRecord,
    change: impl Fn(&mut StoredRequest) + Send + Sync,
) -> Result<Option<RequestRecord>, StoreError> {
    for blob in record.chunks.values() {
        blob.read(&record.at, DEAD_LETTER_TTL).await?;
    }
    let renewed = record.at.amend(First::Unread, |current, stamp| {
        let Some((stored, mut request)) =
            StoredRequest::find(current)?.filter(|(_, request)| request.is_open())
        else {
            return Ok(Amend::Leave(false));
        };
        change(&mut request);
        rebase_grants(&mut request, stored);
        Ok(Amend::Write(Box::new(request.new_record(current, DEAD_LETTER_TTL, stamp)?.stamped(stamp)), true))
    });
    let renewed = renewed.await?;
    match RequestRecord::of(record.at.clone(), renewed.latest.filter(|_| renewed.value))? {
        Some(record) => record.with_head().await,
        None => Ok(None),
    }
}

/// Keeps each grant's deadline unchanged. A deadline is stored as an age of the record, and a renewal resets that age to 0.
fn rebase_grants(request: &mut StoredRequest, stored: &Stored) {
    for grant in &mut request.grants {
        grant.until_age_seconds = grant.until_age_seconds.saturating_sub(stored.full_age().as_secs());
    }
}

/// Whether the chunks need a longer TTL, because they would otherwise expire before the request's renewed record.
fn must_extend(request: &StoredRequest, arrived: &StoredRequest) -> bool {
    let age = (arrived.received_at - request.received_at).to_std().unwrap_or_default();
    !request.chunks.is_empty() && age >= CHUNK_MARGIN
}
