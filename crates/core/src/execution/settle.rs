//! Completes or releases the key when the work has ended. The response waits for that write, because an open request keeps
//! the instance's CPU. After five seconds, or for a success shortly before its request would time out, the write continues in
//! the background. The success is acked then, because a nack would repeat the side effect.

use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use super::job::{Job, Uncertain, ignore_panic};
use crate::background::background;
use crate::chain::chain_about;
use crate::lease::{
    AfterCommit, Claim, Claims, CommitError, Continued, Entry, HolderWrite, Lease, MAX_ATTEMPTS, Op,
    Panicked, Rejected, RunError, RunFailure, TimedOut, claim_timeout, gather_steps,
};
use crate::meter::Run;
use crate::store::record::{Ended, RunMode};
use crate::store::{BoxError, StoreError};
use crate::task;
use crate::time::within;
use crate::timeouts::{COMPLETION_TIMEOUT, MAX_BACKOFF};

/// Records how the work ended, and returns the result for the caller.
pub(super) async fn settle<T>(
    job: &Job,
    lease: &Lease,
    result: Result<T, RunError>,
    arrived: Option<Instant>,
    times: &mut Run,
) -> (Result<T, RunError>, Option<Uncertain>) {
    // A heartbeat in flight must end first, and the lease could expire meanwhile. Mark the key as pending, so that this
    // process doesn't run a redelivery of work that has just finished.
    let Some(mut claims) = lease.holder.end(|| background().pending.insert(job.entry.id())).await else {
        return (result, None);
    };
    gather_steps(&lease.holder, &mut claims);
    lease.holder.note_end(&mut claims.key);
    if let Some(attempt) = &mut claims.key.attempt {
        attempt.failure = RunFailure::of(&lease.holder, result.as_ref().err());
    }
    match claims.commit.take() {
        None => settle_by_result(job, lease, &mut claims, result, arrived, times).await,
        // The handler called `commit` wrongly, and nothing was committed. So the run fails even if the handler returned `Ok`.
        Some(Err(CommitError::Misuse(misuse))) => {
            let cut_off = matches!(classify_end(lease, &result), None | Some(Ended::Unknown));
            let result = if cut_off { result } else { replace_result(result, RunError::Misuse(misuse)) };
            settle_by_result(job, lease, &mut claims, result, arrived, times).await
        }
        // The handler used its own transaction. This rare case is boxed, so that the future of every other run stays small.
        Some(committed) => {
            (Box::pin(settle_by_record(job, lease, *claims, result, committed, times)).await, None)
        }
    }
}

/// How the run ended, which the next run reads as its `History`. `None` means that the key must not be released: the
/// work was cancelled, and tasks or calls that it started may continue, so the next run must wait for the lease to expire.
fn classify_end<T>(lease: &Lease, result: &Result<T, RunError>) -> Option<Ended> {
    match result {
        Ok(_) => Some(Ended::Fresh),
        Err(RunError::Shutdown(_)) => None,
        Err(RunError::Work(error)) if error.is::<TimedOut>() => None,
        Err(RunError::Work(error)) if error.is::<Panicked>() => Some(Ended::Unknown),
        Err(_) if lease.holder.reported(|report| Some(report.has_unknown_end)) == Some(true) => {
            Some(Ended::Unknown)
        }
        Err(_) => Some(Ended::Failed),
    }
}

