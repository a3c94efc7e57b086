//! Batches and locked rows, on every server, with the store's own pool and with a user's.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::{Backend as _, Standing, Swap, Version};
use pushonce_core::store::Completes as _;
use pushonce_sql::Sql;
use pushonce_testing::support::deadline::Deadline;
use sqlx::{MySql, Postgres, Sqlite};

use crate::cutting_proxy::{Cut, Proxy};
use crate::sql::server::{Server, TestDb, key, mysql_url, record, written};

/// Runs each test twice. It gets a function that opens a store.
macro_rules! on_both_pools {
    ($server:ident, $db:expr, [$($name:ident)*]) => {
        mod $server {
            use super::*;
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                for open in [with_own_pool as Open<_>, TestDb::store] {
                    let db = $db;
                    db.store().create_table().await.unwrap();
                    super::$name(&db, open).await;
                }
            })*
        }
    };
    ($server:ident, $db:expr) => {
        on_both_pools!($server, $db, [
            names_may_repeat_in_a_batch
            one_write_wins_each_version_in_mixed_batches
            concurrent_calls_are_batched
            no_call_waits_for_a_locked_row
            a_deletion_reports_what_it_did_while_locks_come_and_go
            instances_with_opposite_orders_do_not_deadlock
            a_rejected_row_fails_only_its_own_write
        ]);
    };
}

on_both_pools!(sqlite, TestDb::<Sqlite>::new(), [names_may_repeat_in_a_batch one_write_wins_each_version_in_mixed_batches]);
on_both_pools!(postgres, TestDb::<Postgres>::new());
on_both_pools!(pgbouncer, TestDb::<Postgres>::new().at(TestDb::behind_pgbouncer().server().port()));
on_both_pools!(mariadb, TestDb::<MySql>::new());
on_both_pools!(mysql, TestDb::<MySql>::on(&mysql_url(true)));

type Open<DB> = fn(&TestDb<DB>) -> Sql<DB>;

/// Without the background purge, which would race with a test that expires a row.
fn with_own_pool<DB: Server>(db: &TestDb<DB>) -> Sql<DB> {
    Sql::from_url(&format!("{}&purge_every=0", db.url)).unwrap()
}

fn keys(count: usize) -> Vec<Key> {
    (0..count).map(|at| ("orders", format!("'\\$1?\u{1F600}{at}")).into_key().unwrap()).collect()
}

async fn write_all<DB: Server>(
    store: &Sql<DB>,
    keys: &[Key],
    seen: Option<&Version>,
    token: u128,
) -> Version {
    let next = record(token);
    let swaps = join_all(keys.iter().map(|key| store.swap(key, seen, &next))).await;
    swaps.into_iter().map(|swap| written(swap.unwrap())).collect::<Vec<_>>().remove(0)
}

async fn names_may_repeat_in_a_batch<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let (store, keys) = (open(db), keys(10));
    store.check().await.unwrap();
    let stale = Version::text("stale");
    join_all(keys.iter().map(async |key| {
        let mut seen = None;
        for round in [10, 20] {
            let records = [1, 2, 3].map(|at| record(round + at));
            let swaps = join_all(records.iter().map(|next| store.swap(key, seen.as_ref(), next))).await;
            let mut won: Vec<_> = swaps.into_iter().map(Result::unwrap).collect();
            won.retain(|swap| matches!(swap, Swap::Written(_)));
            assert_eq!(won.len(), 1);
            seen = won.pop().map(written);
            assert!(matches!(store.swap(key, Some(&stale), &record(9)).await.unwrap(), Swap::Lost(_)));
            let missing = ("orders", "missing").into_key().unwrap();
            let read = join_all([key, &missing, key].map(|key| store.read(key))).await;
            let versions: Vec<_> =
                read.into_iter().map(|read| read.unwrap().map(|row| row.version)).collect();
            assert_eq!(versions, [seen.clone(), None, seen.clone()]);
        }
    }))
    .await;
}

