//! Seeded open-loop load on a store of limited capacity. All times are simulated.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use pushonce::key::IntoKey as _;
use pushonce::store::{Memory, Status};
use pushonce::{Lease, Store, lock};
use pushonce_testing::TokioClock;
use tokio::time::{Instant, sleep};

use super::limited_store::{FakeServer, LimitedStore, Limits};
use super::rng::Rng;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// Its batches grow until they time out, if admission control counts slow ones in full.
const RARE_SEED: u64 = 14;

#[derive(Debug)]
struct Message {
    sent: Duration,
    is_acked: bool,
    /// Whether it was acked before its key was done.
    is_uncertain: bool,
    has_record: bool,
}

/// Sends a message every `gap` on average, for a minute. One in a hundred outlasts its lease. The server stalls after
/// five seconds. Asserts that no lease is lost and that every acked key ends up done.
async fn offer(rng: &mut Rng, limits: Limits, gap: Duration, stall: Duration) -> Vec<Message> {
    let clock = Arc::new(TokioClock::new());
    let records = Arc::new(Memory::with_clock(clock.clone()));
    let server = FakeServer::new(limits, records.clone());
    let store = Store::new(LimitedStore(server.clone())).with_clock(clock);
    tokio::spawn(async move {
        sleep(5 * SECOND).await;
        server.occupy(stall);
    });
    let (began, mut runs) = (Instant::now(), Vec::new());
    while began.elapsed() < 60 * SECOND {
        sleep(rng.between(Duration::ZERO, 2 * gap)).await;
        let length = if rng.chance(0.01) { 40 * SECOND } else { rng.between(MS, 200 * MS) };
        let (key, sent) = (runs.len().to_string().into_key().unwrap(), began.elapsed());
        let (store, records) = (store.clone(), Store::from(&records));
        runs.push(tokio::spawn(async move {
            let work = move |lease: Lease| async move {
                Ok(tokio::time::timeout(length, lease.lost()).await.is_ok())
            };
            let was_lost = lock(&key, store).run_with(work).await;
            assert!(!matches!(was_lost, Ok(true)), "{key} lost its lease: {limits:?}");
            let status = async || records.inspect(&key).await.unwrap().map(|found| found.status);
            let is_acked = was_lost.is_ok();
            let is_uncertain = is_acked && !matches!(status().await, Some(Status::Done { .. }));
            sleep(10 * SECOND).await;
            let status = status().await;
            assert_eq!(matches!(status, Some(Status::Done { .. })), is_acked, "{key}: {limits:?}");
            Message { sent, is_acked, is_uncertain, has_record: status.is_some() }
        }));
    }
    try_join_all(runs).await.unwrap()
}

fn seeds() -> impl Iterator<Item = (u64, Rng)> {
    (0..functional::by_suite(1, 40)).chain([RARE_SEED]).map(|seed| {
        pushonce_core::random::seed(seed);
        (seed, Rng::new(seed))
    })
}

#[tokio::test(start_paused = true)]
async fn a_stall_ends_when_the_store_is_back() {
    for (seed, mut rng) in seeds() {
        let (is_batched, stall) = (seed % 2 == 0, if seed % 4 < 2 { 3 } else { 10 } * SECOND);
        // The batched server can't take this load one write at a time.
        let per_request = if is_batched { rng.between(20 * MS, 40 * MS) } else { 3 * MS };
        let limits = Limits {
            round_trip: rng.between(5 * MS, 50 * MS),
            per_request,
            per_record: MS,
            per_kib: Duration::ZERO,
            is_batched,
        };
        let messages = offer(&mut rng, limits, 20 * MS, stall).await;
        let failed =
            messages.iter().filter(|message| message.sent > stall + 10 * SECOND && !message.is_acked);
        assert_eq!(failed.count(), 0, "seed {seed}: {limits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn three_times_the_capacity_sheds_only_new_work() {
    for (seed, mut rng) in seeds() {
        let gap = rng.between(4 * MS, 12 * MS);
        // A message costs two writes.
        let (round_trip, per_record) = (rng.between(MS, 50 * MS), gap * 3 / 2);
        let limits = Limits {
            round_trip,
            per_request: Duration::ZERO,
            per_record,
            per_kib: Duration::ZERO,
            is_batched: seed % 2 == 0,
        };
        let messages = offer(&mut rng, limits, gap, Duration::ZERO).await;
        let late: Vec<_> = messages.iter().filter(|message| message.sent > 20 * SECOND).collect();
        let goodput =
            late.iter().filter(|message| message.is_acked).count() as f64 / (late.len() as f64 / 3.0);
        assert!(goodput > 0.9, "seed {seed}: {goodput} of the capacity: {limits:?}");
        for message in &messages {
            assert!(
                !message.is_uncertain && message.has_record == message.is_acked,
                "seed {seed}: {message:?}"
            );
        }
    }
}
