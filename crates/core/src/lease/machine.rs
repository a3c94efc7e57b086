//! The rules of a lease, as pure functions over a record: no store, no clock, no waiting.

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
use crate::store::members::Member;
use crate::store::record::{Ended, Id, Progress, Receipt, Record, State, Verb};
use crate::time::duration_micros;
use crate::timeouts::{RESERVATION_TIMEOUT, RETENTION_MARGIN};

/// What a claim asks for.
#[derive(Debug, Clone)]
#[doc(alias("ClaimRequest"))]
pub struct Ask {
    /// The verb that claims.
    pub verb: Verb,
    /// How long the claim excludes others.
    pub lease: Duration,
    /// How long a recorded key skips duplicates. Zero for a mutex, which is never done.
    pub ttl: Duration,
    /// The id of this claim.
    pub holder: Id,
    /// SHA-256 of the payload, if it is checked.
    pub digest: Option<[u8; 32]>,
    /// Who works on the key, for the receipt.
    pub note: Note,
}

impl Ask {
    /// A claim without a digest and a note.
    pub fn new(verb: Verb, lease: Duration, ttl: Duration, holder: Id) -> Self {
        let ttl = if verb == Verb::Mutex { Duration::ZERO } else { ttl };
        Self { verb, lease, ttl, holder, digest: None, note: Note::default() }
    }
}

/// Who works on the key and what it leaves, for the receipt.
#[derive(Debug, Clone, Default)]
pub struct Note {
    /// The message or task.
    pub message: Option<Arc<str>>,
    /// The delivery, by its subscription.
    pub delivery: Option<Arc<str>>,
    /// What the work leaves for duplicates.
    pub result: Option<Value>,
}

impl Note {
    fn receipt(&self, progress: Progress, at: u64) -> Receipt {
        let Self { message, delivery, result } = self.clone();
        Receipt { progress, at, message, delivery, result }
    }
}

/// The time of a write, and its token.
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    /// The wall clock, in microseconds since the Unix epoch.
    pub now: u64,
    /// A new random id.
    pub token: Id,
}

/// Why a run can't have a key.
#[derive(Debug)]
#[doc(alias("ClaimDenied"))]
pub enum Taken {
    /// Another run holds the key.
    Held {
        /// What is left of its lease.
        left: Duration,
    },
    /// The key is recorded. Or, with a conflict and without a receipt, it has steps of another payload.
    Done {
        /// Who did the work, and when.
        receipt: Option<Receipt>,
        /// Whether the recorded payload was another one.
        conflict: bool,
    },
    /// Another verb uses the key, and the two exclude each other.
    Misuse {
        /// That verb.
        current: Verb,
    },
}

/// Returns the record to write for a claim. `standing` is the record that the key has.
pub fn claim(ask: &Ask, standing: Option<&Stored>, stamp: Stamp) -> Result<Box<Record>, Taken> {
    claim_payload(ask, None, standing, stamp)
}

/// Like [`claim`], with the digest of the payload's canonical form. Either digest may match the record's.
pub(super) fn claim_payload(
    ask: &Ask,
    canonical: Option<&[u8; 32]>,
    standing: Option<&Stored>,
    stamp: Stamp,
) -> Result<Box<Record>, Taken> {
    let conflict = standing.is_some_and(|stored| has_other_payload(&stored.record, ask.digest, canonical));
    let mut next = take_if_free(ask, standing, conflict, stamp)?;
    // The steps are those of the other payload.
    if conflict && !next.data.is_empty() {
        return Err(Taken::Done { receipt: None, conflict });
    }
    match ask.digest.and_then(|raw| bind_digest(raw, canonical)) {
        Some(bound) => next.set(Member::CanonicalDigest, bound),
        None => _ = next.remove(Member::CanonicalDigest),
    }
    Ok(next)
}

