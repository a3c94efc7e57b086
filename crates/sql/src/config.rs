//! The settings of a SQL store.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

#[cfg(feature = "postgres")]
use sqlx::ConnectOptions as _;
use sqlx::Pool;
use tokio::sync::OnceCell;

use super::Sql;
use super::dialect::{Binding, Dialect};
use super::error::InvalidSql;
use super::session::{LazyPool, Session};
use super::table::Table;
use pushonce_core::store::shared::Writes;

const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PURGE_INTERVAL: Duration = Duration::from_secs(3600);

/// Configures a [`Sql`] store. [`build`](Self::build) checks the settings; the first call connects.
#[must_use = "a builder does nothing until it is built"]
pub struct SqlBuilder<DB: Dialect> {
    pool: LazyPool<DB>,
    owns_pool: bool,
    table: Option<String>,
    acquire_timeout: Duration,
    request_timeout: Duration,
    purge_every: Option<Duration>,
    binding: Option<Binding>,
}

impl<DB: Dialect> SqlBuilder<DB> {
    /// `owns_pool` says that only this store uses the pool.
    pub(super) fn new(pool: Box<dyn FnOnce() -> Pool<DB> + Send>, owns_pool: bool) -> Self {
        Self {
            pool: LazyPool::new(pool),
            owns_pool,
            table: None,
            acquire_timeout: ACQUIRE_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            purge_every: Some(PURGE_INTERVAL),
            binding: None,
        }
    }

    /// The table, such as `claims`, or `ledger.claims` with its schema. Each part has at most 48 lower-case letters,
    /// digits and underscores, and doesn't begin with a digit. Default: `pushonce`.
    pub fn table(self, table: impl Into<String>) -> Self {
        Self { table: Some(table.into()), ..self }
    }

    /// How long a call waits for a connection of the pool: 2 s by default. The pool's own timeout
    /// applies too.
    #[doc(hidden)]
    pub fn acquire_timeout(self, limit: Duration) -> Self {
        Self { acquire_timeout: limit, ..self }
    }

    /// How long one call may take, including its wait for a connection: 5 s by default. A lease waits no
    /// longer than 5 s for any call.
    #[doc(hidden)]
    pub fn request_timeout(self, limit: Duration) -> Self {
        Self { request_timeout: limit, ..self }
    }

    /// Deletes expired records in the background, about this often. The default is an hour. Zero turns it off.
    ///
    /// The first round starts with the first write, or one interval after the startup check. A round continues until no
    /// expired record is left, and pauses between its statements. One instance that purges is enough, but every
    /// instance may.
    pub fn purge_every(self, interval: Duration) -> Self {
        Self { purge_every: (!interval.is_zero()).then_some(interval), ..self }
    }

    pub(super) fn binding(self, binding: Binding) -> Self {
        Self { binding: Some(binding), ..self }
    }

    /// Returns the store. It doesn't connect yet.
    ///
    /// # Errors
    /// [`InvalidSql`] names the invalid setting.
    pub fn build(self) -> Result<Sql<DB>, InvalidSql> {
        let table = self.table.as_deref().map_or_else(|| Ok(Table::default()), Table::new)?;
        Ok(self.build_unchecked(table))
    }

    /// The store, without a check of its settings.
    pub(super) fn build_unchecked(self, table: Table) -> Sql<DB> {
        Sql {
            session: Arc::new(Session {
                pool: self.pool,
                own_pool: self.owns_pool.then(OnceLock::new),
                negotiated: OnceLock::new(),
                wants_table: false.into(),
                may_delete: false.into(),
                rejects_lone_update: false.into(),
                reconnected: None.into(),
                counts: Default::default(),
                basic_statements: DB::basic_statements(&table),
                writes: Writes::default(),
                statements: DB::statements(&table),
                table,
                binding: self.binding,
                acquire_timeout: self.acquire_timeout,
                request_timeout: self.request_timeout,
            }),
            purge_every: self.purge_every,
            first_write: Arc::default(),
            ready: OnceCell::new(),
        }
    }
}

/// The connection pooler between the store and PostgreSQL.
#[cfg(feature = "postgres")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pooler {
    /// No pooler, or one that gives each client a server connection for as long as it is connected.
    Session,
    /// A pooler that may send each transaction over another server connection, as PgBouncer does with
    /// `pool_mode = transaction`. The store then prepares no statements and writes the values into their text. This
    /// costs no round trip, but the server plans each statement anew.
    ///
    /// The server logs the text of a statement that fails. If keys or payloads are confidential, set the server's
    /// `log_min_error_statement` to `panic`.
    Transaction,
}

#[cfg(feature = "postgres")]
impl SqlBuilder<sqlx::Postgres> {
    /// The pooler in front of the server. By default the store detects one, and then runs each statement in a
    /// transaction of its own. That is safe in either mode, but takes four round trips instead of one.
    ///
    /// [`Pooler::Transaction`] puts keys and payloads into the text of each statement. sqlx logs slow statements, so
    /// this switches that log off for the whole pool, and closes idle connections that still have it. A connection that
    /// is in use keeps its log, so give a new pool. It also removes the option `extra_float_digits`, which PgBouncer
    /// rejects.
    pub fn pooler(self, pooler: Pooler) -> Self {
        if pooler == Pooler::Transaction {
            let options = (*self.pool.connect_options()).clone();
            self.pool.set_connect_options(options.extra_float_digits(None).disable_statement_logging());
            while let Some(logging) = self.pool.try_acquire() {
                drop(logging.detach());
            }
        }
        self.binding(match pooler {
            Pooler::Session => Binding::Prepared,
            Pooler::Transaction => Binding::Inline,
        })
    }
}

impl<DB: Dialect> fmt::Debug for SqlBuilder<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the pool, whose options contain the password.
        f.debug_struct("SqlBuilder")
            .field("server", &DB::NAME)
            .field("table", &self.table)
            .field("acquire_timeout", &self.acquire_timeout)
            .field("request_timeout", &self.request_timeout)
            .field("purge_every", &self.purge_every)
            .finish_non_exhaustive()
    }
}

#[cfg(feature = "sqlite")]
#[cfg(test)]
mod tests {
    use super::*;

    fn builder() -> SqlBuilder<sqlx::Sqlite> {
        SqlBuilder::new(Box::new(|| unreachable!("`build` doesn't connect")), true)
    }

    #[test]
    fn build_checks_the_table_name() {
        assert!(builder().table("ledger.claims").build().is_ok());
        assert!(matches!(builder().table("a;b").build(), Err(InvalidSql::Table { .. })));
    }
}
