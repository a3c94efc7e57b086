//! SQL connections: when they return to the pool, and what a broken one means for a write.

use pushonce::Store;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, poll_fn};
use pushonce::guard::{RunError, Skip};
use pushonce::key::IntoKey as _;
use pushonce::lock;
use pushonce::store::record::Id;
use pushonce::store::{self, Backend, StoreError, Stored};
use pushonce_sql::Sql;
use sqlx::{Executor as _, MySql, Pool, Sqlite};
use tokio::net::TcpListener;
use tokio::sync::Barrier;

use crate::cutting_proxy::{Cut, Proxy};
use crate::sql::server::{Server, TestDb, key, record, written};
use crate::support::{WAIT_TIMEOUT, wait_until};

on! {
    each [
        ten_handlers_run_at_once_on_two_connections
        a_dropped_call_returns_its_connection
        store_calls_do_not_starve_the_handlers
        a_dropped_waiter_does_not_block_the_pool
        a_call_without_a_connection_is_a_transient_error
        a_store_can_be_built_without_a_runtime
    ]
    networked [
        many_calls_reuse_the_pools_connections
        a_write_with_a_lost_answer_is_found_by_its_token
        a_write_cut_off_before_the_server_is_absent
        a_silent_connection_times_out_and_is_replaced
        a_store_works_once_its_server_starts
        a_call_dropped_at_a_lock_returns_its_connection
        a_deadlock_is_a_transient_error
        a_broken_idle_connection_is_replaced_before_use
    ]
    postgres [
        a_write_is_not_lost_in_a_transaction_that_a_handler_gave_up
    ]
    sqlite [
        a_write_is_not_lost_in_a_transaction_that_a_handler_gave_up
        a_locked_file_is_a_transient_error
    ]
    mariadb [
        a_rollback_on_release_ends_a_transaction_that_a_handler_gave_up
        a_connection_that_hangs_on_return_is_replaced
    ]
}

