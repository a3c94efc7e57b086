//! What differs between the databases: their statements, how to run them, and what their errors mean.

use std::sync::atomic::AtomicBool;

use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use sqlx::error::DatabaseError;
use sqlx::{Arguments, AssertSqlSafe, Connection, Database, Either, Encode, Executor, IntoArguments, Type};

use super::error::ErrorKind;
use super::table::Table;
use pushonce_core::store::shared::Put;
use pushonce_core::store::{BoxFuture, InvalidAddress, Page};

/// A database of [`Sql`](super::Sql): `sqlx::Postgres`, `sqlx::MySql` (MariaDB too) or `sqlx::Sqlite`. You can't add
/// one.
pub trait Dialect: Syntax {}

impl<DB: Syntax> Dialect for DB {}

/// Options of a connection.
pub(super) type Options<DB> = <<DB as Database>::Connection as Connection>::Options;

/// The statements and errors of one database. This trait seals [`Dialect`].
///
/// A statement that returns records returns four strings in each row: name, token, document, and age in microseconds.
/// Every dialect writes its placeholders as `$1`, `$2` and so on.
pub trait Syntax: Database {
    /// Whether `create` returns the existing row if there is one, and a row without a token if it inserted its own. If
    /// not, the number of changed rows says whether it inserted.
    const RETURNS_EXISTING: bool;
    /// The default size of a pool that was opened by its connection URL.
    const CONNECTIONS: u32;
    /// For a database in a file: the statement that runs before the store creates the table.
    const EMBEDDED: Option<&'static str> = None;
    /// Limits a session that only the store uses. The server then soon ends a statement that waits for a lock, so no
    /// session stays behind.
    const LIMITS: Option<&'static str> = None;
    /// Returns a string if the database's encoding can't hold every record: the reason and the remedy.
    const CHECK_ENCODING: Option<&'static str> = None;
    /// Whether a connection URL may choose the [`Binding`].
    const INLINES: bool = false;

    /// The URL parameters that the driver knows. The driver ignores or logs any others.
    const PARAMETERS: &'static [&'static str];

    /// The DDL for migrations.
    fn schema(table: &Table) -> String;

    /// The DDL that the store runs. Two processes may run it at the same time.
    fn install(table: &Table) -> String {
        Self::schema(table)
    }

    /// Returns a string if the public can use the table: who, and the remedy.
    fn exposure(_table: &Table) -> Option<String> {
        None
    }

    fn statements(table: &Table) -> Statements;

    /// The statements for [`Binding::Basic`].
    fn basic_statements(_table: &Table) -> Option<Statements> {
        None
    }

    /// Finds out what is at the other end of a connection, without preparing a statement. If the store owns the pool
    /// and the binding has no limits of its own, it sets [`LIMITS`](Self::LIMITS).
    fn negotiate(
        _connection: &mut Self::Connection,
        _owns_pool: bool,
    ) -> BoxFuture<'_, Result<Binding, sqlx::Error>> {
        Box::pin(std::future::ready(Ok(Binding::Prepared)))
    }

    /// Runs a statement. Without values, the text may have several statements.
    fn execute<'a>(
        connection: &'a mut Self::Connection,
        binding: Binding,
        statement: &'a str,
        input: Input<'a>,
    ) -> BoxFuture<'a, Result<Output, sqlx::Error>>;

    /// Whether the connection is still in a transaction. If an error has ended it, each later statement would commit
    /// itself.
    fn in_transaction(connection: &mut Self::Connection) -> BoxFuture<'_, Result<bool, sqlx::Error>>;

    fn classify(error: &dyn DatabaseError) -> ErrorKind;

    /// The driver's options for a URL without the store's own parameters.
    fn options(url: &str) -> Result<Options<Self>, InvalidAddress>;
}

