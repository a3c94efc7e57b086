//! Eventarc Advanced sends an event at most five times, with pauses of 1, 2, 4 and 8 s. Then the event is lost.

use pushonce::Store;
use std::convert::identity;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use axum::routing::post;
use pushonce::{Ack, IdempotentLayer, Outcome};
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::{PushFault, PushSimulator, SimulationReport};
use tower::ServiceExt as _;

use crate::fixture::{World, app, secs};
use crate::simulator::fixture::{order, outcomes};

/// Sends an event to an instance that crashes after this time, and then to another instance with these settings.
async fn crash_after(time: Duration, set: impl Fn(IdempotentLayer) -> IdempotentLayer) -> SimulationReport {
    let world = World::paused();
    let dying = Chaos::new(world.store.clone());
    let layer = |store: Store| IdempotentLayer::new("orders", store);
    let first = app(post(pending::<Ack>), layer(world.behind(&dying)));
    let next = app(post(async || Ack), set(layer(world.store.clone())));
    let crashed = Arc::new(AtomicBool::new(false));
    let has_crashed = crashed.clone();
    let service = tower::service_fn(move |event: Request<Body>| {
        let instance = if has_crashed.load(Ordering::SeqCst) { &next } else { &first };
        instance.clone().oneshot(event)
    });
    let mut simulator = PushSimulator::new(service)
        .retry_policy(secs(1), secs(8))
        // Stretches Pub/Sub's four pauses to the same 15 s.
        .backoff_factor(2.82..=2.82)
        .dead_letter_after(5)
        .ack_deadline(secs(60))
        .faults(move |_, attempt| (attempt == 1).then_some(PushFault::HangUp(time)));
    simulator.publish(order("e-1", "po-1"));
    let crash = async {
        tokio::time::sleep(time).await;
        // A crashed instance writes nothing more.
        dying.always(On::Any, Fault::Fail);
        crashed.store(true, Ordering::SeqCst);
    };
    tokio::join!(simulator.run(), crash).0
}

#[tokio::test(start_paused = true)]
async fn an_event_survives_a_crash_of_its_first_handler() {
    // A renewal comes every 10 s, so every fourth crash comes just after one.
    for millis in (5..32_000).step_by(2_500) {
        let report = crash_after(Duration::from_millis(millis), identity).await;
        assert_eq!(report.acked, ["e-1"], "a crash after {millis} ms: {report}");
        assert_eq!(outcomes(&report, "e-1").last(), Some(&Some(Outcome::Ran)), "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_wait_the_event_is_lost() {
    let report = crash_after(Duration::from_millis(1), |layer| layer.wait(Duration::ZERO)).await;
    assert_eq!(report.dead_letters.len(), 1, "{report}");
}
