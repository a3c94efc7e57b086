//! Tests a worker that finishes a task before its producer has recorded the publish.

use std::sync::Arc;

use pushonce::Outcome;
use pushonce::publish::PublishError;
use pushonce_submit::{SubmitError, TaskState};

use crate::submit_crashes::caller::Caller;
use crate::submit_crashes::site::Site;
use crate::submit_crashes::supplier::Supplier;
use crate::submit_crashes::work;
use functional::on_servers;
use pushonce_testing::support::fake_topic::FakeTopic;

on_servers! {
    all {
        work_done_before_the_publish_returns_is_a_success
        work_done_after_an_unanswered_publish_is_replayed
    }
}

#[derive(Debug, Clone, Copy)]
enum Heard {
    Published,
    Nothing,
}

async fn overtaken(site: &Site, answer: Heard) -> (Caller, Arc<Supplier>) {
    let supplier = Arc::new(Supplier::start().await);
    let to = supplier.address();
    let worker = work::worker(site.store(), to);
    // It responds only after the worker has handled the message.
    let seen = supplier.clone();
    let publisher = FakeTopic::calling(async move |topic, message| {
        let published = work::topic(to).publish(&topic, &message).await;
        let push = work::pushes(&seen).pop().unwrap();
        assert_eq!(push.send(&worker).await.outcome, Some(Outcome::Ran));
        match answer {
            Heard::Published => published,
            Heard::Nothing => Err(PublishError::Unanswered { what: "cut off".to_owned(), source: None }),
        }
    });
    (Caller::new(site, publisher, work::TOPIC, "po-1"), supplier)
}

async fn work_done_before_the_publish_returns_is_a_success(site: &Site) {
    let (mut caller, supplier) = overtaken(site, Heard::Published).await;
    let submitted = caller.submit().await.unwrap();
    assert_eq!((submitted.duplicate, submitted.task.state), (false, TaskState::Completed));
    ended(&mut caller, &supplier).await;
}

async fn work_done_after_an_unanswered_publish_is_replayed(site: &Site) {
    let (mut caller, supplier) = overtaken(site, Heard::Nothing).await;
    let Err(SubmitError::Publish { task_id, keyed: true, .. }) = caller.submit().await else {
        panic!("an unanswered publish must be an error")
    };
    caller.ids.insert(task_id);
    ended(&mut caller, &supplier).await;
}

/// Checks that the next submission is a replay of the only task, which was published and ran once.
pub(crate) async fn ended(caller: &mut Caller, supplier: &Supplier) {
    let over = caller.submit().await.unwrap();
    assert_eq!((over.duplicate, over.task.state), (true, TaskState::Completed));
    assert_eq!(caller.ids.len(), 1, "{:?}", caller.ids);
    assert_eq!((work::pushes(supplier).len(), work::effects(supplier).len()), (1, 1), "{supplier}");
}
