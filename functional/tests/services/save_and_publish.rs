//! One service saves an order and publishes it, and a second one ships it. Both run behind the Pub/Sub emulator, and are
//! killed at each boundary.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::{Router, routing::post};
use functional::client;
use functional::process::{Process, free_port, rerun};
use functional::pubsub::{Message, PubSub, Push};
use functional::sql::TestDb;
use functional::temp_dir::TempDir;
use functional::wait::{self, DEADLINE};
use pushonce::publish::{Publisher, Topic};
use pushonce::{Ack, IdempotentLayer, Lease, Outcome, Store};
use pushonce_sql::{CommitExt as _, Sql};
use pushonce_submit::publish::CloudPubSub;
use pushonce_testing::support::fake_topic::FakeTopic;
use rustix::process::{Signal, getpid, kill_process};
use sqlx::{AssertSqlSafe, PgPool, Postgres};

use crate::leases::{LONG_LEASE, expire_claims};

const TEST: &str = "save_and_publish::each_order_is_saved_and_shipped_once";
/// Set in a child process: its role, port, table, topic and folder of kills.
const CHILD: &str = "PUSHONCE_TEST_OUTBOX";
const POLL: Duration = Duration::from_millis(100);
/// Each order is named after the point at which it kills its service, once.
const POINTS: [&str; 9] = [
    "before-save",
    "in-save",
    "after-save",
    "before-send",
    "after-send",
    "after-publish",
    "in-ship",
    "before-ack",
    "after-ship",
];
/// The points from here on follow the completion of a key, one in each service. A redelivery never reaches them, so
/// their orders wait until no other kill can come first.
const FIRST_AFTER_COMPLETION: usize = 7;

#[derive(Debug, Clone)]
struct Kills(PathBuf);

impl Kills {
    fn at(&self, point: &str, order: &str) {
        if order.trim_matches('"') == point && File::create_new(self.0.join(point)).is_ok() {
            kill_process(getpid(), Signal::KILL).unwrap();
        }
    }
}

async fn serve(role: &str, port: u16, table: &str, topic: &str, kills: Kills) {
    let pool = PgPool::connect(&std::env::var("PUSHONCE_TEST_POSTGRES").unwrap()).await.unwrap();
    let store = Store::new(Sql::builder(pool.clone()).table(table).build().unwrap());
    let (pubsub, killer) = (Arc::new(CloudPubSub::from_env().unwrap()), kills.clone());
    let killing = FakeTopic::calling(async move |topic, message| {
        let order = String::from_utf8_lossy(&message.data);
        killer.at("before-send", &order);
        pubsub.publish(&topic, &message).await.inspect(|_| killer.at("after-send", &order))
    });
    let topic = Topic::new(killing, topic).unwrap();
    let (is_shipping, hook) = (role == "shipped", kills.clone());
    let layer =
        IdempotentLayer::new(role, store).strict().lease(LONG_LEASE).on(Outcome::Ran, move |report| {
            if !is_shipping {
                hook.at("before-ack", &report.delivery.unwrap().json::<String>()?);
            }
            Ok(())
        });
    let statement = format!("INSERT INTO {table}_rows VALUES ('{role}', $1)");
    let handler =
        async move |lease: Lease, pushonce::PubSub(order): pushonce::PubSub<String>| -> pushonce::Result {
            let insert = async |point| {
                let mut tx = pool.begin().await?;
                sqlx::query(AssertSqlSafe(&*statement)).bind(&order).execute(&mut *tx).await?;
                kills.at(point, &order);
                Ok::<_, sqlx::Error>(tx)
            };
            if is_shipping {
                lease.commit(insert("in-ship").await?).await?;
                kills.at("after-ship", &order);
                return Ok(Ack);
            }
            kills.at("before-save", &order);
            let saving = insert("in-save");
            lease.run_step_in_transaction("save", async |_| saving.await.map(|tx| (tx, ()))).await?;
            kills.at("after-save", &order);
            lease.publish("announce", &topic, &order).await?;
            kills.at("after-publish", &order);
            Ok(Ack)
        };
    let listener = tokio::net::TcpListener::bind(client::local(port)).await.unwrap();
    axum::serve(listener, Router::new().route("/", post(handler).layer(layer))).await.unwrap();
}

