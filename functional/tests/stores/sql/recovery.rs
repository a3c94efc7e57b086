//! The store's own pool after stalls and silently dropped connections.
//!
//! The pool gives a doubtful connection a fraction of a second to respond, so the calls run on a slowed clock.

use std::time::Duration;

use functional::forwarder::Forwarder;
use futures_util::future::join_all;
use pushonce::Store;
use pushonce::key::IntoKey as _;
use pushonce::store::{self, Filter, Page};
use pushonce_testing::support::deadline::Deadline;
use sqlx::Postgres;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::{skip, slowly};
use crate::cutting_proxy::{Cut, Proxy};
use crate::sql::server::{Server, TestDb, key, record, with_query, written};

on! {
    clocked [
        silently_dropped_connections_fail_no_call
        the_first_calls_after_a_stall_succeed
        waiting_calls_cause_no_pings
        a_message_after_a_pause_takes_two_round_trips
        a_dead_connection_costs_no_message
        a_read_creates_the_table_after_an_unfinished_check
    ]
    postgres [
        a_read_only_server_gets_few_logins
    ]
}

/// Without the purge that a first write starts, whose statements and logins the tests would count.
fn open(url: &str) -> Store {
    store::connect(&with_query(url, "purge_every=0")).unwrap()
}

fn forwarded<DB: Server>(db: &TestDb<DB>) -> (Forwarder, Store) {
    let forwarder = Forwarder::to(db.server().port());
    let port = forwarder.url().rsplit(':').next().unwrap().parse().unwrap();
    (forwarder, open(&db.at(port).url))
}

/// Lists are not batched, so each takes a connection.
async fn list_at_once(store: &Store, count: usize) {
    let list = async |_| store.list(&Filter::default(), &Page::default()).await.unwrap();
    slowly(join_all((0..count).map(list))).await;
}

async fn silently_dropped_connections_fail_no_call<DB: Server>(db: TestDb<DB>) {
    let (forwarder, store) = forwarded(&db);
    let deadline = Deadline::until("the pool has five connections");
    while forwarder.dialled() < 5 {
        deadline.check();
        list_at_once(&store, 10).await;
    }
    // A login continues after its call has ended. This lets most of them finish.
    sleep(PAUSE).await;
    forwarder.silence_open();
    // The pool trusts a connection that has just logged in, so it must read the last responses before the pause.
    slowly(sleep(Duration::from_millis(10))).await;
    skip(PAUSE).await;
    let _ = written(slowly(store.swap(&key(), None, &record(1))).await.unwrap());
    list_at_once(&store, 10).await;
    forwarder.resume();
}

/// Longer than the pool trusts a connection.
const PAUSE: Duration = Duration::from_millis(1500);

/// A store whose connection is open, with its statements prepared.
async fn warm<DB: Server>(db: &TestDb<DB>) -> (Proxy, Store) {
    let (proxy, through) = Proxy::before(db).await;
    let store = open(&with_query(&through.url, "connections=1"));
    slowly(pushonce::lock("first", &store).run(async { Ok(()) })).await.unwrap();
    (proxy, store)
}

async fn a_message_after_a_pause_takes_two_round_trips<DB: Server>(db: TestDb<DB>) {
    let (proxy, store) = warm(&db).await;
    skip(PAUSE).await;
    proxy.take_sent();
    let slow_handler = async {
        tokio::time::advance(PAUSE).await;
        Ok(())
    };
    slowly(pushonce::lock("second", &store).run(slow_handler)).await.unwrap();
    let sent = proxy.take_sent();
    assert_eq!(
        sent.len(),
        2,
        "{:?}",
        sent.iter().map(|bytes| String::from_utf8_lossy(bytes)).collect::<Vec<_>>()
    );
}

async fn a_dead_connection_costs_no_message<DB: Server>(db: TestDb<DB>) {
    let (proxy, store) = warm(&db).await;
    for cut in [Cut::Before, Cut::After, Cut::Hold] {
        let (key, runs) = (format!("{cut:?}"), std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0)));
        // The first delivery runs, and the second is its duplicate.
        for is_first in [true, false] {
            skip(PAUSE).await;
            proxy.cut_next(cut, *b"e");
            let runs = runs.clone();
            let work = async move { Ok(runs.fetch_add(1, std::sync::atomic::Ordering::SeqCst)) };
            match slowly(pushonce::lock(&*key, &store).run(work)).await {
                Ok(earlier_runs) => assert!(is_first && earlier_runs == 0, "{cut:?}"),
                Err(pushonce::guard::RunError::Skipped(pushonce::guard::Skip::Duplicate { .. })) => {
                    assert!(!is_first);
                }
                Err(error) => panic!("{cut:?}: {error:?}"),
            }
            assert!(proxy.was_cut());
        }
    }
}

async fn the_first_calls_after_a_stall_succeed<DB: Server>(db: TestDb<DB>) {
    let (forwarder, store) = forwarded(&db);
    list_at_once(&store, 10).await;
    let write =
        async |at: u64| store.swap(&("orders", at.to_string()).into_key().unwrap(), None, &record(1)).await;
    forwarder.silence();
    for at in 0..functional::by_suite(10, 100) {
        assert!(timeout(Duration::from_millis(100), write(at)).await.is_err());
    }
    forwarder.resume();
    for swap in slowly(join_all((100..200).map(write))).await {
        let _ = written(swap.unwrap());
    }
}

async fn waiting_calls_cause_no_pings<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    let store = open(&with_query(&through.url, "connections=1"));
    list_at_once(&store, 1).await;
    proxy.take_sent();
    list_at_once(&store, 10).await;
    assert_eq!(proxy.take_sent().len(), 10);
}

async fn a_read_creates_the_table_after_an_unfinished_check<DB: Server>(db: TestDb<DB>) {
    db.run("DROP TABLE {table}").await;
    let (forwarder, store) = forwarded(&db);
    forwarder.silence();
    assert!(timeout(Duration::from_millis(50), store.check()).await.is_err());
    forwarder.resume();
    assert!(slowly(store.read(&key())).await.unwrap().is_none());
}

async fn a_read_only_server_gets_few_logins(db: TestDb<Postgres>) {
    let url = with_query(&db.url, "options=-c%20default_transaction_read_only%3Don");
    let forwarder = Forwarder::to(db.server().port());
    let relayed = url.replacen(&db.server().to_string(), forwarder.url().rsplit('/').next().unwrap(), 1);
    let (store, began) = (open(&relayed), Instant::now());
    for _ in 0..100 {
        let error = store.swap(&key(), None, &record(1)).await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("read-only"), "{error:?}");
    }
    let allowed = 3 + began.elapsed().as_millis() as usize / 250;
    assert!((1..=allowed).contains(&forwarder.dialled()), "{} logins", forwarder.dialled());
}
