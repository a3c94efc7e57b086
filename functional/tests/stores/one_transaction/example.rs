//! Kills the example `one_transaction` at random moments.

use std::path::Path;
use std::time::Duration;

use functional::aging::expire_lease;
use functional::process::Instance;
use pushonce::key::IntoKey as _;
use pushonce_testing::Push;
use serde_json::json;
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnectOptions;

use super::sql_server::TestDb;
use super::{client, report};
use crate::support::wait_until;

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

#[tokio::test]
async fn the_example_pays_each_order_once_despite_sigkill() {
    let database = TestDb::<sqlx::Sqlite>::new();
    let variables = [("DATABASE", database.file().to_str().unwrap()), ("LEASE_SECONDS", "3600")];
    let start = async || Instance::start("one_transaction", "the example", &variables).await;
    let store = pushonce::store::connect(&format!("sqlite://{}", database.file().display())).unwrap();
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
        let key = ("payments", order.as_str()).into_key().unwrap();
        if store.read(&key).await.unwrap().is_some() {
            expire_lease(&store, &key).await;
        }
        let service = start().await;
        wait_until("the push is acked", 50, async || matches!(pay(&service, &order).await, Some(200 | 204)))
            .await;
        assert_eq!(pay(&service, &order).await, Some(204));
    }
    assert_eq!(payments(database.file()).await, i64::from(orders));
    report::test("sqlite", "the_example_pays_each_order_once_despite_sigkill");
}
