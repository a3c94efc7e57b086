//! PostgreSQL (14 or newer), MySQL, MariaDB and SQLite as stores of pushonce.
//!
//! Choose it if your service has such a database. A handler can then commit its side effect and its key together, with
//! [`CommitExt::commit`]. On one machine, SQLite needs no server.
//!
//! ```no_run
//! # #[cfg(feature = "postgres")] {
//! use pushonce_sql::Sql;
//!
//! let own_pool = Sql::<sqlx::Postgres>::from_url("postgres://app:secret@host/orders?table=ledger.pushonce")?;
//! let shared_pool = Sql::new(sqlx::PgPool::connect_lazy("postgres://app:secret@host/orders")?);
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **Table**: the first call creates it if it is missing and the role may do so. Otherwise run the text of
//!   [`schema()`] in your migrations.
//! - **Permissions**: SELECT, INSERT, UPDATE and, to purge, DELETE on the table.
//! - **Settings**: the server must keep the writes that it acknowledges. [`Backend::check`] names a setting that loses
//!   them. A pool of your own needs a limit for locks: see [`Sql::builder`].
//! - **Expired rows** are deleted about once an hour: see [`SqlBuilder::purge_every`].
//! - **Limits**: all instances must use the same primary. After a failover to a replica that lagged, or after a backup
//!   was restored, a done key may run again. SQLite doesn't work on a network file system.
#![warn(clippy::disallowed_methods)]
#![cfg_attr(
    not(any(feature = "mysql", feature = "postgres", feature = "sqlite")),
    expect(dead_code, reason = "without a driver there is nothing to call")
)]

mod address;
mod batch;
mod config;
mod connection;
mod diagnostics;
mod dialect;
mod error;
mod maintain;
#[cfg(feature = "mysql")]
mod mysql;
mod pool;
#[cfg(feature = "postgres")]
mod postgres;
mod row;
mod schema;
mod session;
#[cfg(feature = "sqlite")]
mod sqlite;
mod table;
mod transaction;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[cfg(feature = "mysql")]
pub use sqlx::MySql;
use sqlx::Pool;
#[cfg(feature = "postgres")]
pub use sqlx::Postgres;
#[cfg(feature = "sqlite")]
pub use sqlx::Sqlite;
use tokio::sync::{Notify, OnceCell};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

#[cfg(feature = "postgres")]
pub use self::config::Pooler;
pub use self::config::SqlBuilder;
pub use self::dialect::Dialect;
pub use self::error::InvalidSql;
pub use self::schema::schema;
use self::session::{Call, Session};
use self::table::Table;
pub use self::transaction::CommitExt;
use pushonce_core::key::Key;
use pushonce_core::store::shared::{self, Done, Put};
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Standing, StoreError, Stored, Swap, Version, document,
};
use pushonce_core::task;

/// A [`Backend`] in a SQL database: `Sql<sqlx::Postgres>`, `Sql<sqlx::MySql>` (MariaDB too) or `Sql<sqlx::Sqlite>`.
///
/// A write inserts a row if the key has none, or updates the row if it still has the version that was read. It doesn't
/// wait for a locked row. Concurrent reads and writes are batched. READ COMMITTED is enough, and faster than higher
/// levels. The server's clock counts ages and retention. `docs/stores.md` covers pools, poolers, locks and the purge.
pub struct Sql<DB: Dialect> {
    session: Arc<Session<DB>>,
    purge_every: Option<Duration>,
    /// Set after the first check of the table.
    ready: OnceCell<Option<AbortOnDropHandle<()>>>,
    first_write: Arc<Notify>,
}

impl<DB: Dialect> Sql<DB> {
    /// A store in the table `pushonce`, on connections of this pool.
    pub fn new(pool: Pool<DB>) -> Self {
        Self::builder(pool).build_unchecked(Table::default())
    }

    /// Configures a store on connections of this pool.
    ///
    /// Limit how long a connection waits for a lock: `lock_timeout = '1s'` on PostgreSQL, `lock_wait_timeout = 1` and
    /// `innodb_lock_wait_timeout = 1` on MySQL and MariaDB, for the role or in `after_connect`. Without a limit,
    /// connections pile up on the server while a migration locks the table. The first call then logs a warning.
    ///
    /// On MySQL and MariaDB, run `ROLLBACK` in `after_release`. With sqlx 0.9.1, a handler that is dropped in
    /// `pool.begin()` leaves its transaction open, and the next write of the store on that connection is lost with it.
    ///
    /// `test_before_acquire(false)` saves a round trip for each call.
    pub fn builder(pool: Pool<DB>) -> SqlBuilder<DB> {
        SqlBuilder::new(Box::new(move || pool), false)
    }

