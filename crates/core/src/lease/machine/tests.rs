//! What each write changes in a record, and what it keeps.

use bytes::Bytes;

use super::*;
use crate::store::Version;

const ME: Id = Id::from_bits(1);
const NOW: u64 = 1_000_000;
const STAMP: Stamp = Stamp { now: NOW, token: Id::from_bits(3) };

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn receipt(progress: Progress, at: u64) -> Option<Receipt> {
    Some(Receipt { progress, at, message: Some("m".into()), delivery: None, result: None })
}

fn receipt_fields() -> ReceiptFields {
    ReceiptFields { message: Some("m".into()), ..ReceiptFields::default() }
}

/// A record of `ME` with a value in every field. It was rewritten when it was 3 s old.
fn record(state: State, progress: Progress) -> Record {
    Record {
        state,
        fence: 100,
        holder: Some(ME),
        aged: secs(3),
        runs: 2,
        ended: Ended::Failed,
        digest: Some([1; 32]),
        receipt: receipt(progress, 7),
        data: Bytes::from_static(b"data"),
        ..Record::blank(RunMode::Lock, secs(10), secs(100))
    }
}

fn stored(record: Record, age: Duration) -> Stored {
    Stored { record, version: Version::number(1), age }
}

fn ask(mode: RunMode) -> ClaimRequest {
    ClaimRequest {
        fields: receipt_fields(),
        ..ClaimRequest::new(mode, secs(20), secs(200), Id::from_bits(2))
    }
}

fn written(decision: Decision) -> Record {
    match decision {
        Decision::Write(next) => *next,
        Decision::Answer(answer) => panic!("nothing is written: {answer:?}"),
    }
}

fn taken(verdict: Result<Box<Record>, ClaimDenied>) -> Record {
    match verdict {
        Ok(next) => *next,
        other => panic!("not taken: {other:?}"),
    }
}

/// Every kind of write: its name, the record before, and the record after.
fn writes() -> Vec<(String, Record, Record)> {
    let mut writes = Vec::new();
    let claimed = record(State::Claimed, Progress::Finished);
    let started = record(State::Done, Progress::Started);
    let undo = || Op::Undo(receipt(Progress::Rejected, 5));
    for op in [
        Op::Renew,
        Op::Complete(receipt_fields()),
        Op::Reject(receipt_fields()),
        Op::Release(Ended::Failed),
        Op::Release(Ended::Unknown),
        Op::Release(Ended::Fresh),
        undo(),
    ] {
        let next = written(write(&op, ME, &claimed, || secs(4), STAMP));
        writes.push((format!("{op:?}"), claimed.clone(), next));
    }
    let next = written(write(&undo(), ME, &started, || secs(4), STAMP));
    writes.push(("undo of a mark".into(), started, next));
    for (name, found, age) in [
        ("released", record(State::Released, Progress::Rejected), 0),
        ("lapsed", claimed, 8),
        ("expired", record(State::Done, Progress::Finished), 98),
    ] {
        for mode in [RunMode::Lock, RunMode::Mutex, RunMode::AtMostOnce] {
            let next = taken(claim(&ask(mode), None, Some(&stored(found.clone(), secs(age))), STAMP));
            writes.push((format!("{mode} takes {name}"), found.clone(), next));
        }
        if name != "released" {
            let Reset::Write(next) = reset(&stored(found.clone(), secs(age)), Force::No, STAMP) else {
                panic!("{name} is not reset")
            };
            writes.push((format!("reset of {name}"), found, *next));
        }
    }
    writes
}

#[test]
fn each_write_has_a_new_token_and_age() {
    for (name, _, next) in writes() {
        assert_eq!((next.aged, next.token, next.written), (Duration::ZERO, STAMP.token, NOW), "{name}");
        let kept = if next.state == State::Claimed { next.lease + next.ttl } else { next.ttl };
        let day = secs(24 * 60 * 60);
        assert_eq!(next.expires, NOW + duration_micros(kept + day), "{name}");
    }
}

#[test]
fn steps_are_kept_until_the_work_succeeds_or_the_ttl_has_passed() {
    for (name, found, next) in writes() {
        let is_over =
            name.starts_with("Complete") || name.ends_with("expired") || name.starts_with("mutex takes");
        assert_eq!(next.data, if is_over { Bytes::new() } else { found.data }, "{name}");
    }
    let released = record(State::Released, Progress::Finished);
    for (age, kept) in [(106, true), (107, false)] {
        let next = taken(claim(&ask(RunMode::Lock), None, Some(&stored(released.clone(), secs(age))), STAMP));
        assert_eq!(!next.data.is_empty(), kept, "after {age} s");
    }
}

