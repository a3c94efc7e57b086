//! Servers that lose their scripts, restart, or fail over.

use std::sync::Arc;

use pushonce::lock;
use pushonce::store::Backend;
use pushonce::store::record::{Record, State};
use pushonce::store::{Standing, Swap};
use tokio::sync::oneshot;

use crate::redis::forwarder::Forwarder;
use crate::redis::redis_server::RedisServer;
use crate::redis::{
    assert_duplicate, assert_transient, at, existing, fresh, key, record, report, store_at, with_prefix,
    written,
};

#[tokio::test]
async fn a_flushed_script_is_reloaded_during_a_run() {
    let server = Arc::new(RedisServer::start(&[]));
    let store = store_at(server.url());
    let flushed = server.clone();
    let work = async move {
        let () = flushed.ask(&["SCRIPT", "FLUSH"]);
        Ok(())
    };
    lock(key("po-1"), &store).run(work).await.unwrap();
    assert_duplicate(&store, &key("po-1")).await;
    let () = server.ask(&["SCRIPT", "FLUSH"]);
    let _ = written(store.swap(&key("po-2"), None, &record(1)).await);
    report::test("redis", "a_flushed_script_is_reloaded_during_a_run");
}

#[tokio::test]
async fn a_restart_with_persistence_does_not_disturb_a_run() {
    let server = Arc::new(RedisServer::start(&["--appendonly", "yes", "--appendfsync", "always"]));
    let store = store_at(server.url());
    let restarted = server.clone();
    let work = async move {
        tokio::task::spawn_blocking(move || restarted.restart()).await.unwrap();
        Ok(())
    };
    lock(key("po-1"), &store).run(work).await.unwrap();
    assert_duplicate(&store, &key("po-1")).await;
    report::test("redis", "a_restart_with_persistence_does_not_disturb_a_run");
}

#[tokio::test]
async fn a_holder_whose_claim_was_lost_is_fenced_out() {
    let server = Arc::new(RedisServer::start(&[]));
    let store = store_at(server.url());
    let (restarted, other) = (server.clone(), store.clone());
    let (claimed, is_claimed) = oneshot::channel();
    let (end, ended) = oneshot::channel();
    let first = async move {
        // The server persists nothing, so the claim of this run is lost and another run gets the key.
        tokio::task::spawn_blocking(move || restarted.restart()).await.unwrap();
        let second = async move {
            claimed.send(()).unwrap();
            ended.await.unwrap();
            Ok(())
        };
        let second = tokio::spawn(async move { lock(key("po-1"), &other).run(second).await });
        is_claimed.await.unwrap();
        Ok(second)
    };
    // The first run returns its success, but the record belongs to the second.
    let second = lock(key("po-1"), &store).run(first).await.unwrap();
    let record = existing(&*store, &key("po-1")).await.record;
    assert_eq!(record.state, State::Claimed, "the completion of the first is fenced out");
    end.send(()).unwrap();
    second.await.unwrap().unwrap();
    let record = existing(&*store, &key("po-1")).await.record;
    assert_eq!(record.state, State::Done);
    assert_duplicate(&store, &key("po-1")).await;
    report::test("redis", "a_holder_whose_claim_was_lost_is_fenced_out");
}

#[tokio::test]
async fn a_version_from_before_a_data_loss_never_matches() {
    let server = RedisServer::start(&[]);
    let store = store_at(server.url());
    let old = written(store.swap(&key("po-1"), None, &record(1)).await);
    server.restart();
    // This call finds the broken connection.
    let _ = store.read(&key("po-1")).await;
    let lost = store.swap(&key("po-1"), Some(&old), &record(2)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Absent)), "{lost:?}");
    let again = Record { token: record(3).token, ..record(1) };
    let _ = written(store.swap(&key("po-1"), None, &again).await);
    let lost = store.swap(&key("po-1"), Some(&old), &record(2)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Is(stored)) if stored.record == again));
    report::test("redis", "a_version_from_before_a_data_loss_never_matches");
}

#[tokio::test]
async fn a_connection_to_a_demoted_primary_is_replaced() {
    let old = RedisServer::start(&[]);
    let new = old.replica();
    let line = Forwarder::to(old.port);
    let prefix = fresh();
    // One store per call, all connected to the old primary.
    let stores = ["read", "create", "update"].map(|call| (call, with_prefix(line.url(), &prefix)));
    let version = written(stores[0].1.swap(&key("po-1"), None, &record(1)).await);
    for (_, store) in &stores {
        assert_eq!(existing(store, &key("po-1")).await.version, version);
    }
    new.promote(&old);
    // The endpoint leads to the new primary, the open connections to the old one.
    line.switch(new.port);
    for (call, store) in &stores {
        let error = match *call {
            "read" => store.read(&key("po-1")).await.unwrap_err(),
            "create" => store.swap(&key("po-1"), None, &record(2)).await.unwrap_err(),
            _ => store.swap(&key("po-1"), Some(&version), &record(2)).await.unwrap_err(),
        };
        assert_transient(&error, false);
        assert!(error.to_string().contains("READONLY"), "{call}: {error}");
        assert_eq!(existing(store, &key("po-1")).await.version, version);
    }
    assert_eq!(line.dialled(), 2 * stores.len());
    let _ = written(stores[0].1.swap(&key("po-1"), Some(&version), &record(3)).await);
    report::test("redis-failover", "a_connection_to_a_demoted_primary_is_replaced");
}

#[tokio::test]
async fn a_failover_does_not_disturb_a_run() {
    let old = Arc::new(RedisServer::start(&[]));
    let new = Arc::new(old.replica());
    let line = Arc::new(Forwarder::to(old.port));
    let store = store_at(line.url());
    let (ends, endpoint) = ((old.clone(), new.clone()), line.clone());
    let work = async move {
        let promote = move || {
            ends.1.promote(&ends.0);
            endpoint.switch(ends.1.port);
        };
        tokio::task::spawn_blocking(promote).await.unwrap();
        Ok(())
    };
    lock(key("po-1"), &store).run(work).await.unwrap();
    assert_duplicate(&store, &key("po-1")).await;
    report::test("redis-failover", "a_failover_does_not_disturb_a_run");
}

#[tokio::test]
async fn a_failover_that_loses_a_claim_fences_its_holder_out() {
    let old = RedisServer::start(&[]);
    let new = old.replica();
    let line = Forwarder::to(old.port);
    let store = at(line.url());
    // Stop the replication.
    let () = new.ask(&["REPLICAOF", "NO", "ONE"]);
    let claimed = written(store.swap(&key("po-1"), None, &record(1)).await);
    old.kill();
    line.switch(new.port);
    let _ = store.read(&key("po-1")).await;
    let theirs = written(store.swap(&key("po-1"), None, &record(2)).await);
    let lost = store.swap(&key("po-1"), Some(&claimed), &record(3)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Is(stored)) if stored.version == theirs));
    report::test("redis-failover", "a_failover_that_loses_a_claim_fences_its_holder_out");
}
