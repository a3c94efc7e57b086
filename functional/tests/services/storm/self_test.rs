//! Checks that the storm test finds each kind of fault.

use std::collections::BTreeMap;
use std::time::Duration;

use pushonce::History;

use crate::storm::causes::{Cause, Life, Run, repeats, runs};
use crate::storm::crash_plan::{Act, Fate, Point};
use crate::storm::figures::Figures;
use crate::storm::gate::Counted;
use crate::storm::journal::{Line, Name, Said};
use crate::storm::load::Published;
use crate::storm::stalls::Stalls;
use crate::storm::work::Mode;

#[test]
fn each_repeat_gets_its_observed_cause() {
    let killed = Life { killed: Some(2_000_000), ..Life::default() };
    let stopped = Life { stopped: vec![(2_000_000, 8_000_000)], ..Life::default() };
    let stopped_then_killed = Life { killed: Some(8_500_000), ..stopped.clone() };
    let lived = Life::default();
    let uncertain = |at| Some((at, "uncertain".to_owned()));
    for (life, ended, cause) in [
        (&killed, None, Cause::Killed),
        (&stopped, uncertain(8_100_000), Cause::Stopped),
        (&stopped_then_killed, None, Cause::Stopped),
        (&lived, uncertain(7_000_000), Cause::Late),
        (&lived, uncertain(1_500_000), Cause::Unrecorded),
        (&lived, Some((1_500_000, "failed".to_owned())), Cause::Failed),
        (&stopped, Some((1_500_000, "failed".to_owned())), Cause::Failed),
        (&stopped, Some((4_500_000, "failed".to_owned())), Cause::Stopped),
    ] {
        assert_eq!(cause_of(life, ended, false, History::Unknown { runs: 1 }, 5_000_000), Ok(cause));
    }
}

#[test]
fn a_stop_between_the_claim_and_the_handler_explains_a_repeat() {
    let run = |fence, began, history, ended| {
        let name = Name { key: "po-1".to_owned(), fence };
        Run {
            name,
            life: 0,
            began,
            history,
            step: (None, None),
            recorded: false,
            released: false,
            point: None,
            ended,
        }
    };
    let runs = [
        run(1_000_000, 9_100_000, History::Fresh, Some((9_200_000, "uncertain".to_owned()))),
        run(6_000_000, 6_000_000, History::Unknown { runs: 1 }, None),
    ];
    let lives = [Life { stopped: vec![(1_100_000, 9_000_000)], ..Life::default() }];
    assert_eq!(repeats(&runs, &lives, Duration::from_secs(3)).next().unwrap().cause, Ok(Cause::Stopped));
}

#[test]
fn a_repeat_within_the_lease_needs_a_stored_release() {
    let began = |at, history| Line {
        at,
        name: Name { key: "po-1".to_owned(), fence: at },
        said: Said::Began(history),
    };
    let takeover = Err("the key was taken over within its lease");
    for (run, outcome, cause) in
        [(1, "failed", Ok(Cause::Killed)), (1, "crashed", takeover), (2, "failed", takeover)]
    {
        let mut lives = [
            Life {
                killed: Some(2_000_000),
                lines: vec![began(1_000_000, History::Fresh)],
                ..Life::default()
            },
            Life { lines: vec![began(3_000_000, History::Unknown { runs: 1 })], ..Life::default() },
        ];
        let attempts =
            serde_json::json!({ "po-1": [{ "run": run, "at_us": 1_000_000, "outcome": outcome }] });
        lives[0].add_releases(&serde_json::from_value(attempts).unwrap());
        let (runs, _) = runs(&lives);
        assert_eq!(repeats(&runs["po-1"], &lives, Duration::from_secs(3)).next().unwrap().cause, cause);
    }
}

#[test]
fn an_unexplained_repeat_is_reported() {
    let (lived, killed) = (Life::default(), Life { killed: Some(2_000_000), ..Life::default() });
    // The process was stopped, but before the run began or after it was repeated.
    let stopped = |stopped| Life { stopped: vec![stopped], ..Life::default() };
    let (before, within, after) =
        (stopped((100, 900_000)), stopped((2_000_000, 9_000_000)), stopped((5_500_000, 9_000_000)));
    let ended = |outcome: &str| Some((1_500_000, outcome.to_owned()));
    let (recorded, otherwise) =
        ("the key ran again although it was recorded", "this outcome explains no repeat");
    let (unknown, late) = (History::Unknown { runs: 1 }, 5_000_000);
    for (life, ended, recorded, history, began, why) in [
        (&lived, ended("ran"), false, unknown, late, recorded),
        (&within, ended("ran"), false, unknown, late, recorded),
        (&killed, None, true, unknown, late, recorded),
        (&lived, ended("lost"), false, unknown, late, otherwise),
        (&before, ended("lost"), false, unknown, late, otherwise),
        (&after, ended("lost"), false, unknown, late, otherwise),
        (&lived, None, false, unknown, late, "nothing explains the end of the run"),
        (&killed, None, false, unknown, 3_999_999, "the key was taken over within its lease"),
        (&killed, None, false, History::Fresh, late, "the repeat's history misses earlier runs"),
    ] {
        assert_eq!(cause_of(life, ended, recorded, history, began), Err(why));
    }
}

