//! Stores the steps that have ended, by renewing the lease with a record that has them.
//!
//! A step waits for the claims only in a task of its own. If the handler's future held the lock and was not polled for a
//! while, as in `buffer_unordered`, the heartbeat could not renew the lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::error::StepError;
use super::format::Step;
use super::transfer;
use crate::lease::commit::commit_only;
use crate::lease::{Claims, CommitError, Holder, HolderWrite, MAX_ATTEMPTS, Op};
use crate::store::{BoxError, Commits, Reserved, StoreError};
use crate::task::run_in_task;
use crate::time::Stopwatch;
use crate::timeouts::{RENEWAL_ATTEMPTS, STEP_RETRY_TIMEOUT, pause};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a failed run waits for its steps in other tasks.
const RUNNING_STEPS_TIMEOUT: Duration = Duration::from_secs(30);

/// What is not known about a step while one of its writes is in flight.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    None,
    /// Whether its mark is stored.
    Mark,
    /// Whether its transaction is committed.
    Commit,
}

/// Steps that end while another is being stored are stored together.
pub(super) async fn record(holder: &Arc<Holder>, step: Step) -> Result<(), StepError> {
    if holder.claims.is_none() {
        return step.check();
    }
    let (name, counted) = (step.name.clone(), holder.entry.store.count_value(step.value_bytes()));
    holder.steps.lock().pending.push(step, counted.is_some());
    flush(holder, name, counted).await?;
    holder.steps.lock().slice.note_progress();
    Ok(())
}

/// Makes sure that a step which has ended is in the store. `counted` is its value's share of the memory budget.
pub(super) async fn flush(
    holder: &Arc<Holder>,
    name: String,
    counted: Option<Reserved>,
) -> Result<(), StepError> {
    let holder = holder.clone();
    run_in_task(async move {
        let _counted = counted;
        loop {
            let mut held = holder.claims().await;
            let Some(claims) = held.as_mut().and_then(|held| held.as_mut()) else {
                return Err(StepError::FencedOut { name });
            };
            gather_steps(&holder, claims);
            // A renewal can be due before the chunks are written, because taking the claims cuts one short.
            if claims.has_new_steps && (claims.key.unwritten_chunks() == 0 || claims.renew_in().is_zero()) {
                store(&holder, &name, claims).await?;
            }
            if !claims.has_new_steps {
                let step = claims.key.journal.as_ref().and_then(|journal| journal.get(&name));
                return step.map_or(Ok(()), |step| step.check());
            }
            drop(held);
            if let Err(source) = Box::pin(transfer::upload(&holder)).await {
                return Err(StepError::Store { name, source });
            }
        }
    })
    .await
}

/// Adds the steps that have ended to the key's record, for its next write.
pub(crate) fn gather_steps(holder: &Holder, claims: &mut Claims) {
    // Each step has opened the journal when it began.
    if claims.key.journal.as_mut().is_some_and(|journal| holder.steps.lock().pending.move_to(journal)) {
        claims.key.update_data();
        claims.has_new_steps = true;
    }
}

/// Renews the lease, with the steps of its record. If that fails, the next renewal or the release tries again.
pub(super) async fn store(holder: &Holder, name: &str, claims: &mut Claims) -> Result<(), StepError> {
    let deadline = holder.steps.lock().pending.retry_deadline();
    let mut renewed = claims.key.renew_with(MAX_ATTEMPTS).await;
    // On an instance whose CPU was throttled, the first call can time out before it has been sent.
    if renewed.as_ref().is_err_and(StoreError::is_transient) {
        renewed = claims.key.renew_with(MAX_ATTEMPTS).await;
    }
    // A store that limits its rate rejects all of those tries quickly, so continue slowly.
    while renewed.as_ref().is_err_and(StoreError::is_transient)
        && Instant::now() < deadline
        && holder.left() > STEP_RETRY_TIMEOUT
    {
        pause(u32::MAX).await;
        renewed = claims.key.renew_with(RENEWAL_ATTEMPTS).await;
    }
    match renewed {
        Ok(HolderWrite::Recorded) => {
            holder.steps.lock().pending.note_stored();
            claims.has_new_steps = claims.key.unwritten_chunks() > 0;
            holder.renewed(&claims.key);
            Ok(())
        }
        Ok(HolderWrite::AlreadyDone | HolderWrite::FencedOut) => {
            holder.mark_lost();
            Err(StepError::FencedOut { name: name.to_owned() })
        }
        Err(source) => Err(StepError::Store { name: name.to_owned(), source }),
    }
}

