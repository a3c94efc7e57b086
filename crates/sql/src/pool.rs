//! The pool of a store that is opened by its connection URL.
//!
//! sqlx pings every connection that returns to its pool, which doubles the round trips. So sqlx only connects, and the
//! idle connections stay here.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::pool::PoolOptions;
use sqlx::{Connection as _, Pool};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::dialect::{Binding, Dialect, Input, Options};
use pushonce_core::task;

/// The limit for opening a connection. A call gives up sooner, and later calls wait for the same connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that was idle for longer may have been dropped, and is tested.
const TEST_AFTER: Duration = Duration::from_secs(1);
/// Within these bounds, a ping may take as long as the connection's login did, which was several round trips.
const MIN_PING_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_PING_TIMEOUT: Duration = Duration::from_secs(1);
/// NAT gateways and load balancers silently drop connections that are idle for some minutes.
const MAX_IDLE: Duration = Duration::from_secs(3 * 60);
const MAX_LIFETIME: Duration = Duration::from_secs(30 * 60);

/// How a call finds out whether an idle connection is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdleTest {
    Ping,
    /// By its own statement, which saves a quiet service a round trip. It must be able to send that again.
    Statement,
}

/// Returns the sqlx pool that connects for an [`OwnPool`].
pub(super) fn open<DB: Dialect>(
    options: Options<DB>,
    max_connections: u32,
    binding: Option<Binding>,
    connect_timeout: Duration,
) -> Pool<DB> {
    // Without a configured binding, `negotiate` decides whether the session is ours to change.
    let limits = DB::LIMITS.filter(|_| binding == Some(Binding::Prepared));
    let pool = PoolOptions::new().max_connections(max_connections).acquire_timeout(connect_timeout);
    let pool = pool.idle_timeout(None).max_lifetime(None).after_connect(move |connection, _| {
        Box::pin(async move {
            if let Some(limits) = limits {
                DB::execute(connection, Binding::Prepared, limits, Input::Values(&[])).await?;
            }
            Ok(())
        })
    });
    pool.connect_lazy_with(options)
}

pub(super) struct OwnPool<DB: Dialect> {
    connector: Pool<DB>,
    binding: Option<Binding>,
    /// Serves callers in order of arrival.
    turns: Arc<Semaphore>,
    /// One permit for each connection that is open or being opened.
    capacity: Arc<Semaphore>,
    /// The most recently used is last.
    idle: Mutex<Vec<OwnConnection<DB>>>,
    released: Notify,
}

/// A connection of an [`OwnPool`]. Dropping it closes it.
pub(super) struct OwnConnection<DB: Dialect> {
    pub(super) raw: DB::Connection,
    pub(super) binding: Binding,
    /// Set after an error that may have ended the session.
    pub(super) needs_ping: bool,
    /// How long its next statement has to show that it is alive, if that is in doubt.
    pub(super) trial: Option<Duration>,
    opened: Instant,
    used: Instant,
    ping_timeout: Duration,
    turn: Option<OwnedSemaphorePermit>,
    _capacity: OwnedSemaphorePermit,
}

impl<DB: Dialect> OwnConnection<DB> {
    fn is_expired(&self) -> bool {
        DB::EMBEDDED.is_none() && (self.used.elapsed() > MAX_IDLE || self.opened.elapsed() > MAX_LIFETIME)
    }

    async fn may_be_alive(&mut self, test: IdleTest) -> bool {
        let is_idle = DB::EMBEDDED.is_none() && self.used.elapsed() >= TEST_AFTER;
        // Twice as long as a ping, because it may commit.
        self.trial = (is_idle && test == IdleTest::Statement).then(|| self.ping_timeout * 2);
        let is_trusted = DB::EMBEDDED.is_some() || !(self.needs_ping || (is_idle && test == IdleTest::Ping));
        is_trusted || matches!(Box::pin(timeout(self.ping_timeout, self.raw.ping())).await, Ok(Ok(())))
    }

