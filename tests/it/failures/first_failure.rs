//! Without any option, an event's request is stored when it first fails.

use std::time::Duration;

use axum::routing::post;
use pushonce::inbox::EventStatus;
use pushonce::layer::PayloadCheck;
use pushonce_testing::Push;
use pushonce_testing::chaos::{Fault, On};

use super::Shop;
use super::topics::{forwarded, order, receive};
use crate::fixture::{DAY, Gate, Runs, World, app, message, panics, posted, push, send, with_data};
use crate::senders::fixture::{layer, senders, sent, world};

#[tokio::test]
async fn a_message_that_its_sender_has_dropped_resumes_in_a_replay() {
    let ((world, clock), shop) = (World::manual(), Shop::default());
    let app = app(shop.route(), world.layer());
    assert_eq!(message(&app, &with_data("m", "order")).await.result(), (500, "failed"));
    assert_eq!((world.letter().await.data.as_deref(), world.markers().await), (Some(&b"order"[..]), 0));
    clock.advance(29 * DAY);
    shop.fix();
    assert_eq!(world.failure().await.step.as_deref(), Some("mail"));
    assert_eq!(world.replay(&app).await.result(), (200, "ran"));
    assert_eq!((shop.charges.count(), world.stored_bytes().await), (1, 0));
}