fn take_if_free(
    ask: &Ask,
    standing: Option<&Stored>,
    conflict: bool,
    stamp: Stamp,
) -> Result<Box<Record>, Taken> {
    let Some(stored) = standing else {
        return Ok(Box::new(claim_record(Record::blank(ask.verb, ask.lease, ask.ttl), ask, stamp)));
    };
    let record = &stored.record;
    let status = Status::of(stored);
    if !status.is_free() && record.verb.excludes(ask.verb) {
        return Err(Taken::Misuse { current: record.verb });
    }
    match status {
        Status::Held { left } => Err(Taken::Held { left }),
        Status::Started { .. } | Status::Done { .. } => {
            Err(Taken::Done { receipt: record.receipt.clone(), conflict })
        }
        Status::Released => {
            Ok(Box::new(claim_record(inherit_steps(record.clone(), stored, ask), ask, stamp)))
        }
        Status::Lapsed => {
            Ok(Box::new(claim_record(inherit_steps(mark_abandoned(record), stored, ask), ask, stamp)))
        }
        Status::Expired => Ok(Box::new(claim_record(clear_expired(record), ask, stamp))),
    }
}

/// The record after a run with an unknown end.
fn mark_abandoned(record: &Record) -> Record {
    Record { runs: record.runs.saturating_add(1), ended: Ended::Unknown, ..record.clone() }
}

/// The record after its ttl. The next run has no history and no steps.
fn clear_expired(record: &Record) -> Record {
    Record { runs: 0, ended: Ended::Fresh, data: Bytes::new(), ..record.clone() }
}

/// The record after a run that was not recorded. Its steps are dropped if its ttl has passed too, or if the next run is
/// a mutex, because that run works on something else.
fn inherit_steps(next: Record, stored: &Stored, ask: &Ask) -> Record {
    let kept = stored.record.lease.saturating_add(stored.record.ttl);
    let goes_on = ask.verb != Verb::Mutex && stored.full_age() < kept;
    if goes_on { next } else { Record { data: Bytes::new(), ..next } }
}

/// The claimed record, with the history of `found`. For `at_most_once` it is the mark.
fn claim_record(mut found: Record, ask: &Ask, stamp: Stamp) -> Record {
    found.remove(Member::NextTurn);
    let marks = ask.verb == Verb::AtMostOnce;
    Record {
        state: if marks { State::Done } else { State::Claimed },
        verb: ask.verb,
        holder: Some(ask.holder),
        lease: ask.lease,
        ttl: ask.ttl,
        aged: Duration::ZERO,
        digest: ask.digest,
        receipt: if marks {
            Some(ask.note.receipt(Progress::Started, stamp.now))
        } else {
            found.receipt.clone()
        },
        ..higher(found, stamp)
    }
    .stamped(stamp)
}

/// What a holder does to its record.
#[derive(Debug, Clone)]
pub enum Op {
    /// Starts the lease again. The ttl of a mark keeps counting.
    Renew,
    /// Records a success, even if the lease has expired. If no other run has taken the key over, a refusal would only
    /// repeat the work.
    Complete(Note),
    /// Records that the message was rejected and sent to the dead-letter topic.
    Reject(Note),
    /// Gives the key back after a run that ended in this way. `Fresh` is a mutex whose work succeeded.
    Release(Ended),
    /// Gives the key back because the work never started, or continues in another delivery. History and receipt are as
    /// before the claim.
    Undo(Option<Receipt>),
}

impl Op {
    /// The progress and the note of the receipt, if this makes the key done.
    pub fn ends(&self) -> Option<(Progress, &Note)> {
        match self {
            Self::Complete(note) => Some((Progress::Finished, note)),
            Self::Reject(note) => Some((Progress::Rejected, note)),
            Self::Renew | Self::Release(_) | Self::Undo(_) => None,
        }
    }
}

/// The result of a holder's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderWrite {
    /// The write is stored, by this call or by an earlier one whose answer was lost.
    Recorded,
    /// This holder has already recorded the key, so there is nothing to renew or release.
    AlreadyDone,
    /// The key no longer belongs to this holder. Nothing was written.
    FencedOut,
}

