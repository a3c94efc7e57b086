//! The statements and errors of MySQL and MariaDB.

mod script;

use sqlx::error::DatabaseError;
use sqlx::mysql::{MySqlDatabaseError, MySqlQueryResult};
use sqlx::{MySql, MySqlConnection};

use super::address;
use super::dialect::{
    BatchStatements, Binding, Input, Options, Output, Statements, Syntax, Value, arguments, columns, fill,
    list_statement, page_rows, run,
};
use super::error::{ErrorKind, GRANT_REMEDY, LOGIN_REMEDY, NO_DATABASE, STATEMENT_REMEDY};
use super::table::{SCHEMA_COMMENT, Table};
use pushonce_core::store::{BoxFuture, InvalidAddress};

/// All times are in UTC, so the session's time zone doesn't matter.
const COLUMNS: &str = "CONVERT(name USING utf8mb4), token, document, \
    CAST(GREATEST(TIMESTAMPDIFF(MICROSECOND, written_at, UTC_TIMESTAMP(6)), 0) AS CHAR)";
const EXPIRES_AT: &str = "UTC_TIMESTAMP(6) + INTERVAL $4 MICROSECOND";

/// Only MariaDB has `max_statement_time`. MySQL reads it as a comment.
const LIMITS: &str =
    "SET SESSION lock_wait_timeout = 1, innodb_lock_wait_timeout = 1 /*M!100101 , max_statement_time = 4 */";
/// Returns a row if the server can run batches. They need SKIP LOCKED, and READ COMMITTED, which a binary log of
/// statements rules out. Vitess and TiDB report a version of MySQL, but lock in their own ways. Vitess replaces
/// `@@version` with its own, whereas it passes `VERSION()` on to MySQL.
const CAN_BATCH: &str = "SELECT 'yes' FROM DUAL WHERE (0 /*!80003 + 1 */ /*M!100600 + 1 */) > 0 \
    AND @@binlog_format <> 'STATEMENT' AND @@version NOT LIKE '%Vitess%' AND @@version NOT LIKE '%TiDB%'";
/// A syntax error, a proxy's generic error, an unknown variable, an unsupported feature.
const NOT_UNDERSTOOD: [u16; 4] = [1064, 1105, 1193, 1235];
const NO_SAVEPOINT: u16 = 1305;

/// Adds limits that end with the statement: a prefix for MariaDB and a hint for MySQL. Each ignores the other's.
fn with_limits(statement: &str) -> String {
    let (verb, rest) = statement.split_once(' ').unwrap_or((statement, ""));
    format!(
        "/*M! SET STATEMENT lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, max_statement_time = 4 FOR */ \
         {verb} /*+ SET_VAR(lock_wait_timeout = 1) */ {rest}"
    )
}

async fn run_text(connection: &mut MySqlConnection, statements: &str) -> Result<Output, sqlx::Error> {
    run::<MySql>(connection, statements, None, MySqlQueryResult::rows_affected, columns).await
}

fn number(error: &dyn DatabaseError) -> Option<u16> {
    error.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number)
}

impl Syntax for MySql {
    const RETURNS_EXISTING: bool = false;
    const CONNECTIONS: u32 = 5;
    const LIMITS: Option<&'static str> = Some(LIMITS);

