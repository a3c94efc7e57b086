//! Detects a pooler, and runs statements behind one so that nothing outlives their transaction.

use std::fmt::Write as _;

use sqlx::postgres::{PgArguments, PgQueryResult, PgRow};
use sqlx::{Arguments as _, AssertSqlSafe, Connection as _, Executor as _, PgConnection, Postgres, Row as _};

use crate::dialect::{Binding, Input, Output, Row, Value, arguments, collect, fill, run};
use pushonce_core::key::hex;
use pushonce_core::store::shared::Put;

/// For a session that only the store uses. A statement, because PgBouncer rejects them as connection options.
pub(super) const LIMITS: &str = "SELECT ARRAY[set_config('lock_timeout', '1s', false), \
    set_config('statement_timeout', '4s', false), \
    set_config('default_transaction_isolation', 'read committed', false)]";
/// The same for one transaction.
const LOCAL_LIMITS: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '1s'; \
    SET LOCAL statement_timeout = '4s'; ";
/// Whether the server itself got sqlx's startup message, which has these settings. A pooler logs in with a message of
/// its own, and applies a client's settings with SET.
const IS_DIRECT: &str = "(SELECT count(*) FROM pg_settings WHERE source = 'client' AND (name, setting) IN \
    (('DateStyle', 'ISO, MDY'), ('TimeZone', 'UTC'), ('client_encoding', 'UTF8'))) = 3";
/// A user's pool may have changed them after the login.
const STARTUP_SETTINGS: &str = "SET LOCAL DateStyle TO DEFAULT; SET LOCAL TimeZone TO DEFAULT; \
    SET LOCAL client_encoding TO DEFAULT";

pub(super) async fn negotiate(
    connection: &mut PgConnection,
    owns_pool: bool,
) -> Result<Binding, sqlx::Error> {
    let select = if owns_pool { LIMITS } else { "SELECT ARRAY['direct']" };
    let probe = format!("{STARTUP_SETTINGS}; {select} WHERE {IS_DIRECT}");
    if !run_as_is(connection, &probe, None).await?.rows.is_empty() {
        return Ok(Binding::Prepared);
    }
    if owns_pool {
        return Ok(Binding::Inline);
    }
    tracing::info!(
        "PostgreSQL: this pool connects through a pooler, so each statement of the store takes four round trips: \
         set `SqlBuilder::pooler` to make it one"
    );
    Ok(Binding::Scoped)
}

pub(super) async fn execute(
    connection: &mut PgConnection,
    binding: Binding,
    statement: &str,
    input: Input<'_>,
) -> Result<Output, sqlx::Error> {
    let arguments = if binding == Binding::Inline { None } else { bind(input)? };
    if binding == Binding::Prepared {
        return run_as_is(connection, statement, arguments).await;
    }
    if let Some(arguments) = arguments {
        return Box::pin(run_scoped(connection, statement, arguments)).await;
    }
    let mut inlined = fill(statement, |text, index| match input {
        Input::Values(values) => literal(text, values.get(index)),
        Input::Writes(puts, _) => list(text, puts.iter().map(|put| column(put, index))),
        Input::Names(names) => list(text, names.iter().copied().map(Value::Text)),
    });
    // In the handler's transaction the limits would apply to the handler's statements too.
    if !connection.is_in_transaction() {
        inlined.insert_str(0, LOCAL_LIMITS);
    }
    run_as_is(connection, &inlined, None).await
}

/// A write's element of the array for this placeholder, counted from 0.
fn column(put: &Put, index: usize) -> Value<'_> {
    match index {
        0 => Value::Text(&put.name),
        1 => Value::Text(&put.token),
        2 => Value::Text(&put.document),
        3 => Value::Number(put.retention),
        _ => Value::Text(put.seen.as_deref().unwrap_or_default()),
    }
}

fn bind(input: Input<'_>) -> Result<Option<PgArguments>, sqlx::Error> {
    let mut arrays = PgArguments::default();
    let added = match input {
        Input::Values(values) => return arguments::<Postgres>(values.iter().copied()),
        Input::Names(names) => arrays.add(names),
        Input::Writes(puts, _) => {
            let strings = |of: fn(&Put) -> &str| puts.iter().map(|put| of(put)).collect::<Vec<_>>();
            arrays
                .add(strings(|put| &put.name))
                .and_then(|()| arrays.add(strings(|put| &put.token)))
                .and_then(|()| arrays.add(strings(|put| &put.document)))
                .and_then(|()| arrays.add(puts.iter().map(|put| put.retention).collect::<Vec<_>>()))
                .and_then(|()| arrays.add(strings(|put| put.seen.as_deref().unwrap_or_default())))
        }
    };
    added.map(|()| Some(arrays)).map_err(sqlx::Error::Encode)
}

/// sqlx parses and executes in two round trips, and only a transaction keeps both on one server connection.
async fn run_scoped(
    connection: &mut PgConnection,
    statement: &str,
    arguments: PgArguments,
) -> Result<Output, sqlx::Error> {
    if connection.is_in_transaction() {
        return run_unnamed(connection, statement, arguments).await;
    }
    let begin = format!("BEGIN; {LOCAL_LIMITS}SET LOCAL idle_in_transaction_session_timeout = '4s'");
    let mut transaction = connection.begin_with(AssertSqlSafe(begin)).await?;
    let output = run_unnamed(&mut transaction, statement, arguments).await?;
    transaction.commit().await?;
    Ok(output)
}

async fn run_unnamed(
    connection: &mut PgConnection,
    statement: &str,
    arguments: PgArguments,
) -> Result<Output, sqlx::Error> {
    let query = sqlx::query_with::<Postgres, _>(AssertSqlSafe(statement), arguments).persistent(false);
    collect::<Postgres>(connection.fetch_many(query), PgQueryResult::rows_affected, texts).await
}

async fn run_as_is(
    connection: &mut PgConnection,
    statement: &str,
    arguments: Option<PgArguments>,
) -> Result<Output, sqlx::Error> {
    run::<Postgres>(connection, statement, arguments, PgQueryResult::rows_affected, texts).await
}

/// The array of a row, or `None` if it is null.
fn texts(row: &PgRow) -> Result<Option<Row>, sqlx::Error> {
    row.try_get(0)
}

/// Writes an array into the statement.
fn list<'a>(statement: &mut String, values: impl Iterator<Item = Value<'a>>) {
    statement.push_str("ARRAY[");
    for (index, value) in values.enumerate() {
        if index > 0 {
            statement.push(',');
        }
        literal(statement, Some(&value));
    }
    statement.push(']');
}

/// Writes a value into the statement. A string becomes hex digits, so it can't inject SQL.
fn literal(statement: &mut String, value: Option<&Value<'_>>) {
    // Writing into a String can't fail.
    let _ = match value {
        Some(Value::Text(text)) => {
            let hex = hex(text.as_bytes());
            write!(statement, "convert_from(decode('{hex}', 'hex'), 'UTF8')")
        }
        Some(Value::Number(number)) => write!(statement, "{number}"),
        None => write!(statement, "NULL"),
    };
}
