//! The statements and errors of SQLite.

use std::borrow::Cow;
use std::str::FromStr as _;
use std::time::Duration;

use sqlx::error::{BoxDynError, DatabaseError};
use sqlx::sqlite::{SqliteArguments, SqliteConnectOptions, SqliteQueryResult, SqliteSynchronous};
use sqlx::{Arguments as _, Sqlite};

use super::dialect::{
    BatchStatements, Binding, Input, Options, Output, Statements, Syntax, arguments, columns, list_statement,
    run,
};
use super::error::{ErrorKind, STATEMENT_REMEDY};
use super::table::{SCHEMA_COMMENT, Table};
use pushonce_core::store::shared::Put;
use pushonce_core::store::{BoxFuture, InvalidAddress};

const NOW: &str = "strftime('%Y-%m-%d %H:%M:%f', 'now')";
const EXPIRES_AT: &str = "strftime('%Y-%m-%d %H:%M:%f', 'now', ($4 / 1000000.0) || ' seconds')";
const COLUMNS: &str = "name, token, document, CAST(CAST(max(0, \
    (unixepoch('now', 'subsec') - unixepoch(written_at, 'subsec')) * 1000000) AS INTEGER) AS TEXT)";
/// How long a writer waits for another process before it fails.
const BUSY_TIMEOUT: Duration = Duration::from_secs(4);
const FILE: &str = "check that the file is a SQLite database, and that the file and its folder are writable";

impl Syntax for Sqlite {
    const RETURNS_EXISTING: bool = true;
    /// SQLite allows one writer at a time, and on one connection they queue instead of failing.
    const CONNECTIONS: u32 = 1;
    /// The file keeps this setting.
    const EMBEDDED: Option<&'static str> = Some("PRAGMA journal_mode = WAL;\n");

    const PARAMETERS: &'static [&'static str] = &["cache", "immutable", "mode", "vfs"];

    fn schema(table: &Table) -> String {
        let (index, name, table) = (table.qualify(&table.index(), '"'), table.name(), table.quoted('"'));
        // SQLite keeps the comment, which has the version of the schema.
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (
    name       TEXT NOT NULL PRIMARY KEY COLLATE BINARY, /* {SCHEMA_COMMENT} */
    token      TEXT NOT NULL,
    document   TEXT NOT NULL,
    written_at TEXT NOT NULL,
    expires_at TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS {index} ON \"{name}\" (expires_at);
"
        )
    }

    fn statements(table: &Table) -> Statements {
        let (sqlite_schema, name) = (table.qualify("sqlite_schema", '"'), table.name());
        let table = table.quoted('"');
        let until = EXPIRES_AT.replace("$4", "given.column4");
        let update = format!(
            "UPDATE {table} SET token = $2, document = $3, written_at = {NOW}, expires_at = {EXPIRES_AT} \
             WHERE name = $1 AND token = $5"
        );
        Statements {
            read: format!("SELECT {COLUMNS} FROM {table} WHERE name = $1"),
            // The SELECT comes first, because if it came second and failed, the insert would be done.
            create: format!(
                "SELECT {COLUMNS} FROM {table} WHERE name = $1; \
                 INSERT INTO {table} (name, token, document, written_at, expires_at) \
                 VALUES ($1, $2, $3, {NOW}, {EXPIRES_AT}) ON CONFLICT (name) DO NOTHING \
                 RETURNING name, NULL, NULL, NULL"
            ),
            update_in_transaction: update.clone(),
            update,
            is_batched: true,
            batch: BatchStatements {
                read: format!(
                    "SELECT {COLUMNS} FROM {table} WHERE name IN (SELECT value FROM json_each($1))"
                ),
                // CROSS JOIN sets the order of the join, and needs no temporary index as IN does.
                write: format!(
                    "SELECT {COLUMNS} FROM json_each(?) CROSS JOIN {table} ON name = json_each.value; \
                     INSERT INTO {table} (name, token, document, written_at, expires_at) \
                     SELECT given.column1, given.column2, given.column3, {NOW}, {until} FROM (VALUES $1) given \
                     WHERE given.column1 IS NOT NULL \
                     AND (SELECT token FROM {table} WHERE name = given.column1) IS given.column5 \
                     ON CONFLICT (name) DO UPDATE SET token = excluded.token, document = excluded.document, \
                     written_at = excluded.written_at, expires_at = excluded.expires_at \
                     RETURNING name, token, NULL, NULL"
                ),
                // A second statement that writes could fail after the first has committed.
                write_or_delete: None,
            },
            list: list_statement(&table, COLUMNS, "length(CAST(document AS BLOB))"),
            delete: format!("DELETE FROM {table} WHERE name = $1 AND token = $2"),
            purge: format!(
                "DELETE FROM {table} WHERE rowid IN \
                 (SELECT rowid FROM {table} WHERE expires_at < {NOW} LIMIT $1)"
            ),
            version: format!("SELECT sql FROM {sqlite_schema} WHERE type = 'table' AND name = '{name}'"),
            insert_nothing: format!("INSERT INTO {table} SELECT * FROM {table} WHERE false"),
            durability_risk:
                "SELECT CASE WHEN synchronous < 2 THEN 'synchronous is below FULL, so a loss of \
                power may lose acknowledged writes: set it to FULL on each connection' END \
                FROM pragma_synchronous"
                    .to_owned(),
            warnings: None,
            find_expired: None,
        }
    }

    fn execute<'a>(
        connection: &'a mut Self::Connection,
        _: Binding,
        statement: &'a str,
        input: Input<'a>,
    ) -> BoxFuture<'a, Result<Output, sqlx::Error>> {
        Box::pin(async move {
            let (statement, arguments) = bind(statement, input)?;
            run::<Self>(connection, &statement, arguments, SqliteQueryResult::rows_affected, columns).await
        })
    }

    fn in_transaction(connection: &mut Self::Connection) -> BoxFuture<'_, Result<bool, sqlx::Error>> {
        Box::pin(async move {
            // BEGIN fails inside a transaction, and SQL has no other test. If it succeeds, the new empty transaction
            // stays open, and the driver ends it as if it were its own.
            Ok(Self::execute(connection, Binding::Prepared, "BEGIN", Input::Values(&[])).await.is_err())
        })
    }

    fn classify(error: &dyn DatabaseError) -> ErrorKind {
        let code = error.code().and_then(|code| code.parse::<i32>().ok()).unwrap_or_default();
        // The lower byte is the kind of error.
        match code & 0xff {
            // ERROR, whose kinds differ only in their text.
            1 if error.message().starts_with("no such ") => ErrorKind::NoTable,
            1 if error.message().contains(" has no column ") => ErrorKind::NoTable,
            // BUSY, LOCKED, NOMEM, INTERRUPT, FULL, PROTOCOL: SQLite undoes the statement.
            5 | 6 | 7 | 9 | 13 | 15 => ErrorKind::Transient,
            // PERM, READONLY, CORRUPT, CANTOPEN, AUTH, NOTADB.
            3 | 8 | 11 | 14 | 23 | 26 => ErrorKind::Permanent(FILE),
            // ERROR, TOOBIG, CONSTRAINT, MISMATCH, MISUSE, RANGE.
            1 | 18 | 19 | 20 | 21 | 25 => ErrorKind::Permanent(STATEMENT_REMEDY),
            // Such as IOERR, after which the write may be in the log.
            _ => ErrorKind::Unknown,
        }
    }

    fn options(url: &str) -> Result<Options<Self>, InvalidAddress> {
        let path = url.split_once("://").map(|(_, path)| path).unwrap_or_default();
        if path.is_empty() || path.contains('?') || path.contains(":memory:") {
            return Err(InvalidAddress::new(
                "SQLite needs a file, and takes none of the driver's parameters; `memory:` is the store in memory",
            ));
        }
        let options = SqliteConnectOptions::from_str(url)
            .map_err(|_| InvalidAddress::new("invalid file name for SQLite"))?;
        let folder = options.get_filename().parent().filter(|folder| !folder.as_os_str().is_empty());
        if folder.is_some_and(|folder| !folder.exists()) {
            return Err(InvalidAddress::new("the folder of the file for SQLite doesn't exist"));
        }
        // With a write-ahead log, only FULL syncs it before a write is acknowledged.
        Ok(options.synchronous(SqliteSynchronous::Full).create_if_missing(true).busy_timeout(BUSY_TIMEOUT))
    }
}

