//! The number of pending undos of `at_most_once` is limited, which does not affect other verbs.

use std::time::Duration;

use pushonce_core::__private::isolate_background;
use pushonce_testing::chaos::{Fault, On};

use crate::execution::fixture::is_unavailable;
use crate::fixture::{Runs, World, secs};

const LEASE: Duration = secs(30);

#[tokio::test(start_paused = true)]
async fn too_many_pending_undos_refuse_at_most_once() {
    let _background = isolate_background();
    // Claims have no answer, and no undo succeeds.
    let (out, well, runs) = (World::paused(), World::paused(), Runs::default());
    out.chaos.always(On::Swap, Fault::LoseBefore);
    let gives_up = |n| tokio::spawn(out.at_most_once(format!("k{n}")).lease(LEASE).run(async { Ok(()) }));
    // One at a time, because admission control would reject most of a burst before it is sent.
    for caller in (1..1024).map(gives_up) {
        let given_up = caller.await.unwrap();
        assert!(is_unavailable(&given_up), "{given_up:?}");
    }
    well.at_most_once("under").run(runs.work()).await.unwrap();
    let given_up = gives_up(1024).await.unwrap();
    assert!(is_unavailable(&given_up), "{given_up:?}");

    well.chaos.take();
    let refused = well.at_most_once("over").run(runs.work()).await;
    assert!(is_unavailable(&refused), "{refused:?}");
    assert_eq!((runs.count(), well.chaos.take().swaps), (1, 0));
    well.lock("another verb").run(runs.work()).await.unwrap();
    // Such a claim lapses by itself, so it is not undone now.
    let crowded = World::paused();
    crowded.chaos.always(On::Swap, Fault::LoseBefore);
    assert!(is_unavailable(&crowded.lock("k").lease(LEASE).run(async { Ok(()) }).await));
    crowded.chaos.take();
    tokio::time::sleep(LEASE / 2).await;
    assert_eq!(crowded.chaos.take().swaps, 0);
    // An `at_most_once` claim lasts for its ttl, so its undo is retried until the store answers.
    tokio::time::sleep(LEASE * 10).await;
    assert!(is_unavailable(&well.at_most_once("over").run(runs.work()).await));
    out.chaos.heal();
    tokio::time::sleep(LEASE).await;
    well.at_most_once("over").run(runs.work()).await.unwrap();
    assert_eq!(runs.count(), 3);
}
