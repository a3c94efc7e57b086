//! Leases are renewed while the work runs, and a holder notices when it has lost its lease.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::FutureExt as _;
use pushonce::guard::RunError;
use pushonce::key::IntoKey;
use pushonce::store::BoxError;
use pushonce::store::record::{Progress, State};
use pushonce::{History, Lease};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::support::log::Log;

use crate::execution::fixture::{assert_in_progress, begin, crash, slow};
use crate::fixture::{Runs, SECOND, World, lines_with, secs, yield_until};

#[tokio::test(start_paused = true)]
async fn a_renewed_lease_protects_long_work() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.lock("k").lease(secs(9)).run(slow(secs(60)))).await;
    let fence = world.record("k").await.unwrap().fence;
    for _ in 0..59 {
        tokio::time::sleep(SECOND).await;
        assert_in_progress(world.lock("k").run(runs.work()).await);
    }
    holder.await.unwrap().unwrap();
    assert_eq!(runs.count(), 0);
    assert_eq!(world.record("k").await.unwrap().fence, fence);
}

#[test]
fn a_crash_frees_the_key_within_a_lease() {
    let (world, clock) = World::manual();
    crash({
        let (world, clock) = (world.clone(), clock.clone());
        async move {
            let work = std::future::pending::<Result<(), _>>();
            let holder = begin(world.lock("k").lease(secs(9)).run(work)).await;
            for _ in 0..100 {
                tokio::time::sleep(SECOND).await;
                clock.advance(SECOND);
            }
            drop(holder);
        }
    });
    crash(async move {
        assert!(assert_in_progress(world.lock("k").run(async { Ok(()) }).await) <= secs(9));
        clock.advance(secs(9));
        let history = world.lock("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
        assert_eq!(history, History::Unknown { runs: 1 });
    });
}

#[tokio::test(start_paused = true)]
async fn the_first_renewal_counts_from_sending_the_claim() {
    let world = World::paused();
    world.chaos.next(On::Claim, Fault::Stall(Duration::from_millis(2900)));
    let holder = begin(world.lock("k").lease(secs(9)).run(slow(secs(20)))).await;
    tokio::time::sleep(Duration::from_millis(3500)).await;
    assert_eq!(world.chaos.trips().swaps, 2, "the claim and one renewal");
    holder.await.unwrap().unwrap();
}

/// Work that ends when its lease is lost. Returns how long that took.
async fn until_lost(lease: Lease) -> Result<Duration, BoxError> {
    // The limit makes a test fail instead of hang if the lease is never lost.
    lost_within(secs(600), lease).await
}

async fn lost_within(limit: Duration, lease: Lease) -> Result<Duration, BoxError> {
    let began = tokio::time::Instant::now();
    tokio::time::timeout(limit, lease.lost()).await?;
    assert_eq!(lease.left(), Duration::ZERO);
    Ok(began.elapsed())
}

/// A change of a default is a breaking change.
#[tokio::test(start_paused = true)]
async fn the_default_durations_stay_the_same() {
    let (world, began) = (World::paused(), tokio::time::Instant::now());
    let endless = world.lock("k").run(std::future::pending::<Result<(), _>>()).await;
    assert!(matches!(endless, Err(RunError::Work(_))), "{endless:?}");
    assert_eq!(began.elapsed().as_secs(), 900);
    let record = world.record("k").await.unwrap();
    assert_eq!((record.lease, record.ttl), (secs(30), secs(604_800)));
}

#[tokio::test(start_paused = true)]
async fn renewals_stop_at_the_time_limit() {
    let world = World::paused();
    let guarded = world.lock("k").lease(secs(9)).time_limit(secs(30));
    guarded.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    assert!(assert_in_progress(world.lock("k").run(async { Ok(()) }).await) <= secs(9));
    tokio::time::sleep(secs(9)).await;
    world.lock("k").run(async { Ok(()) }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_after_an_outage() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = begin(world.lock("k").lease(secs(30)).run(slow(secs(600)))).await;
    world.chaos.always(On::Any, Fault::LoseBefore);
    tokio::time::sleep(secs(300)).await;
    world.chaos.heal();
    tokio::time::sleep(secs(10)).await;
    assert_in_progress(world.lock("k").run(runs.work()).await);
    holder.await.unwrap().unwrap();
    assert_eq!((runs.count(), world.key_state("k").await), (0, Some(State::Done)));
}

/// Renewals run on real time and real threads, because the handler blocks its thread. The lease ages only when the test
/// moves the store's clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_blocks_its_thread_keeps_its_lease() {
    let (world, clock) = World::manual();
    let lease = Duration::from_millis(300);
    let (finish, is_finished) = std::sync::mpsc::channel();
    let holder = tokio::spawn(world.lock("k").lease(lease).run(async move { Ok(is_finished.recv()?) }));
    world.until("k", State::Claimed).await;
    let deadline = Deadline::until("the lease is renewed");
    // Four leases in all.
    for _ in 0..12 {
        clock.advance(lease / 3);
        let before = world.record("k").await.unwrap().token;
        while world.record("k").await.unwrap().token == before {
            deadline.check();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_in_progress(world.lock("k").run(async { Ok(()) }).await);
    }
    finish.send(()).unwrap();
    holder.await.unwrap().unwrap();
}

/// Nothing else runs here, so the other threads of the runtime sleep when the work begins to block.
#[test]
fn a_handler_that_blocks_after_a_wait_keeps_its_lease() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    let (world, _clock) = World::manual();
    let lease = Duration::from_millis(600);
    let (renewed, is_renewed) = std::sync::mpsc::channel();
    let holder = runtime.spawn(world.lock("k").lease(lease).run(async move {
        tokio::time::sleep(lease / 20).await;
        Ok(is_renewed.recv()?)
    }));
    let mut tokens = HashSet::new();
    let deadline = Deadline::until("the holder has finished");
    while !holder.is_finished() {
        deadline.check();
        // The claim writes the first token, and each renewal another one.
        tokens.extend(world.record("k").now_or_never().flatten().map(|record| record.token));
        if tokens.len() > 3 {
            let _ = renewed.send(());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    runtime.block_on(holder).unwrap().expect("renewed while it blocks");
}

#[tokio::test]
async fn a_blocked_runtime_is_logged() {
    let (log, _guard) = Log::capture();
    let (world, _clock) = World::manual();
    let lease = Duration::from_millis(300);
    let blocking = async {
        std::thread::sleep(Duration::from_millis(1500));
        Ok(())
    };
    world.lock("k").lease(lease).run(blocking).await.unwrap();
    yield_until("the remedy is logged", || !lines_with(&log, "spawn_blocking").is_empty()).await;
    assert_eq!(lines_with(&log, "spawn_blocking").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_an_idle_instance_is_not_logged() {
    let (log, _guard) = Log::capture();
    let world = World::paused();
    world.lock("k").run(slow(SECOND)).await.unwrap();
    tokio::time::advance(secs(600)).await;
    world.lock("other").run(slow(SECOND)).await.unwrap();
    assert!(lines_with(&log, "spawn_blocking").is_empty());
}

#[tokio::test(start_paused = true)]
async fn quick_work_costs_no_renewal() {
    let world = World::paused();
    for _ in 0..3 {
        world.lock("k").run(slow(secs(9))).await.ok();
    }
    assert_eq!(world.chaos.trips().swaps, 4, "a claim, a completion and two claims that fail");
}

#[tokio::test(start_paused = true)]
async fn a_lease_lost_during_a_suspension_is_noticed() {
    let (world, clock) = World::manual();
    let work = |lease: Lease| async move {
        let resumed = async { clock.ahead(secs(60 * 60)) }; // no timer ran meanwhile
        let (lost, ()) = tokio::join!(tokio::time::timeout(SECOND, lease.lost()), resumed);
        Ok(lost?)
    };
    world.lock("k").run_with(work).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_renewals_the_lease_is_lost_at_its_end() {
    let world = World::paused();
    world.chaos.always(On::Renew, Fault::Fail);
    let held = world.lock("k").lease(secs(9)).run_with(until_lost).await.unwrap();
    assert!(held >= secs(9) && held < secs(10), "{held:?}");
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_does_not_lose_the_lease() {
    let world = World::paused();
    world.chaos.always(On::Any, Fault::Fail);
    world.chaos.heal();
    let holder = begin(world.lock("k").lease(secs(9)).run_with(|lease: Lease| async move {
        tokio::select! {
            () = lease.lost() => Err("lost".into()),
            () = tokio::time::sleep(secs(30)) => Ok(()),
        }
    }))
    .await;
    world.chaos.always(On::Any, Fault::LoseBefore);
    tokio::time::sleep(secs(8)).await;
    world.chaos.heal();
    holder.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_never_takes_its_key_back() {
    let (world, clock) = World::manual();
    let (noticed, uncertain) = (Runs::default(), Runs::default());
    let hook = uncertain.clone();
    let guarded = world.lock("k").lease(secs(9)).on_uncertain(move |_| _ = hook.add());
    let lost = noticed.clone();
    let frozen = begin(guarded.run_with(|lease: Lease| async move {
        lease.lost().await;
        lost.add();
        Ok(())
    }))
    .await;
    clock.advance(secs(9)); // no timer of the holder runs meanwhile
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let heir = begin(world.other_instance().lock("k").run(async move { Ok(released.await?) })).await;
    let holder = world.record("k").await.unwrap().holder;
    frozen.await.unwrap().unwrap();
    assert_eq!((noticed.count(), uncertain.count()), (1, 1));
    assert_eq!(world.record("k").await.unwrap().holder, holder);
    release.send(()).unwrap();
    heir.await.unwrap().unwrap();
    assert_eq!((world.key_state("k").await, uncertain.count()), (Some(State::Done), 1));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_record_ends_the_lease_at_once() {
    let (world, uncertain) = (World::paused(), Runs::default());
    let hook = uncertain.clone();
    let guarded = world.lock("k").lease(secs(9)).on_uncertain(move |_| _ = hook.add());
    let holder = begin(guarded.run_with(until_lost)).await;
    world.memory.forget(&"k".into_key().unwrap());
    let held = holder.await.unwrap().unwrap();
    assert!(held <= secs(4), "{held:?}");
    assert_eq!((world.key_state("k").await, uncertain.count()), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn a_pending_renewal_cannot_undo_the_completion() {
    for fault in [Fault::Stall(SECOND), Fault::Late(SECOND), Fault::LoseAnswer, Fault::LoseBefore] {
        let world = World::paused();
        world.chaos.next(On::Renew, fault);
        world.lock("k").lease(secs(9)).run(slow(Duration::from_millis(3100))).await.unwrap();
        tokio::time::sleep(secs(20)).await;
        assert!(!world.chaos.has_next(), "{fault:?}: no renewal was in flight");
        assert_eq!(world.key_state("k").await, Some(State::Done), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_renewal_does_not_delay_the_answer() {
    let world = World::paused();
    world.chaos.next(On::Renew, Fault::Stall(secs(30)));
    let began = tokio::time::Instant::now();
    world.lock("k").lease(secs(30)).run(slow(secs(11))).await.unwrap();
    assert!(began.elapsed() <= Duration::from_millis(12_500), "{:?}", began.elapsed());
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_renews_its_lease() {
    let (world, runs) = (World::paused(), Runs::default());
    let first = begin(world.at_most_once("k").lease(secs(9)).run_with(|lease: Lease| async move {
        tokio::select! {
            () = lease.lost() => Err("lost".into()),
            () = tokio::time::sleep(secs(60)) => Ok(lease.left()),
        }
    }))
    .await;
    tokio::time::sleep(secs(50)).await;
    assert_in_progress(world.at_most_once("k").run(runs.work()).await);
    assert!(first.await.unwrap().unwrap().unwrap() > secs(60));
    assert_eq!((world.receipt("k").await.progress, runs.count()), (Progress::Finished, 0));
}
