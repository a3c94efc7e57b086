//! The table: missing, outdated, created by several stores at once, and used without DDL rights.

use futures_util::future::join_all;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::Backend as _;
use pushonce_sql::{Sql, schema};
use sqlx::Sqlite;

use crate::sql::server::{Server, TestDb, key, record, written};
use crate::sql::{assert_refused, refusal};

on! {
    each [
        the_first_message_creates_a_missing_table
        a_table_of_an_older_schema_is_refused
        several_stores_can_create_the_table_at_once
        a_missing_column_is_refused_with_the_sql_to_run
    ]
    networked [
        a_missing_table_is_refused_with_the_sql_to_run
        a_role_needs_no_ddl_rights
        the_check_refuses_a_read_only_role
        a_table_may_be_in_a_schema
    ]
    sqlite [
        sqlite_creates_its_file_and_its_table
    ]
}

async fn the_first_message_creates_a_missing_table<DB: Server>(db: TestDb<DB>) {
    db.run("DROP TABLE {table}").await;
    let (stores, record): (Vec<Sql<DB>>, _) = ((0..5).map(|_| db.store()).collect(), record(1));
    let keys: Vec<Key> = (0..5).map(|number| ("orders", number.to_string()).into_key().unwrap()).collect();
    let swaps = stores.iter().zip(&keys).map(|(store, key)| store.swap(key, None, &record));
    for swap in join_all(swaps).await {
        let _ = written(swap.unwrap());
    }
    db.run("DROP TABLE {table}").await;
    db.store().check().await.unwrap();
    assert!(db.store().read(&key()).await.unwrap().is_none());
}

/// A role without the right to create tables.
async fn a_missing_table_is_refused_with_the_sql_to_run<DB: Server>(db: TestDb<DB>) {
    let role = db.role("SELECT, INSERT, UPDATE, DELETE").await;
    db.run("DROP TABLE {table}").await;
    let store = db.store_on(role.pool(2));
    for error in [
        store.read(&key()).await.unwrap_err(),
        store.swap(&key(), None, &record(1)).await.unwrap_err(),
        store.check().await.unwrap_err(),
    ] {
        let text = refusal(&error);
        assert!(text.contains("doesn't exist") && text.contains("CREATE TABLE IF NOT EXISTS"), "{text}");
        assert!(text.contains(&db.table) && text.lines().count() == 1, "{text}");
    }
    // The SQL in the error can be run unchanged.
    let text = refusal(&store.read(&key()).await.unwrap_err());
    let (before, statements) = text.split_once("run as a role that may create tables: ").unwrap();
    assert!(before.contains("check that the connection URL"), "{text}");
    db.run(statements.trim_end_matches(')')).await;
    let store = db.store();
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    store.check().await.unwrap();
    db.drop_role(role).await;
}

async fn a_table_of_an_older_schema_is_refused<DB: Server>(db: TestDb<DB>) {
    let shown = schema::<DB>(&db.table).unwrap();
    for (mark, says) in [("pushonce schema 0", "has schema 0"), ("orders", "has no comment")] {
        db.run("DROP TABLE {table}").await;
        db.run(&shown.replace("pushonce schema 1", mark)).await;
        let store = db.store();
        let text = refusal(&store.swap(&key(), None, &record(1)).await.unwrap_err());
        assert!(text.contains(says) && text.contains("CREATE TABLE IF NOT EXISTS"), "{text}");
        refusal(&store.check().await.unwrap_err());
    }
    // A newer schema only adds columns.
    db.run("DROP TABLE {table}").await;
    db.run(&shown.replace("pushonce schema 1", "pushonce schema 2")).await;
    db.run("ALTER TABLE {table} ADD COLUMN colour INTEGER").await;
    let store = db.store();
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    store.check().await.unwrap();
}

