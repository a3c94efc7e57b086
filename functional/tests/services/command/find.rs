//! `show` says whether an event has arrived, or that it doesn't know.

use axum::Router;
use axum::routing::post;
use functional::wait::DEADLINE;
use http::StatusCode;
use pushonce::key::Key;
use pushonce::{Delivery, IdempotentLayer};
use pushonce_testing::Push;
use serde_json::{Value, json};

use crate::any_language::{Pair, request};
use crate::command::fixture::Asked;
use crate::command::site::Site;

/// More than a search reads without a scan.
const MANY: i64 = 1500;

functional::on_servers! {
    [sqlite datastore_emulator firestore_native redis postgres mariadb s3] { a_server_registers_its_consumers }
}

async fn start_proxy(site: &Site) -> Pair {
    let asked = Asked::of(site);
    let routes = "[[route]]\npath = '/'\nconsumer = 'payments'\nkey = '/id'\nallow-unguarded = true";
    let pair = Pair::with_router(&asked.env(&[("PUSHONCE_ROUTES", routes)]), Router::new()).await;
    let is_registered = async {
        while asked.store.consumers().await.unwrap().is_empty() {
            // If the store was too slow at the start, the next counts try again.
            pair.send(request("POST", "/", &[], "{}")).await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(DEADLINE, is_registered).await.unwrap();
    pair
}

async fn a_server_registers_its_consumers(site: &Site) {
    let _proxy = start_proxy(site).await;
    assert_eq!(site.store().consumers().await.unwrap()[0].as_str(), "payments");
    assert_eq!(Asked::of(site).listed("done").await, [Value::Null; 0]);
}

/// Of many keys, the one that a listing shows last.
fn last_in_storage(consumer: &str) -> Key {
    let keys =
        (0..500).map(|number| pushonce::key::IntoKey::into_key((consumer, format!("evt_{number}"))).unwrap());
    keys.max_by_key(|key| key.stored_name(100)).unwrap()
}

#[tokio::test]
async fn a_quiet_consumers_key_is_found_and_a_miss_is_unknown_until_a_scan() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    let unknown = asked.run(&["show", "evt_x"]).await;
    unknown.assert_out(1, "every record was read");
    unknown.assert_out(1, "Payloads and errors are not searched");

    let site = Site::sqlite().await;
    let (asked, key) = (Asked::of(&site), last_in_storage("payments"));
    asked.many(MANY).await;
    let _proxy = start_proxy(&site).await;
    asked.done("payments", key.text()).await;
    assert_eq!(asked.lines(&["show", key.text()]).await[0]["display"], key.to_string());
    let ran = asked.run(&["show", "evt_x"]).await;
    ran.assert_out(1, "orders, payments");
    assert!(ran.out.starts_with("Unknown."), "{}", ran.out);
    let ran = asked.run(&["show", "evt_x", "--json"]).await;
    assert!(ran.out.is_empty() && ran.err.starts_with("Unknown."), "{}", ran.err);
    assert!(asked.run(&["show", "evt_x", "--scan"]).await.out.starts_with("No record"));
}

#[tokio::test]
async fn an_event_under_a_business_key_is_found_by_its_id() {
    let asked = Asked::sqlite().await;
    asked.many(MANY).await;
    let handler = async |event: Delivery| match event.json::<Value>().unwrap()["fails"] == true {
        true => StatusCode::INTERNAL_SERVER_ERROR,
        false => StatusCode::OK,
    };
    let layer = |name| IdempotentLayer::without_env(name, &asked.store).key("/order");
    let [kept, plain] = [layer("kept").keep_requests(), layer("plain").deny_replay()]
        .map(|layer| Router::new().route("/", post(handler).layer(layer)));
    let (marked, done) = (last_in_storage("plain"), last_in_storage("kept"));
    for (app, id, data) in [
        (&kept, "m-1", json!({ "order": "o1", "fails": true })),
        (&kept, "m-2", json!({ "no": "key" })),
        (&plain, "m-3", json!({ "order": marked.text(), "fails": true })),
        (&plain, "m-4", json!({ "order": marked.text(), "fails": true })),
        (&kept, "m-5", json!({ "order": done.text() })),
    ] {
        Push::json(&data).id(id).send(app).await;
    }
    asked.await_failures(3).await;
    let find = async |arguments: &[&str]| asked.lines(&[&["show"], arguments].concat()).await;
    let failing = find(&["m-1"]).await;
    assert_eq!((&failing[0]["event_status"], &failing[0]["event_id"]), (&json!("failing"), &json!("m-1")));
    assert_eq!(failing[0]["display"], "kept:o1");
    let keyless = find(&["m-2"]).await.remove(0);
    assert_eq!((&keyless["key"], &keyless["event_status"]), (&Value::Null, &json!("failing")));
    for id in ["m-3", "m-4"] {
        assert_eq!(find(&[id]).await[0]["display"], marked.to_string(), "{id}");
    }
    assert!(asked.run(&["show", "m-5"]).await.out.starts_with("Unknown."));
    assert_eq!(find(&["m-5", "--scan"]).await[0]["display"], done.to_string());
}