/// Completes the key if the work succeeded or made its message a dead letter, and otherwise releases the key.
async fn settle_by_result<T>(
    job: &Job,
    lease: &Lease,
    claims: &mut Claims,
    result: Result<T, RunError>,
    arrived: Option<Instant>,
    times: &mut Run,
) -> (Result<T, RunError>, Option<Uncertain>) {
    let (ended, mode) = (classify_end(lease, &result), job.settings.mode);
    let op = match (&result, ended) {
        (Ok(_), _) if mode != RunMode::Mutex => Op::Complete(lease.holder.success_fields()),
        (Err(RunError::Work(error)), _) if error.is::<Rejected>() && mode != RunMode::Mutex => {
            Op::Reject(job.fields.clone())
        }
        // The steps of earlier runs could not be read, so the work never began.
        (Err(RunError::Store(_)), _) => Op::Undo(claims.key.found.clone()),
        // The work continues in another delivery, so this run doesn't count as a failure.
        (Err(RunError::Work(error)), _) if error.is::<Continued>() => {
            Op::Undo(claims.key.record.receipt.clone())
        }
        (_, Some(ended)) => Op::Release(ended),
        // Cancelled at-most-once work is never retried, so no next run needs to wait for the lease to expire.
        (_, None) if mode == RunMode::AtMostOnce => Op::Release(Ended::Unknown),
        (_, None) => {
            if claims.has_new_steps || claims.key.attempt.is_some() {
                // The cancelled run keeps its lease. Still store its finished steps for the retry, and its error for `show`.
                let _ = within(COMPLETION_TIMEOUT, pin!(claims.key.renew())).await;
            }
            return (result, None);
        }
    };
    let (is_done, is_completed) = (op.ends().is_some(), matches!(op, Op::Complete(_)));
    let key = &mut claims.key;
    let is_expired_mutex = mode == RunMode::Mutex && key.left().is_zero();
    let limit = match arrived.filter(|_| is_completed && mode == RunMode::Lock) {
        Some(arrived) => job.settings.completion_timeout(arrived.elapsed()),
        None => COMPLETION_TIMEOUT,
    };
    let stored = match claims.entity.as_mut().zip(ended) {
        None => persist_outcome(key, &op, limit).await,
        Some((entity, ended)) => {
            Box::pin(async {
                tokio::join!(persist_outcome(key, &op, limit), release_entity(lease, entity, ended)).0
            })
            .await
        }
    };
    times.settled();
    if is_expired_mutex && stored == Some(HolderWrite::FencedOut) {
        tracing::warn!(event = "entity-lost", key = %lease.key(),
            "the run has lost its `mutex`, so another run may have worked at the same time: check the state that it guards");
    }
    if key.record.runs > 0 && is_completed && stored == Some(HolderWrite::Recorded) {
        lease.holder.note_completed(key);
    }
    let uncertain = match stored {
        Some(HolderWrite::Recorded | HolderWrite::AlreadyDone) => None,
        _ if !is_done => None,
        Some(HolderWrite::FencedOut) => Some(Uncertain::FencedOut),
        // An at-most-once key was marked as done before the work, so the failed write can cause no repeat.
        None if mode == RunMode::AtMostOnce && is_completed => None,
        None => Some(Uncertain::Unrecorded),
    };
    (result, uncertain)
}

/// Ends the claim of a handler that completes the key in its own transaction. If the commit's response was lost, the
/// handler's result can't say whether it was committed, so this tries to release the key. The release waits for the
/// transaction's lock on the record. It then either finds the key done, or changes the version, so that the transaction
/// can no longer commit.
async fn settle_by_record<T>(
    job: &Job,
    lease: &Lease,
    Claims { mut key, entity, .. }: Claims,
    result: Result<T, RunError>,
    committed: Result<(), CommitError>,
    times: &mut Run,
) -> Result<T, RunError> {
    let ended = classify_end(lease, &result);
    let op = Op::Release(if result.is_ok() { Ended::Failed } else { ended.unwrap_or(Ended::Unknown) });
    let known = match &committed {
        Ok(()) => Some(HolderWrite::AlreadyDone),
        Err(CommitError::FencedOut { .. }) => Some(HolderWrite::FencedOut),
        Err(_) => within(COMPLETION_TIMEOUT, pin!(write_with_retry(&mut key, &op))).await,
    };
    if known == Some(HolderWrite::AlreadyDone) {
        key.record_incomplete(&lease.holder).await;
    }
    let lease = lease.clone();
    let rest = async move {
        match known {
            None => retry_in_background(&mut key, &op).await,
            Some(HolderWrite::AlreadyDone) => key.erase_chunks(),
            Some(_) => {}
        }
        background().wait_queues.notify_released(key.entry.id());
        // Release the `serialize` entity last, because the entity's next event must see this transaction's writes.
        if let Some((mut entity, ended)) = entity.zip(ended) {
            release_entity(&lease, &mut entity, ended).await;
        }
    };
    if known.is_some() {
        rest.await;
    } else {
        finish_in_background(&job.entry, rest);
    }
    times.settled();
    let cause = match committed {
        Err(CommitError::RolledBack { ref source } | CommitError::Unknown { ref source }) => source.clone(),
        _ => None,
    };
    let error = match known {
        Some(HolderWrite::AlreadyDone) => return result.map_err(after_commit),
        // The work was cancelled, or failed before its commit.
        Some(HolderWrite::Recorded)
            if result.is_err() && (cause.is_none() || ended != Some(Ended::Failed)) =>
        {
            return result;
        }
        Some(HolderWrite::FencedOut) => CommitError::FencedOut { key: job.entry.key.clone() },
        None if matches!(committed, Err(CommitError::Unknown { .. })) => {
            CommitError::Unknown { source: cause }
        }
        _ => CommitError::RolledBack { source: cause },
    };
    replace_result(result, RunError::Commit(error))
}

async fn release_entity(lease: &Lease, entity: &mut Claim, ended: Ended) {
    // If the release succeeds but its response is lost, the retry finds the next event's claim and reports `FencedOut`. That
    // is no overlap, so report a loss only if the lease had expired.
    let has_expired = entity.left().is_zero();
    if persist_outcome(entity, &Op::Release(ended), COMPLETION_TIMEOUT).await == Some(HolderWrite::FencedOut)
        && has_expired
    {
        lease.holder.lose_entity();
    }
}

