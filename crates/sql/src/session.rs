//! Runs one statement on one connection, within one deadline.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use sqlx::{Pool, Transaction};
use tokio::time::{Instant, timeout, timeout_at};

use super::connection::ConnectionGuard;
use super::dialect::{Binding, Dialect, Input, Output, Row, Statements, Value};
use super::error::{self, ErrorKind, STATEMENT_REMEDY};
use super::pool::{IdleTest, OwnPool};
use super::table::Table;
use pushonce_core::store::shared::Put;
use pushonce_core::store::shared::Writes;
use pushonce_core::store::{StoreError, WriteCounts};

const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

/// The kind of a call. It decides what a failure means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// Opens a connection, and sends no statement.
    Connect,
    Read,
    /// A statement that commits itself.
    Write,
    /// A statement in the handler's transaction.
    InTransaction,
    /// The commit of that transaction.
    Commit,
}

/// The pool. The first call creates it, because it needs a runtime.
pub(super) type LazyPool<DB> = LazyLock<Pool<DB>, Box<dyn FnOnce() -> Pool<DB> + Send>>;

/// A connection, its binding, and the deadline of the call.
pub(super) type Checkout<DB> = (ConnectionGuard<DB>, Binding, Instant);

pub(super) struct Session<DB: Dialect> {
    pub(super) pool: LazyPool<DB>,
    /// `None` if others use the pool too.
    pub(super) own_pool: Option<OnceLock<Arc<OwnPool<DB>>>>,
    pub(super) writes: Writes<Option<Row>>,
    pub(super) table: Table,
    pub(super) statements: Statements,
    pub(super) basic_statements: Option<Statements>,
    /// The binding that the user chose.
    pub(super) binding: Option<Binding>,
    /// The binding of the first connection.
    pub(super) negotiated: OnceLock<Binding>,
    /// Whether a check or a write was attempted. From then on any call creates a missing table.
    pub(super) wants_table: AtomicBool,
    /// Whether the server has accepted the last deletion.
    pub(super) may_delete: AtomicBool,
    /// See [`Input::Writes`].
    pub(super) rejects_lone_update: AtomicBool,
    /// When a connection was last closed because its server was read-only.
    pub(super) reconnected: Mutex<Option<Instant>>,
    /// Only for a file.
    pub(super) counts: Mutex<WriteCounts>,
    pub(super) acquire_timeout: Duration,
    pub(super) request_timeout: Duration,
}

