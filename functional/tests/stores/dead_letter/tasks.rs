//! A dead letter fails its task, and a redrive restarts it, on every store.

use pushonce::Store;

use pushonce::inbox::{NotKept, RedriveError, Redriven};
use pushonce::layer::{End, Follow, Wanted};
use pushonce::store::{BoxError, BoxFuture};
use pushonce_submit::dead_letter::{Received, receiver};
use pushonce_submit::{Submitter, Task, TaskState, Tasks, Why};
use pushonce_testing::Push;
use pushonce_testing::chaos::{Chaos, Fault, On};

use crate::dead_letter::fixture::{TOPIC, delivery, fake_topic, forwarded, letters, plain, published};
use crate::dead_letter::site::Site;
use functional::on_servers;
use pushonce_testing::support::fake_topic::PublishFault;

on_servers! {
    all {
        a_redriven_task_can_complete
        a_copy_does_not_fail_a_redriven_task
    }
}

/// A submitted task, and the push of its dead letter.
async fn submitted(store: &Store) -> (Task, Push) {
    let (_, publisher) = fake_topic();
    let submitter = Submitter::new(store.clone(), publisher, TOPIC);
    let submission = submitter.submit("charge", &serde_json::json!({ "po": "po-1" })).idempotency_key("po-1");
    let task = submission.send().await.unwrap().task;
    let push = forwarded("d-1").attribute("task-id", task.task_id.to_string());
    (task, push)
}

async fn state(store: &Store, task: &Task) -> (TaskState, Option<Why>) {
    let task = Tasks::new(store.clone()).get(task.task_id).await.unwrap().expect("the task exists");
    (task.state, task.why)
}

const FAILED: (TaskState, Option<Why>) = (TaskState::Failed, Some(Why::DeadLettered));
const PROCESSING: (TaskState, Option<Why>) = (TaskState::Processing, None);
const COMPLETED: (TaskState, Option<Why>) = (TaskState::Completed, None);

async fn a_redriven_task_can_complete(site: &Site) {
    let (store, letters) = (site.store(), letters(site));
    let tasks = Tasks::new(store.clone());
    let (task, push) = submitted(&store).await;
    assert_eq!(state(&store, &task).await, PROCESSING);
    let received = receiver(store.clone()).follow(tasks.clone()).keep(&delivery(&push)).await.unwrap();
    assert_eq!(state(&store, &task).await, FAILED);

    let (topics, publisher) = fake_topic();
    let redrive = || letters.redrive(&received.entry().id).follow(tasks.clone());
    let would = redrive().dry_run().to(&publisher, TOPIC).await.unwrap();
    let Redriven::WouldPublish { topic, key: None, task: Some(named), bytes: 13, .. } = would else {
        panic!("{would:?}")
    };
    assert_eq!((&*topic, named), (TOPIC, task.task_id.to_string()));
    assert_eq!((state(&store, &task).await, topics.count()), (FAILED, 0));

    published(redrive().to(&publisher, TOPIC).await.unwrap());
    assert_eq!(state(&store, &task).await, PROCESSING);
    assert_eq!(topics.messages()[0].attributes["task-id"], task.task_id.to_string());
    tasks.ended(&task.task_id.to_string(), End::Completed(None)).await.unwrap();
    assert!(matches!(redrive().to(&publisher, TOPIC).await.unwrap(), Redriven::Before(_)));
    assert_eq!((state(&store, &task).await, topics.count()), (COMPLETED, 1));
}

async fn a_copy_does_not_fail_a_redriven_task(site: &Site) {
    let (store, letters) = (site.store(), letters(site));
    let tasks = Tasks::new(store.clone());
    let (task, push) = submitted(&store).await;
    let receiver = receiver(store.clone()).follow(tasks.clone());
    let received = receiver.keep(&delivery(&push)).await.unwrap();
    let (_, publisher) = fake_topic();
    let redrive = letters.redrive(&received.entry().id).follow(tasks);
    published(redrive.to(&publisher, TOPIC).await.unwrap());
    let copy = receiver.keep(&delivery(&push)).await.unwrap();
    assert!(matches!(copy, Received::Copy(_)), "{copy:?}");
    assert_eq!(state(&store, &task).await, PROCESSING);
}

#[tokio::test]
async fn the_next_delivery_fails_the_task_after_an_outage() {
    let records: Store = Store::memory();
    let (task, push) = submitted(&records).await;
    // The task is in another store, which is down.
    let out = Chaos::new(records.clone());
    out.always(On::Any, Fault::Fail);
    let store: Store = Store::memory();
    let receiver = receiver(store.clone()).follow(Tasks::new(out.clone()));
    let refused = receiver.keep(&delivery(&push)).await;
    assert!(matches!(refused, Err(NotKept::Follow(_))), "{refused:?}");
    out.heal();
    let copy = receiver.keep(&delivery(&push)).await.unwrap();
    assert!(matches!(copy, Received::Copy(_)), "the dead letter was kept before");
    assert_eq!(state(&records, &task).await, FAILED);
}

