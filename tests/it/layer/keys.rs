//! Which deliveries share a key, and what happens to a message without one.

use axum::routing::post;
use pushonce::key::{attribute, json_pointer, key_fn};
use pushonce::store::record::State;
use pushonce::{Delivery, IdempotentLayer, Lease};
use serde_json::json;
use tracing::Level;

use crate::fixture::{Runs, World, app, assert_outcome, file, message, panics, push, send};
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn each_consumer_runs_a_message_once() {
    let (world, runs) = (World::new(), Runs::default());
    let charge = app(runs.answering(&[200]), IdempotentLayer::new("charge", world.store.clone()));
    let mail = app(runs.answering(&[200]), IdempotentLayer::new("mail", world.store.clone()));
    assert_eq!(push(&charge, "m").await.result(), (200, "ran"));
    assert_eq!(push(&mail, "m").await.result(), (200, "ran"));
    // As if a second subscription had the same consumer.
    let again = app(runs.answering(&[200]), IdempotentLayer::new("charge", world.store.clone()));
    assert_eq!(push(&again, "m").await.result(), (204, "duplicate"));
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn one_message_directly_and_through_eventarc_runs_once() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[200]), world.layer());
    assert_eq!(send(&app, file("10-eventarc-pubsub-binary.http")).await.result(), (200, "ran"));
    let mut direct = file("10-eventarc-pubsub-binary.http");
    for name in ["ce-specversion", "ce-id", "ce-source", "ce-type", "ce-time"] {
        direct.headers_mut().remove(name).expect("an Eventarc header");
    }
    assert_eq!(send(&app, direct).await.result(), (204, "duplicate"));
    assert_eq!(push(&app, "10945555000011112").await.result(), (204, "duplicate"));
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn a_message_without_a_key_is_refused() {
    for rule in
        [None, Some(attribute("po_id")), Some(json_pointer("/po")), Some(key_fn(|_| Ok(Some("  ".into()))))]
    {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let layer = rule.into_iter().fold(world.layer(), IdempotentLayer::key);
        let app = app(runs.answering(&[200]), layer);
        for _ in 0..2 {
            let answer = send(&app, file("negative/n03-empty-message-id.json")).await;
            assert_eq!(answer.result(), (422, "unkeyed"));
            assert_outcome(&log, "unkeyed", Level::ERROR);
        }
        assert_eq!((runs.count(), world.memory.len(), world.failures().await.len()), (0, 1, 1));
    }
}

#[tokio::test]
async fn every_failure_is_listed_and_an_oversized_key_never_runs() {
    for (bytes, result, count) in [(256 * 1024, (500, "failed"), 1), (256 * 1024 + 1, (422, "unkeyed"), 0)] {
        let (world, runs) = (World::new(), Runs::default());
        let rule = key_fn(move |_| Ok(Some("k".repeat(bytes))));
        let app = app(runs.answering(&[500]), world.layer().key(rule));
        assert_eq!(push(&app, "m").await.result(), result);
        assert_eq!((runs.count(), world.failures().await.len()), (count, 1));
    }
}

#[tokio::test]
async fn an_allowed_message_without_a_key_always_runs() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let counted = runs.clone();
    let handler = post(async move |lease: Option<Lease>, delivery: Delivery| {
        assert!(lease.is_none() && delivery.message_id().is_none());
        counted.add();
    });
    let app = app(handler, world.layer().allow_unguarded());
    for _ in 0..2 {
        let answer = send(&app, file("negative/n03-empty-message-id.json")).await;
        assert_eq!(answer.result(), (200, "unguarded"));
        assert_outcome(&log, "unguarded", Level::WARN);
    }
    assert_eq!((runs.count(), world.memory.len()), (2, 0));
    // A message with a key is still guarded.
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
}

#[tokio::test(start_paused = true)]
async fn panics_and_timeouts_fail_without_a_key_too() {
    let world = World::new();
    let layer = || {
        let limit = std::time::Duration::from_secs(1);
        world.layer().key(attribute("po")).allow_unguarded().time_limit(limit)
    };
    let panicking = app(post(panics), layer());
    assert_eq!(push(&panicking, "m").await.result(), (500, "failed"));
    let late = app(post(std::future::pending::<()>), layer());
    assert_eq!(push(&late, "m").await.result(), (504, "failed"));
    let fails = app(Runs::default().answering(&[404]), layer());
    assert_eq!(push(&fails, "m").await.result(), (404, "failed"));
}

#[tokio::test]
async fn an_unwrapped_push_without_metadata_has_no_message_id() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let bare = || file("negative/n06-unwrapped-no-metadata.http");
    let default = app(runs.answering(&[200]), world.layer());
    assert_eq!(send(&default, bare()).await.result(), (422, "unkeyed"));
    assert!(log.outcome().field("error").contains("write_metadata"));
    let business = app(runs.answering(&[200]), world.layer().key(json_pointer("/po")));
    assert_eq!(send(&business, bare()).await.result(), (200, "ran"));
    assert_eq!(send(&business, bare()).await.result(), (204, "duplicate"));
    assert_eq!(world.state("PO-2026-000423").await.unwrap().0, State::Done);
}

#[tokio::test]
async fn a_business_key_skips_a_republished_message() {
    let (world, runs) = (World::new(), Runs::default());
    let publish = |id: &str| json!({ "messageId": id, "attributes": { "po_id": "po-1" } });
    let default = app(runs.answering(&[200]), world.layer());
    assert_eq!(message(&default, &publish("m-1")).await.result(), (200, "ran"));
    assert_eq!(message(&default, &publish("m-2")).await.result(), (200, "ran"));
    let business = app(runs.answering(&[200]), world.layer().key(attribute("po_id")));
    assert_eq!(message(&business, &publish("m-3")).await.result(), (200, "ran"));
    assert_eq!(message(&business, &publish("m-4")).await.result(), (204, "duplicate"));
}

#[tokio::test]
async fn a_key_without_the_state_lists_later_states() {
    for order in [
        ["04a-cloud-build-queued.json", "04b-cloud-build-success.json"],
        ["04b-cloud-build-success.json", "04a-cloud-build-queued.json"],
    ] {
        let (world, runs) = (World::new(), Runs::default());
        let build = app(runs.answering(&[200]), world.layer().key(attribute("buildId")));
        let state = world.layer().key(attribute("buildId").and(attribute("status")));
        let state = app(runs.answering(&[200]), state);
        for (at, name) in order.into_iter().enumerate() {
            let expected = if at == 0 { (200, "ran") } else { (204, "conflict") };
            assert_eq!(send(&build, file(name)).await.result(), expected);
            assert_eq!(send(&state, file(name)).await.result(), (200, "ran"));
            assert_eq!(send(&state, file(name)).await.result(), (204, "duplicate"));
        }
    }
}

#[tokio::test]
async fn two_pointers_give_the_key_of_their_joined_rules() {
    let handler = axum::routing::post(async |lease: pushonce::Lease| lease.key().text().to_owned());
    let layer = pushonce::IdempotentLayer::new("orders", pushonce::Store::memory()).key(["/shop", "/id"]);
    let order = pushonce_testing::Push::json(&serde_json::json!({ "shop": "acme", "id": 42 }));
    assert_eq!(order.send(&crate::fixture::app(handler, layer)).await.text(), "4.acme|2.42");
}
