//! Tests the tests themselves. Each must fail on a store that breaks it.

use std::sync::Arc;

use super::flawed::{self, Flaw, Flawed};
use super::slow::Slow;
use super::{Group, LAWS, Law, Reports, Subject};
use pushonce_core::key::Key;
use pushonce_core::store::chaos::Chaos;
use pushonce_core::store::{BoxFuture, Store};

/// How many random seeds to try for each test about leases.
const SEEDS: u64 = 100;

struct Broken(Arc<Flawed>);

impl Subject for Broken {
    fn store(&self) -> Store {
        Store::from(&self.0).with_clock(self.0.clock.clone())
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        self.0.memory.forget(&self.0.named(key));
        Box::pin(async {})
    }

    fn reports_current(&self) -> Reports {
        Reports::Swaps
    }
}

/// A runtime on paused time.
pub(super) fn paused() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// Checks one test on a store with this flaw.
fn kept(law: &Law, flaw: Option<Flaw>) -> Result<(), String> {
    let runtime = paused();
    let result = runtime.block_on(async {
        let subject: Arc<dyn Subject> = Arc::new(Broken(Arc::new(Flawed::new(flaw))));
        match flaw {
            None => law.check(subject).await,
            // Random faults could fail the test for another reason.
            Some(_) => law.check_on(&subject, subject.store()).await,
        }
    });
    result.map_err(|breach| breach.to_string())
}

#[test]
fn every_law_passes_on_a_correct_store() {
    let broken: Vec<_> =
        LAWS.iter().filter_map(|law| Some(format!("{}: {}", law.name(), kept(law, None).err()?))).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_law_passes_on_a_slow_store() {
    // The slow store has no list and no purge.
    let broken: Vec<_> = LAWS
        .iter()
        .filter(|law| law.group != Group::Maintenance)
        .filter_map(|law| {
            let result = paused().block_on(async { law.check(Arc::new(Slow::new(flawed::paused()))).await });
            Some(format!("{}: {}", law.name(), result.err()?))
        })
        .collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_law_fails_on_a_store_with_its_flaw() {
    let holds: Vec<_> = LAWS
        .iter()
        .flat_map(|law| law.flaws.iter().map(move |flaw| (law, *flaw)))
        .filter(|(law, flaw)| kept(law, Some(*flaw)).is_ok())
        .map(|(law, flaw)| format!("{} passes although the store has the flaw {flaw:?}", law.name()))
        .collect();
    assert!(holds.is_empty(), "{holds:#?}");
}

#[test]
fn lease_laws_pass_under_random_faults() {
    for law in LAWS.iter().filter(|law| law.group == Group::Lease) {
        for seed in 0..SEEDS {
            let result = paused().block_on(async {
                pushonce_core::random::seed(seed);
                let subject: Arc<dyn Subject> = Arc::new(Broken(Arc::new(Flawed::new(None))));
                let store = subject.store();
                let chaos = Store::from(Chaos::random(&store, seed, 0.25));
                law.check_on(&subject, chaos.with_clock(store.clock().clone())).await
            });
            assert_eq!(result, Ok(()), "{} with the seed {seed}", law.name());
        }
    }
}

#[test]
fn laws_have_unique_names_a_sentence_and_a_flaw() {
    let mut names: Vec<_> = LAWS.iter().map(Law::name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), LAWS.len());
    assert!(LAWS.iter().all(|law| !law.says().is_empty()));
    // The tests without a flaw are about undos and resets. They test the core, and no flawed store here breaks them.
    assert_eq!(LAWS.iter().filter(|law| law.flaws.is_empty()).count(), 7);
}
