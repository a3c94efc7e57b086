//! The record and the handler's own rows in one transaction.

use std::time::Duration;

use pushonce::key::IntoKey as _;
use pushonce::store::{Backend as _, StoreError, Version};
use pushonce_core::store::{Commits as _, Completes as _};
use pushonce_sql::Sql;
use pushonce_testing::support::deadline::Deadline;
use sqlx::{MySql, Postgres, Transaction};

use crate::cutting_proxy::{Cut, Proxy};
use crate::sql::server::{Server, TestDb, key, record, written};

on! {
    each [
        an_effect_and_its_record_are_committed_together
        a_rolled_back_or_dropped_transaction_leaves_nothing
        a_replaced_holder_changes_no_row
        a_records_age_starts_at_its_statement
        a_closed_pool_is_a_transient_error
        a_transaction_that_lacks_the_table_is_not_told_to_create_it
    ]
    networked [
        a_commit_with_a_lost_answer_is_uncertain
        a_commit_cut_off_before_the_server_is_uncertain
    ]
    postgres [
        a_failed_transaction_accepts_no_swap
        a_serialization_failure_wrote_nothing
        a_constraint_violation_at_commit_wrote_nothing
    ]
    mariadb [
        a_rolled_back_transaction_accepts_no_swap
    ]
}

/// A table for effects beside the records.
async fn effects<DB: Server>(db: &TestDb<DB>) -> String {
    let effects = format!("{}_effects", db.table);
    db.run(&format!("CREATE TABLE {effects} (id INTEGER PRIMARY KEY, sum INTEGER NOT NULL)")).await;
    effects
}

async fn count<DB: Server>(db: &TestDb<DB>, effects: &str) -> u64 {
    // An update of every row returns the number of rows.
    db.run(&format!("UPDATE {effects} SET sum = sum + 1")).await
}

async fn begun<DB: Server>(store: &Sql<DB>) -> Version {
    written(store.swap(&key(), None, &record(1)).await.unwrap())
}

async fn token<DB: Server>(store: &Sql<DB>) -> u8 {
    let token = store.read(&key()).await.unwrap().unwrap().record.token.to_string();
    u8::from_str_radix(&token, 16).unwrap()
}

async fn insert_effect<DB: Server>(transaction: &mut Transaction<'static, DB>, effects: &str) {
    DB::run(transaction, &format!("INSERT INTO {effects} VALUES (1, 100)")).await.unwrap();
}

async fn an_effect_and_its_record_are_committed_together<DB: Server>(db: TestDb<DB>) {
    let (store, effects) = (db.store(), effects(&db).await);
    let seen = begun(&store).await;
    let mut transaction = db.pool(1).begin().await.unwrap();
    insert_effect(&mut transaction, &effects).await;
    assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    assert_eq!(token(&store).await, 1, "nothing is committed yet");
    store.commit(transaction).await.unwrap();
    assert_eq!((token(&store).await, count(&db, &effects).await), (2, 1));
}

async fn a_rolled_back_or_dropped_transaction_leaves_nothing<DB: Server>(db: TestDb<DB>) {
    let (store, effects) = (db.store(), effects(&db).await);
    let seen = begun(&store).await;
    let pool = db.pool(1);
    for drops in [false, true] {
        let mut transaction = pool.begin().await.unwrap();
        insert_effect(&mut transaction, &effects).await;
        assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
        if drops {
            drop(transaction);
        } else {
            transaction.rollback().await.unwrap();
        }
        // The pool's only connection is free once the transaction has ended.
        drop(pool.acquire().await.unwrap());
        assert_eq!((token(&store).await, count(&db, &effects).await), (1, 0));
    }
}

async fn a_replaced_holder_changes_no_row<DB: Server>(db: TestDb<DB>) {
    let (store, effects) = (db.store(), effects(&db).await);
    let seen = begun(&store).await;
    let newer = written(store.swap(&key(), Some(&seen), &record(3)).await.unwrap());
    let pool = db.pool(1);
    let mut transaction = pool.begin().await.unwrap();
    insert_effect(&mut transaction, &effects).await;
    assert!(!store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    transaction.rollback().await.unwrap();
    assert_eq!((token(&store).await, count(&db, &effects).await), (3, 0));
    // A deleted record is not created again.
    db.forget(&key()).await;
    let mut transaction = pool.begin().await.unwrap();
    assert!(!store.swap_in(&mut transaction, &key(), &newer, &record(2)).await.unwrap());
    store.commit(transaction).await.unwrap();
    assert!(store.read(&key()).await.unwrap().is_none());
}

async fn a_transaction_that_lacks_the_table_is_not_told_to_create_it<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    let seen = begun(&store).await;
    db.run("DROP TABLE {table}").await;
    let mut transaction = db.pool(1).begin().await.unwrap();
    let text = store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap_err().to_string();
    assert!(text.contains("begin it on the store's database") && !text.contains("CREATE"), "{text}");
}

