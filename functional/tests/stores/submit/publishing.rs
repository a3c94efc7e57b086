//! After a failed publish, an immediate retry submits the same task.

use std::time::Duration;

use pushonce::publish::PublishError;
use pushonce_submit::{SubmitError, TaskState};

use crate::submit::fixture::{World, in_progress, is_conflict};
use crate::submit::site::Site;
use functional::on_servers;
use pushonce_testing::support::fake_topic::PublishFault;

on_servers! {
    all {
        a_retry_after_a_failed_publish_submits_the_same_task
    }
}

async fn a_retry_after_a_failed_publish_submits_the_same_task(site: &Site) {
    let world =
        World::on(site.store()).with(|submitter| submitter.publish_timeout(Duration::from_millis(500)));
    let faults = [
        PublishFault::Refuse,
        PublishFault::Unavailable,
        PublishFault::Unanswered,
        PublishFault::Panic,
        PublishFault::Hang,
    ];
    for fault in faults {
        let key = format!("{fault:?}");
        let mut ids = Vec::new();
        // Twice, because a retry may fail, too.
        for _ in 0..2 {
            world.publisher.next(fault);
            let failed = world.charge(&key).send().await;
            let Err(SubmitError::Publish { task_id, keyed: true, source }) = failed else {
                panic!("{failed:?}")
            };
            let maybe = matches!(fault, PublishFault::Unanswered | PublishFault::Panic | PublishFault::Hang);
            assert_eq!(source.may_have_published(), maybe, "{fault:?}");
            assert_eq!(source.is_transient(), !matches!(fault, PublishFault::Refuse), "{fault:?}");
            ids.push(task_id);
            assert!(is_conflict(&world.other(&key).send().await), "{fault:?}");
        }
        let made = world.charge(&key).send().await.unwrap();
        assert_eq!((made.duplicate, made.task.state), (false, TaskState::Processing));
        ids.push(made.task.task_id);
        assert!(ids.iter().all(|id| *id == ids[0]), "{fault:?}: {ids:?}");
        assert_eq!(in_progress(&world.charge(&key).send().await), Some(ids[0]));
        // All messages belong to this task.
        let sent = world.tasks();
        let sent = sent.iter().filter(|id| **id == ids[0]).count();
        assert_eq!(
            sent,
            if matches!(fault, PublishFault::Unanswered | PublishFault::Hang) { 3 } else { 1 },
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn a_failed_submission_without_a_key_says_so() {
    let world = World::in_memory();
    world.publisher.next(PublishFault::Unanswered);
    let failed = world.submitter.submit_bytes("charge", "any").send().await;
    let unanswered = |source: &PublishError| matches!(source, PublishError::Unanswered { .. });
    assert!(
        matches!(&failed, Err(SubmitError::Publish { keyed: false, source, .. }) if unanswered(source)),
        "{failed:?}"
    );
}

#[tokio::test]
async fn a_queue_without_a_topic_uses_the_submitters() {
    let world = World::in_memory().with(|submitter| submitter.queue("mail", "mails"));
    for queue in ["mail", "other"] {
        world.charge(queue).queue(queue).send().await.unwrap();
    }
    let messages = world.publisher.published();
    let topics: Vec<_> = messages.iter().map(|(topic, _)| topic.as_str()).collect();
    assert_eq!(topics, ["mails", "tasks"]);
}

#[tokio::test]
async fn an_invalid_traceparent_is_left_out() {
    let world = World::in_memory();
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    for (key, text) in [("a", trace.to_owned()), ("b", "none".to_owned()), ("c", "x".repeat(5000))] {
        world.charge(key).traceparent(text).send().await.unwrap();
    }
    let messages = world.publisher.published();
    let traces =
        messages.iter().map(|(_, message)| message.attributes.get("googclient_traceparent").cloned());
    assert_eq!(traces.collect::<Vec<_>>(), [Some(trace.to_owned()), None, None]);
}
