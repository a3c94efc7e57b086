//! A timeout cancels the work but keeps the claim, because something that the work started may go on.

use pushonce::History;
use pushonce::error::TimedOut;
use pushonce::guard::RunError;
use pushonce::store::record::State;

use crate::execution::fixture::{assert_in_progress, find, slow};
use crate::fixture::{Runs, World, secs};

/// Counts when it is dropped.
struct Dropped(Runs);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.add();
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_stops_the_work_and_keeps_the_claim() {
    let (world, dropped) = (World::paused(), Runs::default());
    let (began, held) = (tokio::time::Instant::now(), Dropped(dropped.clone()));
    let work = async move {
        let _held = held;
        std::future::pending::<Result<(), _>>().await
    };
    let late = world.lock("k").lease(secs(60)).time_limit(secs(10)).run(work).await.unwrap_err();
    assert!(matches!(late, RunError::Work(_)), "{late:?}");
    assert_eq!(find::<TimedOut>(&late).unwrap().limit, secs(10));
    assert_eq!((began.elapsed().as_secs(), dropped.count()), (10, 1));
    assert_in_progress(world.lock("k").run(async { Ok(()) }).await);
    // The lease was not renewed in these 10 s, so it ends a minute after the claim.
    tokio::time::sleep(secs(50)).await;
    let history = world.lock("k").run_with(|lease| async move { Ok(lease.history()) }).await.unwrap();
    assert_eq!(history, History::Unknown { runs: 1 });
}

#[tokio::test(start_paused = true)]
async fn work_that_succeeds_at_the_limit_is_recorded() {
    let world = World::paused();
    world.lock("k").time_limit(secs(10)).run(slow(secs(10))).await.unwrap();
    assert_eq!(world.key_state("k").await, Some(State::Done));
}
