//! `pushonce schema`.

use clap::Args;
use pushonce_core::store::address::normalize;
use pushonce_sql::{MySql, Postgres, Sql, Sqlite, schema};

use crate::{BoxError, Output};

const DEFAULT_TABLE: &str = "pushonce";

/// Prints the DDL of a SQL store's table, for your migrations
///
/// It connects to nothing.
// No `Debug`, because the URL may have a password.
#[derive(Args)]
pub(crate) struct Schema {
    /// postgres, mysql or sqlite; or a connection URL, whose `table` and `schema` apply
    #[arg(value_name = "DATABASE", env = "PUSHONCE_STORE", hide_env_values = true)]
    database: String,
}

impl Schema {
    pub(crate) fn run(&self) -> Result<Output, BoxError> {
        let url = normalize(&self.database);
        let name = url.trim_start_matches("jdbc:").split(':').next().unwrap_or_default().to_lowercase();
        macro_rules! ddl {
            ($database:ty) => {
                match url.contains(':') {
                    true => Sql::<$database>::from_url(&url)?.table_schema(),
                    false => schema::<$database>(DEFAULT_TABLE)?,
                }
            };
        }
        let text = match &*name {
            "postgres" | "postgresql" => ddl!(Postgres),
            "mysql" | "mariadb" => ddl!(MySql),
            "sqlite" => ddl!(Sqlite),
            _ => {
                return Err(
                    "only a SQL store has a schema: expected postgres, mysql, sqlite, or a URL of one".into(),
                );
            }
        };
        Ok(Output { text, refused: false })
    }
}