/// Each round sends creates, updates and deletions of the same keys at once, with current and stale versions.
async fn one_write_wins_each_version_in_mixed_batches<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let (store, keys) = (open(db), keys(12));
    store.check().await.unwrap();
    let (mut versions, mut token) = (vec![None::<Version>; keys.len()], 0_u128);
    let (stale, mut seed, mut wins, mut chances) = (Version::text("stale"), 1_u64, 0, 0);
    for round in 0..functional::by_suite(12, 300) {
        let mut calls = Vec::new();
        for _ in 0..40 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            token += 1;
            let (at, kind) = ((seed >> 33) as usize % keys.len(), (seed >> 60) % 8);
            let seen = if kind < 2 { Some(stale.clone()) } else { versions[at].clone() };
            // A create beside a deletion could win before or after it.
            let is_deletion = kind % 2 == 0 && round % 2 == 0 && seen.is_some();
            calls.push((at, seen.filter(|_| kind != 7 || round % 2 == 0), is_deletion, record(token)));
        }
        let won = join_all(calls.iter().map(async |(at, seen, is_deletion, next)| match seen {
            Some(seen) if *is_deletion => store.delete(&keys[*at], seen).await.unwrap().then_some(None),
            _ => match store.swap(&keys[*at], seen.as_ref(), next).await.unwrap() {
                Swap::Written(version) => Some(Some(version)),
                Swap::Lost(_) => None,
            },
        }));
        let won = won.await;
        for (at, key) in keys.iter().enumerate() {
            let of_key = || calls.iter().zip(&won).filter(|(call, _)| call.0 == at);
            let winners: Vec<_> = of_key().filter_map(|(call, won)| Some((&call.1, won.clone()?))).collect();
            // None wins if a stale write of another batch has locked the row at that moment.
            assert!(winners.len() <= 1, "round {round}, key {at}: {winners:?}");
            wins += winners.len();
            chances += usize::from(of_key().any(|(call, _)| call.1 == versions[at]));
            if let Some((seen, next)) = winners.into_iter().next() {
                assert_eq!(*seen, std::mem::replace(&mut versions[at], next));
            }
            assert_eq!(store.read(key).await.unwrap().map(|row| row.version), versions[at], "round {round}");
        }
    }
    assert!(wins * 10 >= chances * 9, "{wins} of {chances}");
}

async fn concurrent_calls_are_batched<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let (proxy, through) = Proxy::before(db).await;
    let (store, keys) = (open(&through), keys(1000));
    store.check().await.unwrap();
    let seen = write_all(&store, &keys, None, 1).await;
    write_all(&store, &keys, Some(&seen), 2).await;
    for read in join_all(keys.iter().map(|key| store.read(key))).await {
        assert_eq!(read.unwrap().unwrap().record, record(2));
    }
    let seen = store.read(&keys[0]).await.unwrap().unwrap().version;
    assert!(store.delete(&keys[0], &seen).await.unwrap());
    let deleted = join_all(keys[1..].iter().map(|key| store.delete(key, &seen))).await;
    assert!(deleted.into_iter().all(Result::unwrap));
    let requests = proxy.take_sent().len();
    assert!(requests < keys.len(), "{requests} requests");
}

async fn no_call_waits_for_a_locked_row<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let (store, locked, others, next) = (open(db), key(), keys(20), record(3));
    let seen = written(store.swap(&locked, None, &record(1)).await.unwrap());
    super::expire(db).await;
    let mut handler = db.pool(1).begin().await.unwrap();
    assert!(store.swap_in(&mut handler, &locked, &seen, &record(2)).await.unwrap());

    // The lock outlasts these calls, so one that waited would fail.
    let copy = async |_| {
        let duplicate = store.swap(&locked, None, &next).await;
        assert!(
            matches!(&duplicate, Ok(Swap::Lost(Standing::Is(row))) if row.version == seen),
            "{duplicate:?}"
        );
        let takeover = store.swap(&locked, Some(&seen), &next).await;
        assert!(matches!(takeover, Ok(Swap::Lost(_))), "{takeover:?}");
    };
    copy(0).await;
    tokio::join!(join_all((0..16).map(copy)), async {
        let claimed = write_all(&store, &others, None, 4).await;
        write_all(&store, &others, Some(&claimed), 5).await;
    });
    assert_eq!(store.purge_expired(10).await.unwrap(), 0);
    handler.rollback().await.unwrap();
    let _ = written(store.swap(&locked, Some(&seen), &next).await.unwrap());
}

