//! The service of `pushonce new` during an outage of an hour, with Pub/Sub's shortest pauses and no push backoff.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::sizing::Sizing;
use pushonce::store::Memory;
use pushonce::{IdempotentLayer, Outcome, Store};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::{Chaos, Push, PushSimulator, TokioClock};
use serde_json::json;
use tokio::time::Instant;

use super::{Pay, app, charge};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Down {
    Provider,
    Store,
}

/// Each outage on a quiet and on a busy service, by the seconds between two orders.
const OUTAGES: [(Down, u64); 4] =
    [(Down::Provider, 3600), (Down::Provider, 15), (Down::Store, 3600), (Down::Store, 15)];

#[derive(Debug, PartialEq)]
struct Ending {
    dead_letters: usize,
    /// The orders that were not charged exactly once.
    miscounted: usize,
}

/// The outage begins during the charge of the first order, and the second order is published at that moment.
async fn play(down: Down, spacing: u64, attempts: u32, build: fn(Store, Pay) -> Router) -> Ending {
    let clock = Arc::new(TokioClock::new());
    let chaos = Chaos::new(Store::new(Memory::with_clock(clock.clone())));
    let (charges, end) = (Arc::new(Mutex::new(Vec::new())), Instant::now() + HOUR);
    let pay: Pay = Arc::new({
        let (charges, chaos) = (charges.clone(), chaos.clone());
        move |order, _| {
            let mut charges = charges.lock().unwrap();
            match down {
                Down::Provider if !charges.is_empty() && Instant::now() < end => {
                    return Err(std::io::Error::other("the provider is down"));
                }
                Down::Store if charges.is_empty() => chaos.always(On::Any, Fault::Fail),
                _ => {}
            }
            charges.push(order.id.clone());
            Ok(())
        }
    });
    let service = build(Store::from(&chaos).with_clock(clock), pay);
    let sizing = Sizing { max_delivery_attempts: attempts, ..Sizing::default() };
    let mut pubsub = PushSimulator::new(service).sizing(&sizing);
    let mut orders = Vec::new();
    for pause in [0].into_iter().chain(std::iter::repeat_n(spacing, (HOUR.as_secs() / spacing) as usize)) {
        let id = format!("po-{}", orders.len());
        pubsub.publish(Push::json(&json!({ "id": id }))).run_for(Duration::from_secs(pause)).await;
        orders.push(id);
    }
    chaos.heal();
    let report = pubsub.run().await;
    assert!(report.open.is_empty() && report.expired.is_empty(), "{report}");

    let outcomes = report.deliveries.iter().filter_map(|attempt| attempt.answer.as_ref()?.outcome);
    let charges = charges.lock().unwrap();
    Ending {
        dead_letters: report.dead_letters.len() + outcomes.filter(|it| *it == Outcome::DeadLettered).count(),
        miscounted: orders
            .iter()
            .filter(|id| charges.iter().filter(|charged| charged == id).count() != 1)
            .count(),
    }
}

#[tokio::test(start_paused = true)]
async fn each_order_is_charged_once_without_a_dead_letter() {
    for (down, spacing) in OUTAGES {
        let ending = play(down, spacing, Sizing::default().max_delivery_attempts, |store, pay| {
            app(store, pay).unwrap()
        })
        .await;
        assert_eq!(ending, Ending { dead_letters: 0, miscounted: 0 }, "{down:?}, every {spacing} s");
    }
}

#[tokio::test(start_paused = true)]
async fn ten_failures_and_twelve_attempts_are_too_few() {
    let build = |store, pay| {
        let once = IdempotentLayer::new("shop", store).strict().key("/id").max_failures(10);
        Router::new().route("/", post(charge).layer(once)).with_state(pay)
    };
    for (down, spacing) in OUTAGES {
        let ending = play(down, spacing, 12, build).await;
        assert!(ending.dead_letters > 0 && ending.miscounted > 0, "{down:?}, every {spacing} s: {ending:?}");
    }
}