#[tokio::test]
async fn an_unpublished_redrive_leaves_the_task_failed() {
    let store: Store = Store::memory();
    let (task, push) = submitted(&store).await;
    let tasks = Tasks::new(store.clone());
    let received = receiver(store.clone()).follow(tasks.clone()).keep(&delivery(&push)).await.unwrap();
    let letters = plain(store.clone());
    let (topics, publisher) = fake_topic();
    let redrive = || letters.redrive(&received.entry().id).follow(tasks.clone());
    for fails in [PublishFault::Unavailable, PublishFault::Refuse] {
        topics.next(fails);
        let failed = redrive().to(&publisher, TOPIC).await;
        assert!(matches!(failed, Err(RedriveError::NotPublished(_))), "{failed:?}");
        assert_eq!((state(&store, &task).await, topics.count()), (FAILED, 0));
    }
    // The message may have been published, so the task may run.
    topics.next(PublishFault::Unanswered);
    let unknown = redrive().to(&publisher, TOPIC).await;
    assert!(matches!(unknown, Err(RedriveError::Unanswered(_))), "{unknown:?}");
    assert_eq!(state(&store, &task).await, PROCESSING);
    published(redrive().to(&publisher, TOPIC).await.unwrap());
    assert_eq!(topics.count(), 2, "a second message, as the error has warned");
}

#[tokio::test]
async fn the_next_redrive_repairs_a_tasks_state() {
    let records: Store = Store::memory();
    let (task, push) = submitted(&records).await;
    let store: Store = Store::memory();
    let tasks = Tasks::new(records.clone());
    let received = receiver(store.clone()).follow(tasks.clone()).keep(&delivery(&push)).await.unwrap();
    let letters = plain(store.clone());
    let (topics, publisher) = fake_topic();

    // The first step fails, so nothing is published.
    let out = Chaos::new(records.clone());
    out.always(On::Any, Fault::Fail);
    let redrive = || letters.redrive(&received.entry().id);
    let failed = redrive().follow(Tasks::new(out.clone())).to(&publisher, TOPIC).await;
    assert!(matches!(failed, Err(RedriveError::Follow(_))), "{failed:?}");
    assert_eq!((state(&records, &task).await, topics.count()), (FAILED, 0));

    topics.next(PublishFault::Refuse);
    let failed = redrive().follow(OnceOnly(tasks.clone())).to(&publisher, TOPIC).await;
    assert!(matches!(failed, Err(RedriveError::NotSetBack { .. })), "{failed:?}");
    assert_eq!(state(&records, &task).await, PROCESSING);
    topics.next(PublishFault::Refuse);
    redrive().follow(tasks.clone()).to(&publisher, TOPIC).await.unwrap_err();
    assert_eq!((state(&records, &task).await, topics.count()), (FAILED, 0));
}

#[tokio::test]
async fn a_dead_letter_with_another_input_changes_no_task() {
    let store: Store = Store::memory();
    let (task, _) = submitted(&store).await;
    let tasks = Tasks::new(store.clone());
    let (_, publisher) = fake_topic();
    let other = Push::bytes("other").id("d-1").attribute("task-id", task.task_id.to_string());
    let received = receiver(store.clone()).follow(tasks.clone()).keep(&delivery(&other)).await.unwrap();
    assert_eq!(state(&store, &task).await, PROCESSING);
    tasks.ended(&task.task_id.to_string(), End::DeadLettered).await.unwrap();
    let redrive = plain(store.clone()).redrive(&received.entry().id).follow(tasks);
    published(redrive.to(&publisher, TOPIC).await.unwrap());
    assert_eq!(state(&store, &task).await, FAILED);
}

/// Restarts a task, but fails to set it back to failed.
#[derive(Debug)]
struct OnceOnly(Tasks);

impl Follow for OnceOnly {
    fn attribute(&self) -> &str {
        self.0.attribute()
    }

    fn wanted<'a>(&'a self, id: &'a str, data: &'a [u8]) -> BoxFuture<'a, Result<Wanted, BoxError>> {
        self.0.wanted(id, data)
    }

    fn ended<'a>(&'a self, _: &'a str, _: End) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Err("a planned failure".into()) })
    }

    fn redriven<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), BoxError>> {
        self.0.redriven(id)
    }
}
