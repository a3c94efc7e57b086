//! The rules of a lease, as pure functions from a key's record to its next record. They call no store and read no clock.
//!
//! A run *claims* a key, and is then its *holder* until it completes or releases the key.
//! The default mode, `lock`, marks the key as done after the work. `at_most_once` writes a *mark* instead of a claim: a
//! record that is done before the work begins. A `mutex` is never done. A *receipt* says which delivery completed the key.
//! The *fence* is the fencing token, and the *token* is a random id that makes each write's content unique.

mod payload;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

pub(crate) use self::payload::PayloadValue;
use self::payload::bind_digest;
pub use self::payload::{has_other_payload, has_payload_value};
use super::attempts::AttemptLog;
use super::status::{Status, is_started};
use crate::store::Stored;
use crate::store::record::{Ended, Id, Progress, Receipt, Record, RunMode, State};
use crate::time::duration_micros;
use crate::timeouts::{RESERVATION_TIMEOUT, RETENTION_MARGIN};

/// What a claim asks for.
#[derive(Debug, Clone)]
pub struct ClaimRequest {
    /// The execution mode.
    pub mode: RunMode,
    /// How long other runs must wait, unless the claim is renewed.
    pub lease: Duration,
    /// How long duplicates are skipped once the key is done. Zero for a mutex, which is never done.
    pub ttl: Duration,
    /// A random id for this claim, by which the run recognizes its own record.
    pub holder: Id,
    /// The payload's SHA-256, if the route rejects a duplicate with a different payload.
    pub digest: Option<[u8; 32]>,
    /// The delivery that the receipt will name.
    pub fields: ReceiptFields,
}

impl ClaimRequest {
    /// A claim that checks no payload and names no delivery.
    pub fn new(mode: RunMode, lease: Duration, ttl: Duration, holder: Id) -> Self {
        let ttl = if mode == RunMode::Mutex { Duration::ZERO } else { ttl };
        Self { mode, lease, ttl, holder, digest: None, fields: ReceiptFields::default() }
    }
}

/// The contents of a receipt: the delivery that does the work, and its result.
#[derive(Debug, Clone, Default)]
pub struct ReceiptFields {
    /// The id of the message or task.
    pub message: Option<Arc<str>>,
    /// The subscription that delivered it.
    pub delivery: Option<Arc<str>>,
    /// A value that the work stores, and that a duplicate can read.
    pub result: Option<Value>,
}

impl ReceiptFields {
    fn receipt(&self, progress: Progress, at: u64) -> Receipt {
        let Self { message, delivery, result } = self.clone();
        Receipt { progress, at, message, delivery, result }
    }
}

/// The time and the random token of one write. The caller supplies them, so that these functions stay pure.
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    /// The wall clock, in microseconds since the Unix epoch.
    pub now: u64,
    /// A new random id.
    pub token: Id,
}

/// Why a claim is denied.
#[derive(Debug)]
pub enum ClaimDenied {
    /// Another run holds the key.
    Held {
        /// What is left of its lease.
        left: Duration,
    },
    /// The key is done. If `conflict` is set and there is no receipt, the key is unfinished instead, and its recorded steps
    /// belong to a different payload.
    Done {
        /// Who did the work, and when.
        receipt: Option<Receipt>,
        /// Whether the key's payload differs from this claim's.
        conflict: bool,
    },
    /// The key is in use under an execution mode that can't share a key with this one.
    Misuse {
        /// The mode under which the key is in use.
        current: RunMode,
    },
}

/// Returns the record to write for a claim. `standing` is the key's current record, if it has one. `canonical` is the digest
/// of the payload without its formatting, so that JSON that differs only in formatting counts as the same payload.
pub fn claim(
    request: &ClaimRequest,
    canonical: Option<&[u8; 32]>,
    standing: Option<&Stored>,
    stamp: Stamp,
) -> Result<Box<Record>, ClaimDenied> {
    let conflict =
        standing.is_some_and(|stored| has_other_payload(&stored.record, request.digest, canonical));
    let mut next = take_if_free(request, standing, conflict, stamp)?;
    // An earlier run recorded steps for a different payload, and this run must not resume after those steps.
    if conflict && !next.data.is_empty() {
        return Err(ClaimDenied::Done { receipt: None, conflict });
    }
    match request.digest.and_then(|raw| bind_digest(raw, canonical)) {
        Some(bound) => next.members.canonical_digest = Some(bound),
        None => _ = next.members.remove(|it| &mut it.canonical_digest),
    }
    Ok(next)
}

