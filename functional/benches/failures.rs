//! How long the console takes for its first screen and for an exact key, among a million keys of which 1,000 fail.
//!
//! Each time is that of the console's request, including the process that it starts and that one's connections.

use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use functional::process::{Process, plain};
use functional::site::Site;
use functional::{client, programs};
use futures_util::{StreamExt as _, stream};
use http::Request;
use pushonce::{Ack, IdempotentLayer, Lease, PubSub, Store};
use pushonce_testing::Push;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool, SqlitePool};

const KEYS: u32 = 1_000_000;
const FAILURES: u32 = 1_000;
const ROUNDS: usize = 15;
/// How many times faster than a scan the first screen and a key must be, which holds only if they use an index.
const MIN_SCREEN_RATIO: f64 = 110.0;
const MIN_KEY_RATIO: f64 = 150.0;

/// Real runs: one success, and the failures with their kept requests.
async fn run_orders(store: &Store) {
    let handler = async |lease: Lease, PubSub(order): PubSub<Value>| -> pushonce::Result {
        lease.run_step("charge", async |id| Ok::<_, String>(id)).await?;
        let error = format!("no template for {}", order["id"]);
        lease.run_step("mail", async |_| if order["id"] == "po-0" { Ok(()) } else { Err(error) }).await?;
        Ok(Ack)
    };
    let layer = IdempotentLayer::new("orders", store).key("/id").keep_requests();
    let app: Router = Router::new().route("/", post(handler).layer(layer));
    let order =
        |index| Push::json(&json!({ "id": format!("po-{index}"), "lines": "x".repeat(2000) })).send(&app);
    stream::iter(0..=FAILURES).map(order).buffer_unordered(16).count().await;
}

/// Fills the table with copies of the successful key, whose names are spread as real ones are.
async fn copy_success(url: &str) {
    let copies = KEYS - FAILURES - 1;
    let rest = "token, replace(document, 'po-0', 'copy-' || n), written_at, expires_at";
    let original = "WHERE name LIKE '%=orders:po-0'";
    if let Some((server, table)) = url.split_once("?table=") {
        let name = "substr(md5(n::text), 1, 4) || '=orders:copy-' || n";
        let insert = format!(
            "INSERT INTO {table} SELECT {name}, {rest} FROM {table}, generate_series(1, {copies}) AS n {original}"
        );
        let pool = PgPool::connect(server).await.unwrap();
        for statement in [insert, format!("VACUUM ANALYZE {table}")] {
            sqlx::raw_sql(AssertSqlSafe(statement)).execute(&pool).await.unwrap();
        }
    } else {
        let insert = format!(
            "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {copies}) INSERT INTO pushonce \
             SELECT printf('%04x=orders:copy-%d', n * 40503 % 65536, n), {rest} FROM (SELECT * FROM pushonce {original} LIMIT 1), numbers; \
             PRAGMA wal_checkpoint(TRUNCATE)"
        );
        sqlx::raw_sql(AssertSqlSafe(insert)).execute(&SqlitePool::connect(url).await.unwrap()).await.unwrap();
    }
}

/// Returns the median time of a request whose output has this many lines.
async fn measure(console: &Process, arguments: &[&str], lines: usize, rounds: usize) -> Duration {
    let log = console.log();
    let (host, token) = log.lines().find_map(|line| line.strip_prefix("http://")?.split_once("/#")).unwrap();
    let mut times = Vec::new();
    for _ in 0..rounds {
        let request = Request::post("/run").header("host", host).header("origin", format!("http://{host}"));
        let request = request.header("pushonce-token", token).header("content-type", "application/json");
        let (request, began) =
            (request.body(Bytes::from(json!(arguments).to_string())).unwrap(), Instant::now());
        let output = client::send(host.parse().unwrap(), request).await.unwrap().into_body();
        times.push(began.elapsed());
        assert_eq!(output.iter().filter(|byte| **byte == b'\n').count(), lines, "{arguments:?}");
    }
    times.sort();
    times[rounds / 2]
}

#[tokio::main]
async fn main() {
    println!(
        "| | first screen | exact key | key without its consumer | scan | scan, of the first screen |\n|---|---|---|---|---|---|"
    );
    let mut missed = false;
    for site in [Site::postgres().await, Site::sqlite().await] {
        let variables = site.variables();
        run_orders(&site.store()).await;
        copy_success(&variables[0].1).await;
        let mut command = plain(&programs::program("pushonce"));
        command.arg("console").envs(variables);
        let console = Process::start("the console", command);
        console.await_log(Duration::from_secs(60), "http://").await;
        // The rows, and a line of totals.
        let first = measure(&console, &["list", "--totals", "--limit=1000"], 1001, ROUNDS).await;
        let exact = measure(&console, &["show", "orders:po-0"], 1, ROUNDS).await;
        let bare = measure(&console, &["show", "po-0"], 1, ROUNDS).await;
        let scan = measure(&console, &["list", "--totals", "--limit=1000", "--scan"], 1001, 1).await;
        let ratio = scan.div_duration_f64(first);
        println!("| {} | {first:.0?} | {exact:.0?} | {bare:.0?} | {scan:.1?} | {ratio:.0} |", site.name);
        missed |= ratio < MIN_SCREEN_RATIO || scan.div_duration_f64(exact.max(bare)) < MIN_KEY_RATIO;
    }
    assert!(
        !missed,
        "expected the first screen {MIN_SCREEN_RATIO} times faster than a scan, and a key {MIN_KEY_RATIO} times"
    );
}