/// Writes a step in `tx`, and commits it.
pub(super) async fn commit_step<B, Tx>(
    holder: &Holder,
    doubt: &mut Doubt,
    step: Step,
    mut tx: Tx,
) -> Result<(), BoxError>
where
    B: Commits<Tx>,
    Tx: Send + 'static,
{
    let step = Arc::new(step);
    let sealed = Box::pin(transfer::upload_in::<B, Tx>(holder, &step, &mut tx)).await;
    let sealed = sealed.map_err(|error| CommitError::RolledBack { source: Some(Arc::new(error)) })?;
    // Wait for the uploads of other steps.
    let turn = holder.steps.lock().pending.turn();
    drop(turn.lock().await);
    holder.confirm_entity().await?;
    let Some(mut held) = holder.claims().await else {
        return Ok(commit_only::<B, Tx>(holder, tx).await.map(drop)?);
    };
    let fenced_out = || CommitError::FencedOut { key: holder.key().clone() };
    let claims = held.as_mut().ok_or_else(fenced_out)?;
    let name = step.name.clone();
    let mut claim = claims.key.with_step(step, sealed)?;
    claim.since = Stopwatch::start(claim.entry.store.clock());
    claim.write_in_transaction::<B, Tx>(&Op::Renew, &mut tx).await?;
    claims.key.journal()?.note_unconfirmed(claim.journal()?);
    *doubt = Doubt::Commit;
    let committed = match commit_only::<B, Tx>(holder, tx).await {
        Ok(version) => {
            if let Some(version) = version {
                claim.version = version;
            }
            claim.journal()?.evict();
            claims.key = claim;
            holder.renewed(&claims.key);
            Ok(())
        }
        Err(CommitError::Unknown { source }) => {
            // The commit may have landed, or may still be in flight. A renewal settles that: it waits for the transaction's
            // lock on the record, and changes the version, so that the transaction can't commit afterwards. If it has
            // committed, the renewal finds the step in the record.
            if store(holder, &name, claims).await.is_err() {
                return Err(CommitError::Unknown { source }.into());
            }
            let is_committed = claims.key.journal()?.get(&name).is_some();
            if is_committed { Ok(()) } else { Err(CommitError::RolledBack { source }) }
        }
        Err(error) => Err(error),
    };
    *doubt = Doubt::None;
    Ok(committed?)
}

/// After the work has failed, waits for its steps in other tasks, so that a retry doesn't overlap them.
pub(crate) async fn settle_steps(holder: &Holder) {
    let idle = async {
        while holder.steps.get().is_some_and(|steps| steps.slice.running().len() > 0) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if holder.steps.get().is_some() {
        let _ = timeout(RUNNING_STEPS_TIMEOUT.min(holder.time_left().mul_f32(0.9)), idle).await;
        upload_before_release(holder).await;
    }
}

/// Writes the chunks of dropped steps while the lease is still renewed. If that fails, the release tries again.
pub(crate) async fn upload_before_release(holder: &Holder) {
    if holder.steps.get().is_none_or(|steps| !steps.pending.has_large_values()) {
        return;
    }
    holder.with_claims(|claims| gather_steps(holder, claims)).await;
    let _ = transfer::upload(holder).await;
}
