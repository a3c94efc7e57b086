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

use self::judge::{Verdict, Violation};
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
    lines: Vec<String>,
}

/// Each phase has other troubles. The operator may act too early, while a route is still broken.
async fn play_incident(world: &World) {
    let (phases, mut orders) = (1 + world.state().rng.below(4), 0);
    for phase in 0..phases {
        {
            let state = &mut *world.state();
            let shared = Some(state.rng.pick(&HEALTHS)).filter(|_| state.rng.chance(0.5));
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

/// Returns whether Pub/Sub and the operator have nothing left to do.
async fn play_recovery(world: &World) -> bool {
    world.log("the fix is deployed".to_owned());
    world.state().routes.iter_mut().for_each(|route| route.health = Health::Well);
    for _ in 0..MAX_ROUNDS {
        world.recover().await;
        while world.deliver_one().await {}
        tokio::time::sleep(LEASE * 2).await;
        if world.state().topic.dead_letters.is_empty() && !world.has_open_letters().await {
            return true;
        }
        world.state().faults /= 2.0;
    }
    false
}

/// Each history has its own runtime, which drops the tasks of crashed processes at the end.
fn play(seed: u64, plant: Option<Plant>) -> Played {
    pushonce_core::random::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let world = World::draw(seed, plant);
        play_incident(&world).await;
        let is_over = play_recovery(&world).await;
        let state = &mut *world.state();
        Played { seed, is_over, verdict: take(&mut state.judge).verdict(), lines: take(&mut state.lines) }
    })
}

#[test]
fn every_order_ends_once_unless_the_dry_run_said_otherwise() {
    let (first, count) =
        number("PUSHONCE_SEED").map_or((0, functional::by_suite(300, 20_000)), |seed| (seed, 1));
    let seeds = first..first + number("PUSHONCE_HISTORIES").unwrap_or(count);
    let (mut orders, mut started_over, mut broken) = (0, BTreeMap::<_, usize>::new(), Vec::new());
    for played in seeds.clone().map(|seed| play(seed, None)) {
        orders += played.verdict.orders;
        played.verdict.started_over.iter().for_each(|why| *started_over.entry(*why).or_default() += 1);
        if !(played.is_over && played.verdict.violations.is_empty()) {
            broken.push(played);
        }
    }
    println!(
        "{} histories with {orders} orders, of which these started over: {started_over:?}",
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
