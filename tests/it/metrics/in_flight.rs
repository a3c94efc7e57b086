//! `pushonce_in_flight` returns to zero however a run ends.

use std::time::Duration;

use axum::routing::post;
use pushonce::{IdempotentLayer, lock};
use pushonce_testing::chaos::{Fault, On};

use crate::execution::fixture::slow;
use crate::fixture::eventually;
use crate::metrics::fixture::{World, app, panics, push};
use crate::metrics::samples::{in_flight, listen, outcomes};

/// Waits until nothing of the consumer is in flight.
async fn landed(consumer: &str) {
    if !eventually(async || in_flight(consumer) == 0.0).await {
        panic!("{} of {consumer} never landed", in_flight(consumer));
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_and_a_time_limit_leave_nothing_in_flight() {
    listen();
    let world = World::new();
    let layer = || IdempotentLayer::new("fallen", world.store.clone()).time_limit(Duration::from_secs(20));
    assert_eq!(push(&app(post(panics), layer()), "m-1").await.result(), (500, "failed"));
    let endless = app(post(std::future::pending::<()>), layer());
    assert_eq!(push(&endless, "m-2").await.result(), (504, "failed"));
    assert_eq!((outcomes("fallen"), in_flight("fallen")), (vec![("failed", 2)], 0.0));
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_while_waiting_leaves_nothing_in_flight() {
    listen();
    let world = World::new();
    let guarded = |text: &'static str| lock(("waiters", text), &world.store);
    let held = tokio::spawn(guarded("k").run(slow(Duration::from_secs(60))));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let waiter = tokio::spawn(guarded("k").wait(Duration::from_secs(600)).run(async { Ok(()) }));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(in_flight("waiters"), 2.0);
    waiter.abort();
    assert!(waiter.await.unwrap_err().is_cancelled());
    held.await.unwrap().unwrap();
    landed("waiters").await;
    assert_eq!(outcomes("waiters"), [("ran", 1), ("in-progress", 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_future_that_was_never_polled_was_never_in_flight() {
    listen();
    let world = World::new();
    drop(lock(("unpolled", "k"), &world.store).run(async { Ok(()) }));
    assert_eq!((outcomes("unpolled"), in_flight("unpolled")), (vec![], 0.0));
}

#[tokio::test(start_paused = true)]
async fn a_pending_completion_is_in_flight() {
    listen();
    let world = World::new();
    world.chaos.always(On::Complete, Fault::Fail);
    lock(("late", "k"), &world.store).run(async { Ok(()) }).await.unwrap();
    assert_eq!((outcomes("late"), in_flight("late")), (vec![("uncertain", 1)], 1.0));
    world.chaos.heal();
    landed("late").await;
}