async fn a_deletion_reports_what_it_did_while_locks_come_and_go<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let (store, keys) = (open(db), keys(20));
    let mut other = db.pool(1).acquire().await.unwrap().detach();
    let lock = format!("BEGIN; SELECT token FROM {} FOR UPDATE SKIP LOCKED", db.table);
    for round in 1..=functional::by_suite(10, 100) {
        let seen = write_all(&store, &keys, None, round).await;
        let is_done = Cell::new(false);
        let locks = async {
            while !is_done.get() {
                DB::run(&mut other, &lock).await.unwrap();
                DB::run(&mut other, "COMMIT").await.unwrap();
            }
        };
        let deletions = async {
            join_all(keys.iter().map(async |key| {
                let deadline = Deadline::until("the row is deleted");
                while !store.delete(key, &seen).await.unwrap() {
                    deadline.check();
                    assert!(store.read(key).await.unwrap().is_some(), "round {round}: {key} is gone");
                }
                assert!(store.read(key).await.unwrap().is_none(), "round {round}: {key} is left");
            }))
            .await;
            is_done.set(true);
        };
        let both = async { tokio::join!(locks, deletions) };
        tokio::time::timeout(Duration::from_secs(120), both).await.expect("a deletion never won");
    }
}

async fn instances_with_opposite_orders_do_not_deadlock<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    let stores = [1, 2, 3].map(|token| (token, open(db)));
    for keys in keys(functional::by_suite(200, 4000)).chunks(40) {
        let won = join_all(stores.iter().map(async |(token, store)| {
            let mut keys = keys.to_vec();
            if token % 2 == 0 {
                keys.reverse();
            }
            let next = record(*token);
            let swaps = join_all(keys.iter().map(|key| store.swap(key, None, &next))).await;
            swaps.into_iter().map(Result::unwrap).filter(|swap| matches!(swap, Swap::Written(_))).count()
        }));
        assert_eq!(won.await.iter().sum::<usize>(), keys.len());
    }
}

async fn a_rejected_row_fails_only_its_own_write<DB: Server>(db: &TestDb<DB>, open: Open<DB>) {
    db.run("ALTER TABLE {table} ADD CHECK (name NOT LIKE '%7')").await;
    let (store, other, keys, next) = (open(db), db.store(), keys(20), record(1));
    let swaps = join_all(keys.iter().map(|key| store.swap(key, None, &next))).await;
    for (at, swap) in swaps.iter().enumerate() {
        match at % 10 {
            7 => assert!(swap.as_ref().is_err_and(|error| !error.is_transient()), "{swap:?}"),
            _ => assert!(matches!(swap, Ok(Swap::Written(_))), "{swap:?}"),
        }
        assert_eq!(other.read(&keys[at]).await.unwrap().is_some(), swap.is_ok());
    }
}

/// The last size fills a batch, whose values must stay within SQLite's limit on parameters.
#[tokio::test]
async fn sqlite_writes_only_the_given_rows_in_batches_of_any_size() {
    let db = TestDb::<Sqlite>::new();
    let store = with_own_pool(&db);
    store.check().await.unwrap();
    for count in (1..20).chain([2000]) {
        let keys = keys(count);
        let seen = write_all(&store, &keys, None, 1).await;
        write_all(&store, &keys, Some(&seen), 2).await;
        for read in join_all(keys.iter().map(|key| store.read(key))).await {
            assert_eq!(read.unwrap().unwrap().record, record(2));
        }
        assert_eq!(db.run("DELETE FROM {table}").await, count as u64);
    }
}

