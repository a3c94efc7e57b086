//! A SQL store by its connection URL. The store reads its own parameters, and the driver reads the rest.

mod foreign;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
mod parameters;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod query;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod tls;

use std::time::Duration;

use sqlx::ConnectOptions as _;

use super::config::SqlBuilder;
use super::dialect::Dialect;
use super::{Sql, pool};
use pushonce_core::store::InvalidAddress;
use pushonce_core::store::address::normalize;

/// The limit in seconds for `connect_timeout`, and its value for 0, which means "none" in libpq.
const MAX_CONNECT_TIMEOUT: u64 = 300;

impl<DB: Dialect> Sql<DB> {
    /// Returns the store for a URL: `postgres://`, `postgresql://`, `mysql://` or `mariadb://`, followed by
    /// `user:password@host:port/database`; or `sqlite://file`.
    ///
    /// | parameter | meaning |
    /// |---|---|
    /// | `table` | the table, perhaps with its schema; `pushonce` by default |
    /// | `connections` | the pool size: 5 by default, 1 for SQLite |
    /// | `connect_timeout` | seconds to open a connection: 10 by default, at most 300 |
    /// | `purge_every` | seconds between two purges of expired records: 3600 by default, and 0 for never |
    /// | `pooler` | `transaction` if a pooler in that mode is in front of PostgreSQL |
    ///
    /// The driver reads its own parameters, such as `sslmode`. SQLite takes none of them. It creates its file and
    /// table, and writes with `synchronous = FULL`, so that records survive a loss of power. Processes of one machine
    /// may share the file.
    ///
    /// The spellings of libpq, Prisma, SQLAlchemy and JDBC are translated. A security parameter that the driver can't
    /// honour is an error.
    ///
    /// # Errors
    /// [`InvalidAddress`] names the invalid part.
    pub fn from_url(url: &str) -> Result<Self, InvalidAddress> {
        let (rest, ours) = parameters::split::<DB>(&normalize(url))?;
        // The log of slow statements would show keys and payloads.
        let options = DB::options(&rest)?.disable_statement_logging();
        let max_connections = ours.connections.unwrap_or(DB::CONNECTIONS);
        let connect_timeout = match ours.connect_timeout {
            None => pool::CONNECT_TIMEOUT,
            Some(seconds @ 1..=MAX_CONNECT_TIMEOUT) => Duration::from_secs(seconds),
            Some(_) => Duration::from_secs(MAX_CONNECT_TIMEOUT),
        };
        let pool = move || pool::open(options, max_connections, ours.binding, connect_timeout);
        let mut builder = SqlBuilder::new(Box::new(pool), true);
        if let Some(table) = ours.table {
            builder = builder.table(table);
        }
        if let Some(seconds) = ours.purge_every {
            builder = builder.purge_every(Duration::from_secs(seconds));
        }
        if let Some(binding) = ours.binding {
            builder = builder.binding(binding);
        }
        builder.build().map_err(|error| InvalidAddress::Settings(error.into()))
    }
}

#[cfg(all(feature = "postgres", feature = "sqlite", feature = "mysql"))]
#[cfg(test)]
mod tests;