#[test]
fn only_claims_and_releases_raise_the_fence() {
    for (name, found, next) in writes() {
        let same = ["Renew", "Complete", "Reject"].into_iter().any(|op| name.starts_with(op));
        assert_eq!(next.fence, if same { found.fence } else { NOW }, "{name}");
    }
    // Even if the clock is behind.
    let behind = Stamp { now: 5, ..STAMP };
    let late = higher(record(State::Claimed, Progress::Finished), behind);
    assert_eq!(late.fence, 101);
}

#[test]
fn a_claim_writes_its_own_settings() {
    let found = record(State::Released, Progress::Rejected);
    for mode in [RunMode::Lock, RunMode::Mutex, RunMode::AtMostOnce] {
        let next = taken(claim(&ask(mode), None, Some(&stored(found.clone(), secs(0))), STAMP));
        let (state, ttl, receipt) = match mode {
            RunMode::Lock => (State::Claimed, 200, found.receipt.clone()),
            RunMode::Mutex => (State::Claimed, 0, found.receipt.clone()),
            RunMode::AtMostOnce => (State::Done, 200, receipt(Progress::Started, NOW)),
        };
        assert_eq!((next.state, next.mode, next.lease, next.ttl), (state, mode, secs(20), secs(ttl)));
        assert_eq!(
            (next.holder, next.digest, next.receipt),
            (Some(Id::from_bits(2)), None, receipt),
            "{mode}"
        );
    }
}

#[test]
fn the_next_run_learns_how_earlier_runs_ended() {
    let history = |name: &str| {
        let found = writes().into_iter().find(|(other, ..)| other.starts_with(name));
        let next = found.unwrap_or_else(|| panic!("no write {name}")).2;
        (next.runs, next.ended)
    };
    assert_eq!(history("Release(Failed)"), (3, Ended::Failed));
    assert_eq!(history("Release(Unknown)"), (3, Ended::Unknown));
    assert_eq!(history("Release(Fresh)"), (0, Ended::Fresh));
    // Its work never began.
    assert_eq!(history("Undo"), (2, Ended::Failed));
    assert_eq!(history("lock takes released"), (2, Ended::Failed));
    assert_eq!(history("lock takes lapsed"), (3, Ended::Unknown));
    assert_eq!(history("lock takes expired"), (0, Ended::Fresh));
    assert_eq!(history("reset of lapsed"), (3, Ended::Unknown));
    assert_eq!(history("reset of expired"), (0, Ended::Fresh));
}

#[test]
fn the_record_decides_what_its_holder_may_write() {
    use HolderWrite::{AlreadyDone, FencedOut, Recorded};
    let ended = Record { lease: Duration::ZERO, ..record(State::Done, Progress::Started) };
    // `None` means that the record is written.
    for (name, record, answers) in [
        ("claimed", record(State::Claimed, Progress::Finished), [None; 5]),
        ("marked", record(State::Done, Progress::Started), [None; 5]),
        ("marked, and its work has ended", ended, [None, None, None, Some(Recorded), None]),
        (
            "done",
            record(State::Done, Progress::Finished),
            [Some(AlreadyDone), Some(Recorded), Some(Recorded), Some(AlreadyDone), Some(AlreadyDone)],
        ),
        (
            "released",
            record(State::Released, Progress::Finished),
            [Some(FencedOut), Some(FencedOut), Some(FencedOut), Some(Recorded), Some(Recorded)],
        ),
    ] {
        let ops = [
            Op::Renew,
            Op::Complete(receipt_fields()),
            Op::Reject(receipt_fields()),
            Op::Release(Ended::Failed),
            Op::Undo(None),
        ];
        for (op, expected) in ops.iter().zip(answers) {
            let answer = match write(op, ME, &record, || secs(4), STAMP) {
                Decision::Write(next) => {
                    let receipt = op.ends().map(|(progress, _)| receipt(progress, NOW));
                    assert!(receipt.is_none_or(|receipt| receipt == next.receipt), "{op:?} when {name}");
                    None
                }
                Decision::Answer(answer) => Some(answer),
            };
            assert_eq!(answer, expected, "{op:?} when {name}");
            let other = write(op, Id::from_bits(9), &record, || secs(4), STAMP);
            assert!(matches!(other, Decision::Answer(FencedOut)), "{op:?} of another run when {name}");
        }
    }
}

