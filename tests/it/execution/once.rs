//! `lock` skips a completed key until its ttl is over, and runs failed work again.

use std::collections::HashSet;

use pushonce::History;
use pushonce::guard::{RunError, Skip};
use pushonce::store::record::{Progress, State};

use crate::execution::fixture::{assert_in_progress, begin, crash, slow};
use crate::fixture::{Runs, World, secs};

#[tokio::test(start_paused = true)]
async fn a_recorded_key_is_skipped_until_its_ttl_has_passed() {
    // After the ttl a late redelivery runs again, so the default ttl is Pub/Sub's retention.
    let (world, runs) = (World::paused(), Runs::default());
    world.lock("k").ttl(secs(60)).run(runs.work()).await.unwrap();
    tokio::time::sleep(secs(59)).await;
    // The ttl in the record counts, not the one of the second run.
    let again = world.lock("k").ttl(secs(1)).run(runs.work()).await;
    let Err(RunError::Skipped(Skip::Duplicate { receipt: Some(receipt), conflict: false })) = again else {
        panic!("{again:?}");
    };
    assert_eq!(receipt.progress, Progress::Finished);
    tokio::time::sleep(secs(1)).await;
    let history = world.lock("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!((runs.count(), history), (1, History::Fresh));
}

#[tokio::test(start_paused = true)]
async fn a_first_message_costs_two_trips_and_a_duplicate_one() {
    let world = World::paused();
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    let first = world.chaos.take();
    assert_eq!((first.reads, first.swaps), (0, 2));
    world.lock("k").run(async { Ok(()) }).await.unwrap_err();
    let duplicate = world.chaos.take();
    assert_eq!((duplicate.reads, duplicate.swaps), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn failed_work_runs_again_with_its_history() {
    let world = World::paused();
    for failures in 1..=2 {
        let failed = world.lock("k").run(async { Err::<(), _>("no".into()) }).await;
        assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
        assert_eq!(world.record("k").await.unwrap().runs, failures);
    }
    let history = world.lock("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!(history, History::Failed { runs: 2 });
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_duplicate_is_in_progress() {
    let world = World::paused();
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let first = begin(world.lock("k").lease(secs(60)).run(async move { Ok(released.await?) })).await;
    // After a third of the lease it was just renewed.
    tokio::time::sleep(secs(20)).await;
    let second = world.lock("k").run(async { Ok(()) }).await;
    let Err(RunError::Skipped(Skip::InProgress { left })) = second else { panic!("{second:?}") };
    assert!(left > secs(59) && left < secs(60), "{left:?}");
    release.send(()).unwrap();
    first.await.unwrap().unwrap();
}

#[test]
fn a_crashed_holder_is_replaced_when_its_lease_lapses() {
    let (world, clock) = World::manual();
    crash({
        let world = world.clone();
        async move {
            drop(begin(world.lock("k").lease(secs(60)).run(std::future::pending::<Result<(), _>>())).await);
        }
    });
    let fence =
        |world: &World| futures_util::FutureExt::now_or_never(world.record("k")).unwrap().unwrap().fence;
    let first = fence(&world);
    crash({
        let world = world.clone();
        async move {
            assert_in_progress(world.lock("k").run(async { Ok(()) }).await);
            clock.advance(secs(60));
            let work = |lease: pushonce::Lease| async move { Ok((lease.history(), lease.fence())) };
            let (history, second) = world.lock("k").run_with(work).await.unwrap();
            assert_eq!(history, History::Unknown { runs: 1 });
            assert!(second > first);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn work_is_recorded_after_its_lease_if_not_replaced() {
    let world = World::paused();
    world.lock("k").lease(secs(10)).run(slow(secs(30))).await.unwrap();
    assert_eq!(world.key_state("k").await, Some(State::Done));
}

#[tokio::test(start_paused = true)]
async fn two_consumers_may_use_the_same_key_text() {
    let (world, runs) = (World::paused(), Runs::default());
    world.lock(("stock", "po-1")).run(runs.work()).await.unwrap();
    world.lock(("mail", "po-1")).run(runs.work()).await.unwrap();
    assert_eq!(runs.count(), 2);
}

async fn effect_id(world: &World, key: (&'static str, &'static str), name: &'static str) -> String {
    let work = move |lease: pushonce::Lease| async move { Ok(lease.effect_id(name)) };
    world.lock(key).run_with(work).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_effect_id_differs_for_each_consumer_key_and_name() {
    let ids = [
        effect_id(&World::paused(), ("orders", "po-1"), "charge").await,
        effect_id(&World::paused(), ("orders", "po-1"), "mail").await,
        effect_id(&World::paused(), ("orders", "po-2"), "charge").await,
        effect_id(&World::paused(), ("stock", "po-1"), "charge").await,
        effect_id(&World::paused(), ("orders", "po-1c"), "harge").await,
        effect_id(&World::paused(), ("orders", "po-1"), "").await,
        effect_id(&World::paused(), ("orders", "ü".repeat(2000).leak()), "ü").await,
    ];
    assert!(ids.iter().all(|id| id.len() <= 64 && id.is_ascii()), "{ids:?}");
    assert_eq!(ids.iter().collect::<HashSet<_>>().len(), ids.len());
}

#[tokio::test(start_paused = true)]
async fn a_rerun_has_the_same_effect_id() {
    let world = World::paused();
    let (sender, receiver) = std::sync::mpsc::channel();
    for _ in 0..2 {
        let sender = sender.clone();
        let work = move |lease: pushonce::Lease| async move {
            sender.send((lease.effect_id("charge"), lease.fence()))?;
            Err::<(), _>("no".into())
        };
        world.lock("k").run_with(work).await.unwrap_err();
    }
    let ((first, low), (second, high)) = (receiver.recv().unwrap(), receiver.recv().unwrap());
    assert_eq!(first, second);
    assert!(low < high);
    // This id must never change, or a deployment could cause a second charge.
    assert_eq!(
        effect_id(&World::paused(), ("orders", "po-1"), "charge").await,
        "27cfeab316e701ac7777a8cdd488e6c4ba36c6957d82705b920faef14d5a75c3"
    );
}
