//! Kills the example `one_transaction` at random moments.

use std::path::{Path, PathBuf};
use std::time::Duration;

use functional::process::Instance;
use pushonce_testing::Push;
use serde_json::json;
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnectOptions;

use super::sql_server::fresh;
use super::{client, report};

const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the status, or `None` if the process was killed.
async fn pay(service: &Instance, order: &str) -> Option<u16> {
    let push = Push::json(&json!({ "order": order, "cents": 1999 })).id("1");
    client::send(client::local(service.port), push.request())
        .await
        .ok()
        .map(|response| response.status().as_u16())
}

async fn payments(database: &Path) -> i64 {
    let options = SqliteConnectOptions::new().filename(database);
    let mut connection = sqlx::SqliteConnection::connect_with(&options).await.unwrap();
    sqlx::query_scalar("SELECT count(*) FROM payments").fetch_one(&mut connection).await.unwrap()
}

/// A database file that is deleted on drop.
struct File(PathBuf);

impl Drop for File {
    fn drop(&mut self) {
        for end in ["", "-wal", "-shm"] {
            let _ = std::fs::remove_file(format!("{}{end}", self.0.display()));
        }
    }
}

#[tokio::test]
async fn the_example_pays_each_order_once_despite_sigkill() {
    let database = File(std::env::temp_dir().join(fresh("payments")).with_extension("db"));
    let variables = [("DATABASE", database.0.to_str().unwrap()), ("LEASE_SECONDS", "3")];
    let start = async || Instance::start("one_transaction", "the example", &variables).await;
    let orders = functional::by_suite(5, 20_u32);
    for killed in 0..orders {
        let order = format!("po-{killed}");
        // Kill the first delivery, a little later for each order.
        let mut service = start().await;
        let delay = tokio::time::sleep(Duration::from_millis(8) * killed / orders);
        tokio::select! {
            biased;
            answer = pay(&service, &order) => assert!(matches!(answer, Some(200 | 503)), "{answer:?}"),
            () = delay => {}
        }
        service.process.kill_9().await;
        let service = start().await;
        let acked = async {
            while !matches!(pay(&service, &order).await, Some(200 | 204)) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(PATIENCE, acked).await.expect("the push is acked");
        assert_eq!(pay(&service, &order).await, Some(204));
    }
    assert_eq!(payments(&database.0).await, i64::from(orders));
    report::test("sqlite", "the_example_pays_each_order_once_despite_sigkill");
}
