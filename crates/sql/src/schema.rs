//! Creates the table, and checks the version of its schema.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::dialect::Dialect;
use super::error::InvalidSql;
use super::session::{Call, Session};
use super::table::Table;
use pushonce_core::random;
use pushonce_core::store::StoreError;

/// The version of the schema. Changes only add, so a program works with a newer version too.
const VERSION: u32 = 1;
const SCHEMA_COMMENT_PREFIX: &str = "pushonce schema ";
/// The pause between two tries to create the table in a file that another process has locked.
const INSTALL_RETRY_DELAY: Duration = Duration::from_millis(40);

/// Returns the DDL of the table, for your migrations.
///
/// The first call of a program checks the table, and creates it if it is missing. If the role may not create tables, the
/// error has the statements to run. New versions only add to the schema, so migrate first and then deploy the newer
/// program.
///
/// The role of the program needs SELECT, INSERT, UPDATE and, to purge, DELETE on the table.
///
/// PostgreSQL:
///
/// ```
/// # #[cfg(feature = "postgres")] {
/// # use pushonce_sql::schema;
/// assert_eq!(schema::<sqlx::Postgres>("ledger.pushonce")?, r#"
/// CREATE TABLE IF NOT EXISTS "ledger"."pushonce" (
///     name       text        COLLATE "C" PRIMARY KEY,
///     token      text        NOT NULL,
///     document   text        NOT NULL,
///     written_at timestamptz NOT NULL,
///     expires_at timestamptz NOT NULL
/// );
/// CREATE INDEX IF NOT EXISTS "pushonce_expires_at" ON "ledger"."pushonce" (expires_at);
/// COMMENT ON TABLE "ledger"."pushonce" IS 'pushonce schema 1';
/// REVOKE ALL ON "ledger"."pushonce" FROM PUBLIC;
/// DO $$ DECLARE api regrole; BEGIN
///     FOR api IN SELECT oid FROM pg_roles WHERE rolname IN ('anon', 'anonymous', 'authenticated', 'web_anon') LOOP
///         EXECUTE 'REVOKE ALL ON "ledger"."pushonce" FROM ' || api;
///     END LOOP;
/// END $$;
/// "#.trim_start());
/// # }
/// # Ok::<(), pushonce_sql::InvalidSql>(())
/// ```
///
/// SQLite:
///
/// ```
/// # #[cfg(feature = "sqlite")] {
/// # use pushonce_sql::schema;
/// assert_eq!(schema::<sqlx::Sqlite>("pushonce")?, r#"
/// CREATE TABLE IF NOT EXISTS "pushonce" (
///     name       TEXT NOT NULL PRIMARY KEY COLLATE BINARY, /* pushonce schema 1 */
///     token      TEXT NOT NULL,
///     document   TEXT NOT NULL,
///     written_at TEXT NOT NULL,
///     expires_at TEXT NOT NULL
/// );
/// CREATE INDEX IF NOT EXISTS "pushonce_expires_at" ON "pushonce" (expires_at);
/// "#.trim_start());
/// # }
/// # Ok::<(), pushonce_sql::InvalidSql>(())
/// ```
///
/// MySQL and MariaDB:
///
/// ```
/// # #[cfg(feature = "mysql")] {
/// # use pushonce_sql::schema;
/// assert_eq!(schema::<sqlx::MySql>("pushonce")?, r#"
/// CREATE TABLE IF NOT EXISTS `pushonce` (
///     name       VARBINARY(255) NOT NULL PRIMARY KEY,
///     token      CHAR(32)       CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
///     document   LONGTEXT       CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
///     written_at DATETIME(6)    NOT NULL,
///     expires_at DATETIME(6)    NOT NULL,
///     INDEX (expires_at)
/// ) ENGINE = InnoDB COMMENT = 'pushonce schema 1';
/// "#.trim_start());
/// # }
/// # Ok::<(), pushonce_sql::InvalidSql>(())
/// ```
///
/// # Errors
/// [`InvalidSql::Table`]: choose another name.
pub fn schema<DB: Dialect>(table: &str) -> Result<String, InvalidSql> {
    Ok(DB::schema(&Table::new(table)?))
}

impl<DB: Dialect> Session<DB> {
    /// Fails unless the table has this schema. After a check or a write was attempted, it creates a missing table if the
    /// role may do so. Returns the names of the lock limits that this session lacks.
    pub(super) async fn check_schema(&self) -> Result<Option<String>, StoreError> {
        let mut found = self.execute(Call::Read, &self.statements().version, &[]).await?;
        // An operator who lists the keys of the wrong database must not leave a table there.
        if found.rows.is_empty() && (self.wants_table.load(Ordering::Relaxed) || DB::EMBEDDED.is_some()) {
            let installed = self.install().await;
            found = self.execute(Call::Read, &self.statements().version, &[]).await?;
            match installed {
                Ok(()) => tracing::info!("{}: created the table {}", DB::NAME, self.table.quoted('`')),
                // Another process has created it meanwhile.
                Err(_) if !found.rows.is_empty() => {}
                // No key was written.
                Err(StoreError::Unavailable { what, .. }) => return Err(StoreError::unavailable(what)),
                Err(error) => {
                    let (what, source) = (self.advice("the table doesn't exist"), Some(error.into()));
                    return Err(StoreError::Refused { what, source });
                }
            }
        }
        let mut texts = found.rows.into_iter().flatten();
        let marked = texts.next().flatten();
        match marked.as_deref().map(version) {
            Some(Some(VERSION..)) => Ok(texts.next().flatten().filter(|_| self.own_pool.is_none())),
            None => {
                Err(self.refused("the table doesn't exist, and only a startup check or a write creates it"))
            }
            Some(None) => Err(self.refused("the table has no comment with a schema of pushonce")),
            Some(Some(older)) => Err(self.refused(&format!("the table has schema {older}, not {VERSION}"))),
        }
    }

    /// Creates the table if it is missing. If several processes do so at the same time, all but one may fail at once,
    /// because the file or the table is locked.
    pub(super) async fn install(&self) -> Result<(), StoreError> {
        // A file of the user keeps its own settings.
        let settings = DB::EMBEDDED.filter(|_| self.own_pool.is_some()).unwrap_or_default();
        let statements = format!("{settings}{}", DB::install(&self.table));
        let deadline = Instant::now() + self.request_timeout;
        loop {
            match self.execute(Call::Write, &statements, &[]).await {
                Err(error) if error.is_transient() && Instant::now() < deadline => {}
                ended => return ended.map(drop),
            }
            tokio::time::sleep(random::jitter(INSTALL_RETRY_DELAY)).await;
        }
    }

    fn refused(&self, what: &str) -> StoreError {
        StoreError::refused(self.advice(what))
    }

    fn advice(&self, what: &str) -> String {
        format!("{}, table {}: {what}; {}", DB::NAME, self.table.quoted('`'), self.create_table_remedy())
    }
}

/// The version in the table's comment.
fn version(marked: &str) -> Option<u32> {
    let rest = marked.split_once(SCHEMA_COMMENT_PREFIX)?.1;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::SCHEMA_COMMENT;

    #[test]
    fn the_comment_has_the_version() {
        assert_eq!(version(SCHEMA_COMMENT), Some(VERSION));
        assert_eq!(version("CREATE TABLE t (name TEXT, /* pushonce schema 12 */ x TEXT)"), Some(12));
        for other in ["", "orders", "pushonce schema", "pushonce schema x"] {
            assert_eq!(version(other), None, "{other}");
        }
    }
}