/// Reads until the store answers.
async fn found<DB: Server>(store: &Sql<DB>) -> Option<Stored> {
    let answered = async {
        loop {
            match store.read(&key()).await {
                Ok(found) => return found,
                Err(error) => assert!(nothing_written(&error), "{error:?}"),
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, answered).await.expect("the store answers")
}

fn nothing_written(error: &StoreError) -> bool {
    error.is_transient() && !error.may_have_written()
}

async fn a_write_is_not_lost_in_a_transaction_that_a_handler_gave_up<DB: Server>(db: TestDb<DB>) {
    write_after_transactions_that_were_given_up(&db, db.pool(1)).await;
}

async fn a_rollback_on_release_ends_a_transaction_that_a_handler_gave_up(db: TestDb<MySql>) {
    let pool = db.pool(1);
    let options = pool.options().clone().after_release(|connection, _| {
        Box::pin(async move { connection.execute("ROLLBACK").await.map(|_| true) })
    });
    let pool = options.connect_lazy_with((*pool.connect_options()).clone());
    write_after_transactions_that_were_given_up(&db, pool).await;
}

async fn write_after_transactions_that_were_given_up<DB: Server>(db: &TestDb<DB>, pool: Pool<DB>) {
    let (store, other) = (db.store_on(pool.clone()), db.store());
    for most in 1..10 {
        // The only connection is open, and back in the pool.
        drop(pool.acquire().await.unwrap());
        let mut begin = pin!(pool.begin());
        let mut polls = 0;
        let given_up = poll_fn(|context| {
            polls += 1;
            if begin.as_mut().poll(context).is_ready() || polls == most {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        given_up.await;
        begin.set(pool.begin());
        drop(pool.acquire().await.unwrap());
        let key = ("orders", format!("po-{most}")).into_key().unwrap();
        let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
        assert!(other.read(&key).await.unwrap().is_some(), "given up after {most} polls");
    }
}

async fn ten_handlers_run_at_once_on_two_connections<DB: Server>(db: TestDb<DB>) {
    let store: Store = Arc::new(db.store_on(db.pool(2))).into();
    let all = Arc::new(Barrier::new(10));
    let runs = (0..10).map(|at| {
        let all = all.clone();
        // No handler ends before all ten have started.
        lock(("orders", format!("po-{at}")), &store).run(async move { Ok(all.wait().await.is_leader()) })
    });
    let ran = tokio::time::timeout(WAIT_TIMEOUT, join_all(runs)).await.expect("all ten begin");
    assert_eq!(ran.into_iter().filter(|ran| *ran.as_ref().unwrap()).count(), 1);
}

async fn a_dropped_call_returns_its_connection<DB: Server>(db: TestDb<DB>) {
    let pool = db.pool(2);
    let store = db.store_on(pool.clone());
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    for at in 0..100 {
        let (key, record) = (("orders", format!("po-{at}")).into_key().unwrap(), record(1));
        let mut call = pin!(store.swap(&key, None, &record));
        // Each call is dropped after at most six polls.
        for _ in 0..at % 7 {
            if poll_fn(|context| Poll::Ready(call.as_mut().poll(context).is_ready())).await {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    let held = tokio::time::timeout(WAIT_TIMEOUT, async { (pool.acquire().await, pool.acquire().await) });
    let (one, other) = held.await.expect("both connections came back");
    drop((one.unwrap(), other.unwrap()));
    assert!(store.read(&key()).await.unwrap().is_some());
    // A run goes on after its caller hangs up.
    let store: Store = Arc::new(store).into();
    for at in 0..10 {
        let name = ("orders", format!("service-{at}"));
        let mut run = Box::pin(lock(name.clone(), &store).run(async { Ok(()) }));
        let _ = poll_fn(|context| Poll::Ready(run.as_mut().poll(context).is_ready())).await;
        drop(run);
        let is_duplicate = async || {
            let again = lock(name.clone(), &store).run(async { Ok(()) }).await;
            matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. })))
        };
        wait_until("the run ends without its caller", 5, is_duplicate).await;
    }
}

async fn store_calls_do_not_starve_the_handlers<DB: Server>(db: TestDb<DB>) {
    let pool = db.pool(1);
    let store = db.store_on(pool.clone());
    let (reads, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    // A reader always waits for the only connection.
    let readers = join_all((0..8).map(|_| async {
        while !stop.load(Ordering::Relaxed) {
            assert!(store.read(&key()).await.unwrap().is_none());
            reads.fetch_add(1, Ordering::Relaxed);
        }
    }));
    let handler = async {
        while reads.load(Ordering::Relaxed) < 100 {
            tokio::task::yield_now().await;
        }
        let connection = tokio::time::timeout(WAIT_TIMEOUT, pool.acquire()).await;
        stop.store(true, Ordering::Relaxed);
        connection.map(Result::unwrap).map(drop)
    };
    let (_, handler) = tokio::join!(readers, handler);
    handler.expect("the handler gets the connection");
}

async fn a_dropped_waiter_does_not_block_the_pool<DB: Server>(db: TestDb<DB>) {
    let pool = db.pool(1);
    let store = db.store_on(pool.clone());
    assert!(store.read(&key()).await.unwrap().is_none());
    for stay in [0, 1, 4] {
        let key = key();
        let taken = pool.acquire().await.unwrap();
        let mut waiting: Vec<_> = (0..5).map(|_| Box::pin(store.read(&key))).collect();
        for read in &mut waiting {
            assert!(poll_fn(|context| Poll::Ready(read.as_mut().poll(context).is_pending())).await);
        }
        // The first reader is next in line for the connection.
        drop(waiting.drain(1..5 - stay));
        drop(taken);
        let read = tokio::time::timeout(WAIT_TIMEOUT, join_all(waiting))
            .await
            .expect("every reader gets the connection");
        assert!(read.len() == stay + 1 && read.into_iter().all(|read| read.unwrap().is_none()));
    }
    drop(
        tokio::time::timeout(WAIT_TIMEOUT, pool.acquire()).await.expect("the connection came back").unwrap(),
    );
}

async fn a_call_without_a_connection_is_a_transient_error<DB: Server>(db: TestDb<DB>) {
    let pool = db.pool(1);
    let builder = Sql::builder(pool.clone()).table(&db.table);
    let store = builder.acquire_timeout(Duration::from_millis(100)).build().unwrap();
    assert!(found(&store).await.is_none());
    let taken = pool.acquire().await.unwrap();
    for error in [
        store.swap(&key(), None, &record(1)).await.unwrap_err(),
        store.read(&key()).await.unwrap_err(),
        store.check().await.unwrap_err(),
    ] {
        assert!(nothing_written(&error) && error.to_string().contains("no connection within"), "{error:?}");
    }
    drop(taken);
    assert!(found(&store).await.is_none());
}

async fn a_store_can_be_built_without_a_runtime<DB: Server>(db: TestDb<DB>) {
    let url = db.url.clone();
    let built = std::thread::spawn(move || store::connect(&url).unwrap());
    let store = built.join().expect("no runtime is needed");
    assert!(store.read(&key()).await.unwrap().is_none());
}

async fn many_calls_reuse_the_pools_connections<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    // Like sqlx's default pool, it tests a connection before each use.
    let pool = through.pool(5);
    let (store, filter, page) =
        (through.store_on(pool.clone()), store::Filter::default(), store::Page::default());
    for _ in 0..20 {
        // Lists are not batched, so each takes a connection.
        let lists = join_all((0..64).map(|_| store.list(&filter, &page))).await;
        assert!(lists.into_iter().all(|list| list.unwrap().found.is_empty()));
    }
    // The pool must finish opening a connection that a call no longer needs, or it would never grow under load.
    wait_until("the pool is full", 5, async || pool.size() >= 5).await;
    // Under load, a few connections may be lost with the calls that opened them.
    assert!(proxy.connections() < 64, "{} were opened", proxy.connections());
}

async fn a_write_with_a_lost_answer_is_found_by_its_token<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    assert_eq!(proxy.connections(), 0);
    let store = through.store();
    let mut seen = None;
    for token in 1..=3 {
        proxy.cut_next(Cut::After, Id::from_bits(token).to_string());
        let error = store.swap(&key(), seen.as_ref(), &record(token)).await.unwrap_err();
        assert!(proxy.was_cut() && error.is_transient() && error.may_have_written(), "{error:?}");
        let stored = store.read(&key()).await.unwrap().unwrap();
        assert_eq!(stored.record.token, Id::from_bits(token));
        seen = Some(stored.version);
    }
}

async fn a_write_cut_off_before_the_server_is_absent<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    let store = through.store();
    assert!(store.read(&key()).await.unwrap().is_none());
    proxy.cut_next(Cut::Before, Id::from_bits(1).to_string());
    let error = store.swap(&key(), None, &record(1)).await.unwrap_err();
    // The store can't see whether the write arrived.
    assert!(proxy.was_cut() && error.is_transient() && error.may_have_written(), "{error:?}");
    assert!(store.read(&key()).await.unwrap().is_none());
    proxy.cut_next(Cut::Before, "po-1");
    let error = store.read(&key()).await.unwrap_err();
    assert!(proxy.was_cut() && nothing_written(&error), "{error:?}");
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
}

async fn a_silent_connection_times_out_and_is_replaced<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    let builder = Sql::builder(through.pool(1)).table(&db.table);
    let store =
        builder.acquire_timeout(WAIT_TIMEOUT).request_timeout(Duration::from_secs(2)).build().unwrap();
    assert!(found(&store).await.is_none());
    proxy.cut_next(Cut::Hold, Id::from_bits(1).to_string());
    let error = store.swap(&key(), None, &record(1)).await.unwrap_err();
    assert!(proxy.was_cut() && error.is_transient() && error.may_have_written(), "{error:?}");
    // The pool's only connection was replaced.
    assert!(found(&store).await.is_none());
    proxy.cut_next(Cut::Hold, "po-1");
    let error = store.read(&key()).await.unwrap_err();
    assert!(proxy.was_cut() && nothing_written(&error), "{error:?}");
    assert!(found(&store).await.is_none());
}

async fn a_connection_that_hangs_on_return_is_replaced(db: TestDb<MySql>) {
    // The driver's ping before a connection returns to the pool.
    const PING: [u8; 5] = [1, 0, 0, 0, 14];
    let (proxy, through) = Proxy::before(&db).await;
    let limit = Duration::from_millis(500);
    let builder = Sql::builder(through.pool(1)).table(&db.table);
    let store = builder.acquire_timeout(limit).request_timeout(limit).build().unwrap();
    proxy.cut_next(Cut::Hold, PING);
    let read = async {
        while let Err(error) = store.read(&key()).await {
            assert!(nothing_written(&error), "{error:?}");
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("the pool's only connection comes free again");
    assert!(proxy.was_cut() && proxy.connections() > 1);
}

async fn a_store_works_once_its_server_starts<DB: Server>(db: TestDb<DB>) {
    let port = functional::process::free_port();
    let builder = Sql::builder(db.at(port).pool(2)).table(&db.table);
    let store = builder.acquire_timeout(Duration::from_millis(200)).build().unwrap();
    for error in [
        store.swap(&key(), None, &record(1)).await.unwrap_err(),
        store.read(&key()).await.unwrap_err(),
        store.check().await.unwrap_err(),
    ] {
        assert!(nothing_written(&error), "nothing was sent: {error:?}");
    }
    let _proxy = Proxy::on(TcpListener::bind(("127.0.0.1", port)).await.unwrap(), db.server().to_string());
    assert!(found(&store).await.is_none());
}

async fn a_call_dropped_at_a_lock_returns_its_connection<DB: Server>(db: TestDb<DB>) {
    let seen = written(db.store().swap(&key(), None, &record(1)).await.unwrap());
    let transaction = super::block_updates(&db).await;

    let pool = db.pool(1);
    let store = db.store_on(pool.clone());
    assert!(found(&store).await.is_some());
    for _ in 0..3 {
        let (key, next) = (key(), record(2));
        let waiting = store.swap(&key, Some(&seen), &next);
        let (began, limit) = (Instant::now(), Duration::from_millis(100));
        let waited = tokio::time::timeout(limit, waiting).await;
        // On a slow machine, the server's lock timeout may come first.
        assert!(began.elapsed() >= limit && !matches!(waited, Ok(Ok(_))), "{waited:?}");
    }
    transaction.rollback().await.unwrap();
    assert!(found(&store).await.is_some());
}

async fn a_deadlock_is_a_transient_error<DB: Server>(db: TestDb<DB>) {
    use pushonce_core::store::Completes as _;
    let store = db.store();
    let pool = db.pool(2);
    let keys = ["a", "b"].map(|text| ("orders", text).into_key().unwrap());
    let mut seen = Vec::new();
    for key in &keys {
        seen.push(written(store.swap(key, None, &record(1)).await.unwrap()));
    }
    let (mut one, mut other) = (pool.begin().await.unwrap(), pool.begin().await.unwrap());
    assert!(store.swap_in(&mut one, &keys[0], &seen[0], &record(2)).await.unwrap());
    assert!(store.swap_in(&mut other, &keys[1], &seen[1], &record(3)).await.unwrap());
    let (next, last) = (record(2), record(3));
    let both = async {
        tokio::join!(
            // The database fails one of them; the other waits for its end.
            async {
                let swapped = store.swap_in(&mut one, &keys[1], &seen[1], &next).await;
                let _ = one.rollback().await;
                swapped
            },
            async {
                let swapped = store.swap_in(&mut other, &keys[0], &seen[0], &last).await;
                let _ = other.rollback().await;
                swapped
            }
        )
    };
    let (one, other) =
        tokio::time::timeout(WAIT_TIMEOUT, both).await.expect("the server resolves the deadlock");
    let failed: Vec<_> = [&one, &other].into_iter().filter_map(|swapped| swapped.as_ref().err()).collect();
    assert_eq!(failed.len(), 1, "{one:?}, {other:?}");
    assert!(nothing_written(failed[0]), "{failed:?}");
}

async fn a_broken_idle_connection_is_replaced_before_use<DB: Server>(db: TestDb<DB>) {
    let (proxy, through) = Proxy::before(&db).await;
    let store = store::connect(&format!("{}&connections=1", through.url)).unwrap();
    assert!(store.read(&key()).await.unwrap().is_none());
    assert_eq!(proxy.connections(), 1);
    proxy.end_all();
    // The pool does not test a connection that was just used.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(store.read(&key()).await.unwrap().is_none());
    assert_eq!(proxy.connections(), 2);
}

async fn a_locked_file_is_a_transient_error(db: TestDb<Sqlite>) {
    let store = db.store_on(db.pool_with(1, &["PRAGMA busy_timeout = 50"]));
    let seen = written(store.swap(&key(), None, &record(1)).await.unwrap());
    let others = db.pool(1);
    let writing = others.begin_with("BEGIN IMMEDIATE").await.unwrap();
    for (seen, token) in [(None, 2), (Some(&seen), 3)] {
        let error =
            store.swap(&("orders", "po-2").into_key().unwrap(), seen, &record(token)).await.unwrap_err();
        assert!(nothing_written(&error), "{error:?}");
    }
    assert!(store.read(&key()).await.unwrap().is_some(), "readers don't wait for writers");
    writing.commit().await.unwrap();
    let _ = written(store.swap(&key(), Some(&seen), &record(4)).await.unwrap());
}
