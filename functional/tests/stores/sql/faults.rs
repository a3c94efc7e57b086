//! Errors of SQL servers: which are transient, and after which a write may have happened.

use std::time::Duration;

use pushonce::key::IntoKey as _;
use pushonce::store;
use pushonce::store::Backend as _;
use sqlx::{MySql, Postgres, Sqlite};

use crate::sql::private::Private;
use crate::sql::server::{Server, TestDb, fresh, key, record, written};
use crate::sql::{assert_refused, refusal};

on! {
    networked [
        a_lock_timeout_wrote_nothing
        a_read_only_session_wrote_nothing
        a_killed_session_may_have_written
        a_missing_database_or_role_is_refused
        errors_never_show_a_password
    ]
    postgres [
        a_database_without_utf8_is_refused
        sql_ascii_holds_any_key
        the_check_refuses_asynchronous_commits
    ]
    sqlite [
        a_read_only_database_is_refused
        a_file_that_is_not_a_database_is_refused
        the_check_refuses_unsynchronized_writes
    ]
    mariadb [
        the_check_refuses_a_server_that_does_not_flush
        the_check_refuses_a_session_without_autocommit
        an_expired_password_or_a_locked_account_is_refused
    ]
}

/// The settings of the session make it fail while another transaction holds the row.
async fn a_lock_timeout_wrote_nothing<DB: Server>(db: TestDb<DB>) {
    let seen = written(db.store().swap(&key(), None, &record(1)).await.unwrap());
    let transaction = super::block_updates(&db).await;
    for first in DB::IMPATIENT {
        let store = db.store_on(db.pool_with(1, first));
        let error = store.swap(&key(), Some(&seen), &record(2)).await.unwrap_err();
        assert!(error.is_transient() && !error.may_have_written(), "{first:?}: {error:?}");
    }
    transaction.rollback().await.unwrap();
    assert_eq!(db.store().read(&key()).await.unwrap().unwrap().version, seen);
}

// As after a failover.
async fn a_read_only_session_wrote_nothing<DB: Server>(db: TestDb<DB>) {
    let seen = written(db.store().swap(&key(), None, &record(1)).await.unwrap());
    let store = db.store_on(db.pool_with(1, DB::READ_ONLY));
    let error = store.swap(&key(), Some(&seen), &record(2)).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
    assert_eq!(db.store().read(&key()).await.unwrap().unwrap().version, seen);
}

