//! Messages that share their statements, and do each other no harm.

use futures_util::future::join_all;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::{Backend as _, Standing, Swap};
use sqlx::Postgres;

use crate::sql::server::{Server as _, TestDb, record, written};

/// More than the statements that are under way at a time.
const MANY: u128 = 30;

on! {
    postgres [a_locked_row_delays_no_message a_refused_row_spoils_no_other_write]
}

fn keys(id: &str) -> Vec<Key> {
    (0..MANY).map(|at| (id, at.to_string()).into_key().unwrap()).collect()
}

/// An instance may freeze before its COMMIT, and hold the rows of all its messages.
async fn a_locked_row_delays_no_message(db: TestDb<Postgres>) {
    let store = db.store();
    let (locked, free) = (keys("locked"), keys("free"));
    let (first, next) = (record(1), record(2));
    let create = async |key| written(store.swap(key, None, &first).await.unwrap());
    let seen = join_all(locked.iter().map(create)).await;
    let pool = db.pool(1);
    let mut frozen = pool.begin().await.unwrap();
    Postgres::run(&mut frozen, &format!("UPDATE {} SET token = 'taken'", db.table)).await.unwrap();

    let takeovers = locked.iter().zip(&seen).map(|(key, seen)| store.swap(key, Some(seen), &next));
    let duplicates = locked.iter().map(|key| store.swap(key, None, &next));
    let (takeovers, duplicates, _) =
        tokio::join!(join_all(takeovers), join_all(duplicates), join_all(free.iter().map(create)));
    for swap in takeovers {
        assert!(matches!(swap, Ok(Swap::Lost(Standing::Unknown))), "{swap:?}");
    }
    for (swap, seen) in duplicates.into_iter().zip(&seen) {
        assert!(matches!(&swap, Ok(Swap::Lost(Standing::Is(row))) if row.version == *seen), "{swap:?}");
    }
    frozen.rollback().await.unwrap();
    let _ = written(store.swap(&locked[0], Some(&seen[0]), &next).await.unwrap());
}

async fn a_refused_row_spoils_no_other_write(db: TestDb<Postgres>) {
    let store = db.store();
    db.run("ALTER TABLE {table} ADD CHECK (name NOT LIKE '%7')").await;
    let keys = keys("orders");
    let next = record(1);
    for (at, swap) in join_all(keys.iter().map(|key| store.swap(key, None, &next))).await.iter().enumerate() {
        match at % 10 {
            7 => assert!(swap.as_ref().is_err_and(|error| !error.is_transient()), "{swap:?}"),
            _ => assert!(matches!(swap, Ok(Swap::Written(_))), "{swap:?}"),
        }
    }
}
