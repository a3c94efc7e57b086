//! Kills a real service at every step of its transaction. After redeliveries, each message has one committed effect.

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use functional::aging::expire_lease;
use futures_util::FutureExt as _;
use pushonce::key::Key;
use pushonce::store::{Backend, BoxError, BoxFuture, Record, StoreError, Stored, Swap, Version};
use pushonce::{Ack, Delivery, Failure, IdempotentLayer, Lease};
use pushonce_core::store::{Commits, Completes};
use pushonce_sql::Sql;
use rustix::process::{Signal, getpid, kill_process};
use sqlx::pool::PoolOptions;
use sqlx::{Connection, Pool, Postgres, Sqlite, Transaction};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::sql::{Scene, Transactional};
use super::{client, report};
use crate::support::{LONG_LEASE, WAIT_TIMEOUT, key, wait_until};

/// Set in the child process: the URL and the table of its database.
const URL: &str = "PUSHONCE_TEST_KILLED_URL";
const TABLE: &str = "PUSHONCE_TEST_KILLED_TABLE";
/// Set in the child process: the step at which it kills itself.
const STEP: &str = "PUSHONCE_TEST_KILLED_AT";
/// The handler commits its effect and its key with `lease.commit_to`.
const TOGETHER: &str = "together";
/// The handler commits both with its own client.
const BY_HAND: &str = "by-hand";
/// The handler commits its effect without its key.
const APART: &str = "apart";

/// Where the process kills itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    BeforeEffect,
    AfterEffect,
    AfterStatement,
    /// The commit is sent, but has no answer yet.
    InCommit,
    AfterCommit,
}

impl Step {
    const ALL: [Self; 5] =
        [Self::BeforeEffect, Self::AfterEffect, Self::AfterStatement, Self::InCommit, Self::AfterCommit];

    /// Kills the process if this is the chosen step.
    fn reached(self) {
        if std::env::var(STEP).is_ok_and(|step| step == format!("{self:?}")) {
            let killed = kill_process(getpid(), Signal::KILL);
            unreachable!("SIGKILL failed: {killed:?}");
        }
    }
}

/// The store of the service, which kills the process at the chosen step.
#[derive(Debug)]
struct Dying<S>(S);

impl<S: Backend> Backend for Dying<S> {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.0.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        self.0.swap(key, seen, next)
    }
}

impl<Tx: Send, S: Completes<Tx>> Completes<Tx> for Dying<S> {
    fn swap_in<'a>(
        &'a self,
        tx: &'a mut Tx,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let moved = self.0.swap_in(tx, key, seen, next).await;
            Step::AfterStatement.reached();
            moved
        })
    }
}

impl<Tx: Send + 'static, S: Commits<Tx>> Commits<Tx> for Dying<S> {
    fn commit(&self, tx: Tx) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async move {
            let mut commit = self.0.commit(tx);
            let committed = (&mut commit).now_or_never();
            Step::InCommit.reached();
            let committed = match committed {
                Some(committed) => committed,
                None => commit.await,
            };
            Step::AfterCommit.reached();
            committed
        })
    }
}