/// Restarts the service after each kill, and expires the leases that it has left.
async fn supervise(store: Store, role: &str, settings: String) -> std::convert::Infallible {
    loop {
        let mut command = rerun(TEST);
        command.env(CHILD, &settings);
        for name in ["PUSHONCE_TEST_POSTGRES", "PUBSUB_EMULATOR_HOST"] {
            command.env(name, std::env::var(name).unwrap());
        }
        let started = SystemTime::now();
        let mut child = Process::start("the service", command);
        // Again and again, because a claim of the killed process may still be on its way.
        let expire = async {
            loop {
                expire_claims(&store, &format!("{role}:"), started).await;
                tokio::time::sleep(POLL).await;
            }
        };
        let status = tokio::select! {
            status = child.ended(DEADLINE) => status,
            () = expire => unreachable!(),
        };
        assert_eq!(status.code(), None, "{}", child.last_words().await);
    }
}

#[tokio::test]
async fn each_order_is_saved_and_shipped_once() {
    if let Ok(settings) = std::env::var(CHILD) {
        let [role, port, table, topic, folder] = settings.splitn(5, ' ').collect::<Vec<_>>()[..] else {
            panic!("{settings}")
        };
        return serve(role, port.parse().unwrap(), table, topic, Kills(Path::new(folder).into())).await;
    }
    let (pubsub, db) = (PubSub::from_env("outbox").await, TestDb::<Postgres>::ready().await);
    db.run("CREATE TABLE {table}_rows (role TEXT, name TEXT)").await;
    let kills = TempDir::new("kills");
    let mut services = Vec::new();
    for (role, topic) in [("saved", "orders"), ("shipped", "events")] {
        let port = free_port();
        pubsub.topic(topic).await;
        pubsub.push(role, topic, &format!("http://127.0.0.1:{port}/"), Push::new()).await;
        let (events, folder) = (pubsub.resource("topics", "events"), kills.path().display());
        let settings = format!("{role} {port} {} {events} {folder}", db.table);
        services.push(supervise(Store::new(db.store()), role, settings));
    }
    pubsub.pull_from("copies", "events").await;

    let pool = db.pool(1);
    let count = async |query: String| {
        sqlx::query_scalar::<_, i64>(AssertSqlSafe(query)).fetch_one(&pool).await.unwrap()
    };
    let table = &db.table;
    let done = format!("SELECT COUNT(*) FROM {table} WHERE document LIKE '%\"finished\"%'");
    let ship_all = async {
        for orders in [0..FIRST_AFTER_COMPLETION, FIRST_AFTER_COMPLETION..POINTS.len()] {
            let published = orders.end;
            let messages = POINTS[orders].iter().map(|order| Message::new(format!("{order:?}")));
            pubsub.publish_all("orders", messages.collect()).await;
            let is_shipped = async || count(done.clone()).await >= 2 * i64::try_from(published).unwrap();
            assert!(wait::until(DEADLINE, POLL, is_shipped).await, "not every order is shipped");
            let has_killed = async || kills.path().read_dir().unwrap().count() >= published;
            assert!(wait::until(DEADLINE, POLL, has_killed).await, "an order has not killed its service");
        }
    };
    tokio::select! {
        () = ship_all => {}
        (never, ..) = futures_util::future::select_all(services.into_iter().map(Box::pin)) => match never {},
    }
    assert_eq!(count(format!("SELECT COUNT(*) FROM {table}_rows")).await, 18);
    assert_eq!(count(format!("SELECT COUNT(DISTINCT (role, name)) FROM {table}_rows")).await, 18);
    // A copy may not have been delivered yet, so its id must show that it is a duplicate.
    let mut ids = std::collections::BTreeMap::new();
    let mut copies = 0;
    while ids.len() < POINTS.len() || copies <= POINTS.len() {
        let copy = pubsub.pull("copies", DEADLINE).await;
        let id = copy["attributes"]["pushonce-event-id"].as_str().unwrap().to_owned();
        assert_eq!(*ids.entry(copy["data"].to_string()).or_insert(id.clone()), id);
        copies += 1;
    }
    for subscription in ["saved", "shipped", "copies"] {
        pubsub.delete(subscription).await;
    }
    db.run("DROP TABLE {table}_rows").await;
}
