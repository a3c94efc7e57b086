//! Runs many rounds for every store and point. No kill may create a second task for a key or block its callers.

use std::collections::{BTreeMap, HashMap};
use std::io::Write as _;
use std::sync::Arc;
use std::time::Instant;

use functional::listing::all_pages;
use pushonce::store::Filter;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::submit_crashes::point::{KEYS, Point, TASKS};
use crate::submit_crashes::program;
use crate::submit_crashes::report;
use crate::submit_crashes::round::Round;
use crate::submit_crashes::site::Site;
use crate::submit_crashes::totals::Totals;

/// Rounds mostly wait for their process and their store, so several run at once.
const AT_A_TIME: usize = 4;

#[test]
fn no_kill_makes_a_second_task() {
    // This process is one to be killed.
    if program::played() {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(storm(rounds()));
}

/// The number of rounds for each point and store.
pub(crate) fn rounds() -> usize {
    std::env::var("PUSHONCE_ROUNDS").map_or(functional::by_suite(3, 20), |rounds| rounds.parse().unwrap())
}

async fn storm(rounds: usize) {
    // All stores that outlive a process.
    let sites = [
        Site::sqlite().await,
        Site::redis().await,
        Site::postgres().await,
        Site::mariadb().await,
        Site::datastore_emulator().await,
        Site::firestore_emulator().await,
        Site::s3().await,
        Site::fake_gcs().await,
    ]
    .map(Arc::new);
    let names: Vec<_> = sites.iter().map(|site| site.name).collect();
    let (totals, turns) = (Arc::new(Totals::of(&names)), Arc::new(Semaphore::new(AT_A_TIME)));
    let (began, mut playing, mut named) = (Instant::now(), JoinSet::new(), HashMap::new());
    for round in 0..rounds {
        for (point, site) in
            Point::ALL.into_iter().flat_map(|point| sites.iter().map(move |site| (point, site)))
        {
            let turn = turns.clone().acquire_owned().await.unwrap();
            let (site, totals) = (site.clone(), totals.clone());
            let name = format!("{}, {point}, {round}", site.name);
            let played = playing.spawn(async move {
                let store = site.name;
                totals.began(store, point);
                let round = Round::new(site, point, &format!("{point}-{round}")).await;
                totals.ended(store, point, &round.play(&totals).await);
                drop(turn);
            });
            named.insert(played.id(), name);
        }
    }
    let mut failures = Vec::new();
    while let Some(played) = playing.join_next().await {
        failures.extend(played.err().map(|failed| format!("{}: {failed}", named[&failed.id()])));
    }
    // Written directly to stderr, because the test runner hides what `println!` writes in tests that pass.
    let took = began.elapsed().as_secs_f64();
    let table = format!("\n{totals}{rounds} rounds of each took {took:.0} s, {AT_A_TIME} at a time\n");
    std::io::stderr().write_all(table.as_bytes()).unwrap();
    failures.extend(totals.broken(rounds));
    assert!(failures.is_empty(), "{failures:#?}");
    for site in &sites {
        // There are no other tasks, and all are completed.
        let all = BTreeMap::from([("completed".to_owned(), rounds * Point::ALL.len())]);
        for space in [TASKS, KEYS] {
            assert_eq!(states(site, space).await, all, "{}: {space}", site.name);
        }
        report::test(site.name, "submit_crashes::storm::no_kill_makes_a_second_task");
    }
}

/// The number of records in each state.
pub(crate) async fn states(site: &Site, space: &str) -> BTreeMap<String, usize> {
    let store = site.store();
    let filter = Filter { prefix: format!("{space}:"), ..Filter::default() };
    let list = async |page| store.list(&filter, &page).await.map(|it| (it.found, it.next)).unwrap();
    let mut states = BTreeMap::new();
    for found in all_pages(list).await {
        let data: Value = serde_json::from_slice(&found.stored.unwrap().record.data).unwrap();
        *states.entry(data["state"].as_str().unwrap().to_owned()).or_default() += 1;
    }
    states
}
