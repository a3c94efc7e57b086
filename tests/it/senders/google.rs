//! The keys of Cloud Scheduler's forced runs and of Cloud Tasks' names.

use std::time::Duration;

use pushonce::sender::{CloudScheduler, CloudTasks};
use pushonce::{IdempotentLayer, attribute, message_id};
use pushonce_testing::own::log::Log;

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