/// The child process: a service with one effect per message.
async fn service<DB: Transactional>(url: String)
where
    <DB::Connection as Connection>::Options: FromStr<Err: std::fmt::Debug>,
{
    let options = <DB::Connection as Connection>::Options::from_str(&url).unwrap();
    let pool: Pool<DB> = PoolOptions::new().max_connections(3).connect_lazy_with(options);
    let table = std::env::var(TABLE).unwrap();
    let sql = Arc::new(Dying(Sql::builder(pool.clone()).table(&table).build().unwrap()));
    let layer = IdempotentLayer::new("orders", sql.clone()).lease(LONG_LEASE);
    let handler = move |lease: Lease, delivery: Delivery| {
        let (sql, pool, table) = (sql.clone(), pool.clone(), table.clone());
        async move {
            let how = delivery.attribute("how").unwrap_or_default();
            work(&sql, &pool, &table, how, lease).await.map(|()| Ack).map_err(Failure::from)
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("listening on {}", listener.local_addr().unwrap());
    let app = Router::new().route("/", post(handler).layer(layer));
    pushonce::serve(app).listener(listener).until(std::future::pending()).await.unwrap();
}

async fn work<DB: Transactional>(
    sql: &Arc<Dying<Sql<DB>>>,
    pool: &Pool<DB>,
    table: &str,
    how: &str,
    lease: Lease,
) -> Result<(), BoxError> {
    let completion = if how == BY_HAND { Some(lease.completion::<Dying<Sql<DB>>>().await?) } else { None };
    let mut tx: Transaction<'static, DB> = pool.begin_with(DB::BEGIN).await?;
    Step::BeforeEffect.reached();
    DB::run(&mut tx, &format!("INSERT INTO {table}_effects VALUES ('{}')", lease.key().text())).await?;
    Step::AfterEffect.reached();
    match completion {
        Some(completion) => {
            completion.execute(&mut tx).await?;
            Ok(Commits::commit(&**sql, tx).await.map(drop)?)
        }
        None if how == APART => Ok(Commits::commit(&**sql, tx).await.map(drop)?),
        None => Ok(lease.commit_to::<Dying<Sql<DB>>, _>(tx).await?),
    }
}

/// A running service.
struct Service {
    child: tokio::process::Child,
    address: SocketAddr,
}

impl Service {
    async fn start<DB: Transactional>(test: &str, scene: &Scene<DB>, url: &str, step: Option<Step>) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", test, "--nocapture"]);
        command.env(URL, url).env(TABLE, &scene.db.table);
        command.env(STEP, step.map_or_else(String::new, |step| format!("{step:?}")));
        command.env_remove("PUSHONCE_DISABLED").env_remove("K_SERVICE").stdout(Stdio::piped());
        let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let listening = async {
            while let Some(line) = lines.next_line().await.unwrap() {
                if let Some((_, address)) = line.split_once("listening on ") {
                    return address.parse().unwrap();
                }
            }
            panic!("the service ended before it listened")
        };
        let address = tokio::time::timeout(WAIT_TIMEOUT, listening).await.expect("the service listens");
        // Keep reading, or the service would block on its output.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Self { child, address }
    }

    /// Pushes a message. Returns the status, or `None` if the process died.
    async fn push(&self, id: &str, how: &str) -> Option<u16> {
        let body = format!(
            r#"{{"message":{{"messageId":"{id}","attributes":{{"how":"{how}"}}}},"subscription":"s"}}"#
        );
        let request = http::Request::post("/").body(Bytes::from(body)).unwrap();
        client::send(self.address, request).await.ok().map(|answer| answer.status().as_u16())
    }

    async fn ended(mut self) -> ExitStatus {
        tokio::time::timeout(WAIT_TIMEOUT, self.child.wait()).await.expect("the process dies").unwrap()
    }
}

/// Kills the service at each of these steps, then delivers the message until an ack. Returns the number of effects.
async fn delivered<DB: Transactional>(
    test: &str,
    scene: &Scene<DB>,
    id: &str,
    steps: &[Step],
    how: &str,
) -> u64 {
    // Without the parameters of the store.
    let url = scene.db.url.split('?').next().unwrap();
    for step in steps {
        let service = Service::start(test, scene, url, Some(*step)).await;
        let died = async {
            loop {
                match service.push(id, how).await {
                    None => return true,
                    // The server hasn't ended the killed service's transaction yet.
                    Some(503) => tokio::time::sleep(Duration::from_millis(100)).await,
                    // The killed service has committed.
                    Some(204) => return false,
                    Some(status) => panic!("{id}: not killed at {step:?}, but answered {status}"),
                }
            }
        };
        if !tokio::time::timeout(WAIT_TIMEOUT, died).await.expect("the key is free") {
            break;
        }
        assert_eq!(service.ended().await.signal(), Some(9), "{id}: {step:?}");
        expire_lease(&scene.store, &key(id)).await;
    }
    let service = Service::start(test, scene, url, None).await;
    wait_until("the push is acked", 100, async || matches!(service.push(id, how).await, Some(200 | 204)))
        .await;
    assert_eq!(service.push(id, how).await, Some(204), "{id}");
    scene.effects(id).await
}

async fn killed_at_every_step<DB: Transactional>(test: &str) {
    let scene = Scene::<DB>::new().await;
    for how in [TOGETHER, BY_HAND] {
        for step in Step::ALL {
            let id = format!("{step:?}-{how}");
            assert_eq!(delivered(test, &scene, &id, &[step], how).await, 1, "{id}");
        }
        // One message whose deliveries die one step later each time.
        let id = format!("all-{how}");
        assert_eq!(delivered(test, &scene, &id, &Step::ALL, how).await, 1, "{id}");
    }
    // This shows that the kills matter: without one transaction, the effect is repeated.
    assert_eq!(delivered(test, &scene, "apart", &[Step::AfterCommit], APART).await, 2);
}

/// Runs the service in the child process, and the test in the parent.
fn killed<DB: Transactional>(test: &str)
where
    <DB::Connection as Connection>::Options: FromStr<Err: std::fmt::Debug>,
{
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    match std::env::var(URL) {
        Ok(url) => runtime.block_on(service::<DB>(url)),
        Err(_) => runtime.block_on(killed_at_every_step::<DB>(test)),
    }
}

#[test]
fn a_killed_service_on_postgres_commits_once() {
    killed::<Postgres>("one_transaction::kill::a_killed_service_on_postgres_commits_once");
    report::test("postgres", "a_killed_service_commits_once");
}

#[test]
fn a_killed_service_on_sqlite_commits_once() {
    killed::<Sqlite>("one_transaction::kill::a_killed_service_on_sqlite_commits_once");
    report::test("sqlite", "a_killed_service_commits_once");
}

#[test]
fn a_killed_service_on_mariadb_commits_once() {
    killed::<sqlx::MySql>("one_transaction::kill::a_killed_service_on_mariadb_commits_once");
    report::test("mariadb", "a_killed_service_commits_once");
}
