//! A Redis cluster: slots that move, nodes that fail or lose their scripts.

use std::sync::Arc;

use pushonce::lock;
use pushonce::store::Backend;
use pushonce_testing::support::deadline::Deadline;

use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{
    assert_duplicate, assert_transient, at, existing, fresh, key, name, record, report, store_and_prefix,
    store_at, with_prefix, written,
};

/// How often the node has redirected a client (`how`: MOVED or ASK).
fn redirects(node: &RedisServer, how: &str) -> u64 {
    let count = node.info("errorstats", &format!("errorstat_{how}"));
    count.map_or(0, |count| count.trim_start_matches("count=").parse().unwrap())
}

#[tokio::test]
async fn a_moving_slot_is_followed() {
    let cluster = RedisCluster::start();
    let (store, prefix) = store_and_prefix(cluster.url());
    let moving = name(&prefix, &key("po-1"));
    let slot = cluster.nodes[0].ask::<u16>(&["CLUSTER", "KEYSLOT", &moving]).to_string();
    let (from, to) = cluster.owner_and_other(&moving);
    let (from_id, to_id): (String, String) = (from.ask(&["CLUSTER", "MYID"]), to.ask(&["CLUSTER", "MYID"]));
    let mut version = written(store.swap(&key("po-1"), None, &record(1)).await);

    let () = to.ask(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &from_id]);
    let () = from.ask(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &to_id]);
    version = written(store.swap(&key("po-1"), Some(&version), &record(2)).await);
    let () = from.ask(&["MIGRATE", "127.0.0.1", &to.port.to_string(), &moving, "0", "5000"]);
    // The other node doesn't have the script yet, and answers only after ASKING.
    version = written(store.swap(&key("po-1"), Some(&version), &record(3)).await);
    assert_eq!(existing(&store, &key("po-1")).await.version, version);
    assert!(redirects(from, "ASK") > 0);

    for node in &cluster.nodes {
        let () = node.ask(&["CLUSTER", "SETSLOT", &slot, "NODE", &to_id]);
    }
    version = written(store.swap(&key("po-1"), Some(&version), &record(4)).await);
    assert_eq!(existing(&store, &key("po-1")).await.version, version);
    assert!(redirects(from, "MOVED") > 0);
    report::test("redis-cluster", "a_moving_slot_is_followed");
}

#[tokio::test]
async fn a_lost_script_is_reloaded_on_every_node() {
    let cluster = Arc::new(RedisCluster::start());
    let store = store_at(cluster.url());
    let flushed = cluster.clone();
    let work = move || {
        for node in &flushed.nodes {
            let () = node.ask(&["SCRIPT", "FLUSH"]);
        }
        Ok(())
    };
    for text in ["a", "b", "c", "d", "e", "f"] {
        let work = work.clone();
        lock(key(text), &store).run(async move { work() }).await.unwrap();
        assert_duplicate(&store, &key(text)).await;
    }
    report::test("redis-cluster", "a_lost_script_is_reloaded_on_every_node");
}

#[tokio::test]
async fn a_failed_node_affects_only_its_own_keys() {
    let cluster = RedisCluster::start();
    let prefix = fresh();
    let build = || with_prefix(cluster.url(), &prefix);
    let store = build();
    let out = &cluster.nodes[2];
    let (theirs, others): (Vec<_>, Vec<_>) = (0..20)
        .map(|text| key(text.to_string()))
        .partition(|key| cluster.owner_and_other(&name(&prefix, key)).0.port == out.port);
    assert!(!theirs.is_empty() && !others.is_empty());
    for key in theirs.iter().chain(&others) {
        let _ = written(store.swap(key, None, &record(1)).await);
        // A store must be able to reload a script while one node is down.
        let () = cluster.nodes[0].ask(&["SCRIPT", "FLUSH"]);
    }
    out.kill();
    for store in [&store, &build()] {
        for key in &theirs[..1] {
            // The driver may have sent the write before it noticed the failure.
            assert_transient(&store.swap(key, None, &record(2)).await.unwrap_err(), true);
            assert_transient(&store.read(key).await.unwrap_err(), false);
        }
        for key in &others {
            assert_eq!(existing(store, key).await.record, record(1));
        }
    }
    out.restart();
    for key in &theirs {
        let deadline = Deadline::until("the node is back");
        while store.read(key).await.is_err() {
            deadline.check();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
    report::test("redis-cluster", "a_failed_node_affects_only_its_own_keys");
}

#[tokio::test]
async fn one_reachable_node_of_the_url_is_enough() {
    let cluster = RedisCluster::start();
    let named = cluster.url().replace("//", "//127.0.0.1:1,");
    let store = at(named);
    store.check().await.unwrap();
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    report::test("redis-cluster", "one_reachable_node_of_the_url_is_enough");
}

#[tokio::test]
async fn a_node_that_evicts_is_refused() {
    let cluster = RedisCluster::start();
    for (name, value) in [("maxmemory", "50mb"), ("maxmemory-policy", "allkeys-lru")] {
        let () = cluster.nodes[1].ask(&["CONFIG", "SET", name, value]);
    }
    let error = store_at(cluster.url()).read(&key("po-1")).await.unwrap_err();
    crate::redis::assert_refused(&error, "`noeviction`");
    report::test("redis-cluster", "a_node_that_evicts_is_refused");
}
