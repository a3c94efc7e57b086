//! Follows a task on the real Pub/Sub emulator: it fails, becomes a dead letter, is redriven once, and completes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::Router;
use axum::routing::post;
use functional::listing::all_pages;
use functional::local_server;
use functional::wait::{self, DEADLINE};
use pushonce::inbox::{Inbox, Redriven, Source, StoredRequest};
use pushonce::publish::Publisher;
use pushonce::{Ack, DeadLetter, Failure, IdempotentLayer};
use pushonce_submit::dead_letter::receiver;
use pushonce_submit::publish::CloudPubSub;
use pushonce_submit::{Submitter, TaskId, TaskState, Tasks};
use serde_json::json;

use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{POLL, Stage, scenarios};

scenarios! {
    on one:
        a_task_dead_lettered_by_pubsub_is_redriven_once
        a_task_dead_lettered_by_its_handler_is_redriven_once
}

/// A worker that fails until it is repaired, and the receiver of its dead letters.
struct World<'a> {
    stage: &'a Stage,
    tasks: Tasks,
    letters: Inbox,
    publisher: Arc<dyn Publisher>,
    repaired: Arc<AtomicBool>,
    runs: Arc<AtomicUsize>,
}

impl<'a> World<'a> {
    async fn of(stage: &'a Stage, failure: fn() -> Failure) -> Self {
        let publisher: Arc<dyn Publisher> = Arc::new(CloudPubSub::from_env().expect("a publisher"));
        for topic in ["tasks", "dead"] {
            stage.pubsub.topic(topic).await;
        }
        let (repaired, runs) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (is_repaired, counted) = (repaired.clone(), runs.clone());
        let charge = move || async move {
            if !is_repaired.load(Ordering::SeqCst) {
                return Err(failure());
            }
            counted.fetch_add(1, Ordering::SeqCst);
            Ok(Ack)
        };
        let tasks = Tasks::new(stage.store.clone());
        let layer = IdempotentLayer::new("charge", stage.store.clone())
            .follow(tasks.clone())
            .dead_letters(publisher.clone(), stage.pubsub.resource("topics", "dead"));
        let receiver = receiver(stage.store.clone()).follow(tasks.clone());
        let app = Router::new().route("/charge", post(charge).layer(layer)).nest("/dead", receiver.router());
        let url = format!("http://{}", local_server::serve(app).await);
        let policy = Push::new().dead_letter("dead", 5);
        stage.subscribe("charge", "tasks", &format!("{url}/charge"), policy).await;
        stage.subscribe("dead-push", "dead", &format!("{url}/dead"), Push::new()).await;
        let letters = Inbox::new(stage.site.store());
        Self { stage, tasks, letters, publisher, repaired, runs }
    }

    fn topic(&self) -> String {
        self.stage.pubsub.resource("topics", "tasks")
    }

    async fn submit(&self) -> TaskId {
        let submitter = Submitter::new(self.stage.store.clone(), self.publisher.clone(), self.topic());
        let submission = submitter.submit("charge", &json!({ "po": "po-1" })).idempotency_key("po-1");
        let task = submission.send().await.expect("the task is submitted").task;
        assert_eq!(task.state, TaskState::Processing);
        task.task_id
    }

    async fn await_task(&self, id: TaskId, state: TaskState) {
        let task =
            async || self.tasks.get(id).await.expect("the store answers").expect("the task has a record");
        assert!(
            wait::until(DEADLINE, POLL, async || task().await.state == state).await,
            "the task is not {state}"
        );
    }

    /// Waits for the only dead letter, which can arrive after its task has failed.
    async fn only(&self) -> StoredRequest {
        let listed = wait::poll(DEADLINE, POLL, async || {
            let list = async |page| self.letters.letters(&page).await.map(|it| (it.found, it.next)).unwrap();
            let listed = all_pages(list).await;
            let is_received =
                |it: &Result<StoredRequest, _>| it.as_ref().is_ok_and(|it| it.message_id.is_some());
            listed.iter().any(is_received).then_some(listed)
        });
        let listed = listed.await.expect("no dead letter has come");
        let [Ok(entry)] = &listed[..] else { panic!("expected one dead letter: {listed:?}") };
        entry.clone()
    }

    /// Runs the task from its failure to its success, and returns the dead letter.
    async fn plays(&self) -> StoredRequest {
        let id = self.submit().await;
        self.await_task(id, TaskState::Failed).await;
        let entry = self.only().await;
        assert!(entry.is_open());
        assert_eq!(entry.attributes["task-id"], id.to_string());

        self.repaired.store(true, Ordering::SeqCst);
        let redrive = || self.letters.redrive(&entry.id).follow(self.tasks.clone());
        let redriven = redrive().to(&self.publisher, &self.topic()).await.expect("the letter is redriven");
        assert!(matches!(redriven, Redriven::Published(_)), "{redriven:?}");
        self.await_task(id, TaskState::Completed).await;
        let is_deleted = async || self.letters.show(&entry.id).await.unwrap().is_none();
        assert!(wait::until(DEADLINE, POLL, is_deleted).await, "the copy's success has left the payload");
        redrive().to(&self.publisher, &self.topic()).await.expect_err("nothing is left to redrive");
        assert_eq!(self.runs.load(Ordering::SeqCst), 1);
        entry
    }
}

async fn a_task_dead_lettered_by_pubsub_is_redriven_once(stage: &Stage) {
    let world = World::of(stage, || Failure::from("not yet")).await;
    let entry = world.plays().await;
    assert_eq!((entry.source, entry.attempts), (Source::Attempts, Some(5)));
}

async fn a_task_dead_lettered_by_its_handler_is_redriven_once(stage: &Stage) {
    let world = World::of(stage, || Failure::new(DeadLetter::new("no such article"))).await;
    let entry = world.plays().await;
    assert_eq!((entry.source, entry.reason.as_deref()), (Source::Handler, Some("no such article")));
    assert_eq!(
        entry.key.as_deref(),
        Some(&*entry.attributes["task-id"]),
        "the letter has the key of its task"
    );
}
