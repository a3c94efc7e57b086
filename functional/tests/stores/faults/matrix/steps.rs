//! Runs each step with its fault, checks the rules, and returns the text of the cell.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use functional::aging::expire_lease;
use pushonce::guard::{RunError, Skip, at_most_once};
use pushonce::key::Key;
use pushonce::store::record::{Ended, RunMode, State};
use pushonce::{History, Lease, lock};
use pushonce_testing::chaos::Chaos;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::cell::Cell;
use super::operator;
use super::rows::Row;
use crate::clock::RuntimeClock;
use crate::faults::fixture::{assert_done, eventually, existing, settled};
use crate::support::LONG_LEASE;

/// Long enough that a server that fails during a renewal comes back in time.
const RENEWED_LEASE: Duration = Duration::from_secs(45);

pub(crate) async fn make(cell: Arc<Cell>) -> &'static str {
    let said = match cell.row {
        Row::FirstClaimCreate | Row::FirstClaimRead => first_claim(&cell).await,
        Row::ReclaimCreate | Row::ReclaimSwap => reclaim(&cell, RunMode::Lock).await,
        Row::ReclaimRead => reclaim(&cell, RunMode::Mutex).await,
        Row::RenewSwap | Row::RenewRead => renew(&cell).await,
        Row::CompleteSwap | Row::CompleteRead => complete(&cell).await,
        Row::ReleaseSwap | Row::ReleaseRead => release(&cell).await,
        Row::MarkCreate => mark(&cell).await,
        row => operator::make(row, &cell).await,
    };
    if said != operator::NO_CALL {
        cell.judge();
    }
    said
}

/// Claims the key with the fault, and again without it if that failed. One run must win and be recorded.
async fn claimed(cell: &Arc<Cell>, mode: RunMode) -> (&'static str, (u64, History)) {
    let worker = cell.clone();
    let store = cell.store();
    let ran = cell.claim(mode, &store, move |lease| async move { Ok(worker.work(mode, lease).await) }).await;
    cell.answered().await;
    let (said, ran) = match ran {
        Ok(ran) => ("won", ran),
        Err(RunError::Store(error)) if error.is_transient() => {
            assert_eq!(cell.runs(), 0, "a handler ran without a claim");
            ("unavailable, then won", cell.next(mode).await)
        }
        other => panic!("the claim got {other:?}"),
    };
    match mode {
        RunMode::Mutex => _ = settled(&cell.direct(), &cell.key, State::Released).await,
        _ => assert_done(&cell.direct(), &cell.key, ran.0).await,
    }
    assert_eq!(cell.runs(), 1, "the handler did not run once");
    (said, ran)
}

async fn first_claim(cell: &Arc<Cell>) -> &'static str {
    cell.aim().await;
    let (said, (_, history)) = claimed(cell, RunMode::Lock).await;
    if said == "won" {
        assert_eq!(history, History::Fresh, "its own claim counts as an earlier run");
    }
    said
}

async fn reclaim(cell: &Arc<Cell>, mode: RunMode) -> &'static str {
    // The old holder is still alive and tries to complete later.
    let old_holder = StaleHolder::holds(cell).await;
    expire_lease(&cell.direct, &cell.key).await;
    cell.aim().await;
    let (said, (fence, history)) = claimed(cell, mode).await;
    assert!(fence > old_holder.fence, "the fence did not rise");
    assert!(matches!(history, History::Unknown { runs: 1.. }), "{history:?}");
    let stored = existing(&cell.direct(), &cell.key).await;
    assert!(old_holder.comes_back().await, "a replaced holder did not learn of its successor");
    let after = existing(&cell.direct(), &cell.key).await;
    assert_eq!(stored.version, after.version, "a replaced holder has written");
    said
}

/// A holder whose lease has expired without its knowledge.
struct StaleHolder {
    fence: u64,
    back: oneshot::Sender<()>,
    uncertain: Arc<AtomicBool>,
    ran: JoinHandle<Result<(), RunError>>,
}

impl StaleHolder {
    async fn holds(cell: &Cell) -> Self {
        let (back, comes_back) = oneshot::channel::<()>();
        let (holds, held) = oneshot::channel();
        let uncertain = Arc::new(AtomicBool::new(false));
        let is_uncertain = uncertain.clone();
        // Another instance, because a store never takes a key from a run that it knows to be alive.
        let store = Store::from(Chaos::new(cell.direct()));
        let key = cell.key.clone();
        let ran = tokio::spawn(async move {
            lock(&key, &store)
                .lease(LONG_LEASE)
                .on_uncertain(move |_| is_uncertain.store(true, Ordering::SeqCst))
                .run_with(move |lease| async move {
                    let _ = holds.send(lease.fence());
                    Ok(comes_back.await?)
                })
                .await
        });
        let fence = held.await.expect("the old holder gets the key");
        Self { fence, back, uncertain, ran }
    }

