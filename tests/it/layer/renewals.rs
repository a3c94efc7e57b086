//! One task renews the leases of all handlers.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::Lease;
use pushonce::key::attribute;
use serde_json::json;

use crate::fixture::{World, app, message, push};

/// A handler that takes a minute, and still has its lease then.
fn minute(world: &World, lease: u64) -> Router {
    let handler = async |lease: Lease| {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!lease.left().is_zero());
    };
    app(post(handler), world.impatient_layer().lease(Duration::from_secs(lease)))
}

#[tokio::test(start_paused = true)]
async fn leases_that_are_due_at_once_are_all_renewed() {
    let app = minute(&World::paused(), 9);
    let answers = tokio::join!(push(&app, "m-1"), push(&app, "m-2"), push(&app, "m-3"));
    assert_eq!([answers.0, answers.1, answers.2].map(|answer| answer.status), [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_short_lease_is_renewed_beside_a_long_one() {
    let world = World::paused();
    let (long, short) = (minute(&world, 900), minute(&world, 9));
    let later = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        push(&short, "m-2").await.status
    };
    assert_eq!(tokio::join!(async { push(&long, "m-1").await.status }, later), (200, 200));
}

#[tokio::test(start_paused = true)]
async fn the_lease_of_the_entity_is_renewed_too() {
    let handler = async |lease: Lease| {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!lease.left().is_zero());
    };
    let layer = World::paused().impatient_layer().lease(Duration::from_secs(9)).serialize(attribute("po"));
    let answer =
        message(&app(post(handler), layer), &json!({ "messageId": "m", "attributes": { "po": "1" } })).await;
    assert_eq!(answer.result(), (200, "ran"));
}