    const PARAMETERS: &'static [&'static str] = address::mysql::PARAMETERS;

    fn schema(table: &Table) -> String {
        let table = table.quoted('`');
        // The name is bytes, because every text collation treats some different keys as equal.
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (
    name       VARBINARY(255) NOT NULL PRIMARY KEY,
    token      CHAR(32)       CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
    document   LONGTEXT       CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    written_at DATETIME(6)    NOT NULL,
    expires_at DATETIME(6)    NOT NULL,
    INDEX (expires_at)
) ENGINE = InnoDB COMMENT = '{SCHEMA_COMMENT}';
"
        )
    }

    fn statements(table: &Table) -> Statements {
        let (database, name) = (table.schema_or("DATABASE()"), table.name());
        let table = table.quoted('`');
        let set = format!(
            "SET token = $2, document = $3, written_at = UTC_TIMESTAMP(6), expires_at = {EXPIRES_AT}"
        );
        Statements {
            read: format!("SELECT {COLUMNS} FROM {table} WHERE name = $1"),
            // A SELECT .. FOR UPDATE before the insert would deadlock two callers that find no row.
            create: format!(
                "INSERT INTO {table} (name, token, document, written_at, expires_at) \
                 VALUES ($1, $2, $3, UTC_TIMESTAMP(6), {EXPIRES_AT})"
            ),
            update_in_transaction: format!("UPDATE {table} {set} WHERE name = $1 AND token = $5"),
            // The outer condition must not name the row, or the optimizer would lock it first, and wait.
            update: format!(
                "UPDATE (SELECT name id FROM {table} WHERE name = $1 LIMIT 1 FOR UPDATE SKIP LOCKED) unlocked \
                 STRAIGHT_JOIN {table} FORCE INDEX (PRIMARY) ON name = unlocked.id {set} WHERE token = $5"
            ),
            is_batched: true,
            batch: BatchStatements {
                write: script::template(&table),
                write_or_delete: Some(script::template(&table)),
                read: format!("SELECT {COLUMNS} FROM {table} WHERE name IN ($1)"),
            },
            list: list_statement(&table, COLUMNS, "LENGTH(document)"),
            delete: format!("DELETE FROM {table} WHERE name = $1 AND token = $2"),
            // A purge that waited for a row would block claims with the locks that it has.
            purge: format!(
                "DELETE {table} FROM (SELECT name id FROM {table} WHERE expires_at < UTC_TIMESTAMP(6) \
                 ORDER BY expires_at LIMIT $1 FOR UPDATE SKIP LOCKED) expired \
                 STRAIGHT_JOIN {table} FORCE INDEX (PRIMARY) ON name = expired.id \
                 WHERE expires_at < UTC_TIMESTAMP(6)"
            ),
            find_expired: Some(format!("SELECT '' FROM {table} WHERE expires_at < UTC_TIMESTAMP(6) LIMIT $1")),
            version: format!(
                "SELECT table_comment, IF(@@lock_wait_timeout > 5 OR @@innodb_lock_wait_timeout > 5, \
                 'lock_wait_timeout and innodb_lock_wait_timeout', NULL) FROM information_schema.tables \
                 WHERE table_schema = {database} AND table_name = '{name}'"
            ),
            insert_nothing: format!("INSERT INTO {table} SELECT * FROM {table} WHERE 1 = 0"),
            durability_risk: format!(
                "SELECT CASE \
                 WHEN @@innodb_flush_log_at_trx_commit <> 1 \
                 THEN 'innodb_flush_log_at_trx_commit is not 1: set it to 1' \
                 WHEN @@log_bin = 1 AND @@sync_binlog <> 1 \
                 THEN 'sync_binlog is not 1, so a crash rolls back what the binary log has lost: set it to 1' \
                 WHEN @@autocommit = 0 \
                 THEN 'autocommit is off, so no statement is committed: switch it on' \
                 WHEN engine <> 'InnoDB' THEN 'the engine of the table is not InnoDB: ALTER TABLE .. \
                 ENGINE = InnoDB' END FROM information_schema.tables \
                 WHERE table_schema = {database} AND table_name = '{name}'"
            ),
            warnings: Some(
                "SELECT 'the character set of this pool is not utf8mb4, which corrupts stored text: remove `charset` from \
                 its URL' FROM DUAL WHERE @@character_set_client <> 'utf8mb4' OR @@character_set_results <> 'utf8mb4'"
                    .to_owned(),
            ),
        }
    }

    fn basic_statements(table: &Table) -> Option<Statements> {
        let (statements, table) = (Self::statements(table), table.quoted('`'));
        Some(Statements {
            update: statements.update_in_transaction.clone(),
            purge: format!(
                "DELETE FROM {table} WHERE expires_at < UTC_TIMESTAMP(6) ORDER BY expires_at LIMIT $1"
            ),
            list: format!("SELECT {COLUMNS} {}", page_rows(&table)),
            is_batched: false,
            ..statements
        })
    }

    fn negotiate(
        connection: &mut Self::Connection,
        owns_pool: bool,
    ) -> BoxFuture<'_, Result<Binding, sqlx::Error>> {
        Box::pin(async move {
            let can_batch = match run_text(connection, CAN_BATCH).await {
                Ok(output) => !output.rows.is_empty(),
                Err(sqlx::Error::Database(error))
                    if number(&*error).is_some_and(|number| NOT_UNDERSTOOD.contains(&number)) =>
                {
                    false
                }
                Err(error) => return Err(error),
            };
            if can_batch {
                return Ok(if owns_pool { Binding::Inline } else { Binding::Scoped });
            }
            if owns_pool {
                run_text(connection, LIMITS).await?;
            }
            Ok(Binding::Basic)
        })
    }

    fn execute<'a>(
        connection: &'a mut Self::Connection,
        binding: Binding,
        statement: &'a str,
        input: Input<'a>,
    ) -> BoxFuture<'a, Result<Output, sqlx::Error>> {
        Box::pin(async move {
            // MySQL has no numbered placeholders.
            let mut placed = Vec::new();
            let statement = match input {
                Input::Writes(puts, rejects_lone_update) => {
                    return Box::pin(script::write(
                        connection,
                        binding,
                        statement,
                        puts,
                        rejects_lone_update,
                    ))
                    .await;
                }
                Input::Values(values) => fill(statement, |text, index| {
                    text.push('?');
                    placed.extend(values.get(index).copied());
                }),
                Input::Names(names) => {
                    // Each length is another prepared statement, so names are repeated up to one of a few lengths.
                    let length = [8, 64].into_iter().find(|length| *length >= names.len());
                    let length = length.unwrap_or(names.len().next_multiple_of(256));
                    placed.extend(names.iter().copied().cycle().take(length).map(Value::Text));
                    statement.replace("$1", &vec!["?"; length].join(","))
                }
            };
            let statement = if binding == Binding::Inline { with_limits(&statement) } else { statement };
            let arguments = arguments::<Self>(placed.into_iter())?;
            run::<Self>(connection, &statement, arguments, MySqlQueryResult::rows_affected, columns).await
        })
    }

    fn in_transaction(connection: &mut Self::Connection) -> BoxFuture<'_, Result<bool, sqlx::Error>> {
        Box::pin(async move {
            // Outside a transaction the savepoint is gone at once, and its release fails.
            let mark = "SELECT IF(@@autocommit, 'on', 'off'); SAVEPOINT pushonce; RELEASE SAVEPOINT pushonce";
            match Self::execute(connection, Binding::Prepared, mark, Input::Values(&[])).await {
                // Without autocommit, a new transaction begins by itself, so this test can't see that the old one is
                // over.
                Ok(output) if output.rows.iter().flatten().flatten().any(|set| set == "off") => {
                    let off = "autocommit is off, which hides whether the transaction is over: set it to 1";
                    Err(sqlx::Error::Configuration(off.into()))
                }
                Ok(_) => Ok(true),
                Err(sqlx::Error::Database(error)) if number(&*error) == Some(NO_SAVEPOINT) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }

    fn classify(error: &dyn DatabaseError) -> ErrorKind {
        let Some(number) = number(error) else { return ErrorKind::Unknown };
        match number {
            // Duplicate key.
            1062 => ErrorKind::DuplicateKey,
            // Lock wait timeout, deadlock, too many connections (in all or of one user), a user's limit, disk full.
            1205 | 1213 | 1040 | 1203 | 1226 | 1021 | 1114 => ErrorKind::Transient,
            1290 | 1792 | 1836 => ErrorKind::ReadOnly,
            // No such table, no such column, fewer or more columns, no primary key.
            1146 | 1054 | 1136 | 1176 => ErrorKind::NoTable,
            1049 | 1046 => ErrorKind::Permanent(NO_DATABASE),
            3159 => ErrorKind::Permanent("the server requires TLS: set `ssl-mode=required`"),
            // Also an expired password, and a locked account of MySQL and of MariaDB.
            1045 | 1251 | 1130 | 1698 | 1820 | 1862 | 3118 | 4151 => ErrorKind::Permanent(LOGIN_REMEDY),
            1044 | 1142 | 1143 | 1227 | 1370 => ErrorKind::Permanent(GRANT_REMEDY),
            // Syntax, a value that doesn't fit, a packet over the server's limit, a CHECK of MySQL and of MariaDB.
            1064 | 1264 | 1292 | 1366 | 1406 | 1153 | 3819 | 4025 => ErrorKind::Permanent(STATEMENT_REMEDY),
            // A shutdown, a killed connection or an error at commit: the write may have landed.
            _ => ErrorKind::Unknown,
        }
    }

    fn options(url: &str) -> Result<Options<Self>, InvalidAddress> {
        address::mysql::options(url)
    }
}
