//! Many instances claim one key at once, on a cluster and on a promoted replica.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use pushonce::guard::{RunError, Skip};
use pushonce::lock;

use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{fresh, report, with_prefix};

const RACERS: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_twenty_runs_on_a_cluster() {
    let cluster = RedisCluster::start();
    one_runs_per_round(&cluster.url()).await;
    report::test("redis-cluster", "one_of_twenty_runs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_twenty_runs_on_a_promoted_replica() {
    let old = RedisServer::start(&[]);
    let new = old.replica();
    new.promote(&old);
    one_runs_per_round(&new.url()).await;
    report::test("redis-failover", "one_of_twenty_runs");
}

/// Each racer has its own connections. It runs one key that all want, and one of its own.
async fn one_runs_per_round(url: &str) {
    let prefix = fresh();
    let store = |_| -> Store { Arc::new(with_prefix(url, &prefix)).into() };
    let stores: Vec<_> = (0..RACERS).map(store).collect();
    for round in 0..functional::by_suite(20, 200) {
        let (ran, neighbours) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let count = |count: &Arc<AtomicUsize>| {
            let count = count.clone();
            async move {
                count.fetch_add(1, Ordering::SeqCst);
                Ok(())
            }
        };
        let claims = stores.iter().enumerate().map(|(racer, store)| {
            let (work, next) = (count(&ran), count(&neighbours));
            async move {
                let one = lock(format!("{round}"), store).run(work);
                let own = lock(format!("{round}-{racer}"), store).run(next);
                tokio::join!(one, own)
            }
        });
        for (one, own) in join_all(claims).await {
            own.unwrap();
            assert!(
                matches!(
                    &one,
                    Ok(()) | Err(RunError::Skipped(Skip::Duplicate { .. } | Skip::InProgress { .. }))
                ),
                "{one:?}"
            );
        }
        assert_eq!((ran.load(Ordering::SeqCst), neighbours.load(Ordering::SeqCst)), (1, RACERS));
    }
}
