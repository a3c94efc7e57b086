//! `follow`: the layer asks the task before the claim, and updates it before the ack.

use std::time::Duration;

use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use pushonce::key::{IntoKey as _, attribute};
use pushonce::layer::{End, PayloadCheck};
use pushonce::store::record::{Ended, Progress, Receipt, Record, State};
use pushonce::store::{Backend as _, Swap};
use pushonce_testing::chaos::{Fault, On, Trips};
use pushonce_testing::support::deadline::Deadline;
use serde_json::json;
use tracing::Level;

use crate::fixture::{Gate, Runs, World, app, assert_outcome, message, panics, posted, send, wrapped};
use crate::layer::callers::{hang_up_at, until};
use crate::layer::follower::{Call, DEFECTS, Defect, Follower, calls_until, task};
use crate::layer::process;
use pushonce_testing::support::log::Log;

#[tokio::test]
async fn the_task_id_is_the_key() {
    let (world, runs) = (World::new(), Runs::default());
    let follower = Follower::of(&world);
    let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
    assert_eq!(message(&app, &task("m-1")).await.result(), (200, "ran"));
    assert_eq!(follower.calls(), calls_until(End::Completed(None)));
    // `wanted` is called before the claim, and `ended` after the completion.
    assert_eq!(follower.states(), [None, Some(State::Done)]);
    // A copy with another message id has the same task. It updates the task again, but does not run.
    assert_eq!(message(&app, &task("m-2")).await.result(), (204, "duplicate"));
    assert_eq!(follower.calls(), calls_until(End::Completed(None)));
    assert_eq!((runs.count(), world.state("m-1").await), (1, None));
}

#[tokio::test]
async fn every_shape_of_push_updates_its_task() {
    let data = BASE64_STANDARD.encode("{}");
    let wrapped = json!({ "message": { "messageId": "1", "data": data, "attributes": { "task-id": "t" } } });
    let event = |request: http::request::Builder| {
        request.header("ce-id", "1").header("ce-source", "//pubsub.googleapis.com/projects/p/topics/t")
    };
    let published = "google.cloud.pubsub.topic.v1.messagePublished";
    let shapes = [
        posted(wrapped.to_string()),
        Request::post("/")
            .header("x-goog-pubsub-message-id", "1")
            .header("task-id", "t")
            .body("{}".into())
            .unwrap(),
        event(Request::post("/"))
            .header("ce-specversion", "1.0")
            .header("ce-type", published)
            .header("content-type", "application/json")
            .body(wrapped.to_string().into())
            .unwrap(),
        Request::post("/")
            .header("content-type", "application/cloudevents+json")
            .body(
                json!({ "specversion": "1.0", "id": "1", "type": published, "data": wrapped,
                        "source": "//pubsub.googleapis.com/projects/p/topics/t" })
                .to_string()
                .into(),
            )
            .unwrap(),
    ];
    for shape in shapes {
        let (world, follower, shown) = (World::new(), Follower::default(), format!("{shape:?}"));
        let app = app(Runs::default().answering(&[200]), world.layer().follow(follower.clone()));
        assert_eq!(send(&app, shape).await.result(), (200, "ran"), "{shown}");
        assert_eq!(follower.calls(), calls_until(End::Completed(None)), "{shown}");
        assert_eq!(world.state("t").await, Some((State::Done, Ended::Fresh, 0)), "{shown}");
    }
}

#[tokio::test]
async fn a_message_without_a_task_uses_the_layers_key() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let layer = world.layer().key(attribute("po")).allow_unguarded().follow(follower.clone());
    let app = app(runs.answering(&[200]), layer);
    // The third task id is invalid, so it is ignored.
    for attributes in [
        json!({ "po": "1" }),
        json!({ "po": "2", "task-id": " " }),
        json!({ "po": "3", "task-id": "somebody else's" }),
    ] {
        let plain = json!({ "messageId": "m", "attributes": attributes });
        assert_eq!(message(&app, &plain).await.result(), (200, "ran"));
        assert_eq!(message(&app, &plain).await.result(), (204, "duplicate"));
    }
    assert_eq!(message(&app, &json!({ "messageId": "m" })).await.result(), (200, "unguarded"));
    assert_eq!((follower.calls(), runs.count()), (vec![], 4));
    for key in ["1", "2", "3"] {
        assert_eq!(world.state(key).await, Some((State::Done, Ended::Fresh, 0)));
    }
    assert_eq!(world.state("somebody else's").await, None);
}