// The session may have ended after its commit.
async fn a_killed_session_may_have_written<DB: Server>(db: TestDb<DB>) {
    let seen = written(db.store().swap(&key(), None, &record(1)).await.unwrap());
    let transaction = super::block_updates(&db).await;
    let store = db.store();
    assert!(store.read(&key()).await.unwrap().is_some());
    let (key, next) = (key(), record(2));
    let ending = async {
        loop {
            DB::end_waiting(&db).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // A write waits for the lock only for a second, so its session may be ended during a later one.
    let writing = async {
        loop {
            let error = store.swap(&key, Some(&seen), &next).await.unwrap_err();
            assert!(error.is_transient(), "{error:?}");
            if error.may_have_written() {
                return;
            }
            assert!(error.to_string().contains("timeout"), "{error:?}");
        }
    };
    tokio::select! { () = writing => {}, () = ending => {} }
    transaction.rollback().await.unwrap();
}

async fn a_missing_database_or_role_is_refused<DB: Server>(db: TestDb<DB>) {
    let bare = db.url.split('?').next().unwrap();
    let (server, _) = bare.rsplit_once('/').unwrap();
    let nowhere = store::connect(&format!("{server}/nowhere_{}", db.table)).unwrap();
    assert_refused(&nowhere.check().await.unwrap_err(), "check the name of the database");
    let user = fresh("u");
    let unknown_user = format!("{}://{user}:pa55w0rd@{}/x", bare.split(':').next().unwrap(), db.server());
    let unknown_user = store::connect(&unknown_user).unwrap();
    let text = refusal(&unknown_user.read(&key()).await.unwrap_err());
    assert!(text.contains("check the user, the password"), "{text}");
    assert!(!text.contains("pa55w0rd"), "{text}");
}

async fn an_expired_password_or_a_locked_account_is_refused(db: TestDb<MySql>) {
    for state in ["PASSWORD EXPIRE", "ACCOUNT LOCK"] {
        let role = db.role("SELECT").await;
        db.run(&format!("ALTER USER {} {state}", role.url)).await;
        let text = refusal(&role.store().read(&key()).await.unwrap_err());
        assert!(text.contains("check the user, the password"), "{state}: {text}");
        db.drop_role(role).await;
    }
}

async fn errors_never_show_a_password<DB: Server>(db: TestDb<DB>) {
    let closed = functional::client::local(functional::process::free_port());
    let scheme = db.url.split(':').next().unwrap();
    let store = store::connect(&format!("{scheme}://me:pa55w0rd@{closed}/db?table=t")).unwrap();
    for error in [store.check().await.unwrap_err(), store.read(&key()).await.unwrap_err()] {
        assert!(error.is_transient(), "{error:?}");
        assert!(!format!("{error} {error:?} {store:?}").contains("pa55w0rd"));
    }
}

async fn a_database_without_utf8_is_refused(db: TestDb<Postgres>) {
    let latin = fresh("latin");
    db.run(&format!("CREATE DATABASE {latin} ENCODING 'LATIN1' TEMPLATE template0")).await;
    let bare = db.url.split('?').next().unwrap();
    let elsewhere =
        TestDb::<Postgres>::of(&format!("{}/{latin}", bare.rsplit_once('/').unwrap().0), "pushonce");
    let store = elsewhere.store();
    assert_refused(&store.check().await.unwrap_err(), "server_encoding is LATIN1");
    store.create_table().await.unwrap();
    let euro = ("orders", "\u{20ac}").into_key().unwrap();
    assert_refused(&store.swap(&euro, None, &record(1)).await.unwrap_err(), "must have the encoding UTF8");
    drop((store, elsewhere));
    db.run(&format!("DROP DATABASE {latin} WITH (FORCE)")).await;
}

async fn sql_ascii_holds_any_key(db: TestDb<Postgres>) {
    let ascii = fresh("ascii");
    db.run(&format!("CREATE DATABASE {ascii} ENCODING 'SQL_ASCII' TEMPLATE template0")).await;
    let store = store::connect(&format!("{}/{ascii}", db.url.rsplit_once('/').unwrap().0)).unwrap();
    store.check().await.unwrap();
    let euro = ("orders", "\u{20ac}").into_key().unwrap();
    let _ = written(store.swap(&euro, None, &record(1)).await.unwrap());
    assert_eq!(store.read(&euro).await.unwrap().unwrap().record, record(1));
    db.run(&format!("DROP DATABASE {ascii} WITH (FORCE)")).await;
}

async fn the_check_refuses_asynchronous_commits(db: TestDb<Postgres>) {
    let error = db.store_on(db.pool_with(1, &["SET synchronous_commit = off"])).check().await.unwrap_err();
    assert_refused(&error, "may lose acknowledged writes: synchronous_commit is off");
}

async fn the_check_refuses_unsynchronized_writes(db: TestDb<Sqlite>) {
    const LESS: &[&str] = &["PRAGMA synchronous = NORMAL"];
    const FULL: &[&str] = &["PRAGMA synchronous = FULL"];
    for (first, says) in [(LESS, true), (FULL, false)] {
        let checked = db.store_on(db.pool_with(1, first)).check().await;
        assert_eq!(checked.is_err(), says, "{checked:?}");
        if let Err(error) = checked {
            assert_refused(&error, "synchronous is below FULL");
        }
    }
}

async fn a_read_only_database_is_refused(db: TestDb<Sqlite>) {
    let store = db.store_on(db.pool_with(1, &["PRAGMA query_only = 1"]));
    assert!(store.read(&key()).await.unwrap().is_none());
    for error in [store.swap(&key(), None, &record(1)).await.unwrap_err(), store.check().await.unwrap_err()] {
        assert_refused(&error, "the file and its folder are writable");
    }
}

async fn a_file_that_is_not_a_database_is_refused(_: TestDb<Sqlite>) {
    let db = TestDb::<Sqlite>::new();
    std::fs::write(
        db.file(),
        "This is a letter, not a database. It is long enough that SQLite looks at its header.",
    )
    .unwrap();
    let error = store::connect(&db.url).unwrap().check().await.unwrap_err();
    assert_refused(&error, "the file and its folder are writable");
}

async fn the_check_refuses_a_server_that_does_not_flush(_: TestDb<MySql>) {
    // The setting applies to the whole server.
    let server = Private::mariadb();
    let db = TestDb::<MySql>::of(&server.url(), "pushonce");
    let store = db.store();
    super::create_table_when_ready(&store).await;
    store.check().await.unwrap();
    db.run("SET GLOBAL innodb_flush_log_at_trx_commit = 2").await;
    assert_refused(&store.check().await.unwrap_err(), "innodb_flush_log_at_trx_commit is not 1");
    db.run("SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL sync_binlog = 0").await;
    assert_refused(&store.check().await.unwrap_err(), "sync_binlog is not 1");
}

async fn the_check_refuses_a_session_without_autocommit(db: TestDb<MySql>) {
    let store = db.store_on(db.pool_with(1, &["SET autocommit = 0"]));
    assert_refused(&store.check().await.unwrap_err(), "autocommit is off");
}
