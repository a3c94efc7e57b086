//! Random incidents of the plain job: up to three push subscriptions of a topic with dead letters, under one layer or one
//! each, and an operator who follows the manual. `judge.rs` has the rules, and shares nothing with the ledger.
//!
//! `PUSHONCE_SEED=n` repeats one history, and `PUSHONCE_HISTORIES` sets how many run from there.

mod judge;
mod operator;
mod process;
mod topic;
mod world;

use std::collections::BTreeMap;
use std::mem::take;

use self::judge::{Place, Verdict, Violation};
use self::world::{Health, LEASE, World};
use crate::simulation::number;

const HISTORIES_FOR_A_FAULT: u64 = 100;
/// After the fix, the operator must be done within so many rounds of the manual's commands.
const MAX_ROUNDS: usize = 25;
const HEALTHS: [Health; 8] = [
    Health::Well,
    Health::Down,
    Health::Down,
    Health::FailsIn("charge"),
    Health::FailsIn("mail"),
    Health::FailsIn("ship"),
    Health::Rejects,
    Health::Unstable,
];

/// A fault that the judge must find.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Plant {
    /// Every subscription runs a redriven copy.
    UnaddressedCopy,
    RepeatedStep,
    AckWithoutWork,
    /// `receive` acks a dead letter without storing it.
    LostLetter,
}

struct Played {
    seed: u64,
    verdict: Verdict,
    is_over: bool,
    held_back: Vec<String>,
    lines: Vec<String>,
}

/// Each phase has other troubles. The operator may act too early, while a route is still broken.
async fn play_incident(world: &World) {
    let (phases, mut orders) = (1 + world.state().rng.below(4), 0);
    for phase in 0..phases {
        {
            let state = &mut *world.state();
            let health = state.rng.pick(&HEALTHS);
            let shared = state.rng.chance(0.5).then_some(health);
            for route in &mut state.routes {
                route.health = shared.unwrap_or_else(|| state.rng.pick(&HEALTHS));
            }
        }
        while orders < 4 && (orders == 0 || world.chance(0.4)) {
            world.publish_order(orders);
            orders += 1;
        }
        if phase > 0 && world.chance(0.2) {
            world.move_a_route();
        }
        if phase > 0 && world.chance(0.5) {
            world.recover().await;
        }
        let continues = world.state().rng.pick(&[0.8, 0.95, 1.0]);
        while world.chance(continues) && world.deliver_one().await {}
    }
}

/// Returns the messages that are held back with their reasons, once Pub/Sub and the operator have nothing else to do.
async fn play_recovery(world: &World) -> Option<Vec<(Place, String)>> {
    let mut last_count = 0;
    world.log("the fix is deployed".to_owned());
    world.state().routes.iter_mut().for_each(|route| route.health = Health::Well);
    for _ in 0..MAX_ROUNDS {
        world.recover().await;
        while world.deliver_one().await {}
        tokio::time::sleep(LEASE * 2).await;
        if world.state().topic.dead_letters.is_empty()
            && let Some(held_back) = world.only_held_back().await
        {
            // A twin is released by the success of the other, if their key is a business key.
            if std::mem::replace(&mut last_count, held_back.len()) == held_back.len() {
                return Some(held_back);
            }
        }
        world.state().faults /= 2.0;
    }
    None
}

/// A replay runs the CLI's side and the route's on one stack, which the default size doesn't hold in a debug build.
fn play(seed: u64, plant: Option<Plant>) -> Played {
    let thread = std::thread::Builder::new().stack_size(16 << 20);
    thread.spawn(move || play_on_this_thread(seed, plant)).unwrap().join().unwrap()
}

/// Each history has its own runtime, which drops the tasks of crashed processes at the end.
fn play_on_this_thread(seed: u64, plant: Option<Plant>) -> Played {
    pushonce_core::random::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let world = World::draw(seed, plant);
        play_incident(&world).await;
        let left = play_recovery(&world).await;
        let (state, is_over) = (&mut *world.state(), left.is_some());
        let (places, held_back): (Vec<_>, _) = left.into_iter().flatten().unzip();
        places.into_iter().for_each(|place| state.judge.is_held_back(place));
        Played {
            seed,
            is_over,
            held_back,
            verdict: take(&mut state.judge).verdict(),
            lines: take(&mut state.lines),
        }
    })
}

#[test]
fn every_order_ends_once_or_is_held_back() {
    let (first, count) =
        number("PUSHONCE_SEED").map_or((0, functional::by_suite(300, 20_000)), |seed| (seed, 1));
    let seeds = first..first + number("PUSHONCE_HISTORIES").unwrap_or(count);
    let (mut orders, mut unfinished, mut held_back, mut broken) =
        (0, 0, BTreeMap::<_, usize>::new(), Vec::new());
    let mut shared = 0;
    for played in seeds.clone().map(|seed| play(seed, None)) {
        orders += played.verdict.orders;
        shared += played.verdict.shared_runs;
        unfinished += played.verdict.left_to_a_person;
        played.held_back.iter().for_each(|why| *held_back.entry(why.clone()).or_default() += 1);
        if !(played.is_over && played.verdict.violations.is_empty()) {
            broken.push(played);
        }
    }
    println!(
        "{} histories with {orders} orders, of which {shared} share a run with a twin and {unfinished} wait for a person, and these messages: {held_back:#?}",
        seeds.count()
    );
    broken.sort_by_key(|played| played.lines.len());
    for Played { seed, verdict, is_over, .. } in broken.iter().take(20) {
        println!("PUSHONCE_SEED={seed}: {:?}, is over: {is_over}", verdict.violations.first());
    }
    if let Some(Played { seed, lines, .. }) = broken.first() {
        panic!(
            "{} histories fail. The shortest is PUSHONCE_SEED={seed}:\n{}",
            broken.len(),
            lines.join("\n")
        );
    }
}

#[test]
fn each_planted_fault_is_found() {
    for (plant, expected) in [
        (Plant::UnaddressedCopy, Violation::StepChangedItsId),
        (Plant::RepeatedStep, Violation::RecordedStepRanAgain),
        (Plant::AckWithoutWork, Violation::AckedWithoutWork),
        (Plant::LostLetter, Violation::LetterWasLost),
    ] {
        let finds = |seed: &u64| {
            play(*seed, Some(plant)).verdict.violations.iter().any(|(found, _)| *found == expected)
        };
        let seed = (0..HISTORIES_FOR_A_FAULT).find(finds).unwrap_or_else(|| panic!("{plant:?} is not found"));
        println!("{plant:?} is found by seed {seed}");
    }
}
