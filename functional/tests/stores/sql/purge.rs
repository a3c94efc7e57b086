//! A purge deletes expired records, but never one with a new claim.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{join_all, poll_fn};
use pushonce::key::IntoKey as _;
use pushonce::store::record::State;
use pushonce::store::{Backend, Filter, Page, Standing, StoreError, Swap};
use pushonce_core::store::{Commits as _, Completes as _};
use pushonce_sql::Sql;
use pushonce_testing::support::deadline::Deadline;

use crate::sql::expire;
use crate::sql::server::{Server, TestDb, key, record, written};
use crate::support::{WAIT_TIMEOUT, wait_until};

on! {
    each [
        a_purge_keeps_a_key_with_a_new_claim
        a_racing_purge_never_deletes_a_claim
        a_purge_makes_no_write_of_a_live_key_conflict
        a_purge_deletes_only_expired_records_within_its_limit
        several_purges_can_run_at_once
        a_short_lived_instance_purges_with_its_first_write
        the_background_purge_ends_with_its_store
        a_filtered_list_includes_unreadable_records
        the_purge_starts_without_a_message
    ]
    postgres [one_round_clears_any_backlog]
}

async fn fill<DB: Server>(db: &TestDb<DB>, count: usize) {
    let store = db.store();
    for some in (0..count).collect::<Vec<_>>().chunks(100) {
        let keys: Vec<_> = some.iter().map(|at| ("orders", at.to_string()).into_key().unwrap()).collect();
        let next = record(1);
        for swap in join_all(keys.iter().map(|key| store.swap(key, None, &next))).await {
            let _ = written(swap.unwrap());
        }
    }
}

async fn count(store: &dyn Backend) -> usize {
    store.list(&Filter::default(), &Page::default()).await.unwrap().found.len()
}

async fn a_purge_keeps_a_key_with_a_new_claim<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    let seen = written(store.swap(&key(), None, &record(1)).await.unwrap());
    expire(&db).await;
    let mut transaction = db.pool(1).begin().await.unwrap();
    assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    // The purge either skips the locked row or waits for it.
    let mut purging = pin!(store.purge_expired(10));
    let mut purged = None;
    for _ in 0..20 {
        if let Poll::Ready(ended) = poll_fn(|context| Poll::Ready(purging.as_mut().poll(context))).await {
            purged = Some(ended);
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    store.commit(transaction).await.unwrap();
    let purged = match purged {
        Some(purged) => purged,
        None => tokio::time::timeout(WAIT_TIMEOUT, purging).await.expect("it ends"),
    };
    assert_eq!(purged.unwrap(), 0);
    assert_eq!(store.read(&key()).await.unwrap().unwrap().record, record(2));
}

async fn a_racing_purge_never_deletes_a_claim<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    for _ in 0..50 {
        let seen = match store.read(&key()).await.unwrap() {
            Some(stored) => stored.version,
            None => written(store.swap(&key(), None, &record(1)).await.unwrap()),
        };
        expire(&db).await;
        let (newer, key) = (record(2), key());
        let (purged, swapped) = tokio::join!(store.purge_expired(10), store.swap(&key, Some(&seen), &newer));
        // MySQL may abort one of the two, which then did nothing.
        let ended = |error: &StoreError| error.is_transient() && !error.may_have_written();
        let purged = purged.or_else(|error| if ended(&error) { Ok(0) } else { Err(error) }).unwrap();
        let stored = store.read(&key).await.unwrap();
        match swapped {
            Err(error) => {
                assert!(ended(&error), "{error:?}");
                assert_eq!(stored.is_none(), purged == 1);
            }
            Ok(Swap::Written(version)) => {
                assert_eq!((purged, stored.unwrap().version), (0, version.clone()));
                // The next round must write a new token.
                let _ = written(store.swap(&key, Some(&version), &record(1)).await.unwrap());
            }
            Ok(Swap::Lost(standing)) => {
                assert!(matches!(standing, Standing::Unknown), "{standing:?}");
                assert_eq!((purged, stored.is_none()), (1, true));
            }
        }
    }
}

async fn a_purge_makes_no_write_of_a_live_key_conflict<DB: Server>(db: TestDb<DB>) {
    let (store, purger, key) = (db.store(), db.store(), key());
    let writes = async {
        let mut version = None;
        for token in 1..300 {
            version = Some(written(store.swap(&key, version.as_ref(), &record(token)).await.unwrap()));
        }
    };
    let purges = async {
        loop {
            assert_eq!(purger.purge_expired(10).await.unwrap(), 0);
        }
    };
    tokio::select! { () = writes => {}, () = purges => {} }
}

async fn a_purge_deletes_only_expired_records_within_its_limit<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    fill(&db, 2500).await;
    assert_eq!(store.purge_expired(usize::MAX).await.unwrap(), 0);
    expire(&db).await;
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    for (limit, purged) in [(0, 0), (1, 1), (2200, 2200), (usize::MAX, 299), (usize::MAX, 0)] {
        assert_eq!(store.purge_expired(limit).await.unwrap(), purged);
    }
    assert!(store.read(&key()).await.unwrap().is_some());
}

