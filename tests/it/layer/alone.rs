//! The body budget, `PUSHONCE_DISABLED` and `drain`, which belong to the process. Each test has a process of its own.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::routing::{any, post};
use http::{Method, Request};
use pushonce::key::attribute;
use pushonce::sender::CloudTasks;
use pushonce::store::record::{Ended, State};
use pushonce::{Drained, Failure, Lease, drain};
use pushonce_core::__private::isolate_background;
use pushonce_testing::chaos::{Fault, On, Trips};
use serde_json::json;
use tracing::Level;

use crate::fixture::{Gate, Runs, World, app, assert_outcome, posted, push, send, wrapped};
use crate::layer::process;
use pushonce_testing::support::log::Log;

/// Runs a test of this module in a process of its own.
fn alone(name: &str, variables: &[(&str, &str)], body: impl Future<Output = ()>) {
    process::alone(&format!("layer::alone::{name}"), variables, body);
}

/// A push with this message id and body length.
fn sized(id: &str, length: usize) -> http::Request<Body> {
    let body = format!(r#"{{"message":{{"messageId":"{id}"}}}}"#);
    posted(format!("{body}{}", " ".repeat(length - body.len())))
}

#[test]
fn a_push_over_the_body_budget_is_answered_503() {
    let name = "a_push_over_the_body_budget_is_answered_503";
    alone(name, &[], async {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let (held, gate) = Gate::app(world.layer().body_limit(1000).body_budget(1000));
        let first = gate.send(&held, sized("m-1", 700)).await;
        world.chaos.take();
        assert_eq!(send(&held, sized("m-2", 301)).await.result(), (503, "unavailable"));
        let line = assert_outcome(&log, "unavailable", Level::ERROR);
        assert!(line.field("error").contains("1000"), "{line:?}");
        assert_eq!((world.chaos.take(), world.state("m-2").await), (Trips::default(), None));
        // The refused body no longer counts, so a smaller one fits.
        let second = gate.send(&held, sized("m-3", 300)).await;
        gate.open();
        gate.open();
        assert_eq!(first.await.unwrap().result(), (200, "ran"));
        gate.open();
        assert_eq!(second.await.unwrap().result(), (200, "ran"));
        // The whole budget is free again.
        let third = gate.send(&held, sized("m-4", 1000)).await;
        gate.open();
        assert_eq!(third.await.unwrap().result(), (200, "ran"));
    });
}

#[test]
fn a_disabled_layer_runs_every_delivery() {
    let name = "a_disabled_layer_runs_every_delivery";
    alone(name, &[("PUSHONCE_DISABLED", "on")], async {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let counted = runs.clone();
        let handler = post(async move |lease: Lease| {
            lease.run_step("count", async |_| Ok::<_, Infallible>(counted.add())).await?;
            Ok::<_, Failure>(http::StatusCode::ACCEPTED)
        });
        let app = app(handler, world.layer());
        for _ in 0..2 {
            assert_eq!(push(&app, "m").await.result(), (202, ""));
        }
        assert_eq!(send(&app, posted("no push at all")).await.result(), (202, ""));
        assert_eq!((runs.count(), world.chaos.trips()), (3, Trips::default()));
        let lines = log.lines();
        assert!(matches!(&lines[..], [line] if line.level == Level::WARN), "{lines:?}");
        assert!(lines[0].field("message").contains("PUSHONCE_DISABLED"), "{lines:?}");
    });
}

#[test]
fn a_layer_cannot_be_disabled_on_cloud_run() {
    let variables = [("PUSHONCE_DISABLED", "1"), ("K_SERVICE", "orders")];
    alone("a_layer_cannot_be_disabled_on_cloud_run", &variables, async {
        let world = World::new();
        let refused = world.layer().check().unwrap_err();
        assert!(refused.to_string().starts_with("`PUSHONCE_DISABLED` is for tests only"), "{refused}");
        let built = std::panic::catch_unwind(|| app(Runs::default().answering(&[200]), World::new().layer()));
        assert!(built.is_err());
    });
}

#[test]
fn the_environment_describes_the_service_and_its_subscription() {
    let name = "the_environment_describes_the_service_and_its_subscription";
    alone(name, &[("PUSHONCE_LEASE_SECONDS", "45"), ("PUSHONCE_RETENTION_SECONDS", "3000")], async {
        let layer = World::new().layer();
        assert!(format!("{layer:?}").contains("lease: 45s"), "{layer:?}");
        let refused = layer.check().unwrap_err();
        assert!(refused.to_string().contains("retention is 3000s: expected more than"), "{refused}");
        // Only Pub/Sub has a retention.
        layer.sender(CloudTasks).check().unwrap();
    });
}

#[test]
fn every_change_needs_a_token_if_the_environment_asks_for_it() {
    let auth = [
        ("PUSHONCE_PUSH_AUTH", "platform"),
        ("PUSHONCE_PUSH_AUDIENCE", "orders"),
        ("PUSHONCE_PUSH_SERVICE_ACCOUNT", "pusher@p.iam.gserviceaccount.com"),
    ];
    let name = "every_change_needs_a_token_if_the_environment_asks_for_it";
    for disabled in ["0", "1"] {
        let variables = [&auth[..], &[("PUSHONCE_DISABLED", disabled)]].concat();
        alone(name, &variables, async {
            let runs = Runs::default();
            let counted = runs.clone();
            let handler = any(async move || {
                counted.add();
            });
            let app = app(handler, World::new().layer());
            let request = |method| Request::builder().method(method).uri("/").body(Body::from("{}")).unwrap();
            for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
                assert_eq!(
                    send(&app, request(method.clone())).await.result(),
                    (401, "unauthorized"),
                    "{method}"
                );
            }
            assert_eq!(runs.count(), 0);
            // A service may show its customers a page at the same path.
            assert_eq!(send(&app, request(Method::GET)).await.result(), (200, ""));
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_process_finishes_work_and_starts_none() {
    let _background = isolate_background();
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let (held, gate) = Gate::app(world.layer());
    let first = gate.send(&held, sized("m-1", 100)).await;
    let drained = tokio::spawn(drain(Duration::from_secs(8)));
    tokio::task::yield_now().await;
    let guarded = app(runs.answering(&[200]), world.layer());
    let unguarded = app(runs.answering(&[200]), world.layer().key(attribute("po")).allow_unguarded());
    for app in [guarded, unguarded] {
        assert_eq!(push(&app, "m-2").await.result(), (503, "unavailable"));
        assert_outcome(&log, "unavailable", Level::INFO);
    }
    assert_eq!((runs.count(), world.state("m-2").await), (0, None));
    gate.open();
    assert_eq!(first.await.unwrap().result(), (200, "ran"));
    assert_eq!(drained.await.unwrap(), Drained { cancelled: false, left: 0 });
}

#[tokio::test(start_paused = true)]
async fn a_drain_cancels_handlers_that_take_too_long() {
    let _background = isolate_background();
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let layers =
        [world.layer(), world.layer().at_most_once(), world.layer().key(attribute("po")).allow_unguarded()];
    let mut sent = Vec::new();
    for (at, layer) in layers.into_iter().enumerate() {
        let (held, gate) = Gate::app(layer);
        sent.push(gate.send(&held, sized(&format!("m-{at}"), 100)).await);
    }
    assert_eq!(drain(Duration::from_secs(8)).await, Drained { cancelled: true, left: 0 });
    let outcome = ["unavailable", "lost", "unavailable"];
    for (sent, outcome) in sent.into_iter().zip(outcome) {
        assert_eq!(sent.await.unwrap().result(), (503, outcome));
    }
    let levels: Vec<_> =
        log.outcomes().iter().map(|line| (line.field("event").to_owned(), line.level)).collect();
    assert_eq!(levels.iter().filter(|line| **line == ("lost".to_owned(), Level::ERROR)).count(), 1);
    assert_eq!(levels.iter().filter(|line| **line == ("unavailable".to_owned(), Level::WARN)).count(), 2);
    // Something that the handler started may still run, so its claim stays.
    assert_eq!(world.state("m-0").await, Some((State::Claimed, Ended::Fresh, 0)));
    assert_eq!(world.state("m-1").await.unwrap().0, State::Done);
}

#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_while_its_entity_is_released() {
    let _background = isolate_background();
    let world = World::new();
    let (held, gate) = Gate::app(world.layer().serialize(attribute("po")));
    let message = json!({ "messageId": "m", "attributes": { "po": "1" } });
    let sent = gate.send(&held, wrapped(&message)).await;
    // The release of the entity starts after 6 s. The drain cancels the rest after 7 s.
    world.chaos.next(On::Release, Fault::Stall(Duration::from_millis(1500)));
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(6)).await;
        gate.open();
    });
    assert_eq!(drain(Duration::from_secs(8)).await, Drained { cancelled: true, left: 0 });
    assert_eq!(sent.await.unwrap().result(), (200, "ran"));
    assert_eq!(world.state("m").await.unwrap().0, State::Done);
}
