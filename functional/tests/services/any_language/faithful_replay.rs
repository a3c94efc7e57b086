//! A replay gives the handler what the sender sent, or says how it differs.

use axum::response::Response;
use bytes::Bytes;
use http::Request;
use pushonce_testing::support::hmac::signed;
use serde_json::{Value, json};

use super::{Pair, header, outcome, request, status};
use crate::command::fixture::{Asked, assert_fields};

const ORDERS: &str = "[[route]]\npath = '/orders'\nconsumer = 'orders'\nkey = '/id'\nkeep-requests = true";
const ORDER: &str = r#"{"id":"po-1"}"#;

async fn fail_unless_replayed(run: Request<Bytes>) -> Response {
    status(if header(&run, "pushonce-replay") == "true" { 200 } else { 500 })
}

async fn start(asked: &Asked, routes: &str, more: &[(&str, &str)]) -> Pair {
    Pair::start(&asked.env(&[&[("PUSHONCE_ROUTES", routes)], more].concat()), fail_unless_replayed).await
}

async fn replay(asked: &Asked, pair: &Pair, more: &[&str]) -> Vec<Value> {
    asked.replay(&pair.url(), &[&["--all"], more].concat()).await
}

#[tokio::test]
async fn omitted_fields_are_named_and_the_operator_can_supply_them() {
    let asked = Asked::sqlite().await;
    let routes = format!("{ORDERS}\nstore-fields = ['query:pageToken']\nomit-fields = ['header:x-customer']");
    let pair = start(&asked, &routes, &[]).await;
    let headers = [("x-customer", "ada"), ("x-session-id", "hidden"), ("x-shop", "north")];
    let sent = request("POST", "/orders?pageToken=2&api_key=hidden", &headers, ORDER);
    assert_eq!(outcome(&pair.send(sent).await), (500, "failed"));

    let mut omitted = replay(&asked, &pair, &["--dry-run"]).await[0]["omitted"].clone();
    omitted.as_array_mut().unwrap().sort_by_key(Value::to_string);
    assert_eq!(omitted, json!(["header:x-customer", "header:x-session-id", "query:api_key"]));

    let supplied =
        ["--set-header", "X-Session-Id: new", "--set-query", "api_key=a&b", "--header", "x-gate: 1"];
    let replayed = &replay(&asked, &pair, &supplied).await[0];
    assert_fields(replayed, &json!({ "outcome": "succeeded", "omitted": ["header:x-customer"] }));
    let run = &pair.seen()[1];
    assert_eq!(run.uri().query(), Some("pageToken=2&api_key=a%26b"));
    let names = ["x-customer", "x-session-id", "x-shop", "x-gate"];
    assert_eq!(names.map(|name| header(run, name)), ["", "new", "north", ""]);
    assert_ne!(header(run, "pushonce-received-at"), "");
}

#[tokio::test]
async fn events_reach_a_moved_route_in_the_order_of_their_arrival() {
    let asked = Asked::sqlite().await;
    let old = start(&asked, ORDERS, &[]).await;
    let bodies = ["c", "a", "d", "b"].map(|id| json!({ "id": id }).to_string());
    for body in &bodies {
        assert_eq!(outcome(&old.send(request("POST", "/orders", &[], body)).await), (500, "failed"));
    }
    let new = start(&asked, &ORDERS.replace("/orders", "/v2/orders"), &[]).await;
    replay(&asked, &new, &["--path", "/v2/orders", "--concurrency", "1", "--rate", "1000"]).await;
    let runs = new.seen();
    assert_eq!(runs.iter().map(Request::body).collect::<Vec<_>>(), bodies.iter().collect::<Vec<_>>());
    assert!(runs.iter().all(|run| run.uri() == "/v2/orders"));
}

#[tokio::test]
async fn a_replay_is_signed_with_the_secret_that_its_event_came_with() {
    let asked = Asked::sqlite().await;
    let routes = "[[route]]\npath = '/github'\nconsumer = 'deploys'\nsender = 'github'\n\
                  secret-from = ['FIRST', 'SECOND']\nkeep-requests = true\noriginal-body = true";
    let secrets = [("FIRST", "the first secret"), ("SECOND", "the second secret")];
    let pair = start(&asked, routes, &secrets).await;
    for (id, secret) in secrets {
        let body = json!({ "ref": id }).to_string();
        let signature = format!("sha256={}", signed(secret, &body));
        let headers = [("x-github-delivery", id), ("x-hub-signature-256", &signature)];
        assert_eq!(outcome(&pair.send(request("POST", "/github", &headers, &body)).await), (500, "failed"));
    }
    replay(&asked, &pair, &["--concurrency", "1"]).await;
    let runs = pair.seen();
    let signatures: Vec<_> = runs.iter().map(|run| header(run, "x-hub-signature-256")).collect();
    assert_eq!(signatures[2..], signatures[..2]);
}