    /// Lets the handler succeed. Returns whether the holder learned that it was replaced.
    async fn comes_back(self) -> bool {
        self.back.send(()).expect("the old holder waits");
        self.ran.await.expect("the run panicked").expect("the run returns its success");
        self.uncertain.load(Ordering::SeqCst)
    }
}

async fn renew(cell: &Arc<Cell>) -> &'static str {
    cell.aim().await;
    let worker = cell.clone();
    let work = move |held: Lease| async move {
        worker.store.struck().await;
        worker.land().await;
        // `left` rises once the holder knows of the renewal.
        let renewed = async {
            while held.left() <= RENEWED_LEASE * 2 / 3 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let said = tokio::select! {
            () = renewed => "renewed",
            () = held.lost() => "lost",
        };
        Ok((worker.work(RunMode::Lock, held).await.0, said))
    };
    let uncertain = |key: &Key| panic!("{key} is uncertain");
    let store = cell.store().with_clock(Arc::new(RuntimeClock::new()));
    let ran = lock(&cell.key, store).lease(RENEWED_LEASE).on_uncertain(uncertain).run_with(work).await;
    let (fence, said) = ran.expect("the run returns its success");
    assert_done(&cell.direct(), &cell.key, fence).await;
    assert_eq!(cell.runs(), 1, "the handler did not run once");
    said
}

async fn complete(cell: &Arc<Cell>) -> &'static str {
    let uncertain = Arc::new(AtomicBool::new(false));
    let (worker, is_uncertain) = (cell.clone(), uncertain.clone());
    let ran = lock(&cell.key, cell.store())
        .lease(LONG_LEASE)
        .on_uncertain(move |_| is_uncertain.store(true, Ordering::SeqCst))
        .run_with(move |lease| async move {
            let (fence, _) = worker.clone().work(RunMode::Lock, lease).await;
            worker.aim().await;
            Ok(fence)
        });
    // The caller gets the success, even if it could not be recorded yet.
    let fence = ran.await.expect("the run returns its success");
    cell.answered().await;
    assert_done(&cell.direct(), &cell.key, fence).await;
    assert_eq!(cell.runs(), 1, "the handler did not run once");
    if uncertain.load(Ordering::SeqCst) { "uncertain, then recorded" } else { "recorded" }
}

async fn release(cell: &Arc<Cell>) -> &'static str {
    let worker = cell.clone();
    let failed = lock(&cell.key, cell.store()).lease(LONG_LEASE).run_with(move |lease| async move {
        worker.clone().work(RunMode::Lock, lease).await;
        worker.aim().await;
        Err::<(), _>("no".into())
    });
    let failed = failed.await;
    assert!(matches!(&failed, Err(RunError::Work(error)) if error.to_string() == "no"), "{failed:?}");
    cell.answered().await;
    let record = settled(&cell.direct(), &cell.key, State::Released).await.record;
    assert_eq!((record.ended, record.runs), (Ended::Failed, 1));
    let (fence, history) = cell.next(RunMode::Lock).await;
    assert_eq!(history, History::Failed { runs: 1 });
    assert_done(&cell.direct(), &cell.key, fence).await;
    "released, then won"
}

async fn mark(cell: &Arc<Cell>) -> &'static str {
    cell.aim().await;
    let attempt = async |store: &Store| {
        let worker = cell.clone();
        let work = async move {
            worker.enter();
            Ok(())
        };
        at_most_once(&cell.key, store).lease(LONG_LEASE).run(work).await
    };
    let said = match attempt(&cell.store()).await {
        Ok(Some(())) => "won",
        Err(RunError::Store(error)) if error.is_transient() => "unavailable, then won",
        other => panic!("the mark got {other:?}"),
    };
    cell.answered().await;
    if said != "won" {
        assert_eq!(cell.runs(), 0, "a handler ran without a mark");
        // A late mark blocks the key until it is undone.
        eventually("the next run has the key", async || match attempt(&cell.direct()).await {
            Ok(ran) => ran,
            Err(RunError::Skipped(Skip::InProgress { .. })) => None,
            Err(RunError::Store(error)) if error.is_transient() => None,
            Err(error) => panic!("the next run got {error:?}"),
        })
        .await;
    }
    let again = async || attempt(&cell.direct()).await.ok();
    assert_eq!(eventually("the store answers", again).await, None, "the mark is missing");
    assert_eq!(cell.runs(), 1, "the handler did not run once");
    said
}
