//! Frees a key for an operator or a replay, as pure functions over its record.

use std::time::Duration;

use crate::history::KeyHistory;
use crate::lease::machine::{self, Force, Stamp};
use crate::lease::{AttemptLog, is_started};
use crate::store::record::State;
use crate::store::{Record, Stored};

/// The record in which a rejected or failed key resumes after its steps, even if its ttl has passed. `None` if the
/// next claim does so anyway, or if the key is neither.
pub fn reopened(stored: &Stored, stamp: Stamp) -> Option<Box<Record>> {
    let is_stale = stored.record.state != State::Done && stored.is_past_ttl();
    (stored.record.is_rejected() || is_stale).then(|| free_with_steps(stored, stamp))
}

fn free_with_steps(stored: &Stored, stamp: Stamp) -> Box<Record> {
    let record = Record { aged: Duration::ZERO, ..stored.record.clone() };
    let renewed = Stored { record, version: stored.version.clone(), age: Duration::ZERO };
    match machine::reset(&renewed, Force::Yes, stamp) {
        machine::Reset::Write(next) => next,
        _ => Box::new(renewed.record.stamped(stamp)),
    }
}

/// An operator's reset. If a stored request may refer to the key, it keeps the steps even after the ttl, and overrides
/// earlier discards. An entity forgets its version, and any event may run under a key.
pub(super) fn reset(stored: &Stored, force: Force, stamp: Stamp) -> machine::Reset {
    let record = &stored.record;
    let without_version = |mut next: Record| {
        next.forget_version();
        machine::Reset::Write(Box::new(next.stamped(stamp)))
    };
    let mut reset = match machine::reset(stored, force, stamp) {
        machine::Reset::Free if record.members.newest.is_some() => without_version(record.clone()),
        machine::Reset::Write(next) if record.members.newest.is_some() => without_version(*next),
        machine::Reset::Write(next) if record.may_have_requests() => {
            let is_unfinished = record.is_rejected() || is_started(record);
            let next = if is_unfinished { free_with_steps(stored, stamp) } else { next };
            machine::Reset::Write(note_reset(*next, stamp))
        }
        reset => reset,
    };
    if let machine::Reset::Write(next) = &mut reset {
        next.admit_any_content();
    }
    reset
}

fn note_reset(mut record: Record, stamp: Stamp) -> Box<Record> {
    KeyHistory::note_reset(&mut record, stamp.now);
    Box::new(record.stamped(stamp))
}

/// The record of a free key whose failure an operator has dealt with. It has no holder, as after any other reset, and
/// its ttl keeps counting. `None` if the key is not free, or needs nothing.
pub fn dismissed(stored: &Stored, stamp: Stamp) -> Option<Box<Record>> {
    let record = &stored.record;
    let mut next = Record { holder: None, aged: stored.full_age(), ..record.clone() };
    let is_changed = next.admit_any_content() || (record.holder.is_some() && record.runs > 0);
    if record.state != State::Released || !(is_changed || record.may_have_requests()) {
        return None;
    }
    AttemptLog::reset_failures(&mut next);
    Some(if record.may_have_requests() { note_reset(next, stamp) } else { Box::new(next.stamped(stamp)) })
}
