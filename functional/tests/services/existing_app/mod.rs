//! `examples/existing-app` as a real process, which is killed after each step and stopped with SIGTERM.

mod fake_services;
mod guide;
mod shop;

use std::time::{Duration, SystemTime};

use functional::client;
use functional::wait::DEADLINE;
use futures_util::future::join_all;
use http::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::time::timeout;

use self::fake_services::FakeServices;
use self::shop::{Shop, deliver, order};
use crate::leases::{LONG_LEASE_VARIABLE, expire_claims};

const SHIPPED: &[&str] = &["charges", "shipments", "emails", "statuses"];
const REFUNDED: &[&str] = &["charges", "shipments", "refunds", "emails", "statuses"];
const PUBLISH: &str = "publish";

#[tokio::test]
async fn an_order_ships_once_despite_a_crash_after_any_step() {
    let next_calls = ["charges", "shipments", "emails", PUBLISH, "statuses"];
    join_all(next_calls.map(|held| crash_during(held, StatusCode::OK, SHIPPED, "shipped"))).await;
    functional::report::test("sqlite", "an_order_ships_once_despite_a_crash_after_any_step");
}

#[tokio::test]
async fn a_refunded_order_never_ships_despite_a_crash_after_any_step() {
    let next_calls = ["refunds", "emails", PUBLISH, "statuses"];
    join_all(next_calls.map(|held| crash_during(held, StatusCode::CONFLICT, REFUNDED, "refunded"))).await;
    functional::report::test("sqlite", "a_refunded_order_never_ships_despite_a_crash_after_any_step");
}

/// Kills the app during a call, and so after the step before it. Only that call may be sent again, and unchanged.
async fn crash_during(held: &'static str, first_shipment: StatusCode, services: &[&str], status: &str) {
    let shop = Shop::new(FakeServices { held, first_shipment, ..FakeServices::default() }).await;
    let silent_pubsub = TcpListener::bind(client::local(0)).await.unwrap();
    let silent_host = silent_pubsub.local_addr().unwrap().to_string();
    let mut variables = vec![LONG_LEASE_VARIABLE];
    variables.extend((held == PUBLISH).then_some(("PUBSUB_EMULATOR_HOST", &*silent_host)));
    let mut killed = shop.start(&variables).await;
    let _connection = tokio::select! {
        () = shop.services.await_held_call() => None,
        connection = silent_pubsub.accept() => Some(connection),
        outcome = deliver(&killed, order("acme", 1999)) => panic!("the app never called {held}: {outcome}"),
    };
    killed.process.kill_9().await;
    expire_claims(&shop.site.store(), "orders:", SystemTime::now()).await;

    let app = shop.start(&[]).await;
    assert_eq!(deliver(&app, order("acme", 1999)).await, "ran", "{held}");
    assert_eq!(deliver(&app, order("acme", 1999)).await, "duplicate", "{held}");
    assert_eq!(
        shop.only_message("events").await,
        json!({ "tenant": "acme", "order": "1", "status": status })
    );
    let expected = services.iter().flat_map(|&service| vec![service; 1 + usize::from(service == held)]);
    assert_eq!(shop.services.called(), expected.collect::<Vec<_>>(), "{held}");
    let mut calls = shop.services.calls.borrow().clone();
    calls.dedup();
    assert_eq!(calls.len(), services.len(), "the repeated call differs: {calls:?}");
    assert!(calls.iter().all(|call| call.idempotency_key.is_some() || call.service == "statuses"));
    assert!(calls.iter().all(|call| call.service != "refunds" || call.body["charge"] == "charges-1"));
}

#[tokio::test]
async fn sigterm_lets_an_order_finish_even_if_its_request_was_dropped() {
    for disconnects in [false, true] {
        let shop = Shop::new(FakeServices { held: "charges", ..FakeServices::default() }).await;
        let mut app = shop.start(&[]).await;
        let mut request = Some(client::send_in_background(app.address(), order("acme", 1999)));
        timeout(DEADLINE, shop.services.await_held_call()).await.unwrap();
        if let Some(request) = request.take_if(|_| disconnects) {
            request.hang_up().await;
        }
        app.process.term();
        app.await_closed(DEADLINE, Duration::from_millis(20)).await;
        shop.services.resume.notify_one();
        if let Some(request) = request {
            assert_eq!(request.answer().await.unwrap().status(), 200);
        }
        assert!(app.process.ended(DEADLINE).await.success());
        assert_eq!(deliver(&shop.start(&[]).await, order("acme", 1999)).await, "duplicate");
        assert_eq!(shop.services.called(), SHIPPED);
    }
}

#[tokio::test]
async fn tenants_with_the_same_order_id_share_no_key() {
    let shop = Shop::new(FakeServices::default()).await;
    let app = shop.start(&[]).await;
    for (tenant, outcome) in [("acme", "ran"), ("globex", "ran"), ("acme", "duplicate")] {
        assert_eq!(deliver(&app, order(tenant, 1999)).await, outcome, "{tenant}");
    }
    let calls = shop.services.calls.borrow();
    let (first, second) = (&calls[0], &calls[SHIPPED.len()]);
    assert_eq!([&first.tenant, &second.tenant], ["acme", "globex"]);
    assert_ne!(first.idempotency_key, second.idempotency_key);
}

#[tokio::test]
async fn an_outage_of_the_warehouse_is_retried_without_a_refund() {
    let shop =
        Shop::new(FakeServices { first_shipment: StatusCode::BAD_GATEWAY, ..FakeServices::default() }).await;
    let app = shop.start(&[]).await;
    assert_eq!(deliver(&app, order("acme", 1999)).await, "failed");
    assert_eq!(deliver(&app, order("acme", 1999)).await, "ran");
    assert_eq!(shop.services.called(), ["charges", "shipments", "shipments", "emails", "statuses"]);
}

#[tokio::test]
async fn an_order_without_an_amount_becomes_a_dead_letter() {
    let shop = Shop::new(FakeServices::default()).await;
    assert_eq!(deliver(&shop.start(&[]).await, order("acme", 0)).await, "dead-lettered");
    assert_eq!(shop.only_message("dead").await, json!({ "id": "1", "cents": 0 }));
    assert!(shop.services.called().is_empty());
}

#[tokio::test]
async fn a_payment_whose_commit_fails_is_saved_by_the_retry() {
    let url = format!("sqlite://{}?mode=rwc", functional::subject::file("payments"));
    let database = sqlx::SqlitePool::connect(&url).await.unwrap();
    // Only the commit checks this constraint.
    let tables = "CREATE TABLE orders (id TEXT PRIMARY KEY); \
        CREATE TABLE payments (id TEXT PRIMARY KEY REFERENCES orders DEFERRABLE INITIALLY DEFERRED, cents INTEGER)";
    sqlx::raw_sql(tables).execute(&database).await.unwrap();
    let shop = Shop::new(FakeServices::default()).await;
    let app = shop.start(&[("DATABASE_URL", &url)]).await;
    let payment = || {
        let mut push = order("acme", 1999);
        *push.uri_mut() = "/payments".parse().unwrap();
        push
    };
    assert_eq!(deliver(&app, payment()).await, "failed");
    sqlx::raw_sql("INSERT INTO orders VALUES ('1')").execute(&database).await.unwrap();
    assert_eq!([deliver(&app, payment()).await, deliver(&app, payment()).await], ["ran", "duplicate"]);
    let saved: Vec<i64> =
        sqlx::query_scalar("SELECT cents FROM payments").fetch_all(&database).await.unwrap();
    assert_eq!(saved, [1999]);
}
