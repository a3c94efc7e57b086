//! A key and its steps live as long as its dead letter.

use std::sync::Arc;

use axum::routing::post;
use pushonce::inbox::{Inbox, RedriveError};
use pushonce::publish::Publisher;
use pushonce::sender::header as id_header;
use pushonce::{Ack, Delivery, Failure, Lease};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;

use super::Shop;
use crate::fixture::{DAY, Runs, World, app, http, message, push, send, with_data};

const TOPIC: &str = "projects/p/topics/orders";
const ORDER: &str = r#"{"id":"po-1"}"#;

/// A world, and a function that lets days pass and purges what has expired.
fn ageing_world() -> (World, impl AsyncFn(u32)) {
    let (world, clock) = World::manual();
    let store = world.store.clone();
    (world, async move |days| {
        clock.advance(days * DAY);
        store.purge_expired(usize::MAX).await.unwrap();
    })
}

#[tokio::test]
async fn a_late_replay_resumes_even_after_a_large_step() {
    for keeps in [false, true] {
        let ((world, pass), charges) = (ageing_world(), Runs::default());
        let counter = charges.clone();
        let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
            let value = lease
                .run_step("charge", async |_| Ok::<_, String>((counter.add(), "x".repeat(200_000))))
                .await?;
            assert_eq!(value.1.len(), 200_000);
            if delivery.is_replay() { Ok(Ack) } else { Err(Failure::new("a bug")) }
        };
        let app = app(
            post(handler),
            if keeps { world.layer().keep_requests() } else { world.layer().max_failures(1) },
        );
        push(&app, "m").await;
        pass(29).await;
        assert_eq!(world.listed().await, 1);
        assert_eq!(world.replay(&app).await.result(), (200, "ran"));
        assert_eq!(charges.count(), 1);
        // The key outlives any request that a duplicate can store.
        pass(40).await;
        assert_eq!(world.record(("orders", "m")).await, None);
    }
}

#[tokio::test]
async fn a_webhook_resumes_long_after_its_handler_has_panicked() {
    for bytes in [1, 200_000] {
        let ((world, pass), charges) = (ageing_world(), Runs::default());
        let counter = charges.clone();
        let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
            lease.run_step("charge", async |_| Ok::<_, String>((counter.add(), "x".repeat(bytes)))).await?;
            assert!(delivery.is_replay(), "a bug");
            Ok(Ack)
        };
        let app = app(post(handler), world.layer().sender(id_header("x-id")));
        assert_eq!(send(&app, http("POST /", &[("x-id", "m")], ORDER)).await.status, 500);
        pass(29).await;
        assert_eq!(world.replay(&app).await.result(), (200, "ran"));
        assert_eq!(charges.count(), 1);
    }
}

#[tokio::test]
async fn after_the_ttl_only_the_same_message_resumes() {
    for (id, charges) in [("m", 1), ("new", 2)] {
        let ((world, pass), shop) = (ageing_world(), Shop::default());
        let app = app(shop.route(), world.layer().key("/id").max_failures(1));
        assert_eq!(message(&app, &with_data("m", ORDER)).await.outcome(), "dead-lettered");
        pass(10).await;
        shop.fix();
        assert_eq!(message(&app, &with_data(id, ORDER)).await.result(), (200, "ran"));
        assert_eq!(shop.charges.count(), charges, "{id}");
    }
}

#[tokio::test]
async fn a_replay_whose_steps_were_replaced_needs_from_start() {
    let ((world, pass), shop) = (ageing_world(), Shop::default());
    let layer = || world.layer().key("/id").allow_replay();
    message(&app(shop.route(), layer().max_failures(1)), &with_data("m", ORDER)).await;
    pass(10).await;
    message(&app(Runs::default().answering(&[500]), layer().deny_replay()), &with_data("new", ORDER)).await;
    shop.fix();
    assert_eq!((world.replay(&app(shop.route(), layer())).await.status, shop.charges.count()), (409, 1));
}

#[tokio::test]
async fn a_late_copy_neither_starts_over_nor_finishes_later_work() {
    for (gives_up, status) in [(true, 204), (false, 409)] {
        let ((world, pass), shop) = (ageing_world(), Shop::default());
        let layer = world.layer().key("/id").keep_requests();
        let first = app(shop.route(), if gives_up { layer.clone().max_failures(1) } else { layer.clone() });
        let app = app(shop.route(), layer);
        message(&first, &with_data("m", ORDER)).await;
        pass(10).await;
        message(&app, &with_data("new", ORDER)).await;
        shop.fix();
        assert_eq!((message(&app, &with_data("m", ORDER)).await.status, world.listed().await), (status, 2));
        assert_eq!(message(&app, &with_data("new", ORDER)).await.status, 200);
        pass(10).await;
        assert_eq!((message(&app, &with_data("m", ORDER)).await.status, world.listed().await), (status, 1));
        assert_eq!(shop.charges.count(), 2);
    }
}

#[tokio::test]
async fn a_failed_replay_does_not_hand_its_steps_to_later_work() {
    for gives_up in [true, false] {
        let ((world, pass), shop) = (ageing_world(), Shop::default());
        let layer = world.layer().key("/id").keep_requests();
        let app = app(shop.route(), if gives_up { layer.max_failures(1) } else { layer });
        message(&app, &with_data("january", ORDER)).await;
        pass(20).await;
        for _ in 0..2 {
            world.replay(&app).await;
        }
        assert_eq!((shop.runs(), shop.charges.count()), (3, 1));
        shop.fix();
        assert_eq!(message(&app, &with_data("february", ORDER)).await.result(), (200, "ran"));
        assert_eq!((shop.charges.count(), world.listed().await), (2, 1));
    }
}

