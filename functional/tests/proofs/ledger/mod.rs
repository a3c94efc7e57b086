//! The ledger test: runs the real layer and the operator's functions through random histories on a simulated clock, and
//! checks after each action that every event is accounted for. `book.rs` has the invariants.
//!
//! `PUSHONCE_SEED=n` repeats one history, and `PUSHONCE_HISTORIES` sets how many run, of each kind or from that seed. A
//! history that has found a bug goes into `regressions.jsonl`, as the line that its failure prints, with a name that says
//! what it guards. `excuses.rs` lists what the ledger accepts although an invariant forbids it, and `twins.rs` says
//! when it accepts a hold.

mod audit;
mod book;
mod deploys;
mod erasure;
mod excuses;
mod forwarding;
mod generator;
mod history;
mod operator;
mod permutations;
mod plant;
mod process;
mod route;
mod script;
mod signals;
mod skipped;
mod status;
mod timers;
mod twins;
mod world;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::mem::take;
use std::ops::Range;

use self::book::Invariant;
use self::excuses::{Excuse, Tally};
use self::generator::{Generator, Kind};
use self::history::{Entry, History};
use self::plant::Plant;
use self::route::Route;
use self::world::World;
use crate::simulation::number;

/// This many histories of a kind must reach all that is expected of the kind. A shorter search continues until they have.
const HISTORIES_FOR_COVERAGE: u64 = 150;
/// A planted fault must be found within this many.
const HISTORIES_FOR_A_FAULT: u64 = 400;
/// What the histories must have reached, or they prove little.
const EXPECTED: [&str; 28] = [
    "crash after 15 calls",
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
    "status lost",
    "status stale",
    "status stuck",
];

const EXPECTED_WITH_TIMERS: [&str; 19] = [
    "cancel Unfinished",
    "crash after parking",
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

const EXPECTED_WITH_SIGNALS: [&str; 7] = [
    "branch signal",
    "branch timeout",
    "listed signal",
    "signal existing",
    "signal late",
    "signal not-found",
    "signal sent",
];

#[derive(Debug)]
struct Played {
    history: History,
    lines: Vec<String>,
    violations: Vec<(Invariant, String)>,
    seen: BTreeSet<String>,
    excused: Tally,
    held_twins: usize,
}

/// Runs a history in its own runtime, which drops the tasks of crashed processes at the end.
fn run(seed: u64, route: Route, plant: Option<Plant>, play: impl AsyncFnOnce(&World)) -> Played {
    pushonce_core::random::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let world = World::new(route, plant);
        play(&world).await;
        world.drain_queue().await;
        let book = &mut *world.book();
        let history =
            History { name: String::new(), excuse: None, seed, route, entries: take(&mut book.entries) };
        Played {
            history,
            lines: take(&mut book.lines),
            violations: take(&mut book.violations),
            seen: take(&mut book.seen),
            excused: take(&mut book.excused),
            held_twins: book.held_twins.len(),
        }
    })
}

fn play(seed: u64, plant: Option<Plant>) -> Played {
    let mut generator = Generator::new(seed);
    run(seed, generator.draw_route(), plant, async |world| generator.play(world).await)
}

/// Fails if the history no longer fits the product, because it would then test something else.
fn play_stored(history: &History) -> Played {
    run(history.seed, history.route, None, async |world| {
        for entry in history.entries.iter().take_while(|_| world.book().violations.is_empty()) {
            let is_applied = world.apply(entry.clone()).await;
            assert!(
                is_applied,
                "{}: no target for {entry:?}\n{}",
                history.name,
                world.book().lines.join("\n")
            );
            let book = world.book();
            if let (Entry::Round { acts, .. }, Some(Entry::Round { acts: played, .. })) =
                (entry, book.entries.last())
            {
                for (act, played) in acts.iter().zip(played) {
                    let (name, lines) = (&history.name, book.lines.join("\n"));
                    assert_eq!(played.fault, act.fault, "{name}: a fault has not fired in {act:?}\n{lines}");
                }
            }
        }
    })
}

const KINDS: [(Kind, &[&str]); 5] = [
    (Kind::Plain, &EXPECTED),
    (Kind::Timers, &EXPECTED_WITH_TIMERS),
    (Kind::Erasure, &["erase AlreadyDone", "erase Running", "erase Unfinished", "wake skipped"]),
    (Kind::Signals, &EXPECTED_WITH_SIGNALS),
    (Kind::Topic, &["day duplicate", "day ran", "forward linked", "forward resumed", "forward unlinked"]),
];

/// One test plays every kind, because some excuses occur in only one.
#[test]
fn every_event_is_accounted_for() {
    if let Some(seed) = number("PUSHONCE_SEED") {
        let played = play_all(seed..seed + number("PUSHONCE_HISTORIES").unwrap_or(1));
        assert_sound(&played);
        println!("{}", serde_json::to_string(&played[0].history).unwrap());
        return drop(count_excuses(&played));
    }
    let drawn = KINDS.into_iter().flat_map(|(kind, expected)| search(kind, expected));
    // The rarest corners are stored, because a change of the generator could make the search miss them.
    let played: Vec<_> =
        drawn.chain(read_regressions().filter(|it| it.excuse.is_some()).map(|it| play_stored(&it))).collect();
    let unused = count_excuses(&played);
    assert!(
        unused.is_empty() || functional::by_suite(true, false),
        "remove the excuses that are never used: {unused:?}"
    );
}

