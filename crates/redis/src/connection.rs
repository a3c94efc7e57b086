//! The connection, which the first call opens, all calls share, and the next call replaces if it is lost.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use redis::RedisResult;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::driver::{self, Connection};
use super::error::{self, Call};
use super::script::{self, Reply};
use super::server;
use pushonce_core::store::StoreError;
use pushonce_core::store::shared::{Done, Put, Server, Writes};

/// How many calls in a row must fail before the next call connects to a cluster again. The driver repairs the
/// connection to one node by itself, so a single node that is down must not close the connections to the others.
const FAILURES_BEFORE_RECONNECT: u32 = 3;

pub(super) struct Client {
    server: driver::Server,
    tls: bool,
    timeout: Duration,
    writes: Writes<Reply>,
    // A new cell replaces a lost connection. Calls in flight keep the old one.
    current: Mutex<Arc<OnceCell<OpenConnection>>>,
}

struct OpenConnection {
    connection: Connection,
    failed: AtomicU32,
}

impl Client {
    pub(super) fn new(server: driver::Server, tls: bool, timeout: Duration) -> Self {
        Self { server, tls, timeout, writes: Writes::default(), current: Mutex::default() }
    }

    pub(super) fn is_cluster(&self) -> bool {
        matches!(self.server, driver::Server::Cluster(..))
    }

    /// Makes one attempt within the request timeout, which includes the time to connect.
    pub(super) async fn call<A, F>(
        &self,
        call: Call,
        send: impl FnOnce(Connection) -> F,
    ) -> Result<A, StoreError>
    where
        F: Future<Output = RedisResult<A>>,
    {
        let deadline = Instant::now() + self.timeout;
        let cell = self.current();
        let late = || StoreError::unavailable(format!("no connection within {:?}", self.timeout));
        // If a dial fails, the next waiting call dials, unless its time is over.
        let dial = async || if Instant::now() < deadline { self.dial().await } else { Err(late()) };
        // A separate step, because a failure before the request has written nothing.
        let dialled = timeout_at(deadline, cell.get_or_try_init(dial)).await.map_err(|_| late())??;
        let mut pending = PendingCall { client: self, cell: &cell, responded: false };
        let response = timeout_at(deadline, send(dialled.connection.clone())).await;
        let response = response.map_err(|_| error::timed_out(call, self.timeout))?;
        pending.responded = response.as_ref().err().is_none_or(error::is_connection_usable);
        response.map_err(|error| error::from_call(call, self.is_cluster(), error))
    }

    /// Checks again that the servers can keep records.
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        // `server::check` maps its own errors, so they must not pass `error::from_call`.
        let ask = |connection| async { Ok(server::check(connection).await) };
        self.call(Call::Read, ask).await?
    }

    fn current(&self) -> Arc<OnceCell<OpenConnection>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn dial(&self) -> Result<OpenConnection, StoreError> {
        if self.tls {
            // rustls panics if a build has two TLS providers and none is set. An error means that one is set already.
            let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        }
        let connection = self.server.dial().await.map_err(|error| error::from_connect(self.tls, error))?;
        server::check(connection.clone()).await?;
        Ok(OpenConnection { connection, failed: AtomicU32::new(0) })
    }

    /// Makes the next call connect again, unless another call has replaced the connection already.
    fn replace(&self, cell: &Arc<OnceCell<OpenConnection>>) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if Arc::ptr_eq(&current, cell) {
            *current = Arc::default();
        }
    }
}

impl Server for Client {
    type Found = Reply;
    const PLACES: usize = 4;

    /// The one connection pipelines them.
    fn max_in_flight(&self) -> usize {
        64
    }

    /// A request to a cluster can only have names of one slot.
    fn writes(&self) -> Option<&Writes<Reply>> {
        (!self.is_cluster()).then_some(&self.writes)
    }

    async fn read_batch(&self, names: &[&str]) -> Result<Vec<Reply>, StoreError> {
        self.call(Call::Read, |connection| script::run(connection, names, &[])).await
    }

    async fn send(&self, puts: &[&Put]) -> Result<Vec<Done<Reply>>, StoreError> {
        let names: Vec<&str> = puts.iter().map(|put| &*put.name).collect();
        let responses = self.call(Call::Write, |connection| script::run(connection, &names, puts)).await?;
        Ok(puts.iter().zip(responses).map(|(put, response)| script::write_result(put, response)).collect())
    }
}

/// A call without a response yet. If it ends without one, at its deadline or because its caller dropped it, the
/// connection is replaced.
struct PendingCall<'a> {
    client: &'a Client,
    cell: &'a Arc<OnceCell<OpenConnection>>,
    responded: bool,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let Some(dialled) = self.cell.get() else { return };
        if self.responded {
            return dialled.failed.store(0, Ordering::Relaxed);
        }
        let failed = dialled.failed.fetch_add(1, Ordering::Relaxed) + 1;
        if !self.client.is_cluster() || failed >= FAILURES_BEFORE_RECONNECT {
            self.client.replace(self.cell);
        }
    }
}