impl<DB: Dialect> Session<DB> {
    /// Runs a statement on a connection of the pool. If the key has a row already, the output is empty.
    pub(super) async fn execute(
        &self,
        call: Call,
        statement: &str,
        values: &[Value<'_>],
    ) -> Result<Output, StoreError> {
        self.execute_on(&mut self.check_out().await?, call, statement, Input::Values(values)).await
    }

    /// Runs a statement on a connection that the call has already checked out.
    pub(super) async fn execute_on(
        &self,
        (guard, binding, deadline): &mut Checkout<DB>,
        call: Call,
        statement: &str,
        input: Input<'_>,
    ) -> Result<Output, StoreError> {
        self.count(call, |counts| counts.attempted += 1);
        let response = guard.run(*deadline, |connection| DB::execute(connection, *binding, statement, input));
        let response = response.await;
        if let Some(Err(sqlx::Error::Database(error))) = &response
            && DB::classify(&**error) == ErrorKind::ReadOnly
            && !self.may_reconnect()
        {
            guard.keep();
        }
        let output = match response {
            None if guard.was_dead() => {
                Err(unanswered(call, format!("{}: no response on a connection that was idle", DB::NAME)))
            }
            response => self.map_response(call, response),
        };
        self.count(call, |counts| counts.committed += u64::from(output.is_ok()));
        output
    }

    pub(super) fn writes_input<'a>(&'a self, puts: &'a [&'a Put]) -> Input<'a> {
        Input::Writes(puts, &self.rejects_lone_update)
    }

    fn count(&self, call: Call, change: impl FnOnce(&mut WriteCounts)) {
        if DB::EMBEDDED.is_some() && call == Call::Write {
            change(&mut self.counts.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    pub(super) fn write_counts(&self) -> WriteCounts {
        *self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a connection to a read-only server may be replaced now. Each login may find a new primary.
    fn may_reconnect(&self) -> bool {
        let mut last = self.reconnected.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= RECONNECT_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// The statements that the server can run, once a call has reached it.
    pub(super) fn statements(&self) -> &Statements {
        let basic = self.basic_statements.as_ref().filter(|_| self.negotiated.get() == Some(&Binding::Basic));
        basic.unwrap_or(&self.statements)
    }

    /// Runs a statement in the handler's transaction. It fails if the transaction is over, because the statement
    /// would then commit itself and record an effect that was rolled back.
    pub(super) async fn execute_in(
        &self,
        transaction: &mut Transaction<'static, DB>,
        statement: &str,
        values: &[Value<'_>],
    ) -> Result<Output, StoreError> {
        // The handler's pool may log its statements, so values are inlined only on request.
        let direct = self.negotiated.get().copied().filter(|binding| *binding == Binding::Prepared);
        let binding = self.binding.or(direct).unwrap_or(Binding::Scoped);
        let asked = async {
            if DB::in_transaction(transaction).await? {
                DB::execute(transaction, binding, statement, Input::Values(values)).await.map(Some)
            } else {
                Ok(None)
            }
        };
        match timeout(self.request_timeout, asked).await.ok() {
            Some(Ok(None)) => {
                let what = format!(
                    "{}: the transaction is over, because one of its statements failed and the database rolled all of \
                     them back: return the error of a statement that fails",
                    DB::NAME
                );
                Err(StoreError::Refused { what, source: None })
            }
            response => self.map_response(
                Call::InTransaction,
                response.map(|response| response.map(Option::unwrap_or_default)),
            ),
        }
    }

    pub(super) async fn commit(&self, transaction: Transaction<'static, DB>) -> Result<(), StoreError> {
        let committed = timeout(self.request_timeout, transaction.commit()).await.ok();
        let output = committed.map(|committed| committed.map(|()| Output::default()));
        self.map_response(Call::Commit, output).map(drop)
    }

    fn map_response(
        &self,
        call: Call,
        response: Option<Result<Output, sqlx::Error>>,
    ) -> Result<Output, StoreError> {
        match response {
            Some(Ok(output)) => Ok(output),
            Some(Err(error)) => self.store_error(call, error).map_or_else(|| Ok(Output::default()), Err),
            None => Err(unanswered(call, self.timeout_message())),
        }
    }

    /// The store's error, or `None` if the key has a row already.
    fn store_error(&self, call: Call, error: sqlx::Error) -> Option<StoreError> {
        let kind = error::classify(&error, DB::classify);
        let message = error::excerpt(&error);
        let remedy = match (kind, call) {
            (ErrorKind::DuplicateKey, Call::Write) => return None,
            // A commit that the server rejects may fail because of the handler's own writes, so a retry may succeed.
            (ErrorKind::Transient | ErrorKind::ReadOnly | ErrorKind::Unknown, _) | (_, Call::Commit) => {
                return Some(StoreError::Unavailable {
                    what: format!("{}: {message}", DB::NAME),
                    may_have_written: kind == ErrorKind::Unknown
                        && matches!(call, Call::Write | Call::Commit),
                    source: Some(error.into()),
                });
            }
            (ErrorKind::NoTable, Call::InTransaction) => {
                "the transaction doesn't see the store's table: begin it on the store's database, and with its schema".to_owned()
            }
            (ErrorKind::NoTable, _) => self.create_table_remedy(),
            (ErrorKind::Permanent(remedy), _) => remedy.to_owned(),
            (ErrorKind::DuplicateKey, _) => STATEMENT_REMEDY.to_owned(),
        };
        let what = format!("{}: {remedy}; error: {message}", DB::NAME);
        Some(StoreError::Refused { what, source: Some(error.into()) })
    }

    /// The statements to run, on one line.
    pub(super) fn create_table_remedy(&self) -> String {
        let ddl = DB::schema(&self.table);
        format!(
            "check that the connection URL names the right database. If it does, run as a role that may create tables: {}",
            ddl.split_whitespace().collect::<Vec<_>>().join(" ")
        )
    }

    fn timeout_message(&self) -> String {
        format!("{}: no response within {:?}", DB::NAME, self.request_timeout)
    }

    pub(super) async fn check_out(&self) -> Result<Checkout<DB>, StoreError> {
        self.check_out_with(IdleTest::Ping).await
    }

    pub(super) async fn check_out_with(&self, test: IdleTest) -> Result<Checkout<DB>, StoreError> {
        let now = Instant::now();
        let deadline = now + self.request_timeout;
        let none = || {
            // The driver doesn't say which of the two it is.
            let what = format!(
                "{}: no connection within {:?}: the server doesn't respond, or all connections are in use",
                DB::NAME,
                self.acquire_timeout
            );
            StoreError::unavailable(what)
        };
        match timeout_at(deadline.min(now + self.acquire_timeout), self.acquire(deadline, test)).await {
            Ok(Ok((guard, binding))) => {
                self.negotiated.get_or_init(|| binding);
                Ok((guard, binding, deadline))
            }
            Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => Err(none()),
            Ok(Err(error)) => Err(self.store_error(Call::Connect, error).unwrap_or_else(none)),
        }
    }

    async fn acquire(
        &self,
        deadline: Instant,
        test: IdleTest,
    ) -> Result<(ConnectionGuard<DB>, Binding), sqlx::Error> {
        if let Some(pool) = &self.own_pool {
            let pool = pool.get_or_init(|| OwnPool::new(self.pool.clone(), self.binding));
            let connection = pool.acquire(test).await?;
            let binding = connection.binding;
            return Ok((ConnectionGuard::own(connection, pool.clone(), self.request_timeout), binding));
        }
        let mut guard = ConnectionGuard::from_pool(&self.pool, self.request_timeout).await?;
        let binding = match self.binding.or(self.negotiated.get().copied()) {
            Some(binding) => binding,
            None => {
                let negotiated = guard.run(deadline, |connection| DB::negotiate(connection, false)).await;
                negotiated.ok_or(sqlx::Error::PoolTimedOut)??
            }
        };
        Ok((guard, binding))
    }
}

fn unanswered(call: Call, what: String) -> StoreError {
    match call {
        Call::Write | Call::Commit => StoreError::unanswered(what),
        _ => StoreError::unavailable(what),
    }
}

impl<DB: Dialect> fmt::Debug for Session<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the pool, whose options contain the password.
        let Self { table, binding, acquire_timeout, request_timeout, .. } = self;
        f.debug_struct("Session")
            .field("table", table)
            .field("binding", binding)
            .field("acquire_timeout", acquire_timeout)
            .field("request_timeout", request_timeout)
            .finish()
    }
}