/// The statements for one table.
#[derive(Debug)]
pub struct Statements {
    /// $1: name.
    pub read: String,
    /// $1: name, $2: token, $3: document, $4: retention in microseconds.
    pub create: String,
    /// The same, and $5: the token that the row must have. It leaves out a row that another transaction has locked.
    pub update: String,
    /// The same in the handler's transaction. It waits for a locked row.
    pub update_in_transaction: String,
    pub batch: BatchStatements,
    /// Whether the server can run `batch`.
    pub is_batched: bool,
    /// Sorted by name. $1: the name before the first, $2: the row limit, $3: the start of the keys to leave out.
    pub list: String,
    /// $1: name, $2: the token that the row must have.
    pub delete: String,
    /// $1: the row limit.
    pub purge: String,
    /// Returns a row for each expired record, up to $1, without a lock. Set if `purge` locks the row at which its search ends.
    pub find_expired: Option<String>,
    /// Returns no row if the table is missing. The first string has the version of the schema. The second, if any,
    /// names the lock limits that this session lacks.
    pub version: String,
    /// Inserts nothing, but needs permission to insert.
    pub insert_nothing: String,
    /// Returns a string if the server may lose acknowledged writes: the reason and the remedy.
    pub durability_risk: String,
    /// Returns a row for each risk that doesn't fail startup: the reason and the remedy.
    pub warnings: Option<String>,
}

/// The rows of a page. The key follows the first five characters of a name.
pub(super) fn page_rows(table: &str) -> String {
    format!("FROM {table} WHERE name > $1 AND SUBSTR(name, 6, 16) <> $3 ORDER BY name LIMIT $2")
}

/// The statement for a page that ends with the row which exceeds [`Page::MAX_BYTES`]. `length` is that of a document.
pub(super) fn list_statement(table: &str, columns: &str, length: &str) -> String {
    format!(
        "SELECT {columns} FROM {table} JOIN (SELECT id, SUM(bytes) OVER (ORDER BY id) - bytes AS preceding_bytes \
         FROM (SELECT name AS id, {length} AS bytes {}) sizes) listed ON name = id \
         WHERE preceding_bytes < {} ORDER BY name",
        page_rows(table),
        Page::MAX_BYTES
    )
}

/// The statements for batches.
#[derive(Debug)]
pub struct BatchStatements {
    /// Creates and updates. It returns the name and the token of each row that it has written, and the records that
    /// the creates have found. An update leaves out a row that another transaction has locked. The creates come first,
    /// because they alone may wait, and so must hold no lock that another batch waits for.
    pub write: String,
    /// The same with deletions, which need a permission of their own.
    pub write_or_delete: Option<String>,
    /// $1: the names.
    pub read: String,
}

impl BatchStatements {
    /// The statement for these writes.
    pub(super) fn write(&self, puts: &[&Put]) -> &str {
        let deleting = self.write_or_delete.as_ref().filter(|_| puts.iter().any(|put| put.is_deletion()));
        deleting.unwrap_or(&self.write)
    }
}

/// How values get into a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binding {
    /// As arguments of a statement that is prepared once for each connection.
    Prepared,
    /// In the text of the request, which has its own limits: a pooler may send each over another server connection.
    /// MySQL does so only for writes.
    Inline,
    /// As arguments that last for one transaction, at the cost of more round trips. It replaces `Inline` on a user's
    /// pool, which may log the text of statements.
    Scoped,
    /// Like `Prepared`, for a MySQL server that can neither batch nor skip locked rows.
    Basic,
}

/// What fills the placeholders of a statement.
#[derive(Debug, Clone, Copy)]
pub enum Input<'a> {
    /// One value for each placeholder.
    Values(&'a [Value<'a>]),
    /// For a write of [`BatchStatements`]. No two writes expect the same version of a row. MySQL sets the flag once its
    /// server, or a proxy in between, has rejected the statement for an update that is sent alone.
    Writes(&'a [&'a Put], &'a AtomicBool),
    /// For the read of [`BatchStatements`].
    Names(&'a [&'a str]),
}

/// A value for a placeholder.
#[derive(Debug, Clone, Copy)]
pub enum Value<'a> {
    Text(&'a str),
    Number(i64),
}

/// The result of a statement.
#[derive(Debug, Default)]
pub struct Output {
    /// How many rows its statements changed.
    pub changed: u64,
    pub rows: Vec<Row>,
}

pub(super) type Row = Vec<Option<String>>;

impl Output {
    /// The first string that is not null.
    pub(super) fn into_text(self) -> Option<String> {
        self.rows.into_iter().flatten().flatten().next()
    }

