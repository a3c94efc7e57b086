//! The steps of an operator with a fault: reset, inspect, list and purge.

use pushonce::Store;
use std::sync::Arc;

use pushonce::guard::{RunError, Skip};
use pushonce::store::record::RunMode;
use pushonce::store::{Filter, Force, Inspected, Page, Reset, Status, StoreError};
use pushonce::{History, lock};

use super::cell::Cell;
use super::rows::Row;
use crate::faults::fixture::{assert_done, eventually};

/// The step makes no call, so no fault can hit it.
pub(crate) const NO_CALL: &str = "no call";

pub(crate) async fn make(row: Row, cell: &Arc<Cell>) -> &'static str {
    done_before(cell).await;
    match row {
        Row::InspectRead => inspect_step(cell).await,
        Row::List => list_step(cell).await,
        Row::Purge => purge_step(cell).await,
        _ => reset_step(cell).await,
    }
}

/// What the next operator finds after the first one's process was killed.
pub(crate) async fn find(row: Row, cell: &Arc<Cell>) -> &'static str {
    let direct = &cell.direct;
    match row {
        Row::InspectRead => match answer(direct, async |store| store.inspect(&cell.key).await).await {
            Some(found) => is_done(&found),
            None => return FORGOTTEN,
        },
        Row::List => match answer(direct, async |store| listed(cell, store).await).await {
            0 => return FORGOTTEN,
            found => assert_eq!(found, 1, "the key is not listed once"),
        },
        Row::Purge => _ = answer(direct, async |store| store.purge_expired(1000).await).await,
        _ => {
            _ = answer(direct, async |store| store.reset(&cell.key, Force::No).await).await;
            let (fence, _) = cell.next(RunMode::Lock).await;
            assert_done(&cell.direct(), &cell.key, fence).await;
        }
    }
    "killed, then answered"
}

/// The memory store is gone with its process.
const FORGOTTEN: &str = "killed, all forgotten";

fn is_done(found: &Inspected) {
    assert!(matches!(found.status, Status::Done { .. }), "{found:?}");
}

/// Records a success from another process.
async fn done_before(cell: &Arc<Cell>) {
    let (fence, _) = cell.next(RunMode::Lock).await;
    assert_done(&cell.direct(), &cell.key, fence).await;
}

/// The answer to an operator, and whether it came at the first attempt.
async fn asked<T>(cell: &Arc<Cell>, ask: impl AsyncFn(&Store) -> Result<T, StoreError>) -> (bool, T) {
    let first = ask(&cell.store()).await;
    cell.answered().await;
    match first {
        Ok(found) => (true, found),
        Err(error) => {
            assert!(error.is_transient(), "{error:?}");
            (false, answer(&cell.direct, ask).await)
        }
    }
}

/// Retries until there is an answer.
async fn answer<T>(store: &Store, ask: impl AsyncFn(&Store) -> Result<T, StoreError>) -> T {
    let asked = async || match ask(store).await {
        Ok(found) => Some(found),
        Err(error) => {
            assert!(error.is_transient(), "{error:?}");
            None
        }
    };
    eventually("the operator has an answer", asked).await
}

async fn reset_step(cell: &Arc<Cell>) -> &'static str {
    cell.aim().await;
    let key = &cell.key;
    let (at_once, found) = asked(cell, async |store| store.reset(key, Force::No).await).await;
    match (at_once, found) {
        (true, Reset::Freed) | (false, Reset::Freed | Reset::Free) => {}
        found => panic!("{found:?}"),
    }
    let (fence, history) = cell.next(RunMode::Lock).await;
    assert_eq!(history, History::Unknown { runs: 1 }, "the key was not reset once");
    assert_done(&cell.direct(), key, fence).await;
    if at_once { "freed" } else { "unavailable, then freed" }
}

async fn inspect_step(cell: &Arc<Cell>) -> &'static str {
    cell.aim().await;
    let (at_once, found) = asked(cell, async |store| store.inspect(&cell.key).await).await;
    is_done(&found.expect("the key has a record"));
    if at_once { "shown" } else { "unavailable, then shown" }
}

/// How often the key is in the list.
async fn listed(cell: &Cell, store: &Store) -> Result<usize, StoreError> {
    let name = format!("{}:{}", cell.key.consumer(), cell.key.text());
    let (filter, mut page) = (Filter { prefix: name.clone(), ..Filter::default() }, Page::default());
    let mut times = 0;
    loop {
        let listing = store.list(&filter, &page).await?;
        times += listing.found.iter().filter(|found| found.key == name).count();
        let Some(next) = listing.next else { return Ok(times) };
        page.after = Some(next);
    }
}

async fn list_step(cell: &Arc<Cell>) -> &'static str {
    // Prepare the statement, so that the next request is the call.
    answer(&cell.store(), async |store| listed(cell, store).await).await;
    cell.aim().await;
    let (at_once, times) = asked(cell, async |store| listed(cell, store).await).await;
    assert_eq!(times, 1, "the key is not listed once");
    if at_once { "listed" } else { "unavailable, then listed" }
}

async fn purge_step(cell: &Arc<Cell>) -> &'static str {
    let purge = async |store: &Store| store.purge_expired(1000).await;
    let trips = || cell.proxy.as_ref().map_or(1, |proxy| proxy.take());
    trips();
    let before = match purge(&cell.store()).await {
        Err(error) if error.is_transient() => Ok(answer(&cell.store(), purge).await),
        before => before,
    };
    let asks = trips() > 0;
    cell.aim().await;
    let said = match before {
        _ if asks => match asked(cell, purge).await.0 {
            true => "purged",
            false => "unavailable, then purged",
        },
        // The server deletes expired records itself.
        before => {
            assert!(matches!(before, Ok(0) | Err(StoreError::Refused { .. })), "{before:?}");
            trips();
            let _ = purge(&cell.store()).await;
            assert_eq!(trips(), 0);
            cell.answered().await;
            NO_CALL
        }
    };
    let again = async || match lock(&cell.key, cell.direct()).run(async { Ok(()) }).await {
        Err(RunError::Store(error)) if error.is_transient() => None,
        again => Some(again),
    };
    let again = eventually("the store answers", again).await;
    assert!(
        matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))),
        "the purge deleted a live record: {again:?}"
    );
    said
}