/// Returns the statement and its arguments.
fn bind<'a>(
    statement: &'a str,
    input: Input<'_>,
) -> Result<(Cow<'a, str>, Option<SqliteArguments>), sqlx::Error> {
    match input {
        Input::Values(values) => Ok((statement.into(), arguments::<Sqlite>(values.iter().copied())?)),
        Input::Names(names) => Ok((statement.into(), Some(bind_names(names).map_err(sqlx::Error::Encode)?))),
        Input::Writes(puts, _) => {
            // Each number of rows is another prepared statement, so rows of NULL pad a batch to one of a few sizes.
            let rows = puts.len().next_power_of_two();
            let statement = statement.replace("$1", &vec!["(?,?,?,?,?)"; rows].join(","));
            Ok((statement.into(), Some(bind_writes(puts, rows).map_err(sqlx::Error::Encode)?)))
        }
    }
}

/// Binds the names as one JSON array.
fn bind_names(names: &[&str]) -> Result<SqliteArguments, BoxDynError> {
    let mut arguments = SqliteArguments::default();
    arguments.add(serde_json::to_string(names)?)?;
    Ok(arguments)
}

/// Binds the names of the creates, and then the rows. Documents stay out of the JSON, which is slow to parse.
fn bind_writes(puts: &[&Put], rows: usize) -> Result<SqliteArguments, BoxDynError> {
    let creates: Vec<_> = puts.iter().filter(|put| put.is_create()).map(|put| put.name.as_str()).collect();
    let mut arguments = bind_names(&creates)?;
    for put in (0..rows).map(|row| puts.get(row)) {
        arguments.add(put.map(|put| put.name.as_str()))?;
        arguments.add(put.map(|put| put.token.as_str()))?;
        arguments.add(put.map(|put| put.document.as_str()))?;
        arguments.add(put.map(|put| put.retention))?;
        arguments.add(put.and_then(|put| put.seen.as_deref()))?;
    }
    Ok(arguments)
}
