//! The delivery attempts that a message needs, counted by a simulated subscription.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use pushonce::sizing::Sizing;
use pushonce_testing::{PushFault, PushSimulator, SimulationReport};

use crate::fixture::{World, app, secs};
use crate::simulator::cases::cases;
use crate::simulator::fixture::order;

async fn hung(sizing: Sizing, patience: Duration, backoff: f64) -> SimulationReport {
    hanging(sizing, patience).backoff_factor(backoff..=backoff).publish(order("m-1", "po-1")).run().await
}

/// A subscription whose handler never ends the first time, fails the second time and then succeeds.
/// Pub/Sub hangs up on the first delivery after `patience`.
fn hanging(sizing: Sizing, patience: Duration) -> PushSimulator<Router> {
    let (world, runs) = (World::paused(), Arc::new(AtomicU32::new(0)));
    let handler = post(async move || match runs.fetch_add(1, Ordering::SeqCst) {
        0 => std::future::pending().await,
        1 => StatusCode::BAD_GATEWAY,
        _ => StatusCode::OK,
    });
    let layer =
        world.impatient_layer().lease(sizing.lease).time_limit(sizing.time_limit).wait(Duration::ZERO);
    PushSimulator::new(app(handler, layer))
        .sizing(&sizing)
        .faults(move |_, attempt| (attempt == 1).then_some(PushFault::HangUp(patience)))
}

#[tokio::test(start_paused = true)]
async fn the_attempts_needed_suffice_whenever_pub_sub_hangs_up() {
    for case in cases().iter().filter(|case| case.needed <= 100) {
        let sizing = Sizing { max_delivery_attempts: case.needed, retention: secs(604_800), ..case.sizing() };
        for patience in [Duration::from_millis(1), secs(10), secs(300), sizing.ack_deadline] {
            for backoff in [1.0, 1.2, 1.6] {
                let report = hung(sizing, patience, backoff).await;
                assert_eq!(report.acked, ["m-1"], "{}, {patience:?}, {backoff}: {report}", case.name);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_one_attempt_fewer_a_healthy_message_is_dead_lettered() {
    let needed = Sizing::default().attempts_needed();
    for (attempts, dead_letters) in [(needed, 0), (needed - 1, 1)] {
        let sizing = Sizing { max_delivery_attempts: attempts, ..Sizing::default() };
        let mut pubsub = hanging(sizing, Duration::from_millis(1));
        let report = pubsub.publish(order("m-1", "po-1")).run().await;
        assert_eq!(report.dead_letters.len(), dead_letters, "{report}");
    }
}
