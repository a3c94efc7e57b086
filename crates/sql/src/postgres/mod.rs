//! The statements and errors of PostgreSQL. Each row of a result is an array of strings.

mod binding;

use sqlx::Postgres;
use sqlx::error::DatabaseError;
use sqlx::postgres::{PgDatabaseError, PgSeverity};

use super::address;
use super::dialect::{BatchStatements, Binding, Input, Options, Output, Statements, Syntax, list_statement};
use super::error::{ErrorKind, GRANT_REMEDY, LOGIN_REMEDY, NO_DATABASE, STATEMENT_REMEDY};
use super::table::{SCHEMA_COMMENT, Table};
use pushonce_core::store::{BoxFuture, InvalidAddress};

/// `clock_timestamp()` is the time now, not that of the transaction's begin.
const RECORD: &str = "ARRAY[name, token, document, \
    (greatest(extract(epoch FROM clock_timestamp() - written_at), 0) * 1000000)::bigint::text]";
/// For a retention of a day or more, the time of expiry is rounded down to a multiple of four hours, so that a claim
/// and its completion mostly have the same value. An update that changes an indexed column costs a new entry in every
/// index. Every retention has a spare day for this.
const EXPIRES_AT: &str = "CASE WHEN $4::bigint < 86400000000 \
    THEN clock_timestamp() + $4::bigint * interval '1 microsecond' \
    ELSE date_bin('4 hours', clock_timestamp() + $4::bigint * interval '1 microsecond', 'epoch') END";
/// The values of several writes. The inner SELECT hides the length of the arrays. Otherwise PostgreSQL would plan the
/// statement anew for each length.
const BATCH_VALUES: &str = "unnest((SELECT $1::text[]), $2::text[], $3::text[], $4::bigint[], $5::text[]) \
    AS given (name, token, document, keep, seen)";
/// The advisory lock for creating tables. Without it, two `IF NOT EXISTS` at the same time can fail.
const CREATE_TABLE_LOCK: i64 = 0x7075_7368_6f6e_6365;
const ENCODING: &str = "the database must have the encoding UTF8";
const POOLER: &str = "if a pooler in transaction mode is in front of the server, set `pooler(Pooler::Transaction)`, \
    or `pooler=transaction` in the connection URL";

/// The roles as which the APIs of Supabase, Neon and PostgREST serve the public.
const API_ROLES: &str = "'anon', 'anonymous', 'authenticated', 'web_anon'";

/// A query for `roles`: the public roles that have rights on the table or a column, or null.
pub(super) fn open_to(table: &str) -> String {
    format!(
        "SELECT string_agg(DISTINCT coalesce(rolname::text, 'PUBLIC'), ', ') AS roles \
         FROM pg_class CROSS JOIN LATERAL (SELECT relacl AS acl UNION ALL SELECT attacl FROM pg_attribute \
         WHERE attrelid = pg_class.oid AND NOT attisdropped) acls CROSS JOIN aclexplode(acl) \
         LEFT JOIN pg_roles ON pg_roles.oid = grantee \
         WHERE pg_class.oid = to_regclass('{table}') AND NOT relrowsecurity AND grantee <> relowner \
         AND (grantee = 0 OR rolname IN ({API_ROLES}))"
    )
}