    /// The text of [`schema()`] for this store's table.
    #[doc(hidden)]
    pub fn table_schema(&self) -> String {
        DB::schema(&self.session.table)
    }

    /// Creates the table if it is missing. Several processes may do so at the same time.
    ///
    /// # Errors
    /// [`StoreError::Refused`]: grant the role permission to create tables, or run the text of [`schema()`] as another
    /// role. Any other error may be transient: call again.
    pub async fn create_table(&self) -> Result<(), StoreError> {
        self.session.install().await
    }

    /// Checks the table before the first call. If the check fails, the call fails and the next call checks again.
    async fn ready(&self, call: Call) -> Result<(), StoreError> {
        if self.ready.initialized() {
            return Ok(());
        }
        self.session.wants_table.fetch_or(call == Call::Write, Ordering::Relaxed);
        // Half the time of a call, so that the caller learns from this error that nothing was written.
        let limit = self.session.request_timeout / 2;
        let timed_out =
            || StoreError::unavailable(format!("{}: the table wasn't checked within {limit:?}", DB::NAME));
        let check = || async { self.session.check_schema().await.map(|limits| self.start(limits)) };
        // Boxed, because it would make the future of every call 14 KB large.
        let checked = Box::pin(timeout(limit, self.ready.get_or_try_init(check)));
        checked.await.map_err(|_| timed_out())?.map(drop)
    }

    /// Runs once, when the table is known to be right. Returns the purge task.
    fn start(&self, missing_limits: Option<String>) -> Option<AbortOnDropHandle<()>> {
        if let Some(limits) = missing_limits {
            tracing::warn!(
                "{}: this pool's connections wait for a lock without a limit, and pile up while the table is \
                 locked: set {limits} to 1 s",
                DB::NAME
            );
        }
        let (session, first_write) = (self.session.clone(), self.first_write.clone());
        self.purge_every.map(|every| task::upkeep(maintain::purge_periodically(session, every, first_write)))
    }
}

impl<DB: Dialect> Backend for Sql<DB> {
    fn single_writer(&self) -> Option<pushonce_core::store::WriteCounts> {
        DB::EMBEDDED.map(|_| self.session.write_counts())
    }

    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            self.ready(Call::Read).await?;
            shared::read(&self.session, row::name(key))
                .await?
                .map(|row| row::decode(row, |text| document::decode(key, text)))
                .transpose()
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let put = Put::new(row::name(key), key, seen, next)?;
            self.ready(Call::Write).await?;
            if self.purge_every.is_some() {
                self.first_write.notify_one();
            }
            let token = put.token.clone();
            let standing = match shared::write(&self.session, put).await? {
                Done::Written => return Ok(Swap::Written(Version::text(token))),
                Done::Lost(Some(row)) => {
                    Standing::Is(Box::new(row::decode(row, |text| document::decode(key, text))?))
                }
                // An update returns no row. Nor does an insert that met a row of a transaction that is about to commit.
                Done::Lost(None) => Standing::Unknown,
            };
            Ok(Swap::Lost(standing))
        })
    }

    /// Creates the table if it is missing. Checks its version, and runs the statements of a claim, a completion and a read
    /// without writing a key. Rejects a server that may lose acknowledged writes: PostgreSQL without `fsync` or
    /// `synchronous_commit`; MySQL with `innodb_flush_log_at_trx_commit` other than 1, with a binary log and
    /// `sync_binlog` other than 1, or without `autocommit`; SQLite with `synchronous` below FULL. Also rejects a
    /// PostgreSQL database whose encoding is neither `UTF8` nor `SQL_ASCII`.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.check_startup())
    }

    fn outlives_process(&self) -> bool {
        true
    }

    fn lists_in_order(&self) -> bool {
        true
    }

    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.delete_row(key, seen))
    }

    /// Deletes in batches, by the server's clock. It skips locked rows.
    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(async move {
            self.ready(Call::Read).await?;
            maintain::purge(&self.session, limit).await
        })
    }

    /// Sorted by the names in the table, which begin with a hash.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.list_page(filter, page))
    }
}

impl<DB: Dialect> fmt::Debug for Sql<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session, purge_every, .. } = self;
        f.debug_struct("Sql")
            .field("server", &DB::NAME)
            .field("session", session)
            .field("purge_every", purge_every)
            .finish()
    }
}