    /// Whether `create` inserted its row.
    pub(super) fn created<DB: Syntax>(&self) -> bool {
        if DB::RETURNS_EXISTING {
            return self.rows.iter().any(|row| row.get(1).is_some_and(Option::is_none));
        }
        self.updated()
    }

    /// Whether `update` changed its row.
    pub(super) fn updated(&self) -> bool {
        self.changed > 0
    }
}

/// Runs a statement: prepared if it has arguments, otherwise as plain text.
pub(super) async fn run<DB>(
    connection: &mut DB::Connection,
    statement: &str,
    arguments: Option<DB::Arguments>,
    changed: fn(&DB::QueryResult) -> u64,
    texts: fn(&DB::Row) -> Result<Option<Row>, sqlx::Error>,
) -> Result<Output, sqlx::Error>
where
    DB: Database,
    DB::Arguments: IntoArguments<DB>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    // Safe, because table names are checked and inlined strings are hex digits.
    let statement = AssertSqlSafe(statement);
    let responses = match arguments {
        Some(arguments) => connection.fetch_many(sqlx::query_with(statement, arguments)),
        None => connection.fetch_many(sqlx::raw_sql(statement)),
    };
    collect::<DB>(responses, changed, texts).await
}

type Responses<'a, DB> =
    BoxStream<'a, Result<Either<<DB as Database>::QueryResult, <DB as Database>::Row>, sqlx::Error>>;

pub(super) async fn collect<DB: Database>(
    mut responses: Responses<'_, DB>,
    changed: fn(&DB::QueryResult) -> u64,
    texts: fn(&DB::Row) -> Result<Option<Row>, sqlx::Error>,
) -> Result<Output, sqlx::Error> {
    let mut output = Output::default();
    while let Some(response) = responses.try_next().await? {
        match response {
            Either::Left(result) => output.changed += changed(&result),
            Either::Right(row) => output.rows.extend(texts(&row)?),
        }
    }
    Ok(output)
}

/// The columns of a row, which are all strings.
#[cfg(any(feature = "sqlite", feature = "mysql"))]
pub(super) fn columns<R>(row: &R) -> Result<Option<Row>, sqlx::Error>
where
    R: sqlx::Row,
    for<'r> String: sqlx::Decode<'r, R::Database> + Type<R::Database>,
    usize: sqlx::ColumnIndex<R>,
{
    (0..row.len()).map(|column| row.try_get(column)).collect::<Result<_, _>>().map(Some)
}

/// The values as arguments of the driver, or `None` if there are no values.
pub(super) fn arguments<'v, DB>(
    values: impl ExactSizeIterator<Item = Value<'v>>,
) -> Result<Option<DB::Arguments>, sqlx::Error>
where
    DB: Database,
    for<'t> &'t str: Encode<'t, DB> + Type<DB>,
    i64: for<'t> Encode<'t, DB> + Type<DB>,
{
    if values.len() == 0 {
        return Ok(None);
    }
    let mut arguments = DB::Arguments::default();
    for value in values {
        let added = match value {
            Value::Text(text) => arguments.add(text),
            Value::Number(number) => arguments.add(number),
        };
        added.map_err(sqlx::Error::Encode)?;
    }
    Ok(Some(arguments))
}

/// Replaces each placeholder by what `write` writes for its index, counted from 0.
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(super) fn fill(statement: &str, mut write: impl FnMut(&mut String, usize)) -> String {
    let mut parts = statement.split('$');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.len() - part.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        match part[..digits].parse::<usize>() {
            Ok(number @ 1..) => write(&mut filled, number - 1),
            // Not a placeholder, so it stays.
            _ => {
                filled.push('$');
                filled.push_str(&part[..digits]);
            }
        }
        filled.push_str(&part[digits..]);
    }
    filled
}

#[cfg(any(feature = "postgres", feature = "mysql"))]
#[cfg(test)]
mod tests {
    use super::fill;

    #[test]
    fn placeholders_are_filled_by_number_and_only_once() {
        let filled =
            fill("a = $1 AND b = $12::bigint, $2", |text, index| text.push_str(&format!("<$1 {index}>")));
        assert_eq!(filled, "a = <$1 0> AND b = <$1 11>::bigint, <$1 1>");
        assert_eq!(fill("no $ and $0 nor $x", |_, _| unreachable!()), "no $ and $0 nor $x");
    }
}