#[tokio::test]
async fn a_duplicate_by_business_key_updates_its_task() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let app = app(runs.answering(&[200]), world.layer().key(attribute("po")).follow(follower.clone()));
    let published = json!({ "messageId": "m-1", "attributes": { "po": "1" } });
    let submitted = json!({ "messageId": "m-2", "attributes": { "po": "1", "task-id": "t" } });
    assert_eq!(message(&app, &published).await.result(), (200, "ran"));
    assert_eq!(message(&app, &submitted).await.result(), (204, "duplicate"));
    assert_eq!((follower.calls(), runs.count()), (calls_until(End::Completed(None)), 1));
    assert_eq!(world.state("t").await, None);
}

#[tokio::test]
async fn a_message_that_does_not_match_its_task_is_nacked() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    follower.conflicts();
    let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
    assert_eq!(message(&app, &task("m")).await.result(), (409, "conflict"));
    assert_eq!((follower.calls(), runs.count()), (vec![Call::Wanted("t".into())], 0));
    assert_eq!((world.state("m").await, world.failures().await.len()), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_claimed_if_the_task_is_unavailable() {
    for defect in DEFECTS {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let follower = Follower::default();
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        follower.at_wanted(defect);
        assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"), "{defect:?}");
        let line = log.outcome();
        assert_eq!((line.level, line.field("key")), (Level::ERROR, "orders:t"), "{defect:?}");
        assert!(line.field("error").starts_with("the task could not be asked"), "{line:?}");
        assert_eq!((runs.count(), world.chaos.take()), (0, Trips::default()), "{defect:?}");
        assert_eq!(message(&app, &task("m")).await.result(), (200, "ran"), "{defect:?}");
    }
}

#[tokio::test]
async fn a_cancelled_task_is_acked_without_a_claim() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let follower = Follower::default();
    follower.unwanted();
    let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "skipped"));
    let line = log.outcome();
    assert_eq!((line.level, line.field("event"), line.field("key")), (Level::INFO, "skipped", "orders:t"));
    assert!(line.field("error").contains("cancelled"), "{line:?}");
    assert_eq!((runs.count(), world.state("t").await), (0, None));
    assert_eq!(world.chaos.take().swaps, 0);
    assert_eq!(follower.calls(), [Call::Wanted("t".into()), Call::Ended("t".into(), End::Skipped)]);
}

#[tokio::test(start_paused = true)]
async fn work_that_began_before_a_cancellation_finishes() {
    let (world, follower) = (World::new(), Follower::default());
    let (app, gate) = Gate::app(world.layer().follow(follower.clone()));
    let first = gate.send(&app, wrapped(&task("m"))).await;
    follower.unwanted();
    // If this process crashes, a redelivery must update the task, so this copy is not acked.
    assert_eq!(message(&app, &task("m")).await.result(), (503, "in-progress"));
    follower.calls();
    // As if the process crashed between the completion and the update of the task.
    follower.at_ended(Defect::Fails);
    gate.open();
    assert_eq!(first.await.unwrap().status, 503);
    assert_eq!(follower.ends(), [End::Completed(None)]);
    world.chaos.next(On::Read, Fault::Stall(Duration::from_secs(60)));
    assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "duplicate"));
    assert_eq!((follower.ends(), gate.arrivals()), (vec![End::Completed(None)], 1));
}

#[tokio::test(start_paused = true)]
async fn a_failed_delivery_does_not_end_its_task() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let failing = app(runs.answering(&[500, 404, 302]), world.layer().follow(follower.clone()));
    for status in [500, 404, 500] {
        assert_eq!(message(&failing, &task("m")).await.result(), (status, "failed"));
    }
    let panicking = app(post(panics), world.layer().follow(follower.clone()));
    assert_eq!(message(&panicking, &task("m")).await.result(), (500, "failed"));
    let layer = world.layer().time_limit(Duration::from_secs(1)).follow(follower.clone());
    let late = app(post(std::future::pending::<()>), layer);
    assert_eq!(message(&late, &task("m")).await.result(), (504, "failed"));
    // The claim stays after a timeout, so the redelivery finds a holder.
    assert_eq!(message(&failing, &task("m")).await.result(), (503, "in-progress"));
    assert_eq!(follower.ends(), []);
}

