//! Writes and reads the chunks of a run's steps without its claims, so that its lease is renewed meanwhile.

use std::sync::Arc;
use std::time::Duration;

use super::format::{Head, Step};
use super::journal::{Journal, RESIDENT_BYTES, Segment};
use crate::history::RETENTION;
use crate::lease::blob::{PARALLEL_CHUNKS, write_chunks, write_chunks_in};
use crate::lease::{Blob, Holder};
use crate::store::record::DATA_LIMIT;
use crate::store::{Completes, StoreError};
use crate::task::run_in_task;

/// After so many chunks the progress is noted, so that a later try resumes.
const ROUND: usize = 4 * PARALLEL_CHUNKS;

/// Writes the chunks that the journal has sealed. From then on the record names them.
pub(super) async fn upload(holder: &Holder) -> Result<(), StoreError> {
    let Some(claims) = &holder.claims else { return Ok(()) };
    let turn = holder.steps.lock().pending.turn();
    let _turn = turn.lock().await;
    let mut written = Vec::new();
    loop {
        // Lock directly, because `Holder::claims` would cut a slow renewal short.
        written = match &mut *claims.lock().await {
            Some(claims) => claims.key.next_chunks(&written, ROUND),
            None => Vec::new(),
        };
        if written.is_empty() {
            return Ok(());
        }
        write_chunks(&holder.entry, &written).await?;
    }
}

/// Writes a value that is too large for the record in the transaction of its step. `None` for any other value.
pub(super) async fn upload_in<B: Completes<Tx>, Tx>(
    holder: &Holder,
    step: &Arc<Step>,
    tx: &mut Tx,
) -> Result<Option<Segment>, StoreError> {
    let (owner, bytes) = (&holder.entry, step.value_bytes());
    let Some(backend) = owner.store.backend::<B>().filter(|_| bytes > DATA_LIMIT) else {
        return Ok(None);
    };
    let retention = holder.claims().await.and_then(|held| {
        let journal = held.as_ref()?.key.journal.as_ref()?;
        journal.fits(bytes).then_some(journal.retention)
    });
    let Some(retention) = retention else { return Ok(None) };
    let (segment, chunks) = Segment::seal(vec![step.clone()], retention);
    write_chunks_in(owner, chunks, backend, tx).await?;
    Ok(Some(segment))
}

/// The step with the value that only its segment has.
pub(super) async fn download(holder: &Holder, name: &str, blob: Blob) -> Result<Arc<Step>, StoreError> {
    let (turn, owner, name) = (holder.steps.lock().pending.turn(), holder.entry.clone(), name.to_owned());
    run_in_task(async move {
        let mut last = turn.lock().await;
        let segment = match last.take().filter(|segment| segment.blob == blob) {
            Some(segment) => segment,
            None => {
                let _reserved = owner.store.reserve_value(blob.bytes).await;
                Segment::read(&owner, blob, Duration::ZERO).await?
            }
        };
        let step = segment.steps.get(&name).cloned();
        *last = Some(segment).filter(|segment| segment.steps.len() > 1);
        step.ok_or_else(|| StoreError::Corrupt { what: format!("the chunks of the step `{name}` lack it") })
    })
    .await
}

/// Extends the chunks, so that they outlive a dead letter.
pub(crate) async fn retain(holder: &Holder) -> Result<(), StoreError> {
    let data = holder.with_claims(|claims| claims.key.record.data.clone()).await;
    let Ok(head) = Head::decode(&data.unwrap_or_default()) else { return Ok(()) };
    for segment in head.segments {
        segment.read(&holder.entry, 2 * RETENTION).await?;
    }
    Ok(())
}

/// Before the work begins, reads the chunks that hold the steps of earlier runs, and postpones their expiry.
/// The lease is renewed meanwhile.
pub(crate) async fn load_steps(holder: &Holder) -> Result<(), StoreError> {
    let claimed =
        holder.with_claims(|claims| (claims.key.record.clone(), claims.key.chunk_retention())).await;
    let Some((claimed, retention)) = claimed else { return Ok(()) };
    // If the data can't be decoded, the first step reports that.
    let Ok(head) = Head::decode(&claimed.data) else { return Ok(()) };
    let has_chunks = !head.segments.is_empty();
    let journal = Journal::load(&holder.entry, head, retention, RESIDENT_BYTES).await?;
    holder.with_claims(|claims| claims.key.journal = Some(Box::new(journal))).await;
    if has_chunks && holder.left() <= claimed.lease / 2 {
        return Err(StoreError::unavailable(
            "half of the lease passed while the steps of earlier runs were read",
        ));
    }
    Ok(())
}
