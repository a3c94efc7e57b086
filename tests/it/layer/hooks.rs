//! Hooks are called for every outcome, and can't change the answer.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::guard::{RunError, mutex};
use pushonce::key::{attribute, key_fn};
use pushonce::layer::PayloadCheck;
use pushonce::{DeadLetter, Failure, IdempotentLayer, Outcome};
use pushonce_testing::chaos::{Fault, On};
use serde_json::json;

use crate::fixture::{Runs, TOPIC, World, app, message, posted, push, send, two_steps, with_data};
use crate::layer::follower::{Follower, task};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::log::Log;

type Calls = Arc<Mutex<Vec<(Outcome, u16, Option<u16>)>>>;

/// Every outcome of this layer. `PushAuthLayer` handles the missing one.
fn hookable() -> impl Iterator<Item = Outcome> {
    Outcome::ALL.iter().copied().filter(|outcome| *outcome != Outcome::Unauthorized)
}

/// Adds a hook on every outcome that records its calls.
fn hooked(layer: IdempotentLayer, calls: &Calls) -> IdempotentLayer {
    hookable().fold(layer, |layer, outcome| {
        let calls = calls.clone();
        layer.on(outcome, move |report| {
            assert_eq!((report.outcome, report.consumer.as_str()), (outcome, "orders"));
            calls.lock().unwrap().push((report.outcome, report.status, report.handler_status));
            Ok(())
        })
    })
}

#[tokio::test(start_paused = true)]
async fn hooks_are_called_once_for_each_outcome() {
    let world = World::new();
    let runs = Runs::default();
    let ok = || runs.answering(&[202]);
    let heard = Calls::default();
    let layer = hooked(world.layer().payload_check(PayloadCheck::Alert), &heard);
    let plain = app(ok(), layer.clone());
    message(&plain, &with_data("m", "a")).await;
    message(&plain, &with_data("m", "a")).await;
    message(&plain, &with_data("m", "b")).await;
    send(&plain, posted("[]")).await;
    push(&plain, " ").await;
    push(&app(runs.answering(&[404]), layer.clone()), "m-1").await;
    push(&app(ok(), layer.clone().allow_unguarded()), " ").await;
    push(&app(runs.answering(&[422]), layer.clone().at_most_once()), "m-2").await;
    push(&app(ok(), layer.clone().key(key_fn(|_| Err("no".into())))), "m-3").await;
    let serial = app(ok(), layer.clone().serialize(attribute("po")));
    let holder = app(
        axum::routing::post(async move || {
            let held = json!({ "messageId": "m-5", "attributes": { "po": "1" } });
            // In another task, because it is misuse if a holder waits for its own key.
            tokio::spawn(async move { message(&serial, &held).await }).await.unwrap();
        }),
        world.layer().serialize(attribute("po")),
    );
    message(&holder, &json!({ "messageId": "m-4", "attributes": { "po": "1" } })).await;
    let topic = FakeTopic::new();
    let rejecting = layer.clone().dead_letters(topic.publisher(), TOPIC);
    push(&app(axum::routing::post(async || Failure::new(DeadLetter::new("no"))), rejecting), "m-8").await;
    let follower = Follower::of(&world);
    follower.unwanted();
    message(&app(ok(), layer.clone().follow(follower)), &task("m-9")).await;
    let (next, handler) = (FakeTopic::new(), axum::routing::post(two_steps));
    push(&app(handler, layer.clone().slices(Duration::ZERO, next, "next")), "m-10").await;
    for (layer, version) in [(world.layer(), "2"), (layer.clone(), "1")] {
        let versioned = app(ok(), layer.serialize(attribute("po")).newest(attribute("v")));
        message(&versioned, &json!({ "messageId": version, "attributes": { "po": "2", "v": version } }))
            .await;
    }
    let deferred = app(ok(), layer.clone().deferred());
    pushonce_testing::ManualTimer::new(&deferred);
    push(&deferred, "m-11").await;
    push(&crate::one_transaction::fixture::with_late_step(|layer| hooked(layer, &heard)), "m-12").await;
    world.chaos.always(On::Complete, Fault::Fail);
    push(&plain, "m-6").await;
    world.chaos.always(On::Any, Fault::Fail);
    push(&plain, "m-7").await;
    let heard = heard.lock().unwrap().clone();
    let wanted = [
        (Outcome::Ran, 200, Some(202)),
        (Outcome::Duplicate, 204, None),
        (Outcome::Conflict, 500, None),
        (Outcome::Refused, 400, None),
        (Outcome::Unkeyed, 422, None),
        (Outcome::Failed, 404, Some(404)),
        (Outcome::Unguarded, 200, Some(202)),
        (Outcome::Lost, 422, Some(422)),
        (Outcome::Misuse, 500, None),
        (Outcome::InProgress, 503, None),
        (Outcome::DeadLettered, 200, Some(500)),
        (Outcome::Skipped, 204, None),
        (Outcome::Continued, 200, None),
        (Outcome::Stale, 204, None),
        (Outcome::Waiting, 202, None),
        (Outcome::Incomplete, 200, Some(500)),
        (Outcome::Uncertain, 200, Some(202)),
        (Outcome::Unavailable, 503, None),
    ];
    assert_eq!(heard, wanted);
    assert_eq!(wanted.len(), hookable().count());
}

