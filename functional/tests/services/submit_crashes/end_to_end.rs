//! Follows a task through the real Pub/Sub emulator while its producer and worker are killed at every step.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use pushonce_submit::publish::CloudPubSub;
use pushonce_submit::{TaskState, Tasks};

use crate::submit_crashes::caller::Caller;
use crate::submit_crashes::front::{Answer, Front};
use crate::submit_crashes::point::{KEYS, Point, TASKS};
use crate::submit_crashes::program::{Role, kill_at, start_worker};
use crate::submit_crashes::pubsub::{PubSub, Push};
use crate::submit_crashes::site::Site;
use crate::submit_crashes::storm::states;
use crate::submit_crashes::supplier::Supplier;
use crate::submit_crashes::{report, work};
use functional::on_servers;
use functional::wait::DEADLINE;

/// A seventh of the usual rounds, because the emulator waits a second before each new delivery.
fn rounds() -> usize {
    crate::submit_crashes::storm::rounds().div_ceil(7)
}

on_servers! { [sqlite redis postgres datastore_emulator] { a_task_killed_at_every_step_stays_one_task } }

async fn a_task_killed_at_every_step_stays_one_task(site: &Site) {
    let rounds = rounds();
    join_all((0..rounds).map(|round| killed_at_every_step(site, format!("po-{round}")))).await;
    // Each key had one task, and all are completed.
    for space in [TASKS, KEYS] {
        assert_eq!(states(site, space).await, BTreeMap::from([("completed".to_owned(), rounds)]));
    }
    report::test("pubsub-emulator", "a_task_killed_at_every_step_stays_one_task");
}

async fn killed_at_every_step(site: &Site, key: String) {
    let (pubsub, supplier) = (PubSub::from_env("task").await, Supplier::start().await);
    let front = Front::of([]).await;
    pubsub.topic("tasks").await;
    pubsub.push("work", "tasks", &front.url("/"), Push::new()).await;
    let topic = pubsub.resource("topics", "tasks");

    // The worker handles the message of the third producer, and is killed before it can update the task.
    let mut worker = start_worker(site, &supplier, Some(Point::AfterDone)).await;
    front.turn_to([&worker]);
    let publisher = Arc::new(CloudPubSub::from_env().unwrap());
    let mut caller = Caller::new(site, publisher, &topic, &key);
    for point in Point::ALL.into_iter().filter(|point| point.is_of_submission()) {
        let producer = Role::Producer { key: &key, topic: &topic };
        kill_at(point, &mut producer.start(site, &supplier, Some(point))).await;
        caller.outwait_killed_submitter().await;
    }
    let accepted = caller.submit().await.unwrap();
    assert!(!accepted.duplicate, "the task is not marked as completed yet: {accepted:?}");

    kill_at(Point::AfterDone, &mut worker.process).await;
    let mut next = start_worker(site, &supplier, Some(Point::BetweenMoves)).await;
    front.turn_to([&next]);
    kill_at(Point::BetweenMoves, &mut next.process).await;
    let last = start_worker(site, &supplier, None).await;
    front.turn_to([&last]);
    // Both messages must be acked now, because no earlier delivery was.
    let acked = |answers: &[Answer]| answers.iter().filter(|answer| answer.acks()).count() >= 2;
    let answers = front.await_answers(DEADLINE, acked).await;
    assert!(answers.iter().all(|answer| !answer.acks() || answer.outcome == "duplicate"), "{front}");

    let over = caller.submit().await.unwrap();
    let task = Tasks::new(site.store()).get(accepted.task.task_id).await.unwrap().unwrap();
    assert!(over.duplicate, "{over:?}");
    for seen in [&over.task, &task] {
        assert_eq!((seen.task_id, seen.state), (accepted.task.task_id, TaskState::Completed));
    }
    assert_eq!(caller.ids.len(), 1, "{:?}", caller.ids);
    assert_eq!(work::effects(&supplier).len(), 1, "{supplier}");
    pubsub.delete("work").await;
}
