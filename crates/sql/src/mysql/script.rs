//! A batch of writes on MySQL and MariaDB: one transaction, sent as one request.
//!
//! No statement of theirs returns the rows that it wrote, so the transaction reads the rows back while it has their
//! locks. The server never waits for the client in between. COMMIT comes last, so no error follows a commit.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::{MySql, MySqlConnection};

use super::{COLUMNS, LIMITS, run_text};
use crate::dialect::{Binding, Output, Syntax as _, Value, fill};
use crate::error::ErrorKind;
use crate::row::{is_check, values};
use pushonce_core::key::hex;
use pushonce_core::store::shared::Put;

/// At this level, INSERT .. SELECT reads without locks, and nothing locks a gap.
const BEGIN: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; START TRANSACTION";
/// Overrides `completion_type`.
const ONLY: &str = "AND NO CHAIN NO RELEASE";
const RESET_LIMITS: &str = "SET SESSION lock_wait_timeout = DEFAULT, innodb_lock_wait_timeout = DEFAULT \
    /*M!100101 , max_statement_time = DEFAULT */";
const SET_VALUES: &str = "SET @pushonce = CAST(? AS BINARY)";
const RESET_VALUES: &str = "SET @pushonce = NULL";
const MAX_LITERAL: usize = 16_000;
const EXPIRES_AT: &str = "UTC_TIMESTAMP(6) + INTERVAL given.keep MICROSECOND";

/// One line for each kind of write. A batch runs the lines that it has writes for. The last line is for an update
/// that is sent alone.
pub(super) fn template(table: &str) -> String {
    [create(table), update(table), delete(table), lone_update(table)].join("\n")
}

fn line_of(put: &Put) -> usize {
    usize::from(!put.is_create()) + usize::from(put.is_deletion())
}

/// $1: the writes as a table, $2: their names, $3: whether the values are this batch's.
///
/// The join leaves out existing rows without waiting for them. All instances insert in the same order, so they don't
/// deadlock.
fn create(table: &str) -> String {
    format!(
        "INSERT INTO {table} (name, token, document, written_at, expires_at) \
         SELECT given.id, given.fresh, given.content, UTC_TIMESTAMP(6), {EXPIRES_AT} FROM ($1) given \
         LEFT JOIN {table} existing FORCE INDEX (PRIMARY) ON existing.name = given.id \
         WHERE existing.name IS NULL AND $3 ORDER BY given.place \
         ON DUPLICATE KEY UPDATE token = {table}.token; \
         SELECT {COLUMNS} FROM {table} FORCE INDEX (PRIMARY) WHERE name IN ($2)"
    )
}

/// The same placeholders, and $4: the number of writes. The LIMIT makes the server run the locking read on its own.
fn update(table: &str) -> String {
    format!(
        "UPDATE (SELECT wanted.* FROM ($1) wanted STRAIGHT_JOIN {table} existing FORCE INDEX (PRIMARY) \
         ON existing.name = wanted.id AND existing.token = wanted.seen WHERE $3 LIMIT $4 FOR UPDATE SKIP LOCKED) given \
         STRAIGHT_JOIN {table} target FORCE INDEX (PRIMARY) ON target.name = given.id AND target.token = given.seen \
         SET target.token = given.fresh, target.document = given.content, target.written_at = UTC_TIMESTAMP(6), \
         target.expires_at = {EXPIRES_AT}; \
         SELECT CONVERT(name USING utf8mb4), token, NULL, NULL FROM {table} FORCE INDEX (PRIMARY) WHERE name IN ($2)"
    )
}

/// The same placeholders. It marks the rows that it can lock, and then returns and deletes the marked ones. Without the
/// mark, a row that another transaction unlocks in between would be deleted but not returned. No mark is committed.
fn delete(table: &str) -> String {
    let locked = |token: &str| {
        format!(
            "FROM ($1) wanted STRAIGHT_JOIN {table} existing FORCE INDEX (PRIMARY) \
             ON existing.name = wanted.id AND existing.token = {token} WHERE $3 LIMIT $4 FOR UPDATE SKIP LOCKED"
        )
    };
    let mark = "CAST(CONCAT('-', wanted.place) AS BINARY)";
    let (current, marked) = (locked("wanted.seen"), locked(mark));
    format!(
        "UPDATE (SELECT wanted.id, {mark} mark {current}) given \
         STRAIGHT_JOIN {table} target FORCE INDEX (PRIMARY) ON target.name = given.id SET target.token = given.mark; \
         SELECT CONVERT(name USING utf8mb4), CONVERT(wanted.fresh USING utf8mb4), NULL, NULL {marked}; \
         DELETE {table} FROM (SELECT wanted.id {marked}) given \
         STRAIGHT_JOIN {table} FORCE INDEX (PRIMARY) ON name = given.id"
    )
}

/// The placeholders of a single update. The variable is NULL if another transaction has locked the row. A join would
/// need no variable, but MariaDB would copy the document to a temporary table on disk.
fn lone_update(table: &str) -> String {
    format!(
        "SET @pushonce = (SELECT name FROM {table} FORCE INDEX (PRIMARY) WHERE name = $1 FOR UPDATE SKIP LOCKED); \
         UPDATE {table} SET token = $2, document = $3, written_at = UTC_TIMESTAMP(6), expires_at = {} \
         WHERE name = @pushonce AND token = $5",
        super::EXPIRES_AT
    )
}

/// The values of a batch, if they go ahead in a variable. That keeps them out of the statement log of a user's pool.
struct Variable(Option<Vec<u8>>);

