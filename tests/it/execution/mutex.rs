//! `mutex` runs the work of a key one at a time, and skips none of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pushonce::History;
use pushonce::store::record::{Ended, State};

use crate::execution::fixture::begin;
use crate::fixture::{Runs, SECOND, World, secs};

#[tokio::test(start_paused = true)]
async fn a_mutex_runs_one_at_a_time_and_drops_none() {
    let (world, inside, runs) = (World::paused(), Arc::new(AtomicU32::new(0)), Runs::default());
    let mut callers = Vec::new();
    for _ in 0..5 {
        let (inside, runs) = (inside.clone(), runs.clone());
        let work = async move {
            assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
            tokio::time::sleep(SECOND).await;
            inside.fetch_sub(1, Ordering::SeqCst);
            runs.add();
            Ok(())
        };
        callers.push(begin(world.mutex("k").wait(secs(60)).run(work)).await);
    }
    for caller in callers {
        caller.await.unwrap().unwrap();
    }
    assert_eq!(runs.count(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_success_clears_the_history_of_a_mutex() {
    let world = World::paused();
    world.mutex("k").run(async { Err::<(), _>("no".into()) }).await.unwrap_err();
    let history = world.mutex("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!(history, History::Failed { runs: 1 });
    let record = world.record("k").await.unwrap();
    assert_eq!((record.state, record.ended, record.runs), (State::Released, Ended::Fresh, 0));
    let history = world.mutex("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!(history, History::Fresh);
}

#[tokio::test(start_paused = true)]
async fn the_fence_rises_with_every_claim() {
    let world = World::paused();
    let mut last = 0;
    for _ in 0..4 {
        let fence = world.mutex("k").run_with(|lease| async move { Ok(lease.fence()) }).await.unwrap();
        assert!(fence > last);
        last = fence;
    }
}