/// Prints how many events were held and how often each excuse was used. Returns the excuses that never were.
fn count_excuses(played: &[Played]) -> Vec<Excuse> {
    let count = |excuse| played.iter().map(|played| played.excused.count(excuse)).sum::<usize>();
    let counts: Vec<_> = excuses::ALL.iter().map(|(excuse, ..)| (*excuse, count(*excuse))).collect();
    let held: usize = played.iter().map(|played| played.held_twins).sum();
    let line =
        format!("{} histories hold {held} possible twins, and use these excuses: {counts:?}\n", played.len());
    // Not `println!`, which the test harness would hide.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    counts.into_iter().filter(|(_, count)| *count == 0).map(|(excuse, _)| excuse).collect()
}

fn search(kind: Kind, expected: &[&str]) -> Vec<Played> {
    let first = kind.first_seed();
    let count = number("PUSHONCE_HISTORIES").unwrap_or(functional::by_suite(20, 10_000));
    let mut played = play_all(first..first + count);
    loop {
        assert_sound(&played);
        let missing: Vec<_> = expected
            .iter()
            .filter(|name| played.iter().all(|played| !played.seen.contains(**name)))
            .collect();
        let count = played.len() as u64;
        if missing.is_empty() {
            println!("{kind:?}: {count} histories reach every state");
            return played.into_iter().map(|played| Played { lines: Vec::new(), ..played }).collect();
        }
        assert!(count < HISTORIES_FOR_COVERAGE, "none of {count} histories has reached {missing:?}");
        played.push(play(first + count, None));
    }
}

fn play_all(seeds: Range<u64>) -> Vec<Played> {
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let spawn = |worker| {
            let seeds = seeds.clone().skip(worker).step_by(workers);
            scope.spawn(move || seeds.map(|seed| play(seed, None)).collect::<Vec<_>>())
        };
        let threads: Vec<_> = (0..workers).map(spawn).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn assert_sound(played: &[Played]) {
    let mut broken: Vec<_> = played.iter().filter(|played| !played.violations.is_empty()).collect();
    broken.sort_by_key(|played| played.lines.len());
    for Played { history, violations, .. } in broken.iter().take(20) {
        println!("PUSHONCE_SEED={}: {:?}", history.seed, violations[0]);
    }
    if let Some(Played { history, lines, violations, .. }) = broken.first() {
        println!("{}", serde_json::to_string(history).unwrap());
        let (count, seed, lines) = (broken.len(), history.seed, lines.join("\n"));
        panic!("{count} histories fail. The shortest is PUSHONCE_SEED={seed}:\n{lines}\n{violations:#?}");
    }
}

fn read_regressions() -> impl Iterator<Item = History> {
    let file = functional::root().join("functional/tests/proofs/ledger/regressions.jsonl");
    std::fs::read_to_string(file).unwrap().leak().lines().map(|line| serde_json::from_str(line).unwrap())
}

#[test]
fn stored_regressions_hold() {
    for history in read_regressions() {
        assert!(!history.name.is_empty(), "name the history of seed {} after what it guards", history.seed);
        let Played { lines, violations, excused, .. } = play_stored(&history);
        assert_eq!(violations, [], "{}:\n{}", history.name, lines.join("\n"));
        assert!(
            history.excuse.is_none_or(|excuse| excused.count(excuse) > 0),
            "{} needs no excuse",
            history.name
        );
    }
}

#[test]
fn each_planted_fault_is_found() {
    for (plant, invariant) in Plant::ALL {
        let finds =
            |seed: &u64| play(*seed, Some(plant)).violations.iter().any(|(found, _)| *found == invariant);
        let first = match plant {
            Plant::WakeSetsNoTimer => Kind::Timers.first_seed(),
            Plant::ForwardIsNotLinked => Kind::Topic.first_seed(),
            Plant::WakeMissesSignal => Kind::Signals.first_seed(),
            // Few histories find it, so the search begins at one that did.
            Plant::ReplayIgnoresNewKey => 634,
            _ => 0,
        };
        let seed = (first..first + HISTORIES_FOR_A_FAULT)
            .find(finds)
            .unwrap_or_else(|| panic!("{plant:?} breaks nothing"));
        println!("{plant:?} is found by seed {seed}");
    }
}

#[test]
fn a_stored_history_plays_as_it_was_drawn() {
    for (kind, _) in KINDS {
        for drawn in (0..functional::by_suite(1, 30)).map(|number| play(kind.first_seed() + number, None)) {
            let line = serde_json::to_string(&drawn.history).unwrap().leak();
            assert_eq!(play_stored(&serde_json::from_str(line).unwrap()).lines, drawn.lines);
        }
    }
}
