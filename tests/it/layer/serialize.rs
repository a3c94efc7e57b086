//! `serialize` runs the messages of one entity one at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::key::{IntoKey as _, attribute};
use pushonce::store::Backend as _;
use pushonce::store::record::{Ended, State};
use pushonce::{Delivery, IdempotentLayer, Lease};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::deadline::Deadline;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};

use crate::fixture::{Answer, Runs, World, app, message, panics};
use pushonce_testing::support::log::Log;

/// A message of an order.
fn order(id: &str, po: &str) -> Value {
    json!({ "messageId": id, "attributes": { "po": po } })
}

/// A service whose handler reports its message, and waits for a permit.
struct Gate {
    app: Router,
    permits: Arc<Semaphore>,
    started: mpsc::UnboundedReceiver<String>,
}

impl Gate {
    fn of(layer: IdempotentLayer) -> Self {
        let permits = Arc::new(Semaphore::new(0));
        let (start, started) = mpsc::unbounded_channel();
        let waited = permits.clone();
        let busy = Arc::new(AtomicBool::new(false));
        let handler = post(async move |delivery: Delivery| {
            assert!(!busy.swap(true, Ordering::SeqCst), "two messages of one entity at once");
            start.send(delivery.message_id().unwrap().to_owned()).unwrap();
            waited.acquire().await.unwrap().forget();
            busy.store(false, Ordering::SeqCst);
        });
        Self { app: app(handler, layer), permits, started }
    }

    async fn wait_for_start(&mut self) {
        Deadline::until("a handler has started").wait(self.started.recv()).await.unwrap();
    }

    /// Sends a message of the order `1`, in the background.
    fn send(&self, id: &'static str) -> tokio::task::JoinHandle<Answer> {
        let app = self.app.clone();
        tokio::spawn(async move { message(&app, &order(id, "1")).await })
    }
}

#[tokio::test(start_paused = true)]
async fn messages_of_one_entity_run_one_at_a_time() {
    let world = World::new();
    let layer = world.layer().serialize(attribute("po"));
    let mut gate = Gate::of(layer);
    let sent = ["m-1", "m-2", "m-3"].map(|id| gate.send(id));
    for _ in 0..3 {
        gate.wait_for_start().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        gate.permits.add_permits(1);
    }
    for answer in sent {
        assert_eq!(answer.await.unwrap().result(), (200, "ran"));
    }
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (204, "duplicate"));
}

