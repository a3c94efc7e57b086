//! `keep_requests`.

use std::time::Duration;

use axum::routing::post;
use pushonce::inbox::{Inbox, Source};
use pushonce::key::attribute;
use pushonce::{DeadLetter, Failure};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::deadline::Deadline;
use serde_json::json;

use super::Shop;
use crate::fixture::members;
use crate::fixture::{Gate, Runs, World, app, message, push, with_data};

#[tokio::test]
async fn a_request_is_stored_before_its_run_and_deleted_after_its_success() {
    for size in [10, 200_000] {
        let world = World::new();
        let seen = world.clone();
        let handler = async move || {
            let letter = seen.letter().await;
            assert_eq!((letter.source, letter.data_len), (Source::Unfinished, size as u64));
        };
        let app = app(post(handler), world.layer().keep_requests());
        for expected in [(200, "ran"), (204, "duplicate")] {
            assert_eq!(message(&app, &with_data("m", vec![7; size])).await.result(), expected);
            assert_eq!(
                (world.letters().await.len(), world.markers().await, world.stored_bytes().await),
                (0, 0, 0)
            );
        }
        assert!(members(&world.record(("orders", "m")).await.unwrap()).keys().eq(["origin", "windows"]));
    }
}

#[tokio::test]
async fn a_request_that_is_not_stored_does_not_run() {
    let (world, runs) = (World::new(), Runs::default());
    world.chaos.next(On::Swap, Fault::Refuse);
    let answer = push(&app(runs.answering(&[200]), world.layer().keep_requests()), "m").await;
    assert!(answer.status >= 500, "{answer:?}");
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn the_senders_retry_closes_the_failure() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer().keep_requests());
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    assert_eq!((world.letters().await.len(), world.listed().await), (1, 1));
    shop.fix();
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(world.live_records().await, 1);
}

#[tokio::test]
async fn each_failed_event_of_a_key_is_kept() {
    let world = World::new();
    let app = app(Shop::default().route(), world.layer().key("/id").keep_requests());
    for (id, data) in [("1", r#"{"id":"po-1"}"#), ("2", r#"{"id":"po-1","fixed":true}"#)] {
        message(&app, &with_data(id, data)).await;
        assert!(world.letters().await.iter().any(|letter| letter.data.as_ref().unwrap() == data));
    }
    assert_eq!(world.listed().await, 2);
}

#[tokio::test]
async fn a_duplicate_leaves_a_dead_letter_alone() {
    let world = World::new();
    let app = app(post(async || Failure::new(DeadLetter::new("no"))), world.layer().keep_requests());
    assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
    let before = world.letter().await;
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert_eq!((before.source, world.letter().await), (Source::Handler, before));
}

#[tokio::test]
async fn a_request_that_finds_its_entity_busy_can_be_replayed() {
    let (world, gate) = (World::new(), Gate::default());
    let held = gate.clone();
    let handler = async move |delivery: pushonce::Delivery| {
        if delivery.message_id() == Some("first") {
            held.pass().await;
        }
    };
    let app =
        app(post(handler), world.layer().serialize(attribute("repo")).wait(Duration::ZERO).keep_requests());
    let event = |id| json!({ "messageId": id, "attributes": { "repo": "r" } });
    let second = async {
        gate.reached().await;
        assert_eq!(message(&app, &event("second")).await.result(), (503, "in-progress"));
        gate.open();
    };
    let first = event("first");
    tokio::join!(message(&app, &first), second);
    assert_eq!(world.listed().await, 1);
    assert_eq!(world.replay(&app).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_stored_the_request_but_lost_the_claim_deletes_nothing() {
    for is_at_most_once in [false, true] {
        let world = World::new();
        let route = |world: &World| match world.layer().keep_requests() {
            layer if is_at_most_once => app(post(async || Failure::new("no")), layer.at_most_once()),
            layer => app(post(async || Failure::new(DeadLetter::new("no"))), layer),
        };
        let (slow, fast) = (route(&world), route(&world.other_instance()));
        // The response to its first write, which stores the request, is late. Its claim arrives late.
        world.chaos.next(On::Swap, Fault::Stall(Duration::from_secs(1)));
        world.chaos.next(On::Swap, Fault::Late(Duration::from_secs(1)));
        let overtakes = async {
            let deadline = Deadline::until("the request is stored");
            while world.letters().await.is_empty() {
                deadline.check();
                tokio::task::yield_now().await;
            }
            push(&fast, "m").await
        };
        let (copy, winner) = tokio::join!(push(&slow, "m"), overtakes);
        assert!(copy.status == 204 && winner.status != 204, "{copy:?} {winner:?}");
        assert_eq!(world.letters().await.len(), 1);
    }
}

#[tokio::test]
async fn a_redelivery_after_a_discard_is_stored_before_its_run() {
    let world = World::new();
    push(&app(Shop::default().route(), world.layer().keep_requests()), "m").await;
    let _ = Inbox::new(&world.store).discard(&world.letter().await.id).await.unwrap();
    let seen = world.clone();
    let handler = async move || assert!(seen.letter().await.route().is_some());
    assert_eq!(push(&app(post(handler), world.layer().keep_requests()), "m").await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn two_events_with_one_key_by_the_new_rule_do_not_run_side_by_side() {
    let (world, runs) = (World::new(), Runs::default());
    let old = app(runs.answering(&[500, 500]), world.layer().keep_requests());
    for id in ["1", "2"] {
        assert_eq!(message(&old, &with_data(id, br#"{"id":"po-1"}"#)).await.status, 500);
    }
    let ran = Runs::default();
    let slow = ran.before(|| tokio::time::sleep(Duration::from_millis(500)));
    let (new, inbox) = (app(slow, world.layer().keep_requests().key("/id")), world.inbox());
    let replays = world.letters().await.into_iter().map(|letter| inbox.replay(letter.id).send(new.clone()));
    futures_util::future::try_join_all(replays).await.unwrap();
    assert_eq!((ran.count(), world.listed().await), (1, 0));
}

#[tokio::test]
async fn a_correction_in_an_attribute_is_stored_behind_a_dead_letter() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer().key("/id").max_failures(1));
    for (template, stored) in [("bad", 1), ("bad", 1), ("good", 2)] {
        pushonce_testing::Push::json(&json!({ "id": "po-1" }))
            .attribute("template", template)
            .send(&app)
            .await;
        assert_eq!(world.letters().await.len(), stored);
    }
}

#[tokio::test]
async fn a_large_message_is_stored_once() {
    let (world, shop, data) = (World::new(), Shop::default(), vec![7; 600_000]);
    let app = app(shop.route(), world.layer().keep_requests());
    message(&app, &with_data("m", &data)).await;
    assert!(world.stored_bytes().await < 810_000);
    let shown = Inbox::new(&world.store).show(&world.letter().await.id).await.unwrap().unwrap();
    assert!(shown.data.unwrap() == data);
    shop.fix();
    assert_eq!(world.replay(&app).await.status, 200);
    assert!(shop.last().1.data().unwrap() == data);
}

#[tokio::test(start_paused = true)]
async fn a_large_request_that_is_refused_leaves_no_chunks() {
    let world = World::new();
    for _ in 0..5 {
        world.chaos.next(On::Swap, Fault::Stall(Duration::ZERO));
    }
    world.chaos.next(On::Swap, Fault::Refuse);
    let app = app(Shop::default().route(), world.layer().keep_requests());
    assert!(message(&app, &with_data("m", vec![7; 600_000])).await.status >= 500);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!world.memory.is_empty() && world.stored_bytes().await == 0);
}
