//! Tests `CloudTasksPublisher` with a fake Cloud Tasks, which calls a real server.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::publish::{Message, Publisher as _};
use pushonce::sender::CloudTasks;
use pushonce::{Ack, Delivery, IdempotentLayer, Lease, Store};
use pushonce_submit::publish::CloudTasksPublisher;
use pushonce_submit::{Submitter, TaskState};
use tokio::net::TcpListener;

use crate::publish::fake_cloud_tasks::FakeCloudTasks;

const QUEUE: &str = "projects/p/locations/europe-west1/queues/charges";

/// A port for the service, and a publisher of tasks that call it.
async fn service(fake: &FakeCloudTasks) -> (TcpListener, CloudTasksPublisher) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/charge", listener.local_addr().unwrap());
    (listener, CloudTasksPublisher::fake(url, &*fake.url).unwrap())
}

#[tokio::test]
async fn a_submitted_task_runs_once_through_cloud_tasks() {
    let fake = FakeCloudTasks::start().await;
    let (listener, publisher) = service(&fake).await;
    let store = Store::memory();
    let submitter = Submitter::new(store.clone(), Arc::new(publisher), QUEUE);
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    let handler = async move |delivery: Delivery| -> pushonce::Result {
        let run = counted.fetch_add(1, Ordering::SeqCst);
        assert_eq!(delivery.attempt(), Some(u32::try_from(run).unwrap() + 1));
        assert_eq!(delivery.json::<u32>().unwrap(), 1200);
        if run == 0 { Err("the bank is down".into()) } else { Ok(Ack) }
    };
    let layer = IdempotentLayer::new("charge", store).sender(CloudTasks).follow(submitter.tasks());
    let app = Router::new().route("/charge", post(handler).layer(layer));
    tokio::spawn(async move { axum::serve(listener, app).await });

    let submit = || submitter.submit("charge", &1200).idempotency_key("po-1").send();
    let task = submit().await.unwrap().task.task_id;
    assert_eq!(fake.answers(2).await, [500, 200]);
    assert_eq!(submit().await.unwrap().task.task_id, task);
    let done = submitter.tasks().get(task).await.unwrap().unwrap();
    assert_eq!((done.state, runs.load(Ordering::SeqCst), fake.created().len()), (TaskState::Completed, 2, 1));
    assert_eq!(
        fake.created()[0]["name"],
        format!("{QUEUE}/tasks/{}", CloudTasks::task_name(&task.to_string()))
    );
}

#[tokio::test]
async fn a_task_is_created_once_however_often_it_is_published() {
    let fake = FakeCloudTasks::start().await;
    let (_listener, publisher) = service(&fake).await;
    let publisher = publisher
        .service_account("tasks@p.iam.gserviceaccount.com")
        .audience("https://orders.example.run.app")
        .delay(Duration::from_secs(3600))
        .deadline(Duration::from_secs(1800));
    let attributes = [("task-id".to_owned(), "7".to_owned())].into();
    let message = Message { data: "7".into(), attributes, ordering_key: None };
    let first = publisher.publish(QUEUE, &message).await.unwrap();
    assert_eq!(publisher.publish(QUEUE, &message).await.unwrap(), first);
    let [task] = &fake.created()[..] else { panic!("not one task") };
    assert_eq!(task["name"], format!("{QUEUE}/tasks/7902699be42c8a8e-7"));
    assert_eq!(task["dispatchDeadline"], "1800s");
    assert!(task["scheduleTime"].is_string(), "{task}");
    assert_eq!(task["httpRequest"]["oidcToken"]["serviceAccountEmail"], "tasks@p.iam.gserviceaccount.com");

    assert_eq!(task["httpRequest"]["oidcToken"]["audience"], "https://orders.example.run.app");

    let mut odd = message;
    odd.attributes.insert("customer".to_owned(), "Müller".to_owned());
    assert!(!publisher.publish(QUEUE, &odd).await.unwrap_err().is_transient());
}

#[tokio::test]
async fn a_long_job_goes_on_in_another_task() {
    let fake = FakeCloudTasks::start().await;
    let (listener, publisher) = service(&fake).await;
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        for step in ["fetch", "sort", "store"] {
            let work = async |_| {
                counted.fetch_add(1, Ordering::SeqCst);
                Ok::<_, Infallible>(())
            };
            lease.run_step(step, work).await?;
        }
        Ok(Ack)
    };
    let publisher = Arc::new(publisher);
    let layer = IdempotentLayer::new("import", Store::memory()).sender(CloudTasks);
    let layer = layer.slices(Duration::ZERO, publisher.clone(), QUEUE);
    let app = Router::new().route("/charge", post(handler).layer(layer));
    tokio::spawn(async move { axum::serve(listener, app).await });
    publisher.publish(QUEUE, &Message { data: "1".into(), ..Message::default() }).await.unwrap();
    assert_eq!(fake.answers(3).await, [200, 200, 200]);
    assert_eq!((runs.load(Ordering::SeqCst), fake.created().len()), (3, 3));
}

#[tokio::test]
async fn an_oversized_task_is_rejected_before_its_key_is_taken() {
    let fake = FakeCloudTasks::start().await;
    let (_listener, publisher) = service(&fake).await;
    let submitter = Submitter::new(Store::memory(), Arc::new(publisher), QUEUE);
    let submit = |bytes| submitter.submit("charge", &"x".repeat(bytes)).idempotency_key("po-1").send();
    let error = pushonce_core::chain::chain(&submit(1 << 20).await.unwrap_err());
    assert!(error.contains("Cloud Tasks takes 1048576"), "{error}");
    assert!(!submit(10).await.unwrap().duplicate);
    assert_eq!(fake.created().len(), 1);
}

#[tokio::test]
async fn a_delay_beyond_the_keys_ttl_gets_a_warning() {
    const DAY: Duration = Duration::from_secs(86_400);
    let fake = FakeCloudTasks::start().await;
    let (_listener, publisher) = service(&fake).await;
    for (ttl, warnings) in [(DAY, 1), (3 * DAY, 0)] {
        let (log, _guard) = pushonce_testing::support::log::Log::capture();
        let submitter = Submitter::new(Store::memory(), Arc::new(publisher.clone().delay(2 * DAY)), QUEUE)
            .idempotency_ttl(ttl);
        for key in ["a", "b"] {
            submitter.submit("charge", &1).idempotency_key(key).send().await.unwrap();
        }
        let lines = log.lines();
        assert_eq!(
            lines.iter().filter(|line| line.field("message").contains("raise `idempotency_ttl`")).count(),
            warnings
        );
    }
}
