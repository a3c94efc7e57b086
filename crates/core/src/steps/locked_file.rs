//! Records a step on a store with a single writer, whose lock may be the handler's own open transaction.
//!
//! If a step writes in that transaction, the lock blocks its checkpoint. The handler then fails and rolls back, but the
//! release stores the checkpoint, so a retry would skip lost writes. So such a suspect is stored without
//! its value, and retries fail until an operator decides. The value is kept if the lock is released while the step waits, or
//! is still held after the handler has ended, because such a lock belongs to another writer.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::error::StepError;
use super::format::{NoValue, Step};
use super::record::{self, flush};
use crate::lease::Holder;
use crate::store::{StoreError, WriteCounts};
use crate::time::within;

const LOCKED: &str = "the SQLite file seems locked. If the handler has an open transaction, a rollback loses the step's \
    writes: commit inside the step, or use `run_step_in_transaction`. Another process's lock needs no action";

const DOUBTFUL: &str = "the store's SQLite file was locked from the step's end until the handler's. If that was the \
    handler's open transaction, commit inside the step or use `run_step_in_transaction`, then rerun it with \
    `pushonce reset --step`. If it was another process, use `--skip-step`";

const DROPPED_CHECKPOINT: &str = "the step was dropped while it waited for the store's SQLite file, and is still \
    recorded. If it wrote in a transaction that is now rolled back, rerun it with `pushonce reset --step`";

/// A checkpoint that has waited this long for a file is blocked by a transaction.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);
/// For how long a step keeps trying.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the rollback of a handler that has ended may take.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn record(holder: &Arc<Holder>, step: Step) -> Result<(), StepError> {
    let (name, since) = (step.name.clone(), Instant::now());
    // Notices a checkpoint that is dropped, as by a timeout around its step.
    let unconfirmed = DropGuard::new(step.clone(), |step| {
        if since.elapsed() >= BLOCKED_AFTER {
            suspect_transaction(holder, step);
        } else {
            tracing::warn!(key = %holder.key(), step = step.name, "{DROPPED_CHECKPOINT}");
        }
    });
    let mut recorded = record::record(holder, step).await;
    while matches!(&recorded, Err(StepError::Store { source, .. }) if source.is_transient())
        && since.elapsed() < LOCK_TIMEOUT
    {
        recorded = flush(holder, name.clone(), None).await;
    }
    let step = DropGuard::dismiss(unconfirmed);
    match recorded {
        Err(StepError::Store { name, source }) if source.is_transient() => {
            suspect_transaction(holder, step);
            let (what, source) = (LOCKED.to_owned(), Some(source.into()));
            Err(StepError::Store {
                name,
                source: StoreError::Unavailable { what, may_have_written: true, source },
            })
        }
        recorded => recorded,
    }
}

fn suspect_transaction(holder: &Holder, step: Step) {
    tracing::warn!(key = %holder.key(), step = step.name, "{LOCKED}");
    let no_value = Some(NoValue::Unwritable(DOUBTFUL.to_owned()));
    let (counts, pending) = (write_counts(holder), &mut holder.steps.lock().pending);
    pending.push(Step { value: None, no_value, ..step.clone() }, false);
    pending.suspect(step, counts);
}

/// Gives doubtful steps their values back if the file stays locked after the handler has ended.
pub(crate) async fn clear_suspects(holder: &Arc<Holder>, steps: Vec<Step>, counts: WriteCounts) {
    let Some(first) = steps.first() else { return };
    let _ = within(ROLLBACK_TIMEOUT, pin!(flush(holder, first.name.clone(), None))).await;
    // Another run's write counts too, because its handler may lock the file again before the probe.
    if write_counts(holder).committed == counts.committed {
        let pending = &mut holder.steps.lock().pending;
        steps.into_iter().for_each(|step| pending.push(step, false));
    }
}

fn write_counts(holder: &Holder) -> WriteCounts {
    holder.entry.store.single_writer().unwrap_or_default()
}
