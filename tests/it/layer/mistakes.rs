//! Common mistakes, and the log lines that name the remedy.

use pushonce::Store;

use axum::Router;
use axum::routing::post;
use pushonce::{Ack, Failure, PubSub, lock};
use pushonce_testing::Push;
use serde_json::{Value, json};
use tracing::Level;

use crate::fixture::{World, app, events, message, push, with_data};
use crate::layer::process;
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn a_duplicate_inside_a_handler_suggests_unless_done() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let steps: Store = Store::memory();
    let handler = post(async move || {
        lock(("mail", "po-1"), &steps).run(async { Ok(()) }).await?;
        Ok::<_, Failure>(Ack)
    });
    let app = app(handler, world.layer());
    assert_eq!(push(&app, "1").await.result(), (200, "ran"));
    log.outcome();
    let answer = push(&app, "2").await;
    assert_eq!(answer.result(), (500, "failed"));
    let body = std::str::from_utf8(&answer.body).unwrap();
    for found in [body, log.outcome().field("error")] {
        assert!(found.contains("`unless_done`"), "{found}");
    }
}

#[tokio::test]
async fn a_failure_is_tried_again() {
    let world = World::new();
    let app = app(post(async || Failure::new("the warehouse is closed")), world.layer());
    for _ in 0..2 {
        assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    }
}

#[test]
fn a_layer_added_before_its_routes_is_reported() {
    process::alone("layer::mistakes::a_layer_added_before_its_routes_is_reported", &[], async {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let route = || post(async |PubSub(_): PubSub<Value>| Ack);
        let idle = Router::new().layer(world.layer()).route("/", route());
        for _ in 0..2 {
            assert_eq!(message(&idle, &with_data("m", "{}")).await.result(), (200, ""));
        }
        let lines = log.lines();
        assert!(matches!(&lines[..], [line] if line.level == Level::ERROR), "{lines:?}");
        assert!(lines[0].field("message").contains("after its routes"), "{lines:?}");
    });
}

#[test]
fn an_intentionally_unguarded_route_is_not_reported() {
    process::alone("layer::mistakes::an_intentionally_unguarded_route_is_not_reported", &[], async {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let route = || post(async |PubSub(_): PubSub<Value>| Ack);
        let guarded = app(route(), world.layer());
        assert_eq!(message(&guarded, &with_data("m", "{}")).await.result(), (200, "ran"));
        log.outcome();
        let bare = Router::new().route("/", route());
        assert_eq!(message(&bare, &json!({ "messageId": "m", "data": "e30=" })).await.result(), (200, ""));
        assert!(log.lines().is_empty());
    });
}

#[test]
fn a_second_subscription_is_reported_once() {
    process::alone("layer::mistakes::a_second_subscription_is_reported_once", &[], async {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let app = app(post(async || ()), world.layer());
        for subscription in ["bill", "bill", "mail", "mail"] {
            Push::empty()
                .id("m")
                .subscription(format!("projects/p/subscriptions/{subscription}"))
                .send(&app)
                .await;
        }
        let found = events(&log, "shared-consumer");
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found.iter().all(
                |line| line.level == Level::ERROR && line.field("message").contains("a name of its own")
            ));
    });
}
