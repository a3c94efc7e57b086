//! Tests a full Redis, and one that was replaced by its replica.

use axum::Router;
use axum::routing::post;
use pushonce::inbox::{Cancelled, Inbox};
use pushonce::key::IntoKey as _;
use pushonce::{DeadLetter, IdempotentLayer, Store};
use pushonce_redis::Redis;
use pushonce_testing::Push;
use serde_json::json;

use super::forwarder::Forwarder;
use super::redis_server::RedisServer;
use super::report;
use super::service::Service;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_recovers_from_full_memory() {
    let server = RedisServer::start(&["--maxmemory-policy", "noeviction"]);
    let service = Service::at(&server.url());
    service.is_well().await;
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "1"]);
    let refused = service.refuses(5).await;
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "0"]);
    service.serves(refused).await;
    has_few_connections(&server);
    report::test("redis", "surroundings::databases::redis_recovers_from_full_memory");
}

#[tokio::test]
async fn an_operator_makes_room_in_a_full_redis() {
    let server = RedisServer::start(&["--maxmemory-policy", "noeviction"]);
    let store = Store::new(Redis::new(server.url()).unwrap());
    let reject = async || -> pushonce::Result { Err(DeadLetter::new("no such article").into()) };
    let app =
        Router::new().route("/", post(reject).layer(IdempotentLayer::new("orders", &store).keep_requests()));
    let (inbox, key) = (Inbox::new(&store), |id| ("orders", id).into_key().unwrap());
    for (id, bytes) in [("large", 1_000_000), ("small", 1), ("cancelled", 100_000), ("erased", 100_000)] {
        assert_eq!(Push::json(&json!("x".repeat(bytes))).id(id).send(&app).await.status, 200);
    }
    let used = || server.info("memory", "used_memory").unwrap().parse::<usize>().unwrap();
    let before = used();
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "1"]);

    for request in inbox.requests_of(&[key("large"), key("small")]).await.unwrap().into_values().flatten() {
        drop(inbox.discard(&request.id).await.unwrap());
    }
    assert_eq!(inbox.cancel(&key("cancelled")).await.unwrap(), Cancelled::Unfinished);
    assert_eq!(inbox.erase(&[key("erased")]).await.unwrap()[0].requests, 1);
    assert!(inbox.failures().await.unwrap().found.is_empty());
    assert!(used() + 1_000_000 < before, "{} of {before} bytes are still used", used());
    assert_eq!(Push::json(&json!(1)).send(&app).await.status, 503);
    report::test("redis", "surroundings::databases::an_operator_makes_room_in_a_full_redis");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_demoted_redis_is_an_outage_until_the_address_moves() {
    let old = RedisServer::start(&[]);
    let new = old.replica();
    let address = Forwarder::to(old.port);
    let service = Service::at(&address.url());
    service.is_well().await;
    new.promote(&old);
    let refused = service.refuses(5).await;
    address.switch(new.port);
    service.serves(refused).await;
    has_few_connections(&new);
    report::test("redis", "surroundings::databases::a_demoted_redis_is_an_outage_until_the_address_moves");
}

/// Fails if there are more connections than that of the service and two of the test.
fn has_few_connections(server: &RedisServer) {
    let connections: usize = server.info("clients", "connected_clients").unwrap().parse().unwrap();
    assert!(connections <= 3, "{connections} connections");
}