async fn a_records_age_starts_at_its_statement<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    let seen = begun(&store).await;
    let pool = db.pool(1);
    let (other, half) = (("orders", "beside").into_key().unwrap(), Duration::from_millis(500));
    let _ = written(store.swap(&other, None, &record(1)).await.unwrap());
    let mut transaction = pool.begin().await.unwrap();
    // With this statement, the transaction has begun in every database.
    DB::run(&mut transaction, &format!("SELECT * FROM {}", db.table)).await.unwrap();
    let deadline = Deadline::until("the other row has aged");
    while store.read(&other).await.unwrap().unwrap().age < half {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    store.commit(transaction).await.unwrap();
    let age = store.read(&key()).await.unwrap().unwrap().age;
    let older = store.read(&other).await.unwrap().unwrap().age;
    assert!(age + half <= older + Duration::from_millis(2), "{age:?}, {older:?}");
}

async fn a_closed_pool_is_a_transient_error<DB: Server>(db: TestDb<DB>) {
    let pool = db.pool(1);
    let store = db.store_on(pool.clone());
    assert!(store.read(&key()).await.unwrap().is_none());
    pool.close().await;
    let error = store.swap(&key(), None, &record(1)).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
}

/// Cuts the commit of a swap from token 1 to 2, checks that its result is uncertain, and returns the stored token.
async fn token_after_uncertain_commit<DB: Server>(db: &TestDb<DB>, cut: Cut) -> u8 {
    let store = db.store();
    let seen = begun(&store).await;
    let (proxy, through) = Proxy::before(db).await;
    let mut transaction = through.pool(1).begin().await.unwrap();
    assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    proxy.cut_next(cut, "COMMIT");
    let error = store.commit(transaction).await.unwrap_err();
    assert!(proxy.was_cut() && error.is_transient() && error.may_have_written(), "{error:?}");
    token(&store).await
}

async fn a_commit_with_a_lost_answer_is_uncertain<DB: Server>(db: TestDb<DB>) {
    assert_eq!(token_after_uncertain_commit(&db, Cut::After).await, 2);
}

async fn a_commit_cut_off_before_the_server_is_uncertain<DB: Server>(db: TestDb<DB>) {
    assert_eq!(token_after_uncertain_commit(&db, Cut::Before).await, 1);
}

async fn a_failed_transaction_accepts_no_swap(db: TestDb<Postgres>) {
    let (store, effects) = (db.store(), effects(&db).await);
    let seen = begun(&store).await;
    let mut transaction = db.pool(1).begin().await.unwrap();
    insert_effect(&mut transaction, &effects).await;
    let twice = format!("INSERT INTO {effects} VALUES (1, 100)");
    Postgres::run(&mut transaction, &twice).await.unwrap_err();
    let error = store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap_err();
    assert!(!error.may_have_written(), "{error:?}");
    assert_eq!((token(&store).await, count(&db, &effects).await), (1, 0));
}

async fn a_serialization_failure_wrote_nothing(db: TestDb<Postgres>) {
    let (store, effects) = (db.store(), effects(&db).await);
    db.run(&format!("INSERT INTO {effects} VALUES (1, 0), (2, 0)")).await;
    let seen = begun(&store).await;
    let pool = db.pool_with(2, Postgres::SERIALIZABLE);
    let (mut one, mut other) = (pool.begin().await.unwrap(), pool.begin().await.unwrap());
    // Each reads what the other writes, which no serial order allows.
    let skew =
        |id: u8| format!("UPDATE {effects} SET sum = (SELECT sum(sum) FROM {effects}) + 1 WHERE id = {id}");
    Postgres::run(&mut one, &skew(1)).await.unwrap();
    Postgres::run(&mut other, &skew(2)).await.unwrap();
    assert!(store.swap_in(&mut other, &key(), &seen, &record(2)).await.unwrap());
    one.commit().await.unwrap();
    let error = store.commit(other).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
    assert_eq!(token(&store).await, 1);
}

async fn a_constraint_violation_at_commit_wrote_nothing(db: TestDb<Postgres>) {
    let (store, effects) = (db.store(), effects(&db).await);
    db.run(&format!("ALTER TABLE {effects} ADD UNIQUE (sum) DEFERRABLE INITIALLY DEFERRED")).await;
    let seen = begun(&store).await;
    let mut transaction = db.pool(1).begin().await.unwrap();
    let twice = format!("INSERT INTO {effects} VALUES (1, 100), (2, 100)");
    Postgres::run(&mut transaction, &twice).await.unwrap();
    assert!(store.swap_in(&mut transaction, &key(), &seen, &record(2)).await.unwrap());
    let error = store.commit(transaction).await.unwrap_err();
    assert!(!error.may_have_written(), "{error:?}");
    assert_eq!(token(&store).await, 1);
}

async fn a_rolled_back_transaction_accepts_no_swap(db: TestDb<MySql>) {
    let (store, effects) = (db.store(), effects(&db).await);
    let seen = begun(&store).await;
    let mut transaction = db.pool_with(1, &["SET autocommit = 0"]).begin().await.unwrap();
    insert_effect(&mut transaction, &effects).await;
    // Like a deadlock. Later statements would run in a new transaction.
    MySql::run(&mut transaction, "ROLLBACK").await.unwrap();
    let swapped = store.swap_in(&mut transaction, &key(), &seen, &record(2)).await;
    assert!(matches!(swapped, Err(StoreError::Refused { .. })), "{swapped:?}");
    drop(transaction);
    assert_eq!((token(&store).await, count(&db, &effects).await), (1, 0));
}