#[test]
fn a_holder_cannot_prolong_its_mark() {
    let mark = record(State::Done, Progress::Started);
    for (held, aged) in [(4, 4), (99, 99), (101, 100)] {
        let next = |op| written(write(&op, ME, &mark, || secs(held), STAMP));
        let renewed = next(Op::Renew);
        assert_eq!((renewed.aged, &renewed.receipt), (secs(aged), &mark.receipt));
        let finished = next(Op::Complete(receipt_fields()));
        assert_eq!((finished.aged, finished.receipt), (secs(aged), receipt(Progress::Finished, NOW)));
        assert!(finished.data.is_empty());
        let rejected = next(Op::Reject(receipt_fields()));
        assert_eq!((rejected.aged, rejected.receipt), (secs(aged), receipt(Progress::Rejected, NOW)));
        let failed = next(Op::Release(Ended::Failed));
        assert_eq!((failed.aged, failed.lease), (secs(aged), Duration::ZERO));
    }
}

#[test]
fn an_undo_restores_the_receipt() {
    for state in [State::Claimed, State::Done] {
        let found = receipt(Progress::Rejected, 5);
        let decision =
            write(&Op::Undo(found.clone()), ME, &record(state, Progress::Started), || secs(4), STAMP);
        let next = written(decision);
        assert_eq!((next.state, next.receipt), (State::Released, found), "{state:?}");
    }
}

#[test]
fn blocking_a_claim_keeps_the_current_holder() {
    let found = record(State::Claimed, Progress::Finished);
    let next = block_claim(&ask(RunMode::Lock), Some(&stored(found.clone(), secs(5))), STAMP);
    // The age stays.
    assert_eq!((next.aged, next.token), (secs(8), STAMP.token));
    let restored = Record { aged: found.aged, token: found.token, written: 0, expires: 0, ..next };
    assert_eq!(restored, found);

    // Without a record, it writes a released one that has no run.
    let next = block_claim(&ask(RunMode::Lock), None, STAMP);
    assert_eq!((next.state, next.holder, next.fence), (State::Released, Some(Id::from_bits(2)), NOW));
    assert_eq!((next.runs, next.ended), (0, Ended::Fresh));
}

#[test]
fn a_verb_that_excludes_the_live_one_is_misuse() {
    for (mode, asked, misuse) in [
        (RunMode::Lock, RunMode::Mutex, true),
        (RunMode::Mutex, RunMode::Lock, true),
        (RunMode::Mutex, RunMode::AtMostOnce, true),
        (RunMode::Lock, RunMode::AtMostOnce, false),
        (RunMode::Mutex, RunMode::Mutex, false),
    ] {
        let held = Record { mode, ..record(State::Claimed, Progress::Finished) };
        for (age, live) in [(1, true), (7, false)] {
            let verdict = claim(&ask(asked), None, Some(&stored(held.clone(), secs(age))), STAMP);
            let case = format!("{asked} on {mode} after {age} s: {verdict:?}");
            match verdict {
                Err(ClaimDenied::Misuse { current }) => assert!(misuse && live && current == mode, "{case}"),
                // The lease is 10 s, and the record was 3 s old when it was rewritten.
                Err(ClaimDenied::Held { left }) => assert!(!misuse && live && left == secs(6), "{case}"),
                Ok(_) => assert!(!live, "{case}"),
                Err(ClaimDenied::Done { .. }) => panic!("{case}"),
            }
        }
    }
}

#[test]
fn only_a_forced_reset_frees_a_held_key() {
    let claimed = record(State::Claimed, Progress::Finished);
    // The lease of a mark counts from the last write, however old the mark is.
    let started = record(State::Done, Progress::Started);
    for (record, lapses) in [(claimed, 7), (started, 10)] {
        let at = |age, force| reset(&stored(record.clone(), secs(age)), force, STAMP);
        assert!(matches!(at(1, Force::No), Reset::Held { left } if left == secs(lapses - 1)));
        for step in [at(1, Force::Yes), at(lapses, Force::No)] {
            let Reset::Write(next) = step else { panic!("not reset: {step:?}") };
            assert_eq!((next.state, next.holder), (State::Released, None));
            assert_eq!((next.runs, next.ended), (3, Ended::Unknown));
        }
    }
    let released = stored(record(State::Released, Progress::Finished), secs(0));
    assert!(matches!(reset(&released, Force::Yes, STAMP), Reset::Free));
}