/// A proxy that rejects one of these must stop the start, because a message would run again if its completion failed.
#[tokio::test]
async fn mysql_checks_each_way_to_claim_and_complete_at_startup() {
    for db in [TestDb::<MySql>::new(), TestDb::<MySql>::on(&mysql_url(true))] {
        let (proxy, through) = Proxy::before(&db).await;
        let store = Sql::<MySql>::from_url(&format!("{}&ssl-mode=disabled", through.url)).unwrap();
        let expect_all = |sender: &str| {
            let sent = String::from_utf8_lossy(&proxy.take_sent().concat()).into_owned();
            for statement in ["ORDER BY given.place", "UPDATE (SELECT wanted.*", "WHERE name = @pushonce"] {
                assert!(sent.contains(statement), "{sender} sent no {statement}");
            }
        };
        store.check().await.unwrap();
        expect_all("the check");
        assert_eq!(db.run("DELETE FROM {table}").await, 0);
        for keys in [vec![key()], keys(100)] {
            let seen = write_all(&store, &keys, None, 1).await;
            write_all(&store, &keys, Some(&seen), 2).await;
        }
        expect_all("the writes");
    }
}

#[tokio::test]
async fn mysql_works_unbatched_with_a_binary_log_of_statements() {
    let db = TestDb::<MySql>::on(&mysql_url(true));
    let (store, keys) = (db.store_on(db.pool_with(2, &["SET binlog_format = 'STATEMENT'"])), keys(10));
    store.create_table().await.unwrap();
    let seen = write_all(&store, &keys, None, 1).await;
    write_all(&store, &keys, Some(&seen), 2).await;
    super::expire(&db).await;
    assert_eq!(store.purge_expired(100).await.unwrap(), keys.len());
}

#[tokio::test]
async fn mysql_limits_hold_and_end_with_their_request() {
    let db = TestDb::<MySql>::on(&mysql_url(true));
    db.store().create_table().await.unwrap();
    let role = db.role("SELECT, INSERT, UPDATE").await;
    let store =
        Sql::<MySql>::from_url(&format!("mysql://{}@{}", role.url, db.url.split_once('@').unwrap().1));
    let (store, key, next, pool) = (store.unwrap(), key(), record(1), db.pool(1));
    let changed_sessions = async || {
        let timeouts = sqlx::query_scalar::<_, String>(
            "SELECT variable_value FROM performance_schema.variables_by_thread JOIN performance_schema.threads \
             USING (thread_id) WHERE processlist_user = ? AND variable_name LIKE '%lock_wait_timeout'",
        );
        let timeouts = timeouts.bind(&role.url).fetch_all(&pool).await.unwrap();
        assert!(!timeouts.is_empty());
        timeouts.iter().filter(|timeout| *timeout == "1").count()
    };
    let seen = written(store.swap(&key, None, &next).await.unwrap());
    assert_eq!(changed_sessions().await, 0);
    let mut migration = db.pool(1).acquire().await.unwrap().detach();
    MySql::run(&mut migration, &format!("LOCK TABLES {} WRITE", db.table)).await.unwrap();
    let (read, swap) = tokio::join!(store.read(&key), store.swap(&key, Some(&seen), &next));
    for error in [read.unwrap_err(), swap.unwrap_err()] {
        assert!(error.to_string().contains("Lock wait timeout") && !error.may_have_written(), "{error:?}");
    }
    assert_eq!(changed_sessions().await, 0);
    drop(migration);
    db.drop_role(role).await;
}

#[tokio::test]
async fn mysql_falls_back_to_a_batch_if_a_proxy_rejects_the_lone_update() {
    const LONE_UPDATE: &str = "WHERE name = @pushonce";
    for db in [TestDb::<MySql>::new(), TestDb::<MySql>::on(&mysql_url(true))] {
        db.store().create_table().await.unwrap();
        let (proxy, through) = Proxy::before(&db).await;
        for (is_checked, key) in [true, false].into_iter().zip(keys(2)) {
            let store = Sql::<MySql>::from_url(&format!("{}&ssl-mode=disabled", through.url)).unwrap();
            proxy.cut_next(Cut::RejectAsMySql, LONE_UPDATE);
            if is_checked {
                store.check().await.unwrap();
            }
            let mut seen = written(store.swap(&key, None, &record(1)).await.unwrap());
            for token in 2..5 {
                seen = written(store.swap(&key, Some(&seen), &record(token)).await.unwrap());
            }
            assert_eq!(db.store().read(&key).await.unwrap().unwrap().record, record(4));
            let sent = String::from_utf8_lossy(&proxy.take_sent().concat()).into_owned();
            assert_eq!((proxy.was_cut(), sent.matches(LONE_UPDATE).count()), (true, 1));
        }
    }
}
