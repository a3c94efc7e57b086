//! The manual's figures about retries follow from Pub/Sub's backoff, and the defaults outlast an outage of a night.

use std::fs::read_to_string;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse as _;
use axum::routing::post;
use functional::root;
use http::StatusCode;
use pushonce::sizing::Sizing;
use pushonce::store::Memory;
use pushonce::{Ack, Delivery, IdempotentLayer, Lease, Store};
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::{Push, PushSimulator, TokioClock};
use tokio::time::Instant;

/// The shortest and the longest time of this many attempts.
fn minutes(max_delivery_attempts: u32) -> [u64; 2] {
    let window = Sizing { max_delivery_attempts, ..Sizing::default() }.retry_window();
    [window.start(), window.end()].map(|time| (time.as_secs() + 30) / 60)
}

#[test]
fn the_table_of_retry_times_is_computed() {
    let page = read_to_string(root().join("docs/cloud-run.md")).unwrap();
    let rows = [5, 12, 26, 50, 100].map(|attempts| {
        let [shortest, longest] = minutes(attempts);
        let to = if longest > shortest { format!(" to {longest}") } else { String::new() };
        format!("| {attempts} | {shortest}{to} |\n")
    });
    let table = format!("| attempts or failures | minutes |\n|---|---|\n{}\n", rows.concat());
    assert!(page.contains(&table), "{table}");
}

const NIGHT: Duration = Duration::from_secs(8 * 3600);

/// A subscription with the module's defaults.
fn subscription(app: Router, attempts: u32) -> PushSimulator<Router> {
    let Sizing { min_backoff, max_backoff, ack_deadline, .. } = Sizing::default();
    let simulator = PushSimulator::new(app).retry_policy(min_backoff, max_backoff).ack_deadline(ack_deadline);
    simulator.dead_letter_after(attempts).delivery_limit(1_000_000)
}

fn store() -> Store {
    let clock = Arc::new(TokioClock::new());
    Store::new(Memory::with_clock(clock.clone())).with_clock(clock)
}

#[tokio::test(start_paused = true)]
async fn the_defaults_outlast_a_night_without_the_provider_the_store_or_the_service() {
    for (missing, has_push_backoff) in
        ["provider", "store", "service"].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let (morning, effects, plain) = (Instant::now() + NIGHT, Arc::new(AtomicUsize::new(0)), store());
        let is_down = move |part: &str| part == missing && Instant::now() < morning;
        let (counted, chaos) = (effects.clone(), Chaos::new(plain.clone()));
        let handler = async move |lease: Lease| -> pushonce::Result {
            let count = || counted.fetch_add(1, Ordering::SeqCst);
            lease.run_step("charge", async |_| Ok::<_, String>(count())).await?;
            lease
                .run_step("mail", async |_| if is_down("provider") { Err("down") } else { Ok(count()) })
                .await?;
            Ok(Ack)
        };
        let layer = IdempotentLayer::without_env(
            "shop",
            Store::from(chaos.clone()).with_clock(plain.clock().clone()),
        );
        let front_end = move |request: Request, next: Next| async move {
            match is_down("service") {
                true => StatusCode::SERVICE_UNAVAILABLE.into_response(),
                false => next.run(request).await,
            }
        };
        let app = Router::new().route("/", post(handler)).layer(layer).layer(from_fn(front_end));
        let simulator = subscription(app, Sizing::default().max_delivery_attempts);
        let mut simulator = if has_push_backoff { simulator.push_backoff() } else { simulator };
        if missing == "store" {
            chaos.always(On::Any, Fault::LoseBefore);
        }
        for hour in 0..8 {
            (0..3).for_each(|order| _ = simulator.publish(Push::json(&order).id(format!("{hour}-{order}"))));
            simulator.run_for(NIGHT / 8).await;
        }
        chaos.heal();
        let report = simulator.run().await;
        let found = (report.acked.len(), report.dead_letters.len(), effects.load(Ordering::SeqCst));
        assert_eq!(found, (24, 0, 48), "without the {missing}");
    }
}

/// The median, the 99th percentile and the longest delay of a healthy message, in seconds. One is published every 30 seconds
/// for twelve hours, and five of the first hour are poison. With ordering, they are spread over 50 ordering keys.
async fn delays_beside_poison(attempts: u32, is_ordered: bool) -> [u64; 3] {
    let handler = async |delivery: Delivery| match delivery.json() {
        Ok(true) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::OK,
    };
    let app = Router::new().route("/", post(handler)).layer(IdempotentLayer::without_env("shop", store()));
    let (mut simulator, pause) = (subscription(app, attempts).push_backoff(), Duration::from_secs(30));
    if is_ordered {
        simulator = simulator.ordered();
    }
    for number in 0..1440_u32 {
        let push = Push::json(&(number < 115 && number % 23 == 0)).id(number.to_string());
        simulator.publish(if is_ordered { push.ordering_key((number % 50).to_string()) } else { push });
        simulator.run_for(pause).await;
    }
    let report = simulator.run().await;
    assert_eq!(report.dead_letters.len(), 5);
    let acked = report.deliveries.iter().filter(|attempt| attempt.ending == pushonce_testing::Ending::Acked);
    let mut delays: Vec<_> =
        acked.map(|it| (it.sent - pause * it.message_id.parse().unwrap()).as_secs()).collect();
    delays.sort_unstable();
    [delays.len() / 2, delays.len() * 99 / 100, delays.len() - 1].map(|rank| delays[rank])
}

#[tokio::test(start_paused = true)]
async fn a_few_poison_messages_delay_only_their_ordering_keys() {
    for (attempts, is_ordered) in [(100, false), (26, false), (100, true), (26, true), (12, true)] {
        let [median, p99, longest] = delays_beside_poison(attempts, is_ordered).await;
        println!("{attempts} attempts, ordered: {is_ordered}: {median} s, {p99} s, {longest} s");
        assert!(median == 0 && (is_ordered || longest < 60));
    }
}