impl Variable {
    /// An expression for the bytes of `text`.
    fn add(&mut self, text: &str) -> String {
        let Some(bytes) = &mut self.0 else { return literal(text) };
        let start = bytes.len() + 1;
        bytes.extend_from_slice(text.as_bytes());
        format!("SUBSTRING(@pushonce, {start}, {})", text.len())
    }
}

fn literal(text: &str) -> String {
    // A token needs no encoding, and so stays searchable in a trace.
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return format!("_binary'{text}'");
    }
    // In a derived table, MariaDB silently truncates a hex literal above 64 KiB.
    if text.len() > MAX_LITERAL {
        format!("UNHEX('{}')", hex(text.as_bytes()))
    } else {
        format!("x'{}'", hex(text.as_bytes()))
    }
}

fn render(template: &str, puts: &[&Put], variable: &mut Variable) -> String {
    let lines = template.lines().enumerate().filter_map(|(index, line)| {
        let is_in_line = |put: &&Put| line_of(put) == index || (is_check(put) && index == 0);
        let puts: Vec<_> = puts.iter().copied().filter(is_in_line).collect();
        (!puts.is_empty()).then(|| render_line(line, puts, variable))
    });
    lines.collect::<Vec<_>>().join("; ")
}

fn render_line(template: &str, mut puts: Vec<&Put>, variable: &mut Variable) -> String {
    puts.sort_unstable_by_key(|put| &put.name);
    // A proxy that switches sessions between two requests must not make us write another client's values.
    let nonce = puts.first().map_or("", |put| &put.token);
    // The startup check runs the insert too, with a condition that is false.
    let expected = if puts.iter().any(|put| is_check(put)) { "other" } else { nonce };
    let is_ours = format!("{} = {}", variable.add(nonce), literal(expected));
    let names: Vec<_> = puts.iter().map(|put| variable.add(&put.name)).collect();
    let rows = puts.iter().zip(&names).enumerate().map(|(place, (put, name))| {
        let (token, seen) = (literal(&put.token), literal(put.seen.as_deref().unwrap_or_default()));
        let (document, keep) = (variable.add(&put.document), put.retention);
        format!(
            "SELECT {place} place, {name} id, {token} fresh, {document} content, {keep} keep, {seen} seen"
        )
    });
    let parts =
        [rows.collect::<Vec<_>>().join(" UNION ALL "), names.join(","), is_ours, puts.len().to_string()];
    fill(template, |text, index| text.push_str(&parts[index]))
}

pub(super) async fn write(
    connection: &mut MySqlConnection,
    binding: Binding,
    template: &str,
    puts: &[&Put],
    rejects_lone_update: &AtomicBool,
) -> Result<Output, sqlx::Error> {
    let (mut is_rejected, mut unknown) = (false, None);
    if let ([put], Binding::Inline) = (puts, binding)
        && !(put.is_create() || put.is_deletion() || rejects_lone_update.load(Ordering::Relaxed))
    {
        match update_alone(connection, template, put).await {
            // The startup check tries the statements of a batch too.
            Ok(_) if is_check(put) => {}
            // Proxies have error numbers of their own, so any unknown error may be a rejection.
            Err(sqlx::Error::Database(error)) => match MySql::classify(&*error) {
                ErrorKind::Unknown if !is_check(put) => (is_rejected, unknown) = (true, Some(error)),
                ErrorKind::Unknown | ErrorKind::Permanent(_) => is_rejected = true,
                _ => return Err(sqlx::Error::Database(error)),
            },
            result => return result,
        }
    }
    let mut variable = Variable((binding != Binding::Inline).then(Vec::new));
    let statements = render(template, puts, &mut variable);
    let output = transact(connection, &statements, variable).await;
    match unknown {
        // The first update may have landed after all, unless the batch has found the row unchanged.
        Some(error) if !output.as_ref().is_ok_and(Output::updated) => Err(sqlx::Error::Database(error)),
        _ => output.inspect(|_| _ = rejects_lone_update.fetch_or(is_rejected, Ordering::Relaxed)),
    }
}

/// Needs neither a table of values nor a read afterwards, because the number of changed rows says whether it won.
async fn update_alone(
    connection: &mut MySqlConnection,
    template: &str,
    put: &Put,
) -> Result<Output, sqlx::Error> {
    let values = values(put);
    let statement =
        fill(template.lines().next_back().unwrap_or_default(), |text, index| match values[index] {
            Value::Text(value) => text.push_str(&literal(value)),
            Value::Number(value) => text.push_str(&value.to_string()),
        });
    let mut output = transact(connection, &statement, Variable(None)).await?;
    if output.updated() {
        output.rows.push(vec![Some(put.name.clone()), Some(put.token.clone()), None, None]);
    }
    Ok(output)
}

async fn transact(
    connection: &mut MySqlConnection,
    statements: &str,
    variable: Variable,
) -> Result<Output, sqlx::Error> {
    let (script, reset) = match variable.0 {
        Some(values) => {
            sqlx::query(SET_VALUES).bind(values).execute(&mut *connection).await?;
            (format!("{BEGIN}; {statements}; {RESET_VALUES}; COMMIT {ONLY}"), RESET_VALUES)
        }
        None => (format!("{BEGIN}; {LIMITS}; {statements}; {RESET_LIMITS}; COMMIT {ONLY}"), RESET_LIMITS),
    };
    let output = run_text(connection, &script).await;
    // The server skips the rest of a script after an error, which leaves the transaction open.
    if let Err(sqlx::Error::Database(error)) = &output
        && run_text(connection, &format!("{reset}; ROLLBACK {ONLY}")).await.is_err()
    {
        // This kind of error closes the connection.
        return Err(io::Error::other(error.message().to_owned()).into());
    }
    output
}
