//! Connections that fall silent or break, before or after the server gets the request.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::sync::Arc;
use std::time::Duration;

use pushonce::lock;
use pushonce::store::Backend;
use pushonce::store::record::State;
use pushonce_redis::Redis;

use crate::clock::slowly;
use crate::redis::forwarder::{Cut, Forwarder};
use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{assert_duplicate, assert_transient, at, existing, key, record, report, written};

const SHORT: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_silent_server_times_out_and_is_dialled_again() {
    let server = RedisServer::start(&[]);
    let line = Forwarder::to(server.port);
    let store = Redis::with_timeout(&line.url(), SHORT).unwrap();
    let version = written(slowly(store.swap(&key("po-1"), None, &record(1))).await);
    line.silence();
    assert_transient(&store.swap(&key("po-1"), Some(&version), &record(2)).await.unwrap_err(), true);
    // The new connection is silent too, so the store has not sent the write.
    assert_transient(&store.swap(&key("po-1"), Some(&version), &record(3)).await.unwrap_err(), false);
    assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
    line.resume();
    let deadline = Deadline::until("the late write has arrived");
    // The first write arrives late.
    while slowly(existing(&store, &key("po-1"))).await.record.token != record(2).token {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    line.silence();
    assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
    report::test("redis", "a_silent_server_times_out_and_is_dialled_again");
}

#[tokio::test]
async fn a_silent_connection_is_replaced_after_its_caller_gave_up() {
    let server = RedisServer::start(&[]);
    let line = Forwarder::to(server.port);
    let store = Redis::with_timeout(&line.url(), Duration::from_secs(60)).unwrap();
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    line.silence_open();
    assert!(tokio::time::timeout(SHORT, store.read(&key("po-1"))).await.is_err());
    let _ = existing(&store, &key("po-1")).await;
    assert_eq!(line.dialled(), 2);
    report::test("redis", "a_silent_connection_is_replaced_after_its_caller_gave_up");
}

#[tokio::test]
async fn a_cut_connection_leaves_a_write_uncertain() {
    let server = RedisServer::start(&[]);
    let line = Forwarder::to(server.port);
    let store = at(line.url());
    let mut version = written(store.swap(&key("po-1"), None, &record(1)).await);
    for (cut, token) in [(Cut::BeforeTheWrite, 2), (Cut::AfterTheWrite, 3)] {
        line.cut_next(cut);
        assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
        // Reconnect, so that the next cut hits the write.
        let _ = existing(&store, &key("po-1")).await;
        line.cut_next(cut);
        let error = store.swap(&key("po-1"), Some(&version), &record(token)).await.unwrap_err();
        assert_transient(&error, true);
        assert!(!line.has_next());
        let stored = existing(&store, &key("po-1")).await;
        assert_eq!(stored.record.token == record(token).token, cut == Cut::AfterTheWrite, "{cut:?}");
        version = stored.version;
    }
    report::test("redis", "a_cut_connection_leaves_a_write_uncertain");
}

#[tokio::test]
async fn a_handler_runs_once_whichever_answer_is_lost() {
    let server = RedisServer::start(&[]);
    for cut in [Cut::BeforeTheWrite, Cut::AfterTheWrite] {
        let line = Arc::new(Forwarder::to(server.port));
        let store: Store = Arc::new(at(line.url())).into();
        assert!(store.read(&key("warm")).await.unwrap().is_none());
        line.cut_next(cut);
        let inside = line.clone();
        let work = async move {
            assert!(!inside.has_next(), "the claim was not cut");
            inside.cut_next(cut);
            Ok(())
        };
        lock(key("po-1"), &store).run(work).await.unwrap();
        assert!(!line.has_next(), "the completion was not cut");
        // The completion may still be on its way.
        let mut stored = existing(&*store, &key("po-1")).await;
        let deadline = Deadline::until("the key is done");
        while stored.record.state != State::Done {
            deadline.check();
            tokio::time::sleep(Duration::from_millis(20)).await;
            stored = existing(&*store, &key("po-1")).await;
        }
        assert_duplicate(&store, &key("po-1")).await;
    }
    report::test("redis", "a_handler_runs_once_whichever_answer_is_lost");
}

/// The driver runs on the runtime that connected. Only failing calls show that this runtime has ended.
#[test]
fn a_connection_of_an_ended_runtime_is_replaced() {
    let cluster = RedisCluster::start();
    for (server, url, failures) in [("redis", crate::redis::shared(), 1), ("redis-cluster", cluster.url(), 3)]
    {
        let store = at(url);
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let ended = runtime();
        let version = written(ended.block_on(store.swap(&key("po-1"), None, &record(1))));
        drop(ended);
        runtime().block_on(async {
            for _ in 0..failures {
                assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
            }
            assert_eq!(existing(&store, &key("po-1")).await.version, version);
        });
        report::test(server, "a_connection_of_an_ended_runtime_is_replaced");
    }
}
