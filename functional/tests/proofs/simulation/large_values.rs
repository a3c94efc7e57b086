//! Seeded runs with large step values on a store that is slow but healthy. All times are simulated.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use pushonce::store::{Backend as _, BoxError, Filter, Memory, Page, StoreError};
use pushonce::{Lease, Store, lock};
use pushonce_core::lease::RunError;
use pushonce_testing::TokioClock;
use pushonce_testing::support::deadline::Deadline;
use tokio::time::{sleep, timeout};

use super::limited_store::{FakeServer, LimitedStore, Limits};
use super::rng::Rng;

const MS: Duration = Duration::from_millis(1);
const LEASE: Duration = Duration::from_secs(6);
/// It loses its lease if the chunks' windows grow too far.
const RARE_SEED: u64 = 343;

/// Runs the steps side by side and fails, twice. The first run drops them after `patience`.
///
/// While another run holds the `slow_link`, a delivery may be refused before its work begins, and is then repeated.
async fn run_twice(store: Store, key: String, sizes: Vec<usize>, patience: Duration, slow_link: Arc<()>) {
    let (effects, begun) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let deadline = Deadline::until("both runs have begun");
    while let Some(&patience) = [patience, Duration::from_secs(800)].get(begun.load(Ordering::SeqCst)) {
        deadline.check();
        let (sizes, effects, counter) = (sizes.clone(), effects.clone(), begun.clone());
        let (begun_before, is_crowded) = (begun.load(Ordering::SeqCst), Arc::strong_count(&slow_link) > 1);
        let work = move |lease: Lease| async move {
            counter.fetch_add(1, Ordering::SeqCst);
            let watched = lease.clone();
            let watch = tokio::spawn(async move { watched.lost().await });
            let step = async |(index, size): (usize, usize)| {
                let work = async |_| {
                    effects.fetch_add(1, Ordering::SeqCst);
                    Ok::<_, BoxError>("x".repeat(size))
                };
                lease.run_step(index.to_string(), work).await.map(|value| assert_eq!(value.len(), size))
            };
            timeout(patience, try_join_all(sizes.into_iter().enumerate().map(step)))
                .await
                .unwrap_or(Ok(Vec::new()))?;
            Err::<(), BoxError>(if watch.is_finished() { "the lease was lost" } else { "later" }.into())
        };
        let error = lock(key.as_str(), &store).lease(LEASE).run_with(work).await.unwrap_err();
        let is_refused = matches!(error, RunError::Store(StoreError::Unavailable { .. }))
            && begun.load(Ordering::SeqCst) == begun_before;
        if is_refused && is_crowded {
            sleep(LEASE).await;
            continue;
        }
        assert!(pushonce_core::chain::chain(&error).ends_with("later"), "{key}: {error:?}");
        sleep(MS).await;
    }
    assert_eq!(effects.load(Ordering::SeqCst), sizes.len(), "{key}");
}

#[tokio::test(start_paused = true)]
async fn a_live_holder_of_a_healthy_store_keeps_its_lease() {
    for seed in (0..functional::by_suite(1, 400)).chain([RARE_SEED]) {
        pushonce_core::random::seed(seed);
        let (mut rng, clock) = (Rng::new(seed), Arc::new(TokioClock::new()));
        let (round_trip, per_record) = (rng.between(150 * MS, 300 * MS), rng.between(MS, 20 * MS));
        // A link without a limit, or one of half a megabyte a second.
        let per_kib = if seed % 4 < 2 { Duration::ZERO } else { 2 * MS };
        let limits = Limits { round_trip, per_request: MS, per_record, per_kib, is_batched: seed % 2 == 0 };
        let server = FakeServer::new(limits, Arc::new(Memory::with_clock(clock.clone())));
        let store = Store::new(LimitedStore(server)).with_clock(clock);
        // Behind the other run's chunks, the three round trips of a claim can exceed a third of the lease.
        let link = Arc::new(());
        let runs = (0..2).map(move |run| {
            let slow_link = if per_kib.is_zero() { Arc::new(()) } else { link.clone() };
            let sizes = (0..8).map(|_| rng.pick(&[10, 30_000, 1_000_000, 1_000_000])).collect();
            let patience = rng.pick(&[Duration::from_secs(1), Duration::from_secs(800)]);
            run_twice(store.clone(), format!("seed {seed}, run {run}"), sizes, patience, slow_link)
        });
        timeout(Duration::from_secs(600), join_all(runs.collect::<Vec<_>>())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn values_are_erased_although_the_store_stalls_after_the_success() {
    let clock = Arc::new(TokioClock::new());
    let records = Arc::new(Memory::with_clock(clock.clone()));
    let limits = Limits {
        round_trip: 50 * MS,
        per_request: MS,
        per_record: MS,
        per_kib: Duration::ZERO,
        is_batched: true,
    };
    let server = FakeServer::new(limits, records.clone());
    let store = Store::new(LimitedStore(server.clone())).with_clock(clock);
    let stored_bytes = async || {
        let found = records.list(&Filter::default(), &Page::default()).await.unwrap().found;
        found.into_iter().map(|found| found.stored.unwrap().record.data.len()).sum::<usize>()
    };
    let work = |lease: Lease| async move {
        lease.run_step("large", async |_| Ok::<_, BoxError>("x".repeat(500_000))).await?;
        Ok::<(), BoxError>(())
    };
    lock("key", &store).run_with(work).await.unwrap();
    server.occupy(Duration::from_secs(40));
    assert!(stored_bytes().await >= 500_000);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(stored_bytes().await, 0);
}

#[tokio::test(start_paused = true)]
async fn renewals_of_large_records_take_turns_on_a_slow_link() {
    for is_batched in [false, true] {
        let clock = Arc::new(TokioClock::new());
        // 300 KB/s, of which the renewals need two thirds.
        let per_kib = Duration::from_micros(3400);
        let limits = Limits { round_trip: 30 * MS, per_request: MS, per_record: MS, per_kib, is_batched };
        let server = FakeServer::new(limits, Arc::new(Memory::with_clock(clock.clone())));
        let store = Store::new(LimitedStore(server)).with_clock(clock);
        let work = |lease: Lease| async move {
            lease.run_step("fetch", async |_| Ok::<_, BoxError>("x".repeat(55_000))).await?;
            Ok(timeout(Duration::from_secs(120), lease.lost()).await.is_ok())
        };
        for lost in join_all((0..36).map(|key| lock(key.to_string(), &store).run_with(work))).await {
            assert!(!lost.unwrap());
        }
    }
}
