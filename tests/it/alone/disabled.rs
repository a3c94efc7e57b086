//! `PUSHONCE_DISABLED` switches the guards off, and is refused on Cloud Run.

use std::sync::Arc;

use pushonce::error::{Misuse, Panicked, TimedOut};
use pushonce::guard::{RunError, mutex};
use pushonce::{History, Lease};
use pushonce_testing::chaos::Trips;
use pushonce_testing::support::log::Log;
use tracing::Level;

use crate::alone::alone::alone;
use crate::execution::fixture::find;
use crate::fixture::{Runs, World, lines_with, secs};

#[test]
fn disabled_verbs_run_each_time_without_the_store() {
    let name = "alone::disabled::disabled_verbs_run_each_time_without_the_store";
    alone(name, &[("PUSHONCE_DISABLED", "on")], async {
        let (world, runs, (log, _guard)) = (World::paused(), Runs::default(), Log::capture());
        for _ in 0..2 {
            world.lock("k").run(runs.work()).await.unwrap();
            world.mutex("k").run(runs.work()).await.unwrap();
            assert_eq!(world.at_most_once("k").run(runs.work()).await.unwrap(), Some(()));
        }
        // No key is held, so a nested run is not misuse.
        let store = world.store.clone();
        let nested = async move { Ok(mutex("k", &store).run(async { Ok("inner") }).await?) };
        assert_eq!(world.mutex("k").run(nested).await.unwrap(), "inner");
        assert_eq!((runs.count(), world.chaos.trips()), (6, Trips::default()));
        let warnings = lines_with(&log, "PUSHONCE_DISABLED");
        assert!(warnings.len() == 1 && warnings.iter().all(|line| line.level == Level::WARN), "{warnings:?}");
    });
}

#[test]
fn disabled_verbs_keep_lease_panic_handling_and_time_limit() {
    let name = "alone::disabled::disabled_verbs_keep_lease_panic_handling_and_time_limit";
    alone(name, &[("PUSHONCE_DISABLED", "1")], async {
        let world = Arc::new(World::paused());
        let work = |lease: Lease| async move {
            assert_eq!((lease.history(), lease.left()), (History::Fresh, secs(60)));
            Ok((lease.fence(), lease.effect_id("charge")))
        };
        let (low, effect) = world.lock("k").time_limit(secs(60)).run_with(work).await.unwrap();
        tokio::time::sleep(secs(1)).await;
        let (high, same) = world.lock("k").time_limit(secs(60)).run_with(work).await.unwrap();
        assert!(low < high && effect == same);
        let panicked = world.lock("k").run::<(), _>(async { panic!("no") }).await.unwrap_err();
        assert_eq!(find::<Panicked>(&panicked).unwrap().message, "no");
        let failed = world.lock("k").run::<(), _>(async { Err("no".into()) }).await.unwrap_err();
        assert!(matches!(failed, RunError::Work(_)), "{failed:?}");
        let endless = std::future::pending::<Result<(), _>>();
        let late = world.lock("k").time_limit(secs(1)).run(endless).await.unwrap_err();
        assert!(find::<TimedOut>(&late).is_some(), "{late:?}");
        let refused = world.lock(" ").run(async { Ok(()) }).await;
        assert!(matches!(refused, Err(RunError::Key(_))), "{refused:?}");
    });
}

async fn refused(says: &str) {
    let (world, runs) = (World::paused(), Runs::default());
    let refused = world.lock("k").run(runs.work()).await;
    let Err(RunError::Misuse(Misuse::Setting(text))) = refused else { panic!("{refused:?}") };
    assert!(text.contains("PUSHONCE_DISABLED") && text.contains(says), "{text}");
    assert_eq!((runs.count(), world.chaos.trips()), (0, Trips::default()));
}

#[test]
fn disabling_is_refused_on_cloud_run() {
    let variables = [("PUSHONCE_DISABLED", "true"), ("K_SERVICE", "orders")];
    alone("alone::disabled::disabling_is_refused_on_cloud_run", &variables, refused("K_SERVICE"));
}

#[test]
fn an_unknown_value_is_refused() {
    let name = "alone::disabled::an_unknown_value_is_refused";
    alone(name, &[("PUSHONCE_DISABLED", "maybe")], refused("maybe"));
}

#[test]
fn the_value_off_does_not_disable() {
    alone("alone::disabled::the_value_off_does_not_disable", &[("PUSHONCE_DISABLED", "off")], async {
        let (world, runs) = (World::paused(), Runs::default());
        world.lock("k").run(runs.work()).await.unwrap();
        world.lock("k").run(runs.work()).await.unwrap_err();
        assert_eq!(runs.count(), 1);
    });
}
