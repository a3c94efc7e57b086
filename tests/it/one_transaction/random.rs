//! Under random faults, every acked message has exactly one committed effect.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use pushonce::Lease;
use pushonce::store::BoxError;
use pushonce_testing::Push;

use crate::fixture::{by_suite, secs};
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;

/// Simultaneous deliveries of one message.
const COPIES: usize = 3;
/// Faults end after this time, so that deliveries can succeed.
const FAULTY: Duration = Duration::from_secs(120);

/// A random generator with a seed (`SplitMix64`).
#[derive(Clone)]
struct Dice(Arc<std::sync::Mutex<u64>>);

impl Dice {
    fn of(seed: u64) -> Self {
        Self(Arc::new(std::sync::Mutex::new(seed)))
    }

    /// A number below `sides`.
    fn roll(&self, sides: u64) -> u64 {
        let mut state = self.0.lock().unwrap();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % sides
    }

    fn up_to(&self, millis: u64) -> Duration {
        Duration::from_millis(self.roll(millis))
    }
}

/// A handler whose every step may fail.
async fn work(dice: Dice, sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
    let faulty = sql.clock().monotonic() < FAULTY;
    if faulty {
        tokio::time::sleep(dice.up_to(8000)).await;
        match dice.roll(12) {
            0 => return Err("before the commit".into()),
            1 => panic!("before the commit"),
            _ => {}
        }
        let fault = match dice.roll(10) {
            0 => Some(Fault::LostBefore),
            1 => Some(Fault::LostAfter),
            2 => Some(Fault::Late(dice.up_to(12_000))),
            3 => Some(Fault::LateRollback(dice.up_to(12_000))),
            4 => Some(Fault::Refused),
            5 => Some(Fault::Silent),
            _ => None,
        };
        fault.into_iter().for_each(|fault| sql.next_commit(fault));
        if dice.roll(4) == 0 {
            sql.next_swap_stalls(dice.up_to(8000));
        }
    }
    let committed = match dice.roll(4) {
        0 => by_hand_slowly(&dice, &sql, &lease).await,
        // The handler gives up during the commit, or commits on another task.
        1 if faulty => match tokio::time::timeout(dice.up_to(6000), effect(sql, lease)).await {
            Ok(committed) => committed,
            Err(late) => Err(late.into()),
        },
        2 if faulty => tokio::spawn(effect(sql, lease)).await?,
        _ => effect(sql, lease).await,
    };
    if faulty {
        match dice.roll(8) {
            0 => return Err("after the commit".into()),
            1 => panic!("after the commit"),
            2 => tokio::time::sleep(dice.up_to(8000)).await,
            // Ignore the result of the commit.
            3 | 4 => return Ok(()),
            _ => {}
        }
    }
    committed
}

async fn by_hand_slowly(dice: &Dice, sql: &Arc<FakeSql>, lease: &Lease) -> Result<(), BoxError> {
    let completion = lease.completion::<FakeSql>().await?;
    let mut tx = sql.begin();
    tx.insert(lease.key().text());
    tokio::time::sleep(dice.up_to(4000)).await;
    completion.execute(&mut tx).await?;
    tokio::time::sleep(dice.up_to(4000)).await;
    // A silent server keeps its locks until the client gives up.
    Ok(tokio::time::timeout(secs(10), sql.commit_by_hand(tx)).await??)
}

/// Delivers like Pub/Sub: repeats until an ack, even while an earlier delivery still runs.
async fn deliver(dice: Dice, app: Router, sql: Arc<FakeSql>, seed: u64) {
    for _ in 0..1000 {
        tokio::time::sleep(dice.up_to(5000)).await;
        let push = Push::empty().id("m");
        // The ack deadline. The run goes on after the hang-up.
        let limit = secs(1) + dice.up_to(30_000);
        let Ok(answer) = tokio::time::timeout(limit, push.send(&app)).await else { continue };
        let effects = sql.effects().len();
        assert!(effects <= 1, "seed {seed}: committed {effects} times");
        if answer.acked() {
            assert_eq!(effects, 1, "seed {seed}: acked as {answer:?} without a commit");
            return;
        }
    }
    panic!("seed {seed}: never acked");
}

/// Random outages.
async fn outages(dice: Dice, sql: Arc<FakeSql>) {
    while sql.clock().monotonic() < FAULTY {
        tokio::time::sleep(dice.up_to(20_000)).await;
        sql.down(true);
        tokio::time::sleep(dice.up_to(8000)).await;
        sql.down(false);
    }
}

async fn scenario(seed: u64) {
    pushonce_core::random::seed(seed);
    let (world, dice) = (World::new(), Dice::of(seed));
    let mut layer = world.layer().lease(secs(6));
    if seed.is_multiple_of(3) {
        layer = layer.time_limit(secs(9));
    }
    let thrown = dice.clone();
    let app = world.app(layer, move |sql, lease| work(thrown.clone(), sql, lease));
    let mut all = tokio::task::JoinSet::new();
    all.spawn(outages(dice.clone(), world.sql.clone()));
    for _ in 0..COPIES {
        all.spawn(deliver(dice.clone(), app.clone(), world.sql.clone(), seed));
    }
    while let Some(ended) = all.join_next().await {
        ended.unwrap();
    }
    // Late commits have arrived by now.
    tokio::time::sleep(secs(120)).await;
    assert_eq!(world.sql.effects(), ["m"], "seed {seed}");
    world.sql.heal();
    assert_eq!(push(&app, "m").await, DUPLICATE, "seed {seed}");
}

#[test]
fn a_message_is_committed_once_under_random_faults() {
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Hide the planned panics of the handlers.
        if !panic.payload().downcast_ref::<&str>().is_some_and(|text| text.ends_with("the commit")) {
            quiet(panic);
        }
    }));
    for seed in 0..by_suite(60, 300) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.unwrap().block_on(scenario(seed));
    }
}
