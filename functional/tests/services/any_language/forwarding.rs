//! What the service gets, and what the sender is answered.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::Response;
use bytes::Bytes;
use functional::client;
use functional::local_server::LocalServer;
use http::{Method, Request, StatusCode};
use pushonce_testing::Push;
use serde_json::json;

use super::{ORDERS, Pair, get, header, outcome, post, push_to, request, start_proxy, status};

fn order(id: &str) -> Push {
    Push::json(&json!({ "id": id }))
}

#[tokio::test]
async fn the_service_gets_the_request_as_it_was_sent() {
    let pair = Pair::responding(200, &[ORDERS, ("PUSHONCE_PUSH_AUTH", "none")]).await;
    let mut request = push_to("/orders?from=eu", &order("po-1"));
    let sent = request.body().clone();
    for (name, value) in [
        ("host", "orders.example.com"),
        ("x-custom", "kept"),
        ("connection", "x-hop"),
        ("x-hop", "of this connection"),
        // A sender could forge them.
        ("pushonce-fence", "9"),
        ("pushonce-steps", "http://example.com"),
        ("pushonce_steps", "http://example.com"),
    ] {
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    assert_eq!(outcome(&pair.send(request).await), (200, "ran"));
    let [got] = &pair.seen()[..] else { panic!("one request") };
    assert_eq!(
        (got.method(), &*got.uri().to_string(), got.body()),
        (&Method::POST, "/orders?from=eu", &sent)
    );
    assert_eq!((header(got, "host"), header(got, "x-custom")), ("orders.example.com", "kept"));
    assert_eq!((header(got, "x-hop"), header(got, "connection")), ("", ""));
    assert_eq!(header(got, "pushonce_steps"), "");
    assert_eq!((header(got, "pushonce-history"), header(got, "pushonce-attempt")), ("fresh", "1"));
    assert_eq!(header(got, "pushonce-effect-id").len(), 64);
    assert!(header(got, "pushonce-fence").len() > 1);
    assert!(header(got, "pushonce-steps").starts_with("http://127.0.0.1:"));
}

#[tokio::test]
async fn a_second_run_has_the_same_effect_id() {
    let service = async |request| status(if header(&request, "pushonce-attempt") == "1" { 500 } else { 201 });
    let pair = Pair::start(&[ORDERS], service).await;
    assert_eq!(outcome(&pair.send(push_to("/orders", &order("po-1"))).await), (500, "failed"));
    // The path may end with a slash.
    assert_eq!(outcome(&pair.send(push_to("/orders/", &order("po-1"))).await), (200, "ran"));
    assert_eq!(outcome(&pair.send(push_to("/orders", &order("po-1"))).await), (204, "duplicate"));
    let [first, second] = &pair.seen()[..] else { panic!("two runs") };
    assert_eq!(header(first, "pushonce-effect-id"), header(second, "pushonce-effect-id"));
    assert_eq!((header(second, "pushonce-history"), header(second, "pushonce-attempt")), ("failed", "2"));
    let fence = |run| header(run, "pushonce-fence").parse::<u64>().unwrap();
    assert!(fence(second) > fence(first));
}

#[tokio::test]
async fn only_reading_goes_around_the_guards() {
    let pair = Pair::start(&[ORDERS], async |_| Response::new(Body::from("a page"))).await;
    // A handler that doesn't look at the method must not take it for a message.
    for path in ["/about", "/orders/x"] {
        let mut get = push_to(path, &order("po-1"));
        *get.method_mut() = Method::GET;
        let answer = pair.send(get).await;
        assert_eq!((answer.status().as_u16(), &answer.body()[..]), (200, &b"a page"[..]));
    }
    assert!(pair.seen().iter().all(|request| request.body().is_empty()), "{:?}", pair.seen());
    for (method, path) in [
        (Method::POST, "/order"),
        (Method::POST, "/%6frders"),
        (Method::POST, "//orders"),
        (Method::POST, "/orders/x"),
        (Method::POST, "/"),
        (Method::PUT, "/orders"),
        (Method::PATCH, "/orders"),
    ] {
        let mut request = push_to(path, &order("po-1"));
        *request.method_mut() = method;
        let answer = pair.send(request).await;
        assert_eq!(answer.status(), 404, "{path}");
        assert!(answer.body().starts_with(b"no route"), "{path}");
    }
    assert_eq!(pair.seen().len(), 2);
}

#[tokio::test]
async fn an_unsigned_webhook_does_not_reach_the_service() {
    let routes = "[[route]]\npath = '/stripe'\nconsumer = 'paid'\nsender = 'stripe'\nsecret-from = 'STRIPE'";
    let variables = [("PUSHONCE_ROUTES", routes), ("STRIPE", "whsec_1")];
    let pair = Pair::responding(200, &variables).await;
    let request = post("/stripe", &json!({ "id": "evt_1" }));
    assert_eq!(outcome(&pair.send(request).await), (401, "unauthorized"));
    assert!(pair.seen().is_empty());
}

#[tokio::test]
async fn a_client_gets_the_first_answer_again() {
    let variables =
        [("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'pay'\nsender = 'idempotency-key:x-account'")];
    let service = async |_| Response::builder().status(201).body(Body::from("7")).unwrap();
    let pair = Pair::start(&variables, service).await;
    let pay = |account| request("POST", "/", &[("idempotency-key", "k"), ("x-account", account)], "{}");
    for (account, replayed) in [("a", false), ("a", true), ("b", false)] {
        let answer = pair.send(pay(account)).await;
        assert_eq!((answer.status().as_u16(), &answer.body()[..]), (201, &b"7"[..]));
        assert_eq!(answer.headers().contains_key("idempotent-replayed"), replayed, "{account}");
    }
}

#[tokio::test]
async fn a_client_may_repeat_a_request_that_failed() {
    let variables = [("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'pay'\nsender = 'idempotency-key'")];
    let service = async |request| status(if header(&request, "pushonce-attempt") == "1" { 500 } else { 201 });
    let pair = Pair::start(&variables, service).await;
    let pay = || Request::post("/").header("idempotency-key", "k").body(Bytes::from_static(b"{}")).unwrap();
    assert_eq!(outcome(&pair.send(pay()).await), (500, "failed"));
    assert_eq!(outcome(&pair.send(pay()).await), (201, "ran"));
    assert_eq!(outcome(&pair.send(pay()).await), (201, "duplicate"));
}

/// A proxy whose service has just ended.
async fn without_service(route: (&str, &str)) -> Pair {
    let mut pair = Pair::responding(200, &[route]).await;
    pair.service.close_port().await;
    pair
}

async fn restart_service(pair: &mut Pair) {
    let router = axum::Router::new().fallback(async || "done");
    pair.service = LocalServer::on_port(pair.service.address.port(), router).await;
}

#[tokio::test]
async fn a_message_waits_while_the_service_restarts() {
    let mut pair = without_service(ORDERS).await;
    let push = pair.send_in_background(push_to("/orders", &order("po-1")));
    // The outage.
    tokio::time::sleep(Duration::from_millis(500)).await;
    restart_service(&mut pair).await;
    assert_eq!(outcome(&push.answer().await.unwrap()), (200, "ran"));
}

#[tokio::test]
async fn a_message_that_finds_no_service_is_not_marked() {
    let route = "[[route]]\nconsumer = 'mail'\nat-most-once = true";
    let mut pair = without_service(("PUSHONCE_ROUTES", route)).await;
    let push = order("po-1");
    assert_eq!(pair.send(push.request()).await.status(), 503);
    restart_service(&mut pair).await;
    assert_eq!(outcome(&pair.send(push.request()).await), (200, "ran"));
}

#[tokio::test]
async fn a_connection_is_not_reused_after_a_server_error() {
    let listener = tokio::net::TcpListener::bind(client::local(0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let peer = async |ConnectInfo(peer): ConnectInfo<SocketAddr>| {
        (StatusCode::INTERNAL_SERVER_ERROR, peer.to_string())
    };
    let app = axum::Router::new().fallback(peer).into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    let proxy = start_proxy(&url, &[ORDERS]).await;
    let (first, second) = (super::send(&proxy, get("/a")).await, super::send(&proxy, get("/b")).await);
    assert_eq!([first.status(), second.status()], [500; 2]);
    assert_ne!(first.body(), second.body());
}

#[tokio::test]
async fn a_connection_is_not_reused_after_a_large_message() {
    let listener = tokio::net::TcpListener::bind(client::local(0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let peer = async |ConnectInfo(peer): ConnectInfo<SocketAddr>, _: Bytes| peer.to_string();
    let app = axum::Router::new().fallback(peer).into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    let proxy = start_proxy(&url, &[ORDERS]).await;
    for (bytes, is_reused) in [(100_000, false), (10, true)] {
        let mut peers = HashSet::new();
        for number in 0..5 {
            let push = Push::json(&json!({ "id": format!("{bytes}-{number}"), "note": "x".repeat(bytes) }));
            let response = super::send(&proxy, push.path("/orders").request()).await;
            assert_eq!(response.status(), 200);
            peers.insert(response.into_body());
        }
        assert_eq!(peers.len() < 5, is_reused, "{bytes} bytes");
    }
}

#[tokio::test]
async fn a_job_by_get_is_refused() {
    let route = "[[route]]\nconsumer = 'nightly'\nsender = 'cloud-scheduler'";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", route)]).await;
    assert_eq!(pair.send(get("/")).await.status(), 405);
    assert!(pair.seen().is_empty());
}
