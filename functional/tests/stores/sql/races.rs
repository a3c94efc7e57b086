//! Concurrent writes and runs, on one key and its neighbours in the index, at every isolation level.

use pushonce::Store;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use pushonce::guard::RunError;
use pushonce::key::{IntoKey as _, Key};
use pushonce::lock;
use pushonce::store::{Backend, Standing, StoreError, Swap};
use pushonce_core::store::Completes as _;
use pushonce_sql::Sql;

use crate::sql::server::{Server, TestDb, record, written};

const RACERS: u128 = 20;
const ROUNDS: usize = 200;
/// How long the server lets a write of the store wait for a lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

on! {
    each [
        one_of_many_racing_creates_wins
        one_of_many_racing_updates_wins
        a_write_that_waits_for_a_newer_one_loses
        a_key_runs_once_at_repeatable_read
        a_key_runs_once_when_serializable
    ]
}

/// Keys that are close to each other in the index.
fn neighbours(round: usize) -> Vec<Key> {
    (0..RACERS).map(|at| ("orders", format!("{round}-{at}")).into_key().unwrap()).collect()
}

async fn one_of_many_racing_creates_wins<DB: Server>(db: TestDb<DB>) {
    // Each store has its own connections, like a process.
    let stores: Vec<Sql<DB>> = (0..4).map(|_| db.store()).collect();
    for round in 0..ROUNDS {
        let one = ("orders", format!("one-{round}")).into_key().unwrap();
        let neighbours = neighbours(round);
        let records: Vec<_> = (1..=RACERS).map(record).collect();
        let race =
            records.iter().zip(stores.iter().cycle()).map(|(next, store)| store.swap(&one, None, next));
        let beside = neighbours
            .iter()
            .zip(stores.iter().cycle())
            .map(|(key, store)| store.swap(key, None, &records[0]));
        let (swaps, beside) = tokio::join!(join_all(race), join_all(beside));
        let swaps: Vec<Swap> = swaps.into_iter().map(Result::unwrap).collect();
        let won: Vec<_> = swaps.iter().filter(|swap| matches!(swap, Swap::Written(_))).collect();
        assert_eq!(won.len(), 1, "round {round}: {swaps:?}");
        for swap in beside {
            let _ = written(swap.unwrap());
        }
        let Swap::Written(version) = won[0] else { panic!() };
        assert_eq!(stores[0].read(&one).await.unwrap().unwrap().version, *version);
        for swap in &swaps {
            let Swap::Lost(standing) = swap else { continue };
            let says_so = match standing {
                Standing::Is(current) => current.version == *version,
                Standing::Unknown => true,
                Standing::Absent => false,
            };
            assert!(says_so, "round {round}: {standing:?}");
        }
    }
}

// A statement that waited for a lock does not see what the other transaction has committed.
async fn a_write_that_waits_for_a_newer_one_loses<DB: Server>(db: TestDb<DB>) {
    let (store, others) = (db.store(), db.pool(1));
    let existing = ("orders", "existing").into_key().unwrap();
    let mut seen = written(store.swap(&existing, None, &record(1)).await.unwrap());
    for round in 0.. {
        assert!(round < 50, "no create waited for the lock in 50 rounds");
        let fresh = ("orders", format!("fresh-{round}")).into_key().unwrap();
        let mut transaction = others.begin().await.unwrap();
        let insert = format!(
            "INSERT INTO {} VALUES ({}, 'x', '{{}}', {}, {})",
            db.table,
            db.name_of(&fresh),
            DB::from_now(0),
            DB::from_now(99)
        );
        DB::run(&mut transaction, &insert).await.unwrap();
        let newer = record(1000 + round);
        let changed = store.swap_in(&mut transaction, &existing, &seen, &newer).await.unwrap();
        assert!(changed);
        let next = record(1);
        let began = Instant::now();
        let (created, updated) = {
            let both = join(store.swap(&fresh, None, &next), store.swap(&existing, Some(&seen), &next));
            let mut both = pin!(both);
            let early = tokio::time::timeout(Duration::from_millis(100), &mut both).await;
            assert!(early.is_err() || began.elapsed() >= LOCK_TIMEOUT, "the writes don't wait: {early:?}");
            transaction.commit().await.unwrap();
            match early {
                Ok(ended) => ended,
                Err(_) => both.await,
            }
        };
        seen = store.read(&existing).await.unwrap().unwrap().version;
        let has_failed =
            [&created, &updated].iter().any(|swap| swap.as_ref().is_err_and(StoreError::is_transient));
        if has_failed && began.elapsed() >= LOCK_TIMEOUT {
            continue;
        }
        // If the create came late, it sees the other row, which is not a valid record.
        assert!(matches!(created, Ok(Swap::Lost(_)) | Err(StoreError::Corrupt { .. })), "{created:?}");
        let updated = updated.unwrap();
        assert!(matches!(updated, Swap::Lost(Standing::Unknown)), "{updated:?}");
        if matches!(created, Ok(Swap::Lost(Standing::Unknown))) {
            return;
        }
    }
}

async fn one_of_many_racing_updates_wins<DB: Server>(db: TestDb<DB>) {
    let stores: Vec<Sql<DB>> = (0..4).map(|_| db.store()).collect();
    let key = ("orders", "one").into_key().unwrap();
    let mut seen = written(stores[0].swap(&key, None, &record(1)).await.unwrap());
    for round in 1..ROUNDS as u128 / 4 {
        let records: Vec<_> = (0..RACERS).map(|at| record(round * RACERS + at)).collect();
        let race = records
            .iter()
            .zip(stores.iter().cycle())
            .map(|(next, store)| store.swap(&key, Some(&seen), next));
        let swaps: Vec<Swap> = join_all(race).await.into_iter().map(Result::unwrap).collect();
        let mut won = swaps.iter().filter_map(|swap| match swap {
            Swap::Written(version) => Some(version.clone()),
            Swap::Lost(_) => None,
        });
        let winner = won.next().unwrap_or_else(|| panic!("round {round}: no write won"));
        assert!(won.next().is_none(), "round {round}: {swaps:?}");
        assert_eq!(stores[1].read(&key).await.unwrap().unwrap().version, winner);
        seen = winner;
    }
}

async fn a_key_runs_once_at_repeatable_read<DB: Server>(db: TestDb<DB>) {
    a_key_runs_once(&db, DB::REPEATABLE_READ).await;
}

async fn a_key_runs_once_when_serializable<DB: Server>(db: TestDb<DB>) {
    a_key_runs_once(&db, DB::SERIALIZABLE).await;
}

/// A run retries conflicts that the database reports, so its caller sees no error.
async fn a_key_runs_once<DB: Server>(db: &TestDb<DB>, isolation: &'static [&'static str]) {
    let stores: Vec<Store> =
        (0..4).map(|_| db.pool_with(4, isolation)).map(|pool| Store::new(db.store_on(pool))).collect();
    for round in 0..ROUNDS / 10 {
        let ran = Arc::new(AtomicUsize::new(0));
        let neighbours = neighbours(round);
        let keys = neighbours.iter().chain(std::iter::repeat_n(&neighbours[0], RACERS as usize));
        let race = keys.zip(stores.iter().cycle()).map(|(key, store)| {
            let ran = ran.clone();
            lock(key, store).run(async move { Ok(ran.fetch_add(1, Ordering::SeqCst)) })
        });
        for ended in join_all(race).await {
            assert!(matches!(ended, Ok(_) | Err(RunError::Skipped(_))), "round {round}: {ended:?}");
        }
        assert_eq!(ran.load(Ordering::SeqCst), neighbours.len(), "round {round}");
    }
}