    /// Logs out, so that the server logs no aborted connection.
    fn close(self) {
        let Self { raw, ping_timeout, .. } = self;
        drop(task::upkeep(async move { drop(timeout(ping_timeout, raw.close()).await) }).detach());
    }
}

impl<DB: Dialect> OwnPool<DB> {
    pub(super) fn new(connector: Pool<DB>, binding: Option<Binding>) -> Arc<Self> {
        let size = connector.options().get_max_connections() as usize;
        let [turns, capacity] = [size; 2].map(|size| Arc::new(Semaphore::new(size)));
        Arc::new(Self {
            connector,
            binding,
            turns,
            capacity,
            idle: Mutex::default(),
            released: Notify::new(),
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<OwnConnection<DB>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an idle connection, or else the first that is released or opened.
    pub(super) async fn acquire(self: &Arc<Self>, test: IdleTest) -> Result<OwnConnection<DB>, sqlx::Error> {
        let turn = self.turns.clone().acquire_owned().await.map_err(|_| sqlx::Error::PoolClosed)?;
        loop {
            let mut connection = match self.take_idle() {
                Some(connection) => connection,
                None => Box::pin(self.wait_for_idle()).await?,
            };
            if connection.may_be_alive(test).await {
                connection.turn = Some(turn);
                return Ok(connection);
            }
            self.discard_idle();
        }
    }

    pub(super) fn release(&self, mut connection: OwnConnection<DB>) {
        let turn = connection.turn.take();
        connection.used = Instant::now();
        self.idle().push(connection);
        self.released.notify_waiters();
        drop(turn);
        // A waiter has the turn now, and must not be stuck with it behind a handler that blocks this thread.
        if self.turns.available_permits() == 0 {
            task::share_last_woken();
        }
    }

    /// Whatever broke one connection has probably broken the idle ones too, and testing each would take too long.
    pub(super) fn discard_idle(&self) {
        self.idle().clear();
    }

    fn take_idle(&self) -> Option<OwnConnection<DB>> {
        let mut idle = self.idle();
        idle.extract_if(.., |connection| connection.is_expired()).for_each(OwnConnection::close);
        idle.pop()
    }

    async fn wait_for_idle(self: &Arc<Self>) -> Result<OwnConnection<DB>, sqlx::Error> {
        let mut growing = Box::pin(self.grow());
        loop {
            let released = self.released.notified();
            if let Some(connection) = self.take_idle() {
                return Ok(connection);
            }
            tokio::select! {
                biased;
                () = released => {}
                grown = &mut growing => {
                    grown?;
                    growing.set(self.grow());
                }
            }
        }
    }

    /// Adds an idle connection, as soon as there is room for one.
    async fn grow(self: &Arc<Self>) -> Result<(), sqlx::Error> {
        let capacity = self.capacity.clone().acquire_owned().await.map_err(|_| sqlx::Error::PoolClosed)?;
        let pool = self.clone();
        // A login continues if its caller gives up. Otherwise no call would ever reach a server with a slow login.
        task::outlive_caller(|mut caller| async move {
            let unwanted = async {
                caller.gone().await;
                task::stopping().await;
            };
            tokio::select! {
                connected = Box::pin(pool.connect(capacity)) => connected.map(|connection| pool.release(connection)),
                () = unwanted => Err(sqlx::Error::PoolTimedOut),
            }
        })
        .await
    }

    async fn connect(&self, capacity: OwnedSemaphorePermit) -> Result<OwnConnection<DB>, sqlx::Error> {
        let opened = Instant::now();
        let mut raw = self.connector.acquire().await?.detach();
        let binding = match self.binding {
            Some(binding) => binding,
            None => timeout(self.connector.options().get_acquire_timeout(), DB::negotiate(&mut raw, true))
                .await
                .map_err(|_| sqlx::Error::PoolTimedOut)??,
        };
        Ok(OwnConnection {
            raw,
            binding,
            needs_ping: false,
            trial: None,
            opened,
            used: opened,
            ping_timeout: opened.elapsed().clamp(MIN_PING_TIMEOUT, MAX_PING_TIMEOUT),
            turn: None,
            _capacity: capacity,
        })
    }
}