fn take_if_free(
    request: &ClaimRequest,
    standing: Option<&Stored>,
    conflict: bool,
    stamp: Stamp,
) -> Result<Box<Record>, ClaimDenied> {
    let Some(stored) = standing else {
        return Ok(Box::new(claim_record(
            Record::blank(request.mode, request.lease, request.ttl),
            request,
            stamp,
        )));
    };
    let record = &stored.record;
    let status = Status::of(stored);
    if !status.is_free() && record.mode.excludes(request.mode) {
        return Err(ClaimDenied::Misuse { current: record.mode });
    }
    match status {
        Status::Held { left } => Err(ClaimDenied::Held { left }),
        Status::Started { .. } | Status::Done { .. } => {
            Err(ClaimDenied::Done { receipt: record.receipt.clone(), conflict })
        }
        Status::Released => {
            Ok(Box::new(claim_record(inherit_steps(record.clone(), stored, request), request, stamp)))
        }
        Status::Lapsed => {
            Ok(Box::new(claim_record(inherit_steps(mark_abandoned(record), stored, request), request, stamp)))
        }
        Status::Expired => Ok(Box::new(claim_record(clear_expired(record), request, stamp))),
    }
}

/// Counts a run whose lease expired or was reset, so that the next run learns that its side effect may have happened.
fn mark_abandoned(record: &Record) -> Record {
    Record { runs: record.runs.saturating_add(1), ended: Ended::Unknown, ..record.clone() }
}

/// Forgets the runs and steps of a key whose TTL has passed, so that the next run is new work.
fn clear_expired(record: &Record) -> Record {
    Record { runs: 0, ended: Ended::Fresh, data: Bytes::new(), ..record.clone() }
}

/// Keeps the steps of a failed or crashed run, so that the next run resumes. The steps are dropped if the TTL has passed
/// since that run. They are also dropped for a mutex, whose runs each do different work.
fn inherit_steps(next: Record, stored: &Stored, request: &ClaimRequest) -> Record {
    let kept = stored.record.lease.saturating_add(stored.record.ttl);
    let goes_on = request.mode != RunMode::Mutex && stored.full_age() < kept;
    if goes_on { next } else { Record { data: Bytes::new(), ..next } }
}

/// Gives the record `found` to a new holder, and keeps its count of earlier runs. For `at_most_once`, the result is a mark.
fn claim_record(mut found: Record, request: &ClaimRequest, stamp: Stamp) -> Record {
    found.members.remove(|it| &mut it.next_turn);
    let marks = request.mode == RunMode::AtMostOnce;
    Record {
        state: if marks { State::Done } else { State::Claimed },
        mode: request.mode,
        holder: Some(request.holder),
        lease: request.lease,
        ttl: request.ttl,
        aged: Duration::ZERO,
        digest: request.digest,
        receipt: if marks {
            Some(request.fields.receipt(Progress::Started, stamp.now))
        } else {
            found.receipt.clone()
        },
        ..higher(found, stamp)
    }
    .stamped(stamp)
}

/// A write that a holder makes to its key's record.
#[derive(Debug, Clone)]
pub enum Op {
    /// The heartbeat: restarts the lease. It doesn't extend the TTL of a mark.
    Renew,
    /// Marks the key as done. This is allowed after the lease has expired, as long as no other run has claimed the key,
    /// because refusing would only make the work run again.
    Complete(ReceiptFields),
    /// Marks the key as done because its message became a dead letter.
    Reject(ReceiptFields),
    /// Frees the key for a retry, and records how the run ended. A mutex whose work succeeded is released with `Fresh`.
    Release(Ended),
    /// Frees the key without counting a run, because the work never started or continues in another delivery. The value is
    /// the receipt that the key had before the claim, which is restored.
    Undo(Option<Receipt>),
}

