//! Of many simultaneous runs, one wins, and no caller gets an error.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use pushonce::guard::RunError;
use pushonce::key::Key;
use pushonce::lock;
use pushonce::store::Backend;
use pushonce_testing::support::deadline::Deadline;
use tokio::sync::oneshot;

use crate::bucket::fake_answers::FakeAnswers;
use crate::bucket::s3::S3;
use crate::bucket::{existing, key, record, report, shared, written};

const RACERS: usize = 20;
/// How many rounds run at once, because a server may delay conflicting writes by seconds.
const AT_ONCE: usize = 10;

/// Runs the key many times at once. Returns how many handlers ran. If the server is too slow to confirm a claim in
/// time, that run comes again, as a message does.
async fn race(store: &pushonce::Store, key: &Key, racers: usize) -> usize {
    let ran = &AtomicUsize::new(0);
    let one = || async move {
        // Each is an instance with its own admission control, so that all of them reach the server.
        let store = &pushonce_testing::chaos::Chaos::new(store);
        let deadline = Deadline::until("a claim is confirmed");
        loop {
            deadline.check();
            let (begin, begun) = oneshot::channel();
            let work = async move {
                let _ = begin.send(());
                Ok(())
            };
            let end = lock(key, store).run(work).await;
            ran.fetch_add(usize::from(begun.await.is_ok()), Ordering::SeqCst);
            if !matches!(&end, Err(RunError::Store(why)) if why.to_string().contains("not confirmed within"))
            {
                return end;
            }
        }
    };
    let ends = join_all((0..racers).map(|_| one())).await;
    let won = ends.iter().filter(|end| end.is_ok()).count();
    assert!(ends.iter().all(|end| matches!(end, Ok(()) | Err(RunError::Skipped(_)))), "{ends:?}");
    assert_eq!(won, ran.load(Ordering::SeqCst));
    won
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_twenty_first_claims_wins() {
    let s3 = S3::start().await;
    let store = &shared(s3.store());
    let round = |round: usize| async move {
        let contended = key(round.to_string());
        let neighbours = (0..5).map(|at| async move { race(store, &key(format!("{round}/{at}")), 1).await });
        let (won, neighbours) = tokio::join!(race(store, &contended, RACERS), join_all(neighbours));
        assert_eq!(won, 1, "round {round}");
        assert_eq!(neighbours, [1; 5], "round {round}");
    };
    stream::iter(0..functional::by_suite(20, 200)).for_each_concurrent(AT_ONCE, round).await;
    report::test("s3", "one_of_twenty_first_claims_wins");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_twenty_take_overs_wins() {
    let s3 = S3::start().await;
    let store = s3.store();
    let keys: Vec<_> = (0..functional::by_suite(10, 60)).map(|round| key(round.to_string())).collect();
    for key in &keys {
        let _ = written(store.swap(key, None, &record(1)).await.unwrap());
    }
    let deadline = Deadline::until("the leases have expired");
    // All leases expire together, because objects have times in whole seconds.
    while existing(&store, keys.last().unwrap()).await.age < record(1).lease {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let store = &shared(store);
    let take_over = |key: Key| async move {
        assert_eq!(race(store, &key, RACERS).await, 1, "{key}");
        let fence = store.read(&key).await.unwrap().unwrap().record.fence;
        assert!(fence > record(1).fence, "{key} was not taken over");
    };
    stream::iter(keys).for_each_concurrent(AT_ONCE, take_over).await;
    report::test("s3", "one_of_twenty_take_overs_wins");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_that_all_conflict_are_retried() {
    let s3 = S3::start().await;
    let fake = FakeAnswers::before(&s3.host).await;
    let store = shared(s3.builder(&fake.host()).build().unwrap());
    for round in 0..functional::by_suite(3, 10) {
        // No create reaches the server, so a 409 must not count as "the key exists".
        fake.refuse_creates(RACERS);
        assert_eq!(race(&store, &key(round.to_string()), RACERS).await, 1, "round {round}");
        let mut sent = HashMap::<_, usize>::new();
        for (method, _) in fake.take() {
            *sent.entry(method).or_default() += 1;
        }
        assert!(sent[&http::Method::PUT] > RACERS && sent[&http::Method::GET] >= RACERS, "{sent:?}");
    }
    report::test("s3", "creates_that_all_conflict_are_retried");
}