impl Syntax for Postgres {
    const RETURNS_EXISTING: bool = true;
    const CONNECTIONS: u32 = 5;
    const LIMITS: Option<&'static str> = Some(binding::LIMITS);
    // SQL_ASCII stores any bytes unchanged.
    const CHECK_ENCODING: Option<&'static str> = Some(
        "SELECT ARRAY['server_encoding is ' || current_setting('server_encoding') \
         || ': the database must have the encoding UTF8'] \
         WHERE current_setting('server_encoding') NOT IN ('UTF8', 'SQL_ASCII')",
    );
    const INLINES: bool = true;

    const PARAMETERS: &'static [&'static str] = address::postgres::PARAMETERS;

    fn schema(table: &Table) -> String {
        let (index, table) = (table.index(), table.quoted('"'));
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (
    name       text        COLLATE \"C\" PRIMARY KEY,
    token      text        NOT NULL,
    document   text        NOT NULL,
    written_at timestamptz NOT NULL,
    expires_at timestamptz NOT NULL
);
CREATE INDEX IF NOT EXISTS \"{index}\" ON {table} (expires_at);
COMMENT ON TABLE {table} IS '{SCHEMA_COMMENT}';
REVOKE ALL ON {table} FROM PUBLIC;
DO $$ DECLARE api regrole; BEGIN
    FOR api IN SELECT oid FROM pg_roles WHERE rolname IN ({API_ROLES}) LOOP
        EXECUTE 'REVOKE ALL ON {table} FROM ' || api;
    END LOOP;
END $$;
"
        )
    }

    fn install(table: &Table) -> String {
        // All statements of one string run in one transaction, which releases the lock at its end.
        format!("SELECT ARRAY[pg_advisory_xact_lock({CREATE_TABLE_LOCK})::text]; {}", Self::schema(table))
    }

    fn exposure(table: &Table) -> Option<String> {
        let table = table.quoted('"');
        Some(format!(
            "SELECT ARRAY['the table is open to ' || roles || ', who can read payloads and delete keys: grant its rights to \
             the service''s own role, and run REVOKE ALL ON {table} FROM ' || roles] FROM ({}) open WHERE roles IS NOT NULL",
            open_to(&table)
        ))
    }

    fn statements(table: &Table) -> Statements {
        let table = table.quoted('"');
        let until = EXPIRES_AT.replace("$4", "keep");
        let update = format!(
            "UPDATE {table} SET token = $2, document = $3, written_at = clock_timestamp(), expires_at = {EXPIRES_AT}"
        );
        let insert = format!(
            "INSERT INTO {table} (name, token, document, written_at, expires_at) \
             SELECT name, token, document, clock_timestamp(), {until}"
        );
        let is_unchanged = format!(
            "(SELECT true FROM {table} old WHERE old.name = given.name AND old.token = given.seen \
             FOR NO KEY UPDATE SKIP LOCKED)"
        );
        // `ON CONFLICT` finds the row by the index. For an UPDATE with a join, PostgreSQL may choose to read the whole
        // table. Each part runs when its rows are first selected.
        let writes = format!(
            "WITH given AS (SELECT * FROM {BATCH_VALUES}), \
             fresh AS (SELECT *, (SELECT {RECORD} FROM {table} WHERE name = given.name) AS found \
             FROM given WHERE seen = ''), \
             created AS ({insert} FROM fresh WHERE found IS NULL \
             ORDER BY name ON CONFLICT (name) DO NOTHING RETURNING name, token), \
             updated AS ({insert} FROM given WHERE CASE WHEN seen <> '' AND document <> '' THEN {is_unchanged} END \
             ON CONFLICT (name) DO UPDATE SET token = excluded.token, document = excluded.document, \
             written_at = excluded.written_at, expires_at = excluded.expires_at RETURNING name, token)"
        );
        let written = "SELECT ARRAY[name, token, NULL, NULL] FROM created \
            UNION ALL SELECT found FROM fresh WHERE found IS NOT NULL \
            UNION ALL SELECT ARRAY[name, token, NULL, NULL] FROM updated";
        Statements {
            read: format!("SELECT {RECORD} FROM {table} WHERE name = $1"),
            // If another transaction inserts the row while this statement runs, the SELECT doesn't see it and returns
            // null. The store then reads the row. Without the first condition, the INSERT would wait for a transaction
            // that completes the key.
            create: format!(
                "WITH put AS (INSERT INTO {table} (name, token, document, written_at, expires_at) \
                 SELECT $1, $2, $3, clock_timestamp(), {EXPIRES_AT} \
                 WHERE NOT EXISTS (SELECT FROM {table} WHERE name = $1) ON CONFLICT (name) DO NOTHING \
                 RETURNING true) \
                 SELECT CASE WHEN (SELECT true FROM put) THEN '{{NULL, NULL, NULL, NULL}}' \
                 ELSE (SELECT {RECORD} FROM {table} WHERE name = $1) END"
            ),
            // If it waited, an instance that froze before its COMMIT would hold up all messages of the others.
            update: format!(
                "{update} WHERE name = $1 AND ctid = (SELECT ctid FROM {table} WHERE name = $1 AND token = $5 \
                 FOR NO KEY UPDATE SKIP LOCKED)"
            ),
            update_in_transaction: format!("{update} WHERE name = $1 AND token = $5"),
            is_batched: true,
            batch: BatchStatements {
                // The subquery always uses the index, whatever size the table had when it was planned.
                read: format!(
                    "SELECT (SELECT {RECORD} FROM {table} WHERE name = wanted) \
                     FROM unnest((SELECT $1::text[])) AS wanted"
                ),
                write: format!("{writes} {written}"),
                write_or_delete: Some(format!(
                    "{writes}, deleted AS (DELETE FROM {table} WHERE name = ANY (ARRAY(SELECT name FROM given \
                     WHERE CASE WHEN document = '' THEN {is_unchanged} END)) RETURNING name, token) \
                     {written} UNION ALL SELECT ARRAY[name, '-' || token, NULL, NULL] FROM deleted"
                )),
            },
            list: list_statement(&table, RECORD, "octet_length(document)"),
            delete: format!("DELETE FROM {table} WHERE name = $1 AND token = $2"),
            // The second condition spares a row that was claimed again meanwhile.
            purge: format!(
                "DELETE FROM {table} WHERE name = ANY (ARRAY(SELECT name FROM {table} \
                 WHERE expires_at < statement_timestamp() LIMIT $1 FOR UPDATE SKIP LOCKED)) \
                 AND expires_at < statement_timestamp()"
            ),
            version: format!(
                "SELECT ARRAY[coalesce(obj_description(to_regclass('{table}'), 'pg_class'), ''), \
                 CASE WHEN current_setting('lock_timeout') = '0' AND current_setting('statement_timeout') = '0' \
                 THEN 'lock_timeout' END] WHERE to_regclass('{table}') IS NOT NULL"
            ),
            insert_nothing: format!("INSERT INTO {table} SELECT * FROM {table} WHERE false"),
            durability_risk: format!(
                "SELECT ARRAY[CASE \
                WHEN current_setting('fsync') = 'off' THEN 'fsync is off: switch it on' \
                WHEN current_setting('synchronous_commit') = 'off' THEN 'synchronous_commit is off: \
                    switch it on for this role, ALTER ROLE .. SET synchronous_commit = on' \
                WHEN (SELECT relpersistence FROM pg_class WHERE oid = to_regclass('{table}')) <> 'p' THEN \
                    'the table is unlogged, so a crash empties it: run ALTER TABLE {table} SET LOGGED' END]"
            ),
            warnings: None,
            find_expired: None,
        }
    }

    fn negotiate(
        connection: &mut Self::Connection,
        owns_pool: bool,
    ) -> BoxFuture<'_, Result<Binding, sqlx::Error>> {
        Box::pin(binding::negotiate(connection, owns_pool))
    }

    fn execute<'a>(
        connection: &'a mut Self::Connection,
        binding: Binding,
        statement: &'a str,
        input: Input<'a>,
    ) -> BoxFuture<'a, Result<Output, sqlx::Error>> {
        Box::pin(binding::execute(connection, binding, statement, input))
    }

    fn in_transaction(_: &mut Self::Connection) -> BoxFuture<'_, Result<bool, sqlx::Error>> {
        // After an error, PostgreSQL rejects every statement until a rollback.
        Box::pin(std::future::ready(Ok(true)))
    }

    fn classify(error: &dyn DatabaseError) -> ErrorKind {
        let code = error.code().unwrap_or_default();
        let ended = error
            .try_downcast_ref::<PgDatabaseError>()
            .is_some_and(|error| matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic));
        match (&*code, code.get(..2).unwrap_or_default()) {
            ("3D000", _) => ErrorKind::Permanent(NO_DATABASE),
            (_, "28") => ErrorKind::Permanent(LOGIN_REMEDY),
            ("08P01", _) => classify_pooler_error(error.message()),
            // The server rejects the connection.
            ("53300" | "57P03", _) => ErrorKind::Transient,
            // The session ended, perhaps after its commit.
            _ if ended => ErrorKind::Unknown,
            ("42P01" | "42703" | "3F000", _) => ErrorKind::NoTable,
            ("42501", _) => ErrorKind::Permanent(GRANT_REMEDY),
            ("26000" | "42P05", _) => ErrorKind::Permanent(POOLER),
            ("22021" | "22P05", _) => ErrorKind::Permanent(ENCODING),
            ("40003", _) => ErrorKind::Unknown,
            ("25006", _) => ErrorKind::ReadOnly,
            ("57014", _) | (_, "25" | "40" | "53" | "55") => ErrorKind::Transient,
            (_, "0A" | "21" | "22" | "23" | "42") => ErrorKind::Permanent(STATEMENT_REMEDY),
            _ => ErrorKind::Unknown,
        }
    }

    fn options(url: &str) -> Result<Options<Self>, InvalidAddress> {
        address::postgres::options(url)
    }
}

/// PgBouncer reports all its errors as a protocol violation, so only the message tells them apart.
fn classify_pooler_error(message: &str) -> ErrorKind {
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    if has(&["authentication failed", "no such user", "login rejected"]) {
        ErrorKind::Permanent(LOGIN_REMEDY)
    } else if has(&["no such database"]) || (message.starts_with("database ") && has(&["does not exist"])) {
        ErrorKind::Permanent(NO_DATABASE)
    } else if has(&["SSL required", "unsupported startup parameter"]) {
        ErrorKind::Permanent("the pooler rejects the connection's parameters: correct the connection URL")
    } else {
        ErrorKind::Unknown
    }
}