impl Op {
    /// The progress and the note of the receipt, if this makes the key done.
    pub fn ends(&self) -> Option<(Progress, &ReceiptFields)> {
        match self {
            Self::Complete(fields) => Some((Progress::Finished, fields)),
            Self::Reject(fields) => Some((Progress::Rejected, fields)),
            Self::Renew | Self::Release(_) | Self::Undo(_) => None,
        }
    }
}

/// The result of a holder's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderWrite {
    /// The write is stored, by this call or by an earlier call whose response was lost.
    Recorded,
    /// This holder has already completed the key, so there is nothing to renew or release.
    AlreadyDone,
    /// The key no longer belongs to this holder, so this holder can write nothing more.
    FencedOut,
}

/// The decision about a holder's write.
#[derive(Debug)]
pub enum Decision {
    /// Write this record, on the condition that the store still has the version that the decision was based on.
    Write(Box<Record>),
    /// Write nothing, and return this result.
    Answer(HolderWrite),
}

/// Decides what the run `me` may write. A run that is no longer the holder may write nothing, which is why two runs can't
/// both complete a key. `held` returns the time since the run sent its claim, and must not overestimate it.
pub fn write(op: &Op, me: Id, record: &Record, held: impl Fn() -> Duration, stamp: Stamp) -> Decision {
    if record.holder != Some(me) {
        return Decision::Answer(HolderWrite::FencedOut);
    }
    let started = is_started(record);
    let receipt = || op.ends().map(|(progress, fields)| fields.receipt(progress, stamp.now));
    // A success deletes the recorded steps. A dead letter keeps them, so that its replay can resume.
    let data = || if matches!(op, Op::Complete(_)) { Bytes::new() } else { record.data.clone() };
    let next = match (record.state, op) {
        (State::Claimed, Op::Renew) => Record { aged: Duration::ZERO, ..record.clone() },
        // Any write restarts the store's age of a record. `aged` carries the earlier age over, so that a mark's TTL still
        // counts from when the mark was written.
        (State::Done, Op::Renew) if started => Record { aged: held().min(record.ttl), ..record.clone() },
        (State::Claimed, Op::Complete(_) | Op::Reject(_)) => Record {
            state: State::Done,
            aged: Duration::ZERO,
            receipt: receipt(),
            data: data(),
            ..record.clone()
        },
        (State::Done, Op::Complete(_) | Op::Reject(_)) if started => {
            Record { aged: held().min(record.ttl), receipt: receipt(), data: data(), ..record.clone() }
        }
        (State::Claimed, Op::Release(ended)) => {
            let runs = if *ended == Ended::Fresh { 0 } else { record.runs.saturating_add(1) };
            Record {
                state: State::Released,
                runs,
                ended: *ended,
                aged: Duration::ZERO,
                ..higher(record.clone(), stamp)
            }
        }
        // At-most-once work must not run again after a failure, so its mark stays. A lease of zero shows that the run has ended.
        (State::Done, Op::Release(_)) if started && !record.lease.is_zero() => {
            Record { lease: Duration::ZERO, aged: held().min(record.ttl), ..record.clone() }
        }
        (State::Claimed, Op::Undo(found)) => undo_claim(record, found, stamp),
        (State::Done, Op::Undo(found)) if started => undo_claim(record, found, stamp),
        (State::Done, Op::Complete(_) | Op::Reject(_)) | (State::Released, Op::Release(_) | Op::Undo(_)) => {
            return Decision::Answer(HolderWrite::Recorded);
        }
        (State::Done, Op::Release(_)) if started => return Decision::Answer(HolderWrite::Recorded),
        (State::Done, Op::Renew | Op::Release(_) | Op::Undo(_)) => {
            return Decision::Answer(HolderWrite::AlreadyDone);
        }
        (State::Released, Op::Renew | Op::Complete(_) | Op::Reject(_)) => {
            return Decision::Answer(HolderWrite::FencedOut);
        }
    };
    Decision::Write(Box::new(next.stamped(stamp)))
}

fn undo_claim(record: &Record, found: &Option<Receipt>, stamp: Stamp) -> Record {
    let mut next = higher(record.clone(), stamp);
    next.restore_version();
    Record { state: State::Released, aged: Duration::ZERO, receipt: found.clone(), ..next }
}