#[test]
fn a_hook_that_would_never_be_called_is_refused() {
    let layer = World::new().layer().on(Outcome::Ran, |_| Ok(()));
    assert!(layer.check().is_ok());
    let refused = layer.on(Outcome::Unauthorized, |_| Ok(())).check().unwrap_err();
    assert!(refused.to_string().starts_with("the hook on `unauthorized` would never be called"), "{refused}");
}

#[tokio::test]
async fn a_failing_hook_does_not_change_the_answer() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let heard = Runs::default();
    let counted = heard.clone();
    let layer = world
        .layer()
        .on(Outcome::Ran, |_| panic!("a hook that panics"))
        .on(Outcome::Ran, |_| Err("a hook that fails".into()))
        .on(Outcome::Duplicate, |_| panic!("a hook that panics"))
        .on(Outcome::Duplicate, move |report| {
            assert_eq!(report.key.unwrap().to_string(), "orders:m");
            assert_eq!(report.delivery.unwrap().message_id(), Some("m"));
            counted.add();
            Ok(())
        });
    let app = app(runs.answering(&[200]), layer);
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert_eq!((runs.count(), heard.count()), (1, 1));
    let failed: Vec<_> = log
        .lines()
        .iter()
        .map(|line| line.field("failed").to_owned())
        .filter(|text| !text.is_empty())
        .collect();
    assert_eq!(failed, ["a hook that panics", "a hook that fails", "a hook that panics"]);
}

/// The handler's error.
#[derive(Debug, thiserror::Error)]
#[error("closed")]
struct Closed;

#[tokio::test]
async fn a_hook_finds_the_handlers_error_among_the_sources() {
    let world = World::new();
    let found = Arc::new(Mutex::new(Vec::new()));
    let seen = found.clone();
    let layer = world.layer().on(Outcome::Failed, move |report| {
        let mut at = report.error;
        while let Some(error) = at {
            seen.lock().unwrap().push((error.is::<Closed>(), error.is::<RunError>()));
            at = error.source();
        }
        Ok(())
    });
    let store = world.store.clone();
    let handler = axum::routing::post(async move || {
        mutex("supplier", &store).run(async { Err::<(), _>(Closed.into()) }).await?;
        Ok::<_, pushonce::Failure>(pushonce::Ack)
    });
    push(&app(handler, layer), "m").await;
    assert_eq!(*found.lock().unwrap(), [(false, false), (false, true), (true, false)]);
}