/// The cause that is found for a repeat. The first run began after one second, with a lease of three.
fn cause_of(
    life: &Life,
    ended: Option<(u64, String)>,
    recorded: bool,
    history: History,
    began: u64,
) -> Result<Cause, &'static str> {
    let run = |began: u64, history| {
        let name = Name { key: "po-1".to_owned(), fence: began };
        Run {
            name,
            life: 0,
            began,
            history,
            step: (None, None),
            recorded: false,
            released: false,
            point: None,
            ended: None,
        }
    };
    let earlier = Run { recorded, ended, ..run(1_000_000, History::Fresh) };
    let lives = [life.clone()];
    let runs = [earlier, run(began, history)];
    repeats(&runs, &lives, Duration::from_secs(3)).next().unwrap().cause
}

/// The faults found in a complete storm over one order, after a change.
fn faults_of(
    change: impl FnOnce(&mut Published, &mut Vec<(Fate, Life)>, &mut Vec<(String, String)>),
) -> Vec<String> {
    faults_during(&Stalls::default(), change)
}

fn faults_during(
    stalls: &Stalls,
    change: impl FnOnce(&mut Published, &mut Vec<(Fate, Life)>, &mut Vec<(String, String)>),
) -> Vec<String> {
    let name = |fence| Name { key: "po-1".to_owned(), fence };
    let run = |at, said| Line { at, name: name(at / 10_000_000 * 10_000_000), said };
    let began =
        |at, runs| run(at, Said::Began(if runs == 0 { History::Fresh } else { History::Unknown { runs } }));
    let at = |point| Line { at: 1, name: name(10_000_000), said: Said::Reached(point) };
    let mut lives = Vec::new();
    // Three runs: the first was killed, the second stopped, and the last succeeded.
    lives.push((
        Fate::Spared,
        Life { killed: Some(11_000_000), lines: vec![began(10_000_000, 0)], ..Life::default() },
    ));
    let stopped = vec![(21_000_000, 31_000_000)];
    lives.push((Fate::Spared, Life { stopped, lines: vec![began(20_000_000, 1)], ..Life::default() }));
    let lines = vec![
        began(30_000_000, 2),
        run(30_000_001, Said::Recorded),
        run(30_000_002, Said::Ended("ran".to_owned())),
    ];
    lives.push((Fate::Spared, Life { lines, ..Life::default() }));
    for point in Point::KEYED {
        for act in [Act::Kill, Act::Stop] {
            let lines = vec![at(point)];
            lives.push((Fate::At { point, act, nth: 1 }, Life { lines, ..Life::default() }));
        }
    }
    let mut published = Published::from([("m-1".to_owned(), "po-1".to_owned())]);
    let mut effects = vec![("po-1".to_owned(), "id-1".to_owned()); 3];
    change(&mut published, &mut lives, &mut effects);
    let answers = BTreeMap::from([("duplicate".to_owned(), 1), ("in-progress".to_owned(), 1)]);
    let mut gate = Counted::default();
    gate.answers = answers;
    Figures::of(Mode::Supplier, &published, &gate, &lives, &effects, stalls).1
}

#[test]
fn only_a_stall_during_its_run_excuses_an_expired_lease() {
    // The first run lasts from second 10 to 20, and its process is killed only afterwards.
    for (second, is_excused) in [(5, false), (15, true), (25, false)] {
        let stalls = Stalls::default();
        stalls.add(second * 1_000_000, (second + 1) * 1_000_000);
        let faults = faults_during(&stalls, |_, lives, _| lives[0].1.killed = Some(29_000_000));
        let is_fault = faults.iter().any(|fault| fault.contains("without a kill, stop or stall"));
        assert_eq!(is_fault, !is_excused, "{second}: {faults:?}");
    }
}

#[test]
fn each_kind_of_fault_is_reported() {
    assert_eq!(faults_of(|_, _, _| ()), [""; 0]);
    let lost = faults_of(|published, _, _| drop(published.insert("m-2".to_owned(), "po-2".to_owned())));
    assert_eq!(lost, ["po-2 has 0 effects"]);
    let twice = faults_of(|_, _, effects| effects.push(("po-1".to_owned(), "id-2".to_owned())));
    assert_eq!(twice, ["po-1 has 2 effects"]);
    let never = faults_of(|_, lives, _| drop(lives.pop()));
    assert_eq!(never, ["Stop never happened at complete-answered"]);
    let stepped = faults_of(|_, lives, _| {
        for (life, said) in [(0, Said::StepKept), (1, Said::StepBegan)] {
            let began = lives[life].1.lines[0].clone();
            lives[life].1.lines.push(Line { said, ..began });
        }
    });
    assert!(stepped[0].starts_with("a finished step ran again"), "{stepped:?}");
    let unexplained = faults_of(|_, lives, _| lives[1].1.stopped.clear());
    assert!(unexplained[0].starts_with("nothing explains the end of the run"), "{unexplained:?}");
    let again = faults_of(|_, lives, _| {
        let recorded = lives[2].1.lines[1].clone();
        let name = Name { fence: 20_000_000, ..recorded.name };
        lives[1].1.lines.push(Line { name, ..recorded });
    });
    assert!(again.iter().any(|fault| fault.starts_with("two runs of one key were recorded")), "{again:?}");
}