/// A claim that timed out may still reach the store, and would then hold the key without a run. Writing this record first
/// changes the version, so that the late claim fails its condition. An existing record keeps its content and age, so its
/// holder can still complete it. A key without a record gets a released one.
pub fn block_claim(request: &ClaimRequest, condition: Option<&Stored>, stamp: Stamp) -> Record {
    match condition {
        None => {
            let blank = Record {
                holder: Some(request.holder),
                ..Record::blank(request.mode, request.lease, request.ttl)
            };
            higher(blank, stamp).stamped(stamp)
        }
        Some(stored) => Record { aged: stored.full_age(), ..stored.record.clone() }.stamped(stamp),
    }
}

/// Reserves the next turn of a held mutex for `waiter`, so that newer runs can't keep overtaking it. Returns `None` if the
/// turn is already reserved. The current holder and its lease are unchanged.
pub(super) fn reserve(stored: &Stored, waiter: Id, stamp: Stamp) -> Option<Record> {
    let mut next = Record { aged: stored.full_age(), ..stored.record.clone() }.stamped(stamp);
    next.members.next_turn = Some(format!("{}:{waiter}", next.holder?));
    next_turn(&stored.record).is_none().then_some(next)
}

/// The waiter that has reserved the next turn. A reservation names the holder that it follows, and is ignored once the
/// holder changes, because a stored claim may still have its predecessor's reservation.
fn next_turn(record: &Record) -> Option<String> {
    let turn: String = record.members.next_turn.clone()?;
    let (holder, waiter) = turn.split_once(':')?;
    (record.holder?.to_string() == holder).then(|| waiter.to_owned())
}

/// How much longer a released mutex stays reserved, if a waiter other than `me` has reserved it.
pub(super) fn reserved_for_another(stored: &Stored, me: Option<Id>) -> Option<Duration> {
    let waiter = next_turn(&stored.record)?;
    RESERVATION_TIMEOUT
        .checked_sub(stored.full_age())
        .filter(|_| me.is_none_or(|me| me.to_string() != waiter))
}

/// Whether a reset frees a key that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    /// A key that a run holds is left unchanged, in every execution mode.
    No,
    /// A held key is freed too. Its work continues, but can't record anything.
    Yes,
}

/// The decision about a reset.
#[derive(Debug)]
pub enum Reset {
    /// Write this record, which is free and has no holder.
    Write(Box<Record>),
    /// The key is already free.
    Free,
    /// The key is held, and stays so.
    Held {
        /// What is left of its lease.
        left: Duration,
    },
}

/// Decides what an operator's reset writes. The record is not deleted, so that the fencing token keeps rising. Its holder
/// is removed, so that a run in progress can't write. The next run learns that the side effect may already have happened.
pub fn reset(stored: &Stored, force: Force, stamp: Stamp) -> Reset {
    let record = &stored.record;
    let mut found = match Status::of(stored) {
        Status::Released => return Reset::Free,
        Status::Held { left } if force == Force::No => return Reset::Held { left },
        Status::Held { .. } | Status::Started { .. } | Status::Lapsed | Status::Done { .. } => {
            mark_abandoned(record)
        }
        Status::Expired => clear_expired(record),
    };
    AttemptLog::reset_failures(&mut found);
    let reset = Record { state: State::Released, holder: None, aged: Duration::ZERO, ..higher(found, stamp) };
    Reset::Write(Box::new(reset.stamped(stamp)))
}

/// Raises the fencing token to at least the current time, so that it keeps rising even after the record was deleted.
pub fn higher(record: Record, stamp: Stamp) -> Record {
    Record { fence: stamp.now.max(record.fence.saturating_add(1)), ..record }
}

impl Record {
    /// Sets what each write changes: the token, the time of the write, and when the store may delete the record.
    pub fn stamped(mut self, stamp: Stamp) -> Self {
        self.stamp(stamp);
        self
    }

    pub(crate) fn stamp(&mut self, stamp: Stamp) {
        let kept = match self.state {
            State::Claimed => self.lease.saturating_add(self.lifetime()),
            State::Released | State::Done => self.lifetime(),
        };
        (self.token, self.written) = (stamp.token, stamp.now);
        self.expires = stamp.now.saturating_add(duration_micros(kept.saturating_add(RETENTION_MARGIN)));
    }
}

#[cfg(test)]
mod tests;
