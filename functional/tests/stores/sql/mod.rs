//! The SQL store on PostgreSQL, SQLite and MariaDB, beyond the laws that all stores keep.
//!
//! `PUSHONCE_TEST_POSTGRES` and `PUSHONCE_TEST_MYSQL` name two servers by URL; SQLite needs none.

use std::time::Duration;

use functional::{private_sql as private, report, sql as server};
use pushonce_sql::Sql;
use pushonce_testing::support::deadline::Deadline;
use server::{Server, TestDb};
use sqlx::Transaction;

/// Makes one test per function and server. Each function gets a database with an empty table.
///
/// `each` means all three databases, and `networked` means PostgreSQL and MariaDB. `clocked` means those two on one
/// thread, which [`crate::clock`] needs.
macro_rules! on {
    (
        $(each [$($each:ident)*])?
        $(networked [$($networked:ident)*])?
        $(clocked [$($clocked:ident)*])?
        $(postgres [$($postgres:ident)*])?
        $(sqlite [$($sqlite:ident)*])?
        $(mariadb [$($mariadb:ident)*])?
    ) => {
        mod postgres {
            on!(@tests sqlx::Postgres, $($($each)*)? $($($networked)*)? $($($postgres)*)?);
            on!(@clocked sqlx::Postgres, $($($clocked)*)?);
        }
        mod sqlite {
            on!(@tests sqlx::Sqlite, $($($each)*)? $($($sqlite)*)?);
        }
        mod mariadb {
            on!(@tests sqlx::MySql, $($($each)*)? $($($networked)*)? $($($mariadb)*)?);
            on!(@clocked sqlx::MySql, $($($clocked)*)?);
        }
    };
    (@tests $database:ty, $($name:ident)*) => {
        on!(@with tokio::test(flavor = "multi_thread", worker_threads = 2), $database, $($name)*);
    };
    (@clocked $database:ty, $($name:ident)*) => {
        on!(@with tokio::test, $database, $($name)*);
    };
    (@with $runtime:meta, $database:ty, $($name:ident)*) => {
        $(#[$runtime]
        async fn $name() {
            let db = crate::sql::server::TestDb::<$database>::ready().await;
            super::$name(db).await;
            let name = concat!(module_path!(), "::", stringify!($name)).replacen("sql::", "", 1);
            crate::sql::report::test(<$database as crate::sql::server::Server>::SHORT, &name);
        })*
    };
}

mod basics;
mod batches;
mod connections;
mod crashes;
mod faults;
mod keys;
mod pooler;
mod purge;
mod races;
mod recovery;
mod schema;
mod settings;
mod transactions;
mod writes;

/// The text of an error that a retry can't fix.
fn refusal(error: &pushonce::store::StoreError) -> String {
    assert!(matches!(error, pushonce::store::StoreError::Refused { .. }), "{error:?}");
    assert!(!error.is_transient() && !error.may_have_written(), "{error:?}");
    error.to_string()
}

/// Checks that a retry can't fix the error, and that the error names this cause or remedy.
#[track_caller]
fn assert_refused(error: &pushonce::store::StoreError, expected: &str) {
    let text = refusal(error);
    assert!(text.contains(expected), "{text}");
}

/// Begins a transaction that makes an update of the store wait. A row lock doesn't.
async fn block_updates<DB: Server>(db: &TestDb<DB>) -> Transaction<'static, DB> {
    // Locks the gap at the end of the index.
    let gap = "SELECT 1 FROM {table} FORCE INDEX (expires_at) WHERE expires_at > '9000-01-01' FOR UPDATE";
    let statement = if DB::SHORT == "mariadb" { gap } else { DB::HOLD }.replace("{table}", &db.table);
    let mut transaction = db.pool(1).begin().await.unwrap();
    DB::run(&mut transaction, &statement).await.unwrap();
    transaction
}

/// Makes every record expire.
async fn expire<DB: Server>(db: &TestDb<DB>) {
    db.run(&format!("UPDATE {{table}} SET expires_at = {}", DB::from_now(-1))).await;
}

/// Retries transient errors, because a new server may listen before it is ready.
async fn create_table_when_ready<DB: Server>(store: &Sql<DB>) {
    let deadline = Deadline::until("the table is created");
    while let Err(error) = store.create_table().await {
        deadline.check();
        assert!(error.is_transient(), "{error:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