async fn several_purges_can_run_at_once<DB: Server>(db: TestDb<DB>) {
    fill(&db, 1000).await;
    expire(&db).await;
    let stores: Vec<Sql<DB>> = (0..3).map(|_| db.store()).collect();
    let mut purged = 0;
    let deadline = Deadline::until("all rows are purged");
    while purged < 1000 {
        deadline.check();
        for some in join_all(stores.iter().map(|store| store.purge_expired(50))).await {
            // Purges that collide may get a transient error.
            purged += some.or_else(|error| if error.is_transient() { Ok(0) } else { Err(error) }).unwrap();
        }
    }
    assert_eq!((purged, db.run("DELETE FROM {table}").await), (1000, 0));
}

async fn a_short_lived_instance_purges_with_its_first_write<DB: Server>(db: TestDb<DB>) {
    fill(&db, 3).await;
    expire(&db).await;
    let store =
        Sql::builder(db.pool(2)).table(&db.table).purge_every(Duration::from_secs(3600)).build().unwrap();
    let store = pushonce::Store::new(store);
    assert_eq!(count(&*store).await, 3);
    pushonce::lock(key(), &store).run(async { Ok(()) }).await.unwrap();
    let purged = async { while count(&*store).await != 1 {} };
    tokio::time::timeout(WAIT_TIMEOUT, purged).await.expect("only the new record is left");
}

async fn the_background_purge_ends_with_its_store<DB: Server>(db: TestDb<DB>) {
    fill(&db, 3).await;
    expire(&db).await;
    let (pool, reader) = (db.pool(2), db.store());
    assert_eq!(count(&reader).await, 3);
    drop(pool.acquire().await.unwrap());
    let before = settled().await;

    let builder = Sql::builder(pool.clone()).table(&db.table).purge_every(Duration::from_secs(1));
    let store = builder.build().unwrap();
    assert!(store.read(&key()).await.unwrap().is_none());
    wait_until("the records are purged", 20, async || count(&reader).await == 0).await;
    drop(store);
    let ended = async { while settled().await > before {} };
    tokio::time::timeout(WAIT_TIMEOUT, ended).await.expect("the purge task ends with its store");
}

/// The number of tasks, after those that return connections to the pool have ended.
async fn settled() -> usize {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let (mut last, mut same) = (tasks(), 0);
    let deadline = Deadline::until("the number of tasks settles");
    while same < 20 {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(5)).await;
        let now = tasks();
        same = if now == last { same + 1 } else { 0 };
        last = now;
    }
    last
}

async fn a_filtered_list_includes_unreadable_records<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    for (consumer, text, state) in [
        ("orders", "1", State::Claimed),
        ("orders", "2", State::Done),
        ("orders-eu", "1", State::Done),
        ("mail", "1", State::Done),
        ("orders", "broken", State::Done),
    ] {
        let mut record = record(1);
        record.state = state;
        let _ = written(store.swap(&(consumer, text).into_key().unwrap(), None, &record).await.unwrap());
    }
    db.run("UPDATE {table} SET document = '{}' WHERE document LIKE '%broken%'").await;
    let filter = Filter { prefix: "orders:".into(), state: Some(State::Done) };
    let listing = store.list(&filter, &Page::default()).await.unwrap();
    let mut found: Vec<_> =
        listing.found.iter().map(|found| (found.key.as_str(), found.stored.is_ok())).collect();
    found.sort_unstable();
    assert_eq!((found, listing.next), (vec![("orders:2", true), ("orders:broken", false)], None));
    for found in listing.found.into_iter().filter_map(|found| found.stored.ok()) {
        assert!(found.age < WAIT_TIMEOUT);
    }
    // A page looks at no more records than its limit, even if few match.
    let (mut page, mut pages, mut found) = (Page { after: None, limit: 1 }, 0, 0);
    let deadline = Deadline::until("the listing ends");
    loop {
        deadline.check();
        let listing = store.list(&filter, &page).await.unwrap();
        (pages, found) = (pages + 1, found + listing.found.len());
        page.after = listing.next;
        if page.after.is_none() {
            break;
        }
    }
    assert_eq!((pages, found), (6, 2));
}

async fn the_purge_starts_without_a_message<DB: Server>(db: TestDb<DB>) {
    fill(&db, 3).await;
    expire(&db).await;
    let store = pushonce::store::connect(&format!("{}&purge_every=1", db.url)).unwrap();
    store.ready().await.unwrap();
    wait_until_left(&db, 0).await;
}

async fn one_round_clears_any_backlog(db: TestDb<sqlx::Postgres>) {
    db.run("INSERT INTO {table} SELECT n, '', '', 'epoch', 'epoch' FROM generate_series(1, 101000) n").await;
    let store = pushonce::store::connect(&format!("{}&purge_every=3600", db.url)).unwrap();
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    wait_until_left(&db, 1).await;
}

async fn wait_until_left<DB: Server>(db: &TestDb<DB>, left: usize) {
    let reader = db.store();
    wait_until("the expired records are purged", 100, async || count(&reader).await == left).await;
}