#[tokio::test]
async fn a_duplicate_updates_the_task_from_its_receipt() {
    for (progress, expected, end) in [
        (Progress::Finished, (204, "duplicate"), End::Completed(None)),
        (Progress::Rejected, (204, "duplicate"), End::DeadLettered),
        (Progress::Started, (204, "lost"), End::Lost),
    ] {
        let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        message(&app, &task("m")).await;
        rewritten(&world, progress).await;
        follower.calls();
        assert_eq!(message(&app, &task("m")).await.result(), expected);
        assert_eq!((follower.calls(), runs.count()), (calls_until(end), 1));
    }
}

/// Changes the progress in the record of `t`, and ends its lease.
async fn rewritten(world: &World, progress: Progress) {
    let key = ("orders", "t").into_key().unwrap();
    let stored = world.memory.read(&key).await.unwrap().unwrap();
    let receipt = stored.record.receipt.clone().map(|receipt| Receipt { progress, at: 0, ..receipt });
    let next = Record { receipt, lease: Duration::ZERO, ..stored.record };
    let swap = world.memory.swap(&key, Some(&stored.version), &next).await.unwrap();
    assert!(matches!(swap, Swap::Written(_)));
}

#[tokio::test(start_paused = true)]
async fn lost_work_updates_its_task_on_each_delivery() {
    let (world, runs, follower) = (World::paused(), Runs::default(), Follower::default());
    let layer = world.layer().at_most_once().follow(follower.clone());
    let app = app(runs.answering(&[500, 200]), layer);
    assert_eq!(message(&app, &task("m")).await.result(), (500, "lost"));
    assert_eq!(follower.calls(), calls_until(End::Lost));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "lost"));
    assert_eq!((follower.calls(), runs.count()), (calls_until(End::Lost), 1));
    // A message that was never claimed is not lost.
    world.chaos.always(On::Claim, Fault::Fail);
    let other = json!({ "messageId": "m", "attributes": { "task-id": "other" } });
    assert_eq!(message(&app, &other).await.result(), (503, "unavailable"));
    assert_eq!(follower.ends(), []);
    world.chaos.heal();
    assert_eq!(message(&app, &other).await.result(), (200, "ran"));
    assert_eq!(message(&app, &other).await.result(), (204, "duplicate"));
    assert_eq!((follower.ends(), runs.count()), (vec![End::Completed(None); 2], 2));
}

#[tokio::test(start_paused = true)]
async fn a_redelivery_retries_a_failed_task_update() {
    for (defect, statuses, once, expected, end) in DEFECTS.into_iter().flat_map(|defect| {
        [
            (defect, [200], false, (204, "duplicate"), End::Completed(None)),
            (defect, [500], true, (204, "lost"), End::Lost),
        ]
    }) {
        let (world, runs, (log, _guard)) = (World::paused(), Runs::default(), Log::capture());
        let follower = Follower::default();
        let layer = world.layer().follow(follower.clone());
        let layer = if once { layer.at_most_once() } else { layer };
        let app = app(runs.answering(&statuses), layer);
        follower.at_ended(defect);
        assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"), "{defect:?}");
        let line = assert_outcome(&log, "unavailable", Level::ERROR);
        assert!(line.field("error").contains("its task could not be updated"), "{line:?}");
        assert_eq!(line.field("handler_status"), statuses[0].to_string());
        // The first redelivery fails to update the task, and the second succeeds.
        follower.at_ended(defect);
        assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"), "{defect:?}");
        assert_eq!(message(&app, &task("m")).await.result(), expected, "{defect:?}");
        assert_eq!((follower.ends(), runs.count()), (vec![end; 3], 1));
    }
}