#[tokio::test(start_paused = true)]
async fn a_message_waits_five_minutes_for_its_entity() {
    let mut gate = Gate::of(World::new().layer().serialize(attribute("po")));
    let first = gate.send("m-1");
    gate.wait_for_start().await;
    let second = gate.send("m-2");
    tokio::time::sleep(Duration::from_secs(290)).await;
    gate.permits.add_permits(2);
    for answer in [first, second] {
        assert_eq!(answer.await.unwrap().result(), (200, "ran"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_entity_is_answered_503_and_releases_the_message() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let layer = world.layer().serialize(attribute("po"));
    // The second message has failed once before.
    let before = app(Runs::default().answering(&[500]), layer.clone());
    assert_eq!(message(&before, &order("m-2", "1")).await.result(), (500, "failed"));
    let mut gate = Gate::of(layer);
    let first = gate.send("m-1");
    gate.wait_for_start().await;
    log.outcome();
    let second = message(&gate.app, &order("m-2", "1")).await;
    assert_eq!(second.result(), (503, "in-progress"));
    assert!(second.headers.contains_key("retry-after"));
    assert_eq!(log.outcome().field("key"), "orders:m-2");
    assert_eq!(world.state("m-2").await, Some((State::Released, Ended::Failed, 1)));
    let third = message(&gate.app, &order("m-3", "1")).await;
    assert_eq!(third.result(), (503, "in-progress"));
    assert_eq!(world.state("m-3").await, Some((State::Released, Ended::Fresh, 0)));
    gate.permits.add_permits(2);
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn an_undone_claim_keeps_the_earlier_receipt() {
    let (world, ttl) = (World::new(), Duration::from_millis(1));
    let mut gate = Gate::of(world.layer().serialize(attribute("po")).ttl(ttl));
    gate.permits.add_permits(1);
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (200, "ran"));
    let receipt = world.record(("orders", "m-2")).await.unwrap().receipt;
    assert!(receipt.is_some());
    // Waits on the store's clock, which is not paused.
    let key = ("orders", "m-2").into_key().unwrap();
    let deadline = Deadline::until("the ttl has passed");
    while world.memory.read(&key).await.unwrap().unwrap().age <= ttl {
        deadline.check();
        std::thread::yield_now();
    }
    gate.wait_for_start().await;
    let first = gate.send("m-1");
    gate.wait_for_start().await;
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (503, "in-progress"));
    let undone = world.record(("orders", "m-2")).await.unwrap();
    assert_eq!((undone.state, undone.receipt), (State::Released, receipt));
    gate.permits.add_permits(1);
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_survives_a_held_entity() {
    let world = World::new();
    let mut gate = Gate::of(world.layer().at_most_once().serialize(attribute("po")));
    let first = gate.send("m-1");
    gate.wait_for_start().await;
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (503, "in-progress"));
    assert_eq!(world.state("m-2").await, Some((State::Released, Ended::Fresh, 0)));
    gate.permits.add_permits(2);
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
    assert_eq!(message(&gate.app, &order("m-2", "1")).await.result(), (200, "ran"));
}

#[tokio::test]
async fn an_entity_and_a_key_may_have_the_same_text() {
    let (world, runs) = (World::new(), Runs::default());
    let layer = world.layer().key(attribute("po")).serialize(attribute("po"));
    let app = app(runs.answering(&[200]), layer);
    assert_eq!(message(&app, &order("m-1", "1")).await.result(), (200, "ran"));
    assert_eq!(message(&app, &order("m-2", "1")).await.result(), (204, "duplicate"));
    assert_eq!((runs.count(), world.memory.len()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn consumers_share_entities_only_in_the_same_scope() {
    for shared in [false, true] {
        let world = World::new();
        let rule = || if shared { attribute("po").scope("order") } else { attribute("po") };
        let other = IdempotentLayer::new("mails", world.store.clone()).serialize(rule());
        let other = app(Runs::default().answering(&[200]), other);
        let mut gate = Gate::of(world.layer().serialize(rule()));
        let first = gate.send("m-1");
        gate.wait_for_start().await;
        let expected = if shared { (503, "in-progress") } else { (200, "ran") };
        assert_eq!(message(&other, &order("m-1", "1")).await.result(), expected);
        gate.permits.add_permits(1);
        first.await.unwrap();
    }
}

#[tokio::test]
async fn the_handler_gets_the_lease_of_its_message() {
    let world = World::new();
    let handler = post(async |lease: Lease| assert_eq!(lease.key().to_string(), "orders:m"));
    let app = app(handler, world.layer().serialize(attribute("po")));
    assert_eq!(message(&app, &order("m", "1")).await.result(), (200, "ran"));
}

#[tokio::test]
async fn a_message_without_an_entity_is_refused() {
    for allow in [false, true] {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let mut layer = world.layer().serialize(attribute("po"));
        if allow {
            layer = layer.allow_unguarded();
        }
        let app = app(runs.answering(&[200]), layer);
        assert_eq!(message(&app, &json!({ "messageId": "m" })).await.result(), (422, "unkeyed"));
        assert!(log.outcome().field("error").contains("`serialize`"));
        assert_eq!((runs.count(), world.memory.len(), world.failures().await.len()), (0, 1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn failures_end_as_they_do_without_an_entity() {
    let world = World::new();
    let layer = || world.layer().serialize(attribute("po")).time_limit(Duration::from_secs(20));
    let fails = app(Runs::default().answering(&[404]), layer());
    assert_eq!(message(&fails, &order("m-1", "1")).await.result(), (404, "failed"));
    assert_eq!(world.state("m-1").await, Some((State::Released, Ended::Failed, 1)));
    let panicking = app(post(panics), layer());
    assert_eq!(message(&panicking, &order("m-2", "1")).await.result(), (500, "failed"));
    assert_eq!(world.state("m-2").await, Some((State::Released, Ended::Unknown, 1)));
    // Something that the handler started may still run, so the next message must wait until the lease is over.
    let late = app(post(std::future::pending::<()>), layer());
    assert_eq!(message(&late, &order("m-4", "1")).await.result(), (504, "failed"));
    assert_eq!(world.state("m-4").await, Some((State::Claimed, Ended::Fresh, 0)));
    let early = app(post(async || ()), layer().wait(Duration::ZERO));
    assert_eq!(message(&early, &order("m-5", "1")).await.result(), (503, "in-progress"));
}

#[tokio::test(start_paused = true)]
async fn the_time_limit_does_not_include_the_wait() {
    let world = World::new();
    let layer = world.layer().serialize(attribute("po"));
    let mut gate = Gate::of(layer.time_limit(Duration::from_secs(20)));
    let first = gate.send("m-1");
    gate.wait_for_start().await;
    let second = gate.send("m-2");
    tokio::time::sleep(Duration::from_secs(15)).await;
    gate.permits.add_permits(1);
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
    gate.wait_for_start().await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    gate.permits.add_permits(1);
    assert_eq!(second.await.unwrap().result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_entity_claim_releases_the_message() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[200]), world.layer().serialize(attribute("po")));
    // Only the claim of the entity reads first, so only it fails.
    world.chaos.always(On::Read, Fault::Fail);
    assert_eq!(message(&app, &order("m", "1")).await.result(), (503, "unavailable"));
    assert_eq!((runs.count(), world.state("m").await), (0, Some((State::Released, Ended::Fresh, 0))));
    world.chaos.heal();
    assert_eq!(message(&app, &order("m", "1")).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn an_undone_at_most_once_claim_is_not_lost() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[200]), world.layer().at_most_once().serialize(attribute("po")));
    world.chaos.always(On::Read, Fault::Fail);
    assert_eq!(message(&app, &order("m", "1")).await.result(), (503, "unavailable"));
    world.chaos.heal();
    assert_eq!(message(&app, &order("m", "1")).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_notices_the_loss_of_its_entity() {
    let world = World::paused();
    let lease = Duration::from_secs(60);
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let handler = post(async move |held: Lease| {
        assert!(held.left() <= lease, "the mark's ttl was taken for the lease");
        held.lost().await;
        sender.send(held.left()).unwrap();
    });
    let layer = world.layer().at_most_once().serialize(attribute("po")).lease(lease);
    world.chaos.always(On::Renew, Fault::Fail);
    assert_eq!(message(&app(handler, layer), &order("m-1", "1")).await.result(), (200, "ran"));
    assert_eq!(receiver.recv().await, Some(Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_message_is_recorded_before_its_entity_is_released() {
    let world = World::new();
    // The lease can end before the release is stored.
    let layer = world.layer().lease(Duration::from_secs(5)).serialize(attribute("po"));
    let app = app(post(async || ()), layer);
    world.chaos.always(On::Release, Fault::Fail);
    assert_eq!(message(&app, &order("m", "1")).await.result(), (200, "ran"));
    assert_eq!(message(&app, &order("m", "1")).await.result(), (204, "duplicate"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_entity_release_is_retried() {
    let world = World::new();
    let app = app(post(async || ()), world.layer().lease(Duration::from_secs(90)).serialize(attribute("po")));
    world.chaos.always(On::Release, Fault::Fail);
    assert_eq!(message(&app, &order("m", "1")).await.result(), (200, "ran"));
    world.chaos.heal();
    // The lease would free the entity only after 90 s.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(message(&app, &order("n", "1")).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn a_run_that_lost_its_entity_keeps_its_key_and_begins_no_step() {
    let world = World::paused();
    let sleep = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    let layer = |world: &World| world.layer().serialize(attribute("po")).wait(Duration::ZERO);
    let handler = post(async move |lease: Lease| -> pushonce::Result {
        sleep(200).await;
        lease.run_step("ship", async |_| -> std::io::Result<()> { panic!("ran without the entity") }).await?;
        Ok(pushonce::Ack)
    });
    let (here, there) = (app(handler, layer(&world)), app(post(async || ()), layer(&world.other_instance())));
    world.chaos.always(On::Renew, Fault::Fail);
    let running = tokio::spawn(async move { message(&here, &order("m", "1")).await });
    sleep(35).await;
    assert_eq!(message(&there, &order("other", "1")).await.result(), (200, "ran"));
    world.chaos.heal();
    sleep(100).await;
    assert_eq!(message(&there, &order("m", "1")).await.status, 503);
    assert!(running.await.unwrap().status >= 500);
    assert_eq!(world.state("m").await, Some((State::Released, Ended::Failed, 1)));
}
