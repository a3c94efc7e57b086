//! Real SQL databases, with a table for each test.
//!
//! `PUSHONCE_TEST_POSTGRES` and `PUSHONCE_TEST_MYSQL` (MariaDB) are the URLs of the default servers. SQLite uses a
//! temporary file.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pushonce::key::{IntoKey as _, Key};
use pushonce::store::record::{Id, Record};
use pushonce::store::{Swap, Version};
use pushonce_sql::Sql;
use sqlx::pool::PoolOptions;
use sqlx::{Connection, Pool};

pub use crate::sql_kinds::Server;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub type Options<DB> = <<DB as sqlx::Database>::Connection as Connection>::Options;

pub fn key() -> Key {
    ("orders", "po-1").into_key().unwrap()
}

/// The record of a claim that has not expired.
pub fn record(token: u128) -> Record {
    let document = r#"{"format":100,"state":"claimed","verb":"lock","fence":7,"token":"01","lease_us":1000000,
        "ttl_us":1000000,"ended":"fresh","written_us":1700000000000000,"expires_us":1800000000000000}"#;
    Record { token: Id::from_bits(token), ..Record::decode(document.as_bytes()).unwrap() }
}

pub fn written(swap: Swap) -> Version {
    let Swap::Written(version) = swap else { panic!("nothing was written: {swap:?}") };
    version
}

/// A unique name for a table or a file.
pub fn fresh(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
    format!("{prefix}_{now:x}_{}_{count}", std::process::id())
}

/// The URL of Oracle's MySQL, with or without TLS.
pub fn mysql_url(tls: bool) -> String {
    let mode = if tls { "ssl-mode=required" } else { "ssl-mode=disabled" };
    with_query(&variable("PUSHONCE_TEST_MYSQL_ORACLE"), mode)
}

/// The URL of PgBouncer in transaction mode, in front of the default PostgreSQL.
pub fn pgbouncer_url() -> String {
    variable("PUSHONCE_TEST_PGBOUNCER")
}

/// Appends parameters to a URL.
pub fn with_query(url: &str, query: &str) -> String {
    format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' })
}

/// A database with a table for one test.
pub struct TestDb<DB: Server> {
    /// The URL for `store::connect`, with the table.
    pub url: String,
    pub table: String,
    pub(crate) options: Options<DB>,
    /// SQLite's file, which is deleted on drop.
    pub(crate) file: Option<PathBuf>,
}

impl<DB: Server> TestDb<DB> {
    /// The table does not exist yet.
    pub fn new() -> Self {
        DB::database(fresh("t"))
    }

    /// A table on the server at `url`. It does not exist yet.
    pub fn on(url: &str) -> Self {
        let table = fresh("t");
        Self::of(&with_query(url, &format!("table={table}")), &table)
    }

    /// This table in the database at `url`.
    pub fn of(url: &str, table: &str) -> Self {
        let options = Options::<DB>::from_str(url.split('?').next().unwrap()).unwrap();
        TestDb { url: url.to_owned(), table: table.to_owned(), options, file: None }
    }

    /// Creates the table, too.
    pub async fn ready() -> Self {
        let db = Self::new();
        db.store().create_table().await.unwrap();
        db
    }

    /// A store on the table, with its own connections and long timeouts, because the machine may be busy.
    pub fn store(&self) -> Sql<DB> {
        let builder = Sql::builder(self.pool(4)).table(&self.table).purge_every(Duration::ZERO);
        builder.acquire_timeout(PATIENCE).request_timeout(PATIENCE).build().unwrap()
    }

    /// A store on the table that uses this pool, and waits long for a connection.
    pub fn store_on(&self, pool: Pool<DB>) -> Sql<DB> {
        let builder = Sql::builder(pool).table(&self.table).purge_every(Duration::ZERO);
        builder.acquire_timeout(PATIENCE).build().unwrap()
    }

    /// The address of the server.
    pub fn server(&self) -> SocketAddr {
        authority(&self.url).to_socket_addrs().unwrap().next().unwrap()
    }

    /// The same table through another port of this machine, such as a proxy's.
    pub fn at(&self, port: u16) -> Self {
        let url = self.url.replace(authority(&self.url), &format!("127.0.0.1:{port}"));
        let options = DB::with_port(self.options.clone(), port);
        TestDb { url, table: self.table.clone(), options, file: None }
    }

    /// SQLite's file.
    pub fn file(&self) -> &Path {
        self.file.as_deref().unwrap()
    }

    /// The same table for a new role that has only these grants.
    pub async fn role(&self, grants: &str) -> TestDb<DB> {
        let role = fresh("r");
        for statement in DB::MAKE_ROLE {
            self.run(&statement.replace("{role}", &role).replace("{grants}", grants)).await;
        }
        let options = DB::with_user(self.options.clone(), &role);
        TestDb { url: role, table: self.table.clone(), options, file: None }
    }

    pub async fn drop_role(&self, role: TestDb<DB>) {
        for statement in DB::DROP_ROLE {
            self.run(&statement.replace("{role}", &role.url)).await;
        }
    }

    pub fn pool(&self, most: u32) -> Pool<DB> {
        self.pool_with(most, &[])
    }

    /// A pool that runs these statements first on each connection.
    pub fn pool_with(&self, most: u32, first: &'static [&'static str]) -> Pool<DB> {
        let pool = PoolOptions::new().max_connections(most);
        let pool = pool.after_connect(move |connection, _| {
            Box::pin(async move {
                for statement in first {
                    DB::run(connection, statement).await?;
                }
                Ok(())
            })
        });
        pool.connect_lazy_with(self.options.clone())
    }

    /// Runs a statement without the store, with `{table}` replaced. Returns the number of changed rows.
    pub async fn run(&self, statement: &str) -> u64 {
        let statement = statement.replace("{table}", &self.table);
        let mut connection = self.pool(1).acquire().await.unwrap().detach();
        let changed = DB::run(&mut connection, &statement).await;
        let _ = connection.close().await;
        changed.unwrap_or_else(|error| panic!("{statement}: {error}"))
    }

    /// The `name` of a key's row, as an SQL expression.
    pub fn name_of(&self, key: &Key) -> String {
        DB::text(&key.stored_name(255).bytes().map(|byte| format!("{byte:02x}")).collect::<String>())
    }

    /// Deletes the record of a key.
    pub async fn forget(&self, key: &Key) {
        self.run(&format!("DELETE FROM {{table}} WHERE name = {}", self.name_of(key))).await;
    }
}

impl TestDb<sqlx::Postgres> {
    /// A table whose `url` goes through PgBouncer. `pool`, `store` and `run` connect directly.
    pub fn behind_pgbouncer() -> Self {
        let mut db = Self::new();
        db.url = with_query(&pgbouncer_url(), &format!("table={}", db.table));
        db
    }
}

impl<DB: Server> Drop for TestDb<DB> {
    fn drop(&mut self) {
        for end in ["", "-wal", "-shm"] {
            let Some(file) = &self.file else { return };
            let _ = std::fs::remove_file(format!("{}{end}", file.display()));
        }
    }
}

/// The `host:port` of a URL.
fn authority(url: &str) -> &str {
    let rest = url.split_once("://").unwrap().1.split('/').next().unwrap();
    rest.rsplit('@').next().unwrap()
}

/// The URL of a server, from its environment variable.
pub fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} must be the URL of a server"))
}

pub(crate) fn served<DB: Server>(table: String, url: &str, options: Options<DB>) -> TestDb<DB> {
    TestDb { url: with_query(url, &format!("table={table}")), table, options, file: None }
}