#[tokio::test]
async fn a_successful_retry_or_copy_deletes_every_stored_request() {
    for ids in [&["a", "a"][..], &["a", "b"], &["a", "b", "a"], &["a", "b", "c"]] {
        let (world, statuses) = (World::new(), [vec![500; ids.len() - 1], vec![200]].concat());
        let app = app(Runs::default().answering(&statuses), world.layer().key("/id"));
        for id in ids {
            message(&app, &with_data(id, r#"{"id":"po-1"}"#)).await;
        }
        assert_eq!(world.stored_bytes().await, 0, "{ids:?}");
    }
}

#[tokio::test]
async fn the_retention_restarts_while_the_sender_retries() {
    let ((world, clock), shop) = (World::manual(), Shop::default());
    let app = app(shop.route(), world.layer());
    for _ in 0..6 {
        assert_eq!(push(&app, "m").await.result(), (500, "failed"));
        clock.advance(5 * DAY);
    }
    clock.advance(20 * DAY);
    shop.fix();
    assert_eq!(world.replay(&app).await.result(), (200, "ran"));
    assert_eq!(shop.charges.count(), 1);
}

#[tokio::test]
async fn a_panic_is_stored_and_a_later_success_deletes_it() {
    let (world, clock) = World::manual();
    assert_eq!(push(&app(post(panics), world.layer()), "m").await.status, 500);
    assert!(world.letter().await.can_replay());
    clock.advance(Duration::from_secs(60));
    assert_eq!(
        push(&app(Runs::default().answering(&[200]), world.layer()), "m").await.result(),
        (200, "ran")
    );
    assert_eq!(world.stored_bytes().await, 0);
}

#[tokio::test]
async fn a_run_stores_the_request_of_the_crashed_run_before_it() {
    let ((world, clock), gate) = (World::manual(), Gate::default());
    let hanging = |world: &World| {
        let gate = gate.clone();
        app(post(async move || gate.pass().await), world.layer())
    };
    let first = gate.send(&hanging(&world), crate::fixture::wrapped(&with_data("m", "order"))).await;
    assert_eq!(world.letters().await, []);
    clock.advance(Duration::from_secs(60));
    let other = world.other_instance();
    let second = gate.send(&hanging(&other), crate::fixture::wrapped(&with_data("m", "order"))).await;
    assert_eq!(world.letter().await.data.as_deref(), Some(&b"order"[..]));
    first.abort();
    second.abort();
}

#[tokio::test]
async fn a_message_without_its_key_runs_once_the_rule_is_fixed() {
    let (world, runs) = (World::new(), Runs::default());
    let wrong = app(runs.answering(&[200]), world.layer().key("/id"));
    for _ in 0..2 {
        assert_eq!(message(&wrong, &with_data("m", r#"{"order":"po-1"}"#)).await.status, 422);
    }
    assert!(world.failure().await.lacks_key);
    let fixed = app(runs.answering(&[200]), world.layer().key("/order"));
    assert_eq!(world.replay(&fixed).await.result(), (200, "ran"));
    assert_eq!(message(&fixed, &with_data("m", r#"{"order":"po-1"}"#)).await.result(), (204, "duplicate"));
    assert_eq!((runs.count(), world.listed().await), (1, 0));
}

#[tokio::test]
async fn a_refused_conflict_is_stored() {
    let world = World::new();
    let app =
        app(Runs::default().answering(&[200]), world.layer().key("/id").payload_check(PayloadCheck::Refuse));
    message(&app, &with_data("a", r#"{"id":1,"is":"created"}"#)).await;
    assert_eq!(message(&app, &with_data("b", r#"{"id":1,"is":"paid"}"#)).await.status, 409);
    assert_eq!(world.failure().await.request.unwrap().source_message_id.as_deref(), Some("b"));
}

#[tokio::test]
async fn a_refused_copy_of_a_discarded_dead_letter_is_not_stored_again() {
    let world = World::new();
    let layer = world.layer().key("/id").payload_check(PayloadCheck::Refuse);
    let app = app(Runs::default().answering(&[200]), layer);
    assert_eq!(Push::bytes(r#"{"id":"po-1","cents":2}"#).id("other").send(&app).await.status, 200);
    assert_eq!(order().send(&app).await.status, 409);
    let id = receive(&world, forwarded("d-1")).await;
    drop(world.inbox().discard(&id).await.unwrap());
    order().send(&app).await;
    assert_eq!(world.listed().await, 0);
}

#[tokio::test]
async fn an_unguarded_message_is_deleted_by_its_own_success() {
    let world = World::new();
    let app = app(Runs::default().answering(&[500, 200]), world.layer().allow_unguarded());
    send(&app, posted("{}")).await;
    assert_eq!(world.failure().await.status, EventStatus::Failing);
    assert_eq!(send(&app, posted("{}")).await.status, 200);
    assert_eq!(world.stored_bytes().await, 0);
}

#[tokio::test]
async fn an_outage_of_the_store_gets_no_further_call() {
    let mut calls = Vec::new();
    for stores_failures in [false, true] {
        let world = World::paused();
        let layer = if stores_failures { world.layer() } else { world.layer().deny_replay() };
        let app = app(Runs::default().answering(&[200]), layer);
        world.chaos.next(On::Swap, Fault::Refuse);
        assert_eq!(push(&app, "m").await.status, 503);
        let trips = world.chaos.take();
        calls.push((trips.reads, trips.swaps));
    }
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test]
async fn only_api_clients_and_deny_replay_store_no_failure() {
    for (name, sender) in senders().await {
        for is_denied in [false, true] {
            let ((world, _), shop) = (world(0), Shop::default());
            let layer = layer(&world, "orders", &sender);
            sent(
                &app(shop.route(), if is_denied { layer.deny_replay() } else { layer }),
                &format!("{name}-1"),
            )
            .await;
            let is_stored = !world.letters().await.is_empty();
            assert_eq!(is_stored, !is_denied && name != "idempotency-key", "{name}");
            assert!(world.listed().await > 0, "{name}");
        }
    }
}

#[tokio::test]
async fn a_sender_that_never_retries_is_stored_before_its_run() {
    for (name, sender) in senders().await {
        let (world, _) = world(0);
        let (inbox, seen) = (world.inbox(), Runs::default());
        let counts = seen.clone();
        let looks = axum::routing::any(async move || {
            let page = pushonce::store::Page { after: None, limit: 10 };
            if !inbox.letters(&page).await.unwrap().found.is_empty() {
                counts.add();
            }
        });
        sent(&app(looks, layer(&world, "orders", &sender)), &format!("{name}-1")).await;
        assert_eq!(seen.count() > 0, ["github", "cloud-scheduler"].contains(&name), "{name}");
    }
}