#[tokio::test(start_paused = true)]
async fn unrecorded_work_is_acked_if_the_task_update_fails() {
    for defect in DEFECTS {
        let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
        let follower = Follower::default();
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        world.chaos.always(On::Complete, Fault::Fail);
        follower.at_ended(defect);
        // A nack would repeat the work.
        assert_eq!(message(&app, &task("m")).await.result(), (200, "uncertain"), "{defect:?}");
        assert_eq!(follower.calls(), calls_until(End::Completed(None)));
        let line = assert_outcome(&log, "uncertain", Level::ERROR);
        for said in ["in time", "its task could not be updated"] {
            assert!(line.field("error").contains(said), "{line:?}");
        }
        world.chaos.heal();
        let deadline = Deadline::until("a copy is a duplicate");
        while message(&app, &task("m")).await.result() != (204, "duplicate") {
            deadline.check();
            tokio::time::sleep(Duration::from_secs(1)).await;
            follower.calls();
        }
        // The task update is also retried in the background.
        assert_eq!(follower.calls()[..2], calls_until(End::Completed(None)));
        assert_eq!(runs.count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_is_retried_during_a_task_update() {
    let (world, follower) = (World::new(), Follower::default());
    let app = app(Runs::default().answering(&[200]), world.layer().follow(follower.clone()));
    world.chaos.always(On::Complete, Fault::Fail);
    follower.at_ended(Defect::Hangs);
    let sent = tokio::spawn(async move { message(&app, &task("m")).await.result().0 });
    until(async || follower.calls().contains(&Call::Ended("t".into(), End::Completed(None)))).await;
    world.chaos.heal();
    until(async || world.state("t").await == Some((State::Done, Ended::Fresh, 0))).await;
    assert!(!sent.is_finished(), "the answer waits for the task update");
    assert_eq!(sent.await.unwrap(), 200);
}

#[tokio::test]
async fn a_replaced_run_updates_its_task_and_is_acked() {
    let (world, follower) = (World::new(), Follower::default());
    let operator = world.clone();
    let handler = async move || operator.forget("t");
    let app = app(post(handler), world.layer().follow(follower.clone()));
    follower.at_ended(Defect::Fails);
    assert_eq!(message(&app, &task("m")).await.result(), (200, "uncertain"));
    assert_eq!(follower.calls(), calls_until(End::Completed(None)));
}

#[tokio::test]
async fn a_hang_up_does_not_stop_the_task_update() {
    let (world, follower) = (World::new(), Follower::default());
    let (app, gate) = Gate::app(world.layer().follow(follower.clone()));
    let _served = hang_up_at(&gate, app, &task("m")).await;
    assert_eq!(follower.calls(), [Call::Wanted("t".into())]);
    gate.open();
    until(async || follower.calls() == [Call::Ended("t".into(), End::Completed(None))]).await;
    assert_eq!(world.state("t").await, Some((State::Done, Ended::Fresh, 0)));
}

#[tokio::test]
async fn serialize_works_for_messages_of_a_task() {
    let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
    let layer = world.layer().serialize(attribute("po")).follow(follower.clone());
    let app = app(runs.answering(&[200]), layer);
    let order = json!({ "messageId": "m", "attributes": { "task-id": "t", "po": "1" } });
    assert_eq!(message(&app, &order).await.result(), (200, "ran"));
    assert_eq!(follower.calls(), calls_until(End::Completed(None)));
    assert_eq!(message(&app, &task("m")).await.result(), (422, "unkeyed"));
    assert_eq!((follower.calls(), runs.count()), (vec![], 1));
}

#[tokio::test]
async fn another_payload_for_a_task_is_a_conflict() {
    // A nack does not update the task.
    for (check, expected, ends) in
        [(PayloadCheck::Alert, (204, "conflict"), 2), (PayloadCheck::Refuse, (409, "conflict"), 1)]
    {
        let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
        let app = app(runs.answering(&[200]), world.layer().payload_check(check).follow(follower.clone()));
        let with = |data: &str| {
            let data = BASE64_STANDARD.encode(data);
            json!({ "messageId": "m", "data": data, "attributes": { "task-id": "t" } })
        };
        assert_eq!(message(&app, &with("1")).await.result(), (200, "ran"));
        assert_eq!(message(&app, &with("2")).await.result(), expected);
        assert_eq!((follower.ends(), runs.count()), (vec![End::Completed(None); ends], 1));
    }
}

#[test]
fn a_disabled_layer_updates_no_task() {
    process::alone("layer::follow::a_disabled_layer_updates_no_task", &[("PUSHONCE_DISABLED", "1")], async {
        let (world, runs, follower) = (World::new(), Runs::default(), Follower::default());
        follower.unwanted();
        let app = app(runs.answering(&[200]), world.layer().follow(follower.clone()));
        assert_eq!(message(&app, &task("m")).await.status, 200);
        assert_eq!((follower.calls(), runs.count()), (vec![], 1));
    });
}
