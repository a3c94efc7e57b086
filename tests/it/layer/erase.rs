//! What an erasure does to the chunks of large requests, and to other keys' events.

use std::time::Duration;

use axum::routing::post;
use pushonce::inbox::{Cancelled, Inbox};
use pushonce::store::{Backend as _, Filter, Page};
use pushonce::{Ack, Lease, Outcome, PubSub};
use pushonce_core::__private::Blob;
use pushonce_testing::Push;
use pushonce_testing::chaos::{Fault, On};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{SECOND, World, app, key, started};

const PADDING: usize = 100_000;

fn large(id: &str) -> Push {
    Push::json(&json!({ "order": "k", "padding": "x".repeat(PADDING) })).id(id)
}

async fn erase(world: &World) -> Cancelled {
    let keys = [key("k")];
    Box::pin(Inbox::new(&world.other_instance().store).erase(&keys)).await.unwrap()[0].found
}

async fn chunk_bytes(world: &World) -> usize {
    let filter = Filter { prefix: Blob::key_prefix(None), state: None };
    let found = world.memory.list(&filter, &Page::default()).await.unwrap().found;
    found.into_iter().map(|found| found.stored.unwrap().record.data.len()).sum()
}

#[tokio::test(start_paused = true)]
async fn an_event_that_is_being_stored_is_cancelled() {
    let world = World::paused();
    let app = app(post(async || Ack), world.layer().key("/order").keep_requests());
    world.chaos.always(On::Swap, Fault::Stall(SECOND));
    let operator = async {
        sleep(SECOND / 2).await;
        assert!(chunk_bytes(&world).await > PADDING);
        erase(&world).await
    };
    let (answer, found) = tokio::join!(large("e1").send(&app), operator);
    assert_eq!((answer.outcome, found), (Some(Outcome::Duplicate), Cancelled::Running));
    assert_eq!(erase(&world).await, Cancelled::AlreadyDone);
    assert_eq!(chunk_bytes(&world).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_has_moved_to_another_key_stays_whole() {
    let world = World::paused();
    let fails = async |lease: Lease| -> pushonce::Result {
        lease.run_step("charge", async |_| Ok::<_, String>(())).await?;
        Err("mail is down".into())
    };
    let shared = app(post(fails), world.layer().key("/order").keep_requests());
    Push::json(&json!({ "order": "k" })).id("e1").send(&shared).await;
    large("e2").send(&shared).await;
    large("e2").send(&app(post(fails), world.layer().keep_requests())).await;

    assert_eq!(erase(&world).await, Cancelled::Unfinished);

    let inbox = world.inbox();
    let failure = world.failure().await;
    let checks = async |PubSub(event): PubSub<Value>| {
        assert_eq!(event["padding"].as_str().unwrap().len(), PADDING);
        Ack
    };
    let fixed = app(post(checks), world.layer().keep_requests());
    let replayed = inbox.replay(&failure.request.unwrap().id).send(fixed).await.unwrap();
    assert_eq!(replayed.outcome.name(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn an_event_that_takes_the_id_during_an_erasure_keeps_its_timer() {
    let world = World::paused();
    let sleeps = async |lease: Lease, PubSub(event): PubSub<Value>| -> pushonce::Result {
        lease.sleep("due", Duration::from_secs(event["sleep"].as_u64().unwrap())).await?;
        Ok(Ack)
    };
    let app = started(app(post(sleeps), world.layer().key("/order").timers()));
    let push = |order, sleep| Push::json(&json!({ "order": order, "sleep": sleep })).id("e1");
    push("k", 1).send(&app).await;

    let (operator, keys) = (world.other_instance(), [key("k")]);
    operator.chaos.always(On::Any, Fault::Stall(SECOND));
    let inbox = Inbox::new(&operator.store);
    let other_tenant = async {
        sleep(SECOND * 3 / 2).await;
        push("other", 600).send(&app).await
    };
    let (erased, _) = tokio::join!(Box::pin(inbox.erase(&keys)), other_tenant);
    assert_eq!(erased.unwrap()[0].requests, 1);

    sleep(601 * SECOND).await;
    assert_eq!(push("other", 600).send(&app).await.outcome, Some(Outcome::Duplicate));
}
