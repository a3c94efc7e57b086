//! The simulation: runs the real layer, verbs and lease code through thousands of random schedules.
//!
//! Time is paused and one seed makes all choices, so a schedule that breaks a rule can be repeated:
//! `PUSHONCE_SEED=n` runs that one and prints its trace. `PUSHONCE_SCHEDULES` sets how many run.

mod faults;
mod instance;
mod invariants;
mod large_values;
mod limited_store;
mod overload;
mod pubsub;
pub(crate) mod rng;
mod schedule;
mod service;
mod store;
mod totals;
mod world;

use std::sync::atomic::{AtomicU64, Ordering};

use faults::Plant;
use invariants::Violation;
use totals::{Seen, Totals};
use world::World;

/// Enough to exercise every case. The long suite runs 10,000.
const SCHEDULES: u64 = 500;

/// The result of a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Played {
    totals: Totals,
    violations: Vec<Violation>,
    hash: u64,
}

/// Runs the schedule of a seed in its own runtime, which drops all remaining tasks at the end.
fn play(seed: u64, plant: Option<Plant>, printed: bool) -> Played {
    pushonce_core::random::seed(seed);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    let world = runtime.block_on(async {
        let world = World::new(seed, plant, printed);
        if printed {
            println!("{:#?}", world.schedule);
        }
        world.play().await;
        drop(world.close());
        world
    });
    drop(runtime);
    let inner = world.inner();
    let (ledger, hash) = (&inner.ledger, inner.trace.hash);
    Played { totals: ledger.totals.clone(), violations: ledger.violations.clone(), hash }
}

pub(crate) fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

#[test]
fn the_rules_hold_in_random_schedules() {
    let replayed = number("PUSHONCE_SEED");
    let count = number("PUSHONCE_SCHEDULES").unwrap_or(if replayed.is_some() {
        1
    } else {
        functional::by_suite(SCHEDULES, 10_000)
    });
    let first = replayed.unwrap_or(0);
    let printed = replayed.is_some() && count == 1;
    let next = AtomicU64::new(0);
    let worker = || {
        let mut totals = Totals::new();
        let mut broken = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            if at >= count || broken.len() >= 5 {
                return (totals, broken);
            }
            let played = play(first + at, None, printed);
            totals.merge(&played.totals);
            if !played.violations.is_empty() {
                broken.push((first + at, played.violations));
            }
        }
    };
    let began = std::time::Instant::now();
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(count as usize);
    let (mut totals, mut broken) = (Totals::new(), Vec::new());
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(worker)).collect();
        for thread in threads {
            let (theirs, found) = thread.join().unwrap();
            totals.merge(&theirs);
            broken.extend(found);
        }
    });
    let count = count.min(next.into_inner());
    println!("{count} schedules from seed {first} in {:.1?}:\n{totals}", began.elapsed());
    for (seed, violations) in &broken {
        println!("\nPUSHONCE_SEED={seed} breaks {} rule(s):", violations.len());
        violations
            .iter()
            .take(3)
            .for_each(|violation| println!("  {:?}: {}", violation.rule, violation.text));
    }
    let seeds: Vec<u64> = broken.iter().map(|(seed, _)| *seed).collect();
    assert!(broken.is_empty(), "the seeds {seeds:?} broke rules; repeat one with PUSHONCE_SEED=<seed>");
    if count >= SCHEDULES {
        assert!(totals.missing().is_empty(), "never exercised: {:?}", totals.missing());
    }
}

#[test]
fn a_retry_is_held_back_after_other_work_has_taken_its_key() {
    for seed in [1236, 7820, 9907] {
        let played = play(seed, None, false);
        assert_eq!(played.violations, [], "seed {seed}");
        assert!(
            played.totals.count(Seen::HeldBack) > 0,
            "seed {seed} holds nothing back: find one that does"
        );
    }
}

#[test]
fn a_seed_plays_the_same_schedule_twice() {
    for seed in 0..50 {
        assert_eq!(play(seed, None, false), play(seed, None, false), "seed {seed}");
    }
    assert_ne!(play(1, None, false).hash, play(2, None, false).hash);
}
