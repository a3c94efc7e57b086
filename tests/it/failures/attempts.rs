//! The attempts of a key, and its marker in the failure index.

use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use http::StatusCode;
use pushonce::key::IntoKey as _;
use pushonce::store::AttemptOutcome::{Crashed, Failed, Panicked, Succeeded, TimedOut};
use pushonce::store::{BoxError, Status};
use pushonce::{Ack, Failure, Lease};
use pushonce_testing::ManualClock;
use pushonce_testing::chaos::Trips;
use pushonce_testing::support::log::Log;
use serde_json::json;

use super::Shop;
use crate::fixture::members;
use crate::fixture::{DAY, Runs, World, app, panics, push, send, wrapped};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[tokio::test]
async fn a_first_success_stores_nothing_more() {
    let world = World::new();
    let app = app(Runs::default().answering(&[200]), world.layer().max_failures(3));
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(world.chaos.take(), Trips { reads: 0, swaps: 2 });
    assert!(members(&world.record(("orders", "m")).await.unwrap()).keys().eq(["origin"]));
    assert_eq!(world.live_records().await, 1);
}

#[tokio::test]
async fn an_attempt_has_its_time_step_error_and_trace() {
    let clock = ManualClock::new();
    let (world, (log, _guard)) = (World::on(Arc::new(clock.clone())), Log::capture());
    let slow = async move |lease: Lease| -> pushonce::Result {
        clock.advance(Duration::from_millis(1500));
        lease.run_step("mail", async |_| Err::<(), _>("SMTP 535")).await?;
        Ok(Ack)
    };
    let mut request = wrapped(&json!({ "messageId": "m" }));
    request.headers_mut().insert("traceparent", format!("00-{TRACE}-00f067aa0ba902b7-01").parse().unwrap());
    assert_eq!(send(&app(post(slow), world.layer()), request).await.result(), (500, "failed"));
    let stored = &members(&world.record(("orders", "m")).await.unwrap())["attempts"]["last"];
    let expected = json!([{
        "run": 1, "at_us": 1_767_225_600_000_000_u64, "duration_ms": 1500, "outcome": "failed", "step": "mail",
        "error": "SMTP 535", "trace_id": TRACE,
    }]);
    assert_eq!(*stored, expected);
    assert_eq!(log.outcome().field("step"), "mail");
}

#[tokio::test]
async fn the_last_five_attempts_outlive_the_success_but_the_request_does_not() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer());
    for _ in 0..7 {
        assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    }
    assert_eq!(world.letters().await.len(), 1);
    shop.fix();
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    let attempts: Vec<_> =
        world.attempts("m").await.iter().map(|attempt| (attempt.run, attempt.outcome)).collect();
    assert_eq!(attempts, [(4, Failed), (5, Failed), (6, Failed), (7, Failed), (8, Succeeded)]);
    assert_eq!(world.live_records().await, 1);
}

#[tokio::test]
async fn errors_can_be_left_out() {
    let world = World::new();
    push(&app(Shop::default().route(), world.layer().omit_errors()), "m").await;
    let [attempt] = &world.attempts("m").await[..] else { panic!("one attempt") };
    assert_eq!((attempt.step.as_deref(), &attempt.error), (Some("mail"), &None));
}

#[tokio::test]
async fn each_kind_of_failure_has_a_bounded_message() {
    let tolerant = async |lease: Lease| -> pushonce::Result {
        let _ = lease.run_step("optional", async |_| Err::<(), _>("ignored")).await;
        Err(Failure::new("the real cause"))
    };
    let own_error_type =
        async |lease: Lease| match lease.run_step("mail", async |_| Err::<(), _>("SMTP 535")).await {
            Ok(()) => StatusCode::OK,
            Err(_) => StatusCode::BAD_GATEWAY,
        };
    let long = format!("{}…", "é".repeat(248));
    for (route, outcome, step, error) in [
        (post(async || Failure::new("é".repeat(10_000))), Failed, None, &*long),
        (
            post(async || (StatusCode::BAD_GATEWAY, "no stock")),
            Failed,
            None,
            "the handler returned 502 Bad Gateway: no stock",
        ),
        (post(tolerant), Failed, None, "the real cause"),
        (post(own_error_type), Failed, Some("mail"), "SMTP 535"),
        (post(panics), Panicked, None, "the work panicked: no"),
    ] {
        let world = World::new();
        push(&app(route, world.layer()), "m").await;
        let [attempt] = &world.attempts("m").await[..] else { panic!("one attempt") };
        assert_eq!(
            (attempt.outcome, attempt.step.as_deref(), attempt.error.as_deref()),
            (outcome, step, Some(error))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_names_its_step_and_does_not_extend_the_lease() {
    let world = World::paused();
    let hangs = async |lease: Lease| -> pushonce::Result {
        lease.run_step("ship", |_| std::future::pending::<Result<(), BoxError>>()).await?;
        Ok(Ack)
    };
    let app = app(post(hangs), world.layer().time_limit(Duration::from_secs(5)));
    assert_eq!(push(&app, "m").await.result(), (504, "failed"));
    let status = world.store.inspect(&("orders", "m").into_key().unwrap()).await.unwrap().unwrap().status;
    assert_eq!(status, Status::Held { left: Duration::from_secs(25) });
    tokio::time::sleep(Duration::from_secs(25)).await;
    push(&app, "m").await;
    let attempts = world.attempts("m").await;
    let attempts: Vec<_> =
        attempts.iter().map(|attempt| (attempt.run, attempt.outcome, attempt.step.as_deref())).collect();
    assert_eq!(attempts, [(1, TimedOut, Some("ship")), (2, TimedOut, Some("ship"))]);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_records_the_crash() {
    let world = World::paused();
    let crashes = pushonce::lock(("orders", "m"), &world.store).time_limit(Duration::from_secs(1));
    crashes.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    tokio::time::sleep(Duration::from_secs(30)).await;
    push(&app(Runs::default().answering(&[200]), world.layer()), "m").await;
    let attempts: Vec<_> =
        world.attempts("m").await.iter().map(|attempt| (attempt.run, attempt.outcome)).collect();
    assert_eq!(attempts, [(1, Crashed), (2, Succeeded)]);
}

#[tokio::test]
async fn new_work_under_an_expired_key_has_no_attempts() {
    let (world, clock) = World::manual();
    let app = app(Runs::default().answering(&[500, 200]), world.layer());
    assert_eq!([push(&app, "m").await.status, push(&app, "m").await.status], [500, 200]);
    clock.advance(8 * DAY);
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(world.attempts("m").await, []);
}
