//! Cloud Scheduler and Cloud Tasks: their keys, and the advice on a route of another sender.

use std::time::Duration;

use pushonce::IdempotentLayer;
use pushonce::key::{attribute, message_id};
use pushonce::sender::{CloudScheduler, CloudTasks};
use pushonce_testing::Push;
use pushonce_testing::support::log::Log;

use super::fixture::{changed, counted, sent, world};
use crate::fixture::{Runs, events, send};

#[tokio::test]
async fn a_forced_run_leaves_the_tick_and_clock_skew_repeats_none() {
    for rule in [message_id(), attribute("X-CloudScheduler-ScheduleTime")] {
        for (ahead, expected) in [(3600, 2), (10, 2), (9, 1), (0, 1)] {
            let ((world, clock), runs) = (world(24 * 3600 - ahead), Runs::default());
            let layer = IdempotentLayer::new("nightly", world.store.clone()).sender(CloudScheduler);
            let app = counted(&runs, layer.key(rule.clone()));
            for wait in [0, 0, ahead, 5] {
                clock.advance(Duration::from_secs(wait));
                assert!(matches!(sent(&app, "cloud-scheduler-3-next-tick").await.status, 200 | 204));
            }
            assert_eq!(runs.count(), expected, "{ahead} s ahead, {rule:?}");
        }
    }
}

#[tokio::test]
async fn a_task_has_one_key_with_and_without_its_hash() {
    let (world, _clock) = world(0);
    let app =
        counted(&Runs::default(), IdempotentLayer::new("charge", world.store.clone()).sender(CloudTasks));
    for (name, status) in [("7", 200), ("7902699be42c8a8e-7", 204), ("0000000000000000-7", 200)] {
        let task = changed("cloud-tasks-1", |push| {
            push.headers.insert("task-id", "7".parse().unwrap());
            push.headers.insert("x-cloudtasks-taskname", name.parse().unwrap());
        });
        assert_eq!(send(&app, task).await.status, status, "{name}");
    }
}

#[tokio::test]
async fn a_key_rule_that_merges_two_queues_is_logged() {
    let ((world, _clock), (log, _guard)) = (world(0), Log::capture());
    let layer = IdempotentLayer::new("two-queues", world.store.clone()).sender(CloudTasks);
    let app = counted(&Runs::default(), layer.key(attribute("x-cloudtasks-taskname")));
    for (queue, errors) in [("mail", 0), ("mail", 0), ("sms", 1)] {
        send(
            &app,
            changed("cloud-tasks-1", |push| *push = push.clone().replace("x-cloudtasks-queuename", queue)),
        )
        .await;
        assert_eq!(events(&log, "shared-consumer").len(), errors);
    }
}

#[tokio::test]
async fn a_tick_or_a_task_runs_once_and_on_another_route_is_told_its_sender() {
    let layer = || IdempotentLayer::new("jobs", pushonce::Store::memory());
    let (tick, task) = (Push::tick("2026-01-05T02:00:00Z"), Push::bytes("{}").webhook(CloudTasks));
    for (push, layer) in [(&tick, layer().sender(CloudScheduler)), (&task, layer().sender(CloudTasks))] {
        let app = counted(&Runs::default(), layer);
        assert_eq!([push.send(&app).await.status, push.send(&app).await.status], [200, 204]);
    }
    let untimed = Push::empty().unwrapped_without_metadata().header("x-cloudscheduler-jobname", "job");
    for (push, layer, advice) in [
        (&tick, layer(), r#"sender = "cloud-scheduler""#),
        (&task, layer(), ".sender(CloudTasks)"),
        (&task, layer().sender(CloudScheduler), ".sender(CloudTasks)"),
        (&task, layer().key("/id"), "finds no text or number"),
        (&untimed, layer().sender(CloudScheduler), "lacks the header `x-cloudscheduler-scheduletime`"),
    ] {
        let answer = push.send(&counted(&Runs::default(), layer)).await;
        assert!(
            answer.status.is_client_error() && format!("{answer:?}").replace('\\', "").contains(advice),
            "{answer:?}"
        );
    }
}
