//! Mistakes that the matrix must find: broken stores, wrong errors, faults that never happened, and wrong cells.

use std::sync::Arc;
use std::time::Duration;

use pushonce_testing::chaos::{Chaos, Fault as Fake};
use pushonce_testing::support::faulty_store::FaultyStore;
use tokio::task::LocalSet;

use super::cell::Cell;
use super::faults::Fault;
use super::injector::{Injection, Injector};
use super::rows::Row;
use super::runner::{Cells, Link, RunningCells, Traffic, cell};
use super::{page, steps};
use crate::faults::site::Site;

/// The failure of a cell after `tamper` has broken it.
async fn failed(site: &Site, link: Link, row: Row, fault: Fault, tamper: impl FnOnce(&mut Cell)) -> String {
    let cells = async {
        let mut cell = Arc::into_inner(cell(site, (row, fault), None, &link)).expect("the only reference");
        tamper(&mut cell);
        let (cell, mut made) = (Arc::new(cell), RunningCells::default());
        made.make(&cell, steps::make(cell.clone()));
        made.cells().await
    };
    let cells = LocalSet::new().run_until(cells).await;
    cells.into_values().next().expect("a cell").expect_err("the cell must fail")
}

/// The same on the store in memory.
async fn failed_within(row: Row, fault: Fault, tamper: impl FnOnce(&mut Cell, Arc<Chaos>)) -> String {
    let site = Site::memory().await;
    let chaos = Chaos::new(site.store());
    failed(&site, Link::InProcess(chaos.clone()), row, fault, |cell| tamper(cell, chaos)).await
}

fn assert_has(failed: &str, words: &str) {
    assert!(failed.contains(words), "{failed}");
}

#[tokio::test]
async fn a_store_without_conditions_fails() {
    let failed = failed_within(Row::ReclaimSwap, Fault::CutAfter, |cell, _| {
        // It ignores the expected version. Creates still need an absent record, or no record would last.
        let store = FaultyStore::over(pushonce::Store::memory()).on_swap(async |mut write| {
            write.seen = write.seen.and(write.store.read(&write.key).await?.map(|stored| stored.version));
            write.send().await
        });
        let store = Arc::new(store);
        let chaos = Chaos::new(store.clone());
        cell.strike = Injection::Fake(chaos.clone(), Fault::CutAfter.simulated());
        cell.store = Injector::new(chaos.into(), store.clone().into());
        cell.direct = store.into();
    });
    assert_has(&failed.await, "a replaced holder");
}

#[tokio::test]
async fn a_transient_fault_reported_as_permanent_fails() {
    let failed = failed_within(Row::CompleteSwap, Fault::CutAfter, |cell, chaos| {
        cell.strike = Injection::Fake(chaos, Fake::Refuse);
    });
    assert_has(&failed.await, "a transient fault was reported as permanent");
}

#[tokio::test]
async fn an_error_that_denies_a_possible_write_fails() {
    let failed = failed_within(Row::ReleaseSwap, Fault::CutAfter, |cell, chaos| {
        cell.strike = Injection::Fake(chaos, Fake::Fail);
    });
    assert_has(&failed.await, "the write may have happened, but the error denies it");
}

#[tokio::test]
async fn a_missing_call_fails() {
    let failed = failed_within(Row::FirstClaimRead, Fault::CutBefore, |cell, chaos| {
        cell.lost = Injection::Fake(chaos, Fake::Stall(Duration::ZERO));
    });
    assert_has(&failed.await, "the fault never happened: there was no Read");
}

#[tokio::test]
async fn a_fault_on_another_connection_fails() {
    let site = Site::fake_gcs().await;
    let [link, other] = [site.proxy().await, site.proxy().await].map(Arc::new);
    let failed =
        failed(&site, Link::Wire(link, Traffic::Alone), Row::FirstClaimCreate, Fault::CutBefore, |cell| {
            cell.strike = Injection::CutBefore(other.clone());
            cell.proxy = Some(other);
        });
    assert_has(&failed.await, "no request matched");
}

#[test]
fn a_missing_or_different_cell_fails() {
    let all = Row::ALL.len() * if page::is_whole() { Fault::ALL.len() } else { 3 };
    assert_eq!(page::wrong("postgres", &Cells::new()).len(), all);
    let at = (Row::CompleteSwap, Fault::CutAfter);
    let wrong = |said| all - page::wrong("postgres", &Cells::from([(at, Ok(said))])).len();
    assert_eq!((wrong("recorded"), wrong("lost")), (1, 0));
}
