//! The ledger test: runs the real layer and the operator's functions through random histories on a simulated clock, and
//! checks after each action that every event is accounted for. `book.rs` has the invariants.
//!
//! `PUSHONCE_SEED=n` repeats one history, and `PUSHONCE_HISTORIES` sets how many run.

mod audit;
mod book;
mod erasure;
mod operator;
mod permutations;
mod plant;
mod process;
mod route;
mod signals;
mod status;
mod timers;
mod world;

use std::collections::BTreeSet;

use self::book::Invariant;
use self::erasure::FIRST_ERASING_SEED;
use self::plant::Plant;
use self::signals::FIRST_SIGNALLING_SEED;
use self::timers::FIRST_SEED;
use self::world::World;
use crate::simulation::number;

const QUICK_HISTORIES: u64 = 150;
/// A planted fault must be found within this many.
const HISTORIES_FOR_A_FAULT: u64 = 400;
/// What the histories must have reached, or they prove little.
const EXPECTED: [&str; 29] = [
    "delivery conflict",
    "delivery crash",
    "delivery dead-lettered",
    "delivery duplicate",
    "delivery failed",
    "delivery lost",
    "delivery stale",
    "delivery unavailable",
    "delivery unguarded",
    "delivery unkeyed",
    "discard",
    "listed dead-lettered",
    "listed failing",
    "listed incomplete",
    "listed lost",
    "listed stuck",
    "redrive",
    "replay already-done",
    "replay failed",
    "replay refused",
    "replay succeeded",
    "status dead-lettered",
    "status discarded",
    "status done",
    "status failing",
    "status incomplete",
    "status lost",
    "status stale",
    "status stuck",
];

const EXPECTED_WITH_TIMERS: [&str; 18] = [
    "cancel Unfinished",
    "delivery waiting",
    "listed stuck",
    "listed waiting",
    "replay succeeded",
    "status cancelled",
    "status waiting",
    "wake Down unavailable",
    "wake Unreachable waiting",
    "wake crash",
    "wake dead-lettered",
    "wake failed",
    "wake in-progress",
    "wake postponed",
    "wake ran",
    "wake skipped",
    "wake unavailable",
    "wake waiting",
];

#[derive(Debug, PartialEq)]
struct Played {
    seed: u64,
    history: Vec<String>,
    violations: Vec<(Invariant, String)>,
    seen: BTreeSet<String>,
}

/// Runs a history in its own runtime, which drops the tasks of crashed processes at the end.
fn play(seed: u64, plant: Option<Plant>) -> Played {
    pushonce_core::random::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let world = World::new(seed, plant);
        world.play().await;
        let book = world.book();
        Played {
            seed,
            history: book.history.clone(),
            violations: book.violations.clone(),
            seen: book.seen.clone(),
        }
    })
}

#[test]
fn every_event_is_accounted_for() {
    search(0, &EXPECTED);
}

#[test]
fn every_waiting_event_is_accounted_for() {
    search(FIRST_SEED, &EXPECTED_WITH_TIMERS);
}

#[test]
fn an_erased_event_leaves_nothing_and_never_runs() {
    search(FIRST_ERASING_SEED, &["erase AlreadyDone", "erase Running", "erase Unfinished", "wake skipped"]);
}

#[test]
fn each_wait_for_a_signal_ends_on_one_branch() {
    let expected = [
        "branch signal",
        "branch timeout",
        "listed signal",
        "signal already-sent",
        "signal late",
        "signal sent",
    ];
    search(FIRST_SIGNALLING_SEED, &expected);
}

fn search(first: u64, expected: &[&str]) {
    let count = number("PUSHONCE_HISTORIES").unwrap_or(functional::by_suite(QUICK_HISTORIES, 10_000));
    let seeds = number("PUSHONCE_SEED").map_or(first..first + count, |seed| seed..seed + 1);
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let played: Vec<_> = std::thread::scope(|scope| {
        let spawn = |worker| {
            let seeds = seeds.clone().skip(worker).step_by(workers);
            scope.spawn(move || seeds.map(|seed| play(seed, None)).collect::<Vec<_>>())
        };
        let threads: Vec<_> = (0..workers).map(spawn).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let mut broken: Vec<_> = played.iter().filter(|played| !played.violations.is_empty()).collect();
    broken.sort_by_key(|played| played.history.len());
    for Played { seed, violations, .. } in broken.iter().take(20) {
        println!("PUSHONCE_SEED={seed}: {:?}", violations[0]);
    }
    if let Some(Played { seed, history, violations, .. }) = broken.first() {
        let (count, history) = (broken.len(), history.join("\n"));
        panic!("{count} histories fail. The shortest is PUSHONCE_SEED={seed}:\n{history}\n{violations:#?}");
    }
    if played.len() as u64 >= QUICK_HISTORIES {
        let is_missing = |name: &&&str| played.iter().all(|played| !played.seen.contains(**name));
        assert_eq!(expected.iter().find(is_missing), None, "no history has reached this");
    }
}

/// Histories that only the long run draws, and that have found a fault.
#[test]
fn rare_histories_hold() {
    let plain = [
        661, 1627, 1865, 1971, 2668, 2809, 2983, 3088, 3208, 3360, 3392, 4616, 5258, 5933, 6372, 7398, 7936,
        8033, 8603, 9362, 9722,
    ];
    let with_timers = [523, 2379, 2937, 4015, 4038, 4356, 4437, 5429, 7281, 8091, 8483, 8804, 9962]
        .map(|seed| FIRST_SEED + seed);
    let with_erasure = [901, 1198, 1987, 4074, 4122, 4510, 5988, 6036, 7509, 8298, 8347, 8726, 9713]
        .map(|seed| FIRST_ERASING_SEED + seed);
    for seed in plain.into_iter().chain(with_timers).chain(with_erasure).chain([FIRST_SIGNALLING_SEED + 5500])
    {
        assert_eq!(play(seed, None).violations, [], "PUSHONCE_SEED={seed}");
    }
}

#[test]
fn each_planted_fault_is_found() {
    for (plant, invariant) in Plant::ALL {
        let finds =
            |seed: &u64| play(*seed, Some(plant)).violations.iter().any(|(found, _)| *found == invariant);
        let first = match invariant {
            Invariant::HasTimer => FIRST_SEED,
            Invariant::OneBranch => FIRST_SIGNALLING_SEED,
            _ => 0,
        };
        let seed = (first..first + HISTORIES_FOR_A_FAULT)
            .find(finds)
            .unwrap_or_else(|| panic!("{plant:?} breaks nothing"));
        println!("{plant:?} is found by seed {seed}");
    }
}

#[test]
fn a_seed_plays_the_same_history_twice() {
    for seed in (0..10).chain(FIRST_SEED..FIRST_SEED + 5) {
        assert_eq!(play(seed, None), play(seed, None));
    }
}