async fn several_stores_can_create_the_table_at_once<DB: Server>(db: TestDb<DB>) {
    for _ in 0..10 {
        db.run("DROP TABLE {table}").await;
        let stores: Vec<Sql<DB>> = (0..10).map(|_| db.store()).collect();
        for made in join_all(stores.iter().map(Sql::create_table)).await {
            made.unwrap();
        }
        let _ = written(stores[0].swap(&key(), None, &record(1)).await.unwrap());
        stores[1].create_table().await.unwrap();
        assert!(stores[1].read(&key()).await.unwrap().is_some(), "the existing table is unchanged");
    }
}

async fn a_missing_column_is_refused_with_the_sql_to_run<DB: Server>(db: TestDb<DB>) {
    db.run("ALTER TABLE {table} RENAME COLUMN document TO documents").await;
    let store = db.store();
    for error in
        [store.read(&key()).await.unwrap_err(), store.swap(&key(), None, &record(1)).await.unwrap_err()]
    {
        let text = refusal(&error);
        assert!(text.contains("CREATE TABLE IF NOT EXISTS") && text.contains("document"), "{text}");
    }
}

async fn a_role_needs_no_ddl_rights<DB: Server>(db: TestDb<DB>) {
    let role = db.role("SELECT, INSERT, UPDATE, DELETE").await;
    let store = db.store_on(role.pool(2));
    store.check().await.unwrap();
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    assert_eq!(store.purge_expired(1).await.unwrap(), 0);
    let other = Sql::builder(role.pool(2)).table(format!("{}_x", db.table)).build().unwrap();
    refusal(&other.create_table().await.unwrap_err());
    db.drop_role(role).await;
}

async fn the_check_refuses_a_read_only_role<DB: Server>(db: TestDb<DB>) {
    let role = db.role("SELECT").await;
    let store = db.store_on(role.pool(2));
    assert!(store.read(&key()).await.unwrap().is_none());
    for error in [store.check().await.unwrap_err(), store.swap(&key(), None, &record(1)).await.unwrap_err()] {
        assert_refused(&error, "grant the role SELECT, INSERT, UPDATE");
    }
    db.drop_role(role).await;
}

async fn a_table_may_be_in_a_schema<DB: Server>(db: TestDb<DB>) {
    let ledger = crate::sql::server::fresh("s");
    db.run(&format!("CREATE SCHEMA {ledger}")).await;
    let table = format!("{ledger}.{}", db.table);
    let store = Sql::builder(db.pool(2)).table(&table).build().unwrap();
    refusal(&store.read(&key()).await.unwrap_err());
    store.create_table().await.unwrap();
    let _ = written(store.swap(&key(), None, &record(1)).await.unwrap());
    store.check().await.unwrap();
    assert_eq!(db.run(&format!("DELETE FROM {table}")).await, 1);
    db.run("DROP TABLE {table}").await;
    db.run(&format!("DROP TABLE {table}")).await;
    db.run(&format!("DROP SCHEMA {ledger}")).await;
}

async fn sqlite_creates_its_file_and_its_table(db: TestDb<Sqlite>) {
    let key = key();
    // Several stores at once, like processes that start together.
    for _ in 0..20 {
        let db = TestDb::<Sqlite>::new();
        let stores: Vec<_> = (0..4).map(|_| pushonce::store::connect(&db.url).unwrap()).collect();
        assert!(!db.file().exists(), "building a store creates no file");
        for read in join_all(stores.iter().map(|store| store.read(&key))).await {
            assert!(read.unwrap().is_none());
        }
    }
    let nowhere = pushonce::store::connect("sqlite:///nowhere/at/all/orders.db").unwrap_err();
    assert!(
        format!("{nowhere:?}").contains("the folder of the file for SQLite doesn't exist"),
        "{nowhere:?}"
    );
    let locked = pushonce::store::connect("sqlite:///proc/orders.db").unwrap();
    assert_refused(&locked.check().await.unwrap_err(), "the file and its folder are writable");
    drop(db);
}