/// Drops the work's result, and returns the error in its place.
fn replace_result<T>(result: Result<T, RunError>, error: RunError) -> Result<T, RunError> {
    ignore_panic(|| drop(result));
    Err(error)
}

/// Wraps an error that the handler returned after its transaction had completed the key. Such a message is still acked.
fn after_commit(error: RunError) -> RunError {
    let source: BoxError = match error {
        RunError::Work(source) => source,
        error => error.into(),
    };
    RunError::Work(AfterCommit { source }.into())
}

/// Completes or releases a claim. If that takes longer than `limit`, it returns `None` and continues in the background.
async fn persist_outcome(claim: &mut Claim, op: &Op, limit: Duration) -> Option<HolderWrite> {
    let (is_done, fence) = (op.ends().is_some(), claim.record.fence);
    // The lease may expire during this write. Mark the key as pending, so that this process doesn't run a redelivery meanwhile.
    let lapses = is_done && claim.left() <= COMPLETION_TIMEOUT + claim_timeout(claim.record.lease);
    let mut pending = lapses.then(|| background().pending.insert(claim.entry.id()));
    let entry = (limit > COMPLETION_TIMEOUT).then(|| claim.entry.clone());
    let stored = {
        let mut write = pin!(write_with_retry(claim, op));
        match (within(limit.min(COMPLETION_TIMEOUT), write.as_mut()).await, entry) {
            (None, Some(entry)) => {
                pending.get_or_insert_with(|| background().pending.insert(entry.id()));
                Box::pin(wait_out_outage(limit - COMPLETION_TIMEOUT, write)).await
            }
            (stored, _) => stored,
        }
    };
    background().wait_queues.notify_released(claim.entry.id());
    match stored {
        Some(HolderWrite::FencedOut) if !is_done => {
            let key = claim.entry.key.to_string();
            tracing::info!(key, fence, "the key no longer belonged to this run when it was released");
        }
        Some(_) => {}
        None => {
            let pending = pending.or_else(|| is_done.then(|| background().pending.insert(claim.entry.id())));
            let (mut claim, op) = (claim.twin(), op.clone());
            finish_in_background(&claim.entry.clone(), async move {
                retry_in_background(&mut claim, &op).await;
                drop(pending);
            });
        }
    }
    stored
}

/// A shutdown ends the wait, because the process may be killed before it could ack.
async fn wait_out_outage(limit: Duration, write: impl Future<Output = HolderWrite>) -> Option<HolderWrite> {
    tokio::select! {
        biased;
        written = write => Some(written),
        () = task::stopping() => None,
        () = tokio::time::sleep(limit) => None,
    }
}

/// Continues a write after the response was sent. The metrics count the run as in flight until the write ends.
fn finish_in_background(entry: &Entry, rest: impl Future<Output = ()> + Send + 'static) {
    let in_flight = Run::begin(entry.key.consumer(), entry.store.clock());
    task::go_on(async move {
        rest.await;
        drop(in_flight);
    });
}

/// Like [`write_with_retry`], after the response was sent.
async fn retry_in_background(claim: &mut Claim, op: &Op) {
    let written = write_with_retry(claim, op).await;
    let (key, completes) = (claim.entry.key.to_string(), op.ends().is_some());
    match written {
        HolderWrite::Recorded | HolderWrite::AlreadyDone => {
            tracing::info!(key, completes, "stored after the answer");
        }
        HolderWrite::FencedOut => {
            tracing::warn!(
                key,
                completes,
                "the key no longer belonged to this run, so its end was not recorded"
            );
        }
    }
}

/// Retries every error, until the write is stored or the key turns out to belong to another run.
async fn write_with_retry(claim: &mut Claim, op: &Op) -> HolderWrite {
    let (mut nap, mut failures) = (Duration::from_millis(50), 0_u32);
    loop {
        // After the first round, spare the failing store: one try, and a second one in case the version has changed.
        let tries = if failures == 0 { MAX_ATTEMPTS } else { 2 };
        let error: StoreError = match claim.write_with_attempts(tries, op).await {
            Ok(written) => {
                let has_succeeded = written == HolderWrite::Recorded && matches!(op, Op::Complete(_));
                // Delete the separate records of large step values. A success no longer needs them. If an operator has
                // cancelled the key, this run may have written some after the cancel deleted the others.
                if has_succeeded || (written == HolderWrite::FencedOut && claim.record.is_cancelled()) {
                    claim.erase_chunks();
                }
                return written;
            }
            Err(error) => error,
        };
        let key = &claim.entry.key;
        failures = failures.saturating_add(1);
        if failures.is_power_of_two() {
            tracing::warn!(
                key = key.to_string(),
                error = chain_about(key, &error),
                "the end of the work is not stored yet"
            );
        }
        Box::pin(claim.entry.store.admission().outage.back_off(nap, failures)).await;
        nap = (nap * 2).min(MAX_BACKOFF);
    }
}