/// The decision about a holder's write.
#[derive(Debug)]
pub enum Decision {
    /// Write this, on the version of the record that was passed in.
    Write(Box<Record>),
    /// Write nothing.
    Answer(HolderWrite),
}

/// Decides about a write of the holder `me`. `held` returns the time since its claim was sent, or less.
pub fn write(op: &Op, me: Id, record: &Record, held: impl Fn() -> Duration, stamp: Stamp) -> Decision {
    if record.holder != Some(me) {
        return Decision::Answer(HolderWrite::FencedOut);
    }
    let started = is_started(record);
    let receipt = || op.ends().map(|(progress, note)| note.receipt(progress, stamp.now));
    // Work that succeeded needs its steps no more. A rejected message may be handled later.
    let data = || if matches!(op, Op::Complete(_)) { Bytes::new() } else { record.data.clone() };
    let next = match (record.state, op) {
        (State::Claimed, Op::Renew) => Record { aged: Duration::ZERO, ..record.clone() },
        // The ttl of a mark keeps counting. Its lease starts again, because that counts from the last write.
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
        // A mark stays. A lease of zero says that its work has ended.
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

/// The record that makes a late claim impossible. It is written on the version that the claim depends on, so the claim
/// can't land afterwards. An existing record keeps its content and age, so its holder can still complete it. A key
/// without a record gets a released one.
pub fn block_claim(ask: &Ask, condition: Option<&Stored>, stamp: Stamp) -> Record {
    match condition {
        None => {
            let blank = Record { holder: Some(ask.holder), ..Record::blank(ask.verb, ask.lease, ask.ttl) };
            higher(blank, stamp).stamped(stamp)
        }
        Some(stored) => Record { aged: stored.full_age(), ..stored.record.clone() }.stamped(stamp),
    }
}

/// The record of a held mutex with its next turn reserved, unless it is reserved already. It keeps its holder and age.
pub(super) fn reserve(stored: &Stored, waiter: Id, stamp: Stamp) -> Option<Record> {
    let mut next = Record { aged: stored.full_age(), ..stored.record.clone() }.stamped(stamp);
    next.set(Member::NextTurn, format!("{}:{waiter}", next.holder?));
    next_turn(&stored.record).is_none().then_some(next)
}

/// A reservation after an earlier holder is void. Release 0.1.0 leaves those in the record.
fn next_turn(record: &Record) -> Option<String> {
    let turn: String = record.get(Member::NextTurn)?;
    let (holder, waiter) = turn.split_once(':')?;
    (record.holder?.to_string() == holder).then(|| waiter.to_owned())
}

/// How much longer a released mutex is kept for another waiter than `me`.
pub(super) fn reserved_for_another(stored: &Stored, me: Option<Id>) -> Option<Duration> {
    let waiter = next_turn(&stored.record)?;
    RESERVATION_TIMEOUT
        .checked_sub(stored.full_age())
        .filter(|_| me.is_none_or(|me| me.to_string() != waiter))
}

/// Whether a reset frees a key that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    /// A key that is held stays as it is. So does a mark of `at_most_once` while its lease runs.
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

/// Decides about a reset. The record stays, so that the fence keeps rising. It has no holder, so that the former one
/// can't write. The next run learns that an earlier one may have had its effect.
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

/// The same record with a higher fence. It uses the clock, so that the fence also rises after a deletion.
pub fn higher(record: Record, stamp: Stamp) -> Record {
    Record { fence: stamp.now.max(record.fence.saturating_add(1)), ..record }
}

impl Record {
    /// Sets what each write changes: the token, its time, and when the store may delete the record.
    pub fn stamped(self, stamp: Stamp) -> Self {
        let kept = match self.state {
            State::Claimed => self.lease.saturating_add(self.lifetime()),
            State::Released | State::Done => self.lifetime(),
        };
        Self {
            token: stamp.token,
            written: stamp.now,
            expires: stamp.now.saturating_add(duration_micros(kept.saturating_add(RETENTION_MARGIN))),
            ..self
        }
    }
}

#[cfg(test)]
mod tests;
