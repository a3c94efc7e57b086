//! Of many simultaneous claims of one key, one runs, and no caller gets an error.

use pushonce::Store;
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::guard::{RunError, Skip};
use pushonce::lock;

use crate::faults::fixture::Runs;
use crate::faults::site::Site;
use crate::support::key;
use functional::on_servers;

const RACERS: usize = 20;
/// Each store has its own connections, like an instance.
const STORES: usize = 4;

on_servers! {
    all {
        one_of_many_first_claims_runs
    }
}

async fn one_of_many_first_claims_runs(site: &Site) {
    let stores: Vec<_> = (0..STORES).map(|_| site.store()).collect();
    // SeaweedFS queues the writes of one object, and the last of twenty would wait until its request times out.
    let (racers, at_once) = if site.name == "s3" { (8, 2) } else { (RACERS, 1) };
    for first in (0..functional::by_suite(6, 200)).step_by(at_once) {
        join_all((first..first + at_once).map(|number| round(&stores, racers, number))).await;
    }
}

async fn round(stores: &[Store], racers: usize, round: usize) {
    let one = std::iter::repeat_n(key(format!("{round}")), racers);
    let neighbours = (0..racers).map(|racer| key(format!("{round}-{racer}")));
    let (for_one, for_neighbours) = (Runs::default(), Runs::default());
    let race = one.zip(std::iter::repeat(&for_one)).chain(neighbours.zip(std::iter::repeat(&for_neighbours)));
    let race = race.zip(stores.iter().cycle()).map(|((key, runs), store)| {
        let (runs, direct) = (runs.clone(), store.clone());
        lock(key, store).wait(Duration::ZERO).run_with(|lease| async move {
            runs.run(direct, lease).await;
            Ok(())
        })
    });
    for ended in join_all(race).await {
        let skipped =
            |error: &_| matches!(error, RunError::Skipped(Skip::InProgress { .. } | Skip::Duplicate { .. }));
        assert!(ended.as_ref().err().is_none_or(skipped), "round {round}: {ended:?}");
    }
    assert_eq!((for_one.count(), for_neighbours.count()), (1, racers as u32), "round {round}");
}
