//! What `pushonce doctor` asks a database beyond the startup check.

use super::Sql;
use super::dialect::{Dialect, Value};
use super::session::Call;
use pushonce_core::store::StoreError;

impl<DB: Dialect> Sql<DB> {
    /// Checks the permission to purge, by a purge of no rows.
    #[doc(hidden)]
    pub async fn check_purge(&self) -> Result<(), StoreError> {
        self.session
            .execute(Call::Read, &self.session.statements().purge, &[Value::Number(0)])
            .await
            .map(drop)
    }
}

/// Settings of a PostgreSQL server and of the store's table.
#[cfg(feature = "postgres")]
#[derive(Debug)]
#[non_exhaustive]
pub struct PostgresSettings {
    /// Whether a crash empties the table.
    pub unlogged: bool,
    /// The setting of that name.
    pub full_page_writes: bool,
    /// On for both the server and the table.
    pub autovacuum: bool,
    /// Those of PUBLIC, `anon` and `authenticated` that have rights on the table.
    pub open_to: Option<String>,
}

#[cfg(feature = "postgres")]
impl Sql<sqlx::Postgres> {
    /// Reads the settings that the startup check doesn't.
    #[doc(hidden)]
    pub async fn server_settings(&self) -> Result<PostgresSettings, StoreError> {
        let statement = format!(
            "SELECT ARRAY[relpersistence <> 'p', current_setting('full_page_writes')::bool, \
             current_setting('autovacuum')::bool AND coalesce((SELECT option_value::bool \
             FROM pg_options_to_table(reloptions) WHERE option_name = 'autovacuum_enabled'), true)]::text[] \
             FROM pg_class WHERE oid = to_regclass('{}')",
            self.session.table.quoted('"')
        );
        let rows = self.session.execute(Call::Read, &statement, &[]).await?.rows;
        let roles = format!("SELECT ARRAY[({})]", super::postgres::open_to(&self.session.table.quoted('"')));
        let open_to = self.session.execute(Call::Read, &roles, &[]).await?.into_text();
        let flags: Vec<_> = rows.into_iter().flatten().flatten().map(|flag| flag == "true").collect();
        match flags[..] {
            [unlogged, full_page_writes, autovacuum] => {
                Ok(PostgresSettings { unlogged, full_page_writes, autovacuum, open_to })
            }
            _ => Err(StoreError::refused(self.session.create_table_remedy())),
        }
    }
}