#[tokio::test]
async fn a_copy_of_a_lost_event_does_not_run_after_the_ttl() {
    let ((world, pass), shop) = (ageing_world(), Shop::default());
    let app = app(shop.route(), world.layer().keep_requests().at_most_once());
    push(&app, "m").await;
    pass(10).await;
    assert_eq!((push(&app, "m").await.status, shop.runs(), world.listed().await), (204, 1, 1));
}

#[tokio::test]
async fn a_lost_event_stays_discarded_after_later_work() {
    let ((world, pass), shop) = (ageing_world(), Shop::default());
    let app = app(shop.route(), world.layer().key("/id").keep_requests().at_most_once());
    message(&app, &with_data("m", ORDER)).await;
    pass(10).await;
    shop.fix();
    message(&app, &with_data("new", ORDER)).await;
    let _ = Inbox::new(&world.store).discard(&world.letter().await.id).await.unwrap();
    pass(10).await;
    assert_eq!((message(&app, &with_data("m", ORDER)).await.status, shop.runs()), (204, 2));
}

#[tokio::test]
async fn a_late_copy_of_an_event_that_ran_under_its_own_key_is_a_duplicate() {
    let ((world, pass), shop) = (ageing_world(), Shop::default());
    let app = app(shop.route(), world.layer().key("/id").keep_requests());
    message(&app, &with_data("m", ORDER)).await;
    let id = world.letter().await.id;
    pass(10).await;
    message(&app, &with_data("new", ORDER)).await;
    shop.fix();
    world.inbox().replay(id).from_start().send(app.clone()).await.unwrap();
    assert_eq!(shop.runs(), 3);
    assert_eq!(message(&app, &with_data("m", ORDER)).await.status, 204);
    assert_eq!((shop.runs(), world.listed().await), (3, 1));
}

#[tokio::test]
async fn a_late_redrive_resumes_under_a_business_key_and_under_a_message_id() {
    for rule in [pushonce::key::json_pointer("/id"), pushonce::key::message_id()] {
        let ((world, pass), shop, outbox) = (ageing_world(), Shop::default(), FakeTopic::new());
        let app = app(shop.route(), world.layer().key(rule).max_failures(1));
        message(&app, &with_data("m", ORDER)).await;
        pass(29).await;
        shop.fix();
        let publisher: Arc<dyn Publisher> = outbox.clone();
        Inbox::new(&world.store).redrive(world.letter().await.id).to(&publisher, TOPIC).await.unwrap();
        let copy = outbox.take().pop().unwrap();
        assert_eq!([copy.send(&app).await.status, copy.send(&app).await.status], [200, 204]);
        assert_eq!((shop.charges.count(), world.letters().await.len()), (1, 0));
    }
}

#[tokio::test]
async fn a_message_that_pub_sub_gave_up_on_resumes_when_it_is_redriven() {
    let ((world, pass), shop) = (ageing_world(), Shop::default());
    let app = app(shop.route(), world.layer().key("/id"));
    message(&app, &with_data("m", ORDER)).await;
    pass(29).await;
    shop.fix();
    let mut copy = with_data("copy", ORDER);
    copy["attributes"] = json!({ "pushonce-redriven-from": "dl-1" });
    assert_eq!((message(&app, &copy).await.result(), shop.charges.count()), ((200, "ran"), 1));
}

#[tokio::test]
async fn a_large_step_lives_as_long_as_its_forwarded_message() {
    let ((world, pass), charges) = (ageing_world(), Runs::default());
    let counter = charges.clone();
    let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
        lease.run_step("charge", async |_| Ok::<_, String>((counter.add(), "x".repeat(100_000)))).await?;
        if delivery.attempt() == Some(1) { Ok(Ack) } else { Err(Failure::new("a bug")) }
    };
    let app = app(post(handler), world.layer());
    let push = |attempt| pushonce_testing::Push::empty().id("m").attempt(attempt).send(&app);
    assert_eq!(push(5).await.status, 500);
    pass(29).await;
    assert_eq!((push(1).await.status.as_u16(), charges.count()), (200, 1));
}

#[tokio::test]
async fn a_publisher_cannot_choose_the_key_of_a_redrive() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer());
    push(&app, "m").await;
    let attributes = json!({ "pushonce-redriven-from": "m", "pushonce-redriven-key": "orders:m" });
    message(&app, &json!({ "messageId": "forged", "attributes": attributes })).await;
    assert_eq!((shop.charges.count(), world.attempts("m").await.len()), (2, 1));
}

#[tokio::test]
async fn a_redrive_without_history_needs_from_start() {
    let (world, outbox) = (World::new(), FakeTopic::new());
    push(&app(Shop::default().route(), world.layer().max_failures(1)), "m").await;
    world.forget("m");
    let (publisher, id): (Arc<dyn Publisher>, _) = (outbox.clone(), world.letter().await.id);
    let redrive = || Inbox::new(&world.store).redrive(&id);
    assert!(matches!(redrive().to(&publisher, TOPIC).await, Err(RedriveError::HistoryGone { .. })));
    assert_eq!(outbox.take().len(), 0);
    redrive().from_start().to(&publisher, TOPIC).await.unwrap();
    assert_eq!(outbox.take().len(), 1);
}
