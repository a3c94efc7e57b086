//! Failures: the caller learns whether to retry, the log has the reason, and neither has secrets.

use http::Method;
use pushonce::Store;
use pushonce::key::Key;
use pushonce::store::StoreError;
use pushonce_submit::{Submitter, routes};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::fake_topic::PublishFault;
use pushonce_testing::support::faulty_store::FaultyStore;
use std::time::Duration;
use tracing::Level;

use super::fixture::{TOPIC, World, request, send};
use super::log::Log;

const SAME_KEY: &str = "Send it again with the same idempotency key";

/// The retry gives the same task.
#[tokio::test]
async fn after_a_failed_publish_the_same_key_can_be_sent_again() {
    for (fault, code, copies) in [
        (PublishFault::Unavailable, "PUBLISH_FAILED", 1),
        (PublishFault::Refuse, "PUBLISH_FAILED", 1),
        (PublishFault::Unanswered, "PUBLISH_UNKNOWN", 2),
        (PublishFault::Panic, "PUBLISH_UNKNOWN", 1),
    ] {
        let world = World::new();
        let (log, _guard) = Log::capture();
        world.plan([fault]);
        let failed = world.keyed("k").await;
        assert_eq!(failed.status_and_code(), (503, code));
        assert!(failed.header("retry-after").parse::<u32>().unwrap() >= 1);
        assert!(failed.text("detail").starts_with(SAME_KEY), "{}", failed.text);
        assert_eq!(log.of(Level::ERROR).len(), 1, "{}", log.text());
        assert!(log.of(Level::ERROR)[0].contains(&failed.id()));
        let retried = world.keyed("k").await;
        assert_eq!((retried.status, retried.id()), (202, failed.id()), "{}", retried.text);
        assert_eq!(failed.text("task_url"), retried.header("location"));
        // Both copies have the same task id, so the consumer drops one.
        assert_eq!(world.attributes("task-id"), vec![Some(failed.id()); copies]);
    }
}

#[tokio::test]
async fn without_a_key_the_answer_says_whether_the_task_may_run() {
    for (fault, code, detail) in [
        (PublishFault::Unavailable, "PUBLISH_FAILED", "The task will not run. Send it again."),
        (PublishFault::Unanswered, "PUBLISH_UNKNOWN", "The task may run."),
    ] {
        let world = World::new();
        world.plan([fault]);
        let failed = world.submit("/tasks/charge", &[], r#"{"input":1}"#).await;
        assert_eq!(failed.status_and_code(), (503, code));
        assert!(failed.text("detail").starts_with(detail), "{}", failed.text);
        assert_ne!(failed.header("retry-after"), "");
    }
}

#[tokio::test]
async fn a_store_failure_is_503_and_only_the_log_has_details() {
    for (path, key) in [("/tasks/charge", Some("k")), ("/queues/q/tasks", Some("k")), ("/tasks/charge", None)]
    {
        let world = World::new();
        let (log, _guard) = Log::capture();
        world.chaos.always(On::Any, Fault::Refuse);
        let headers: Vec<_> = key.map(|key| ("idempotency-key", key)).into_iter().collect();
        let body = r#"{"task_type":"charge","input":1}"#;
        let failed = world.submit(path, &headers, body).await;
        assert_eq!(failed.status_and_code(), (503, "STORE_FAILED"));
        assert!(
            failed.text("detail").starts_with("This request published nothing. Send it again"),
            "{}",
            failed.text
        );
        assert!(failed.header("retry-after").parse::<u32>().unwrap() >= 1);
        let lines = log.of(Level::ERROR);
        assert!(matches!(&lines[..], [line] if line.contains("the store refuses")), "{}", log.text());
        assert!(!failed.text.contains("refuses"), "{}", failed.text);
        assert!(world.messages().is_empty());
        world.chaos.heal();
        assert_eq!(world.submit(path, &headers, body).await.status, 202);
        assert_eq!(world.messages().len(), 1);
    }
}

#[tokio::test]
async fn a_store_failure_on_get_or_cancel_is_503() {
    let world = World::new();
    let (log, _guard) = Log::capture();
    let id = world.keyed("k").await.id();
    let (path, cancel) = (format!("/tasks/{id}"), format!("/tasks/{id}/cancel"));
    for (number, (method, path, fault)) in
        [(Method::GET, &path, On::Read), (Method::POST, &cancel, On::Read), (Method::POST, &cancel, On::Swap)]
            .into_iter()
            .enumerate()
    {
        world.chaos.always(fault, Fault::Refuse);
        let failed = world.send(request(method, path, &[], "")).await;
        assert_eq!(failed.status_and_code(), (503, "STORE_FAILED"), "{path}");
        assert_ne!(failed.header("retry-after"), "");
        world.chaos.heal();
        assert_eq!(log.of(Level::ERROR).len(), number + 1, "{}", log.text());
    }
    assert_eq!(world.get(&path).await.text("state"), "processing");
    assert_eq!(world.post(&cancel).await.text("why"), "cancelled");
}

#[tokio::test]
async fn the_log_has_no_payload_key_or_token() {
    let (log, _guard) = Log::capture();
    let world = World::new();
    // Like some databases, it quotes its input in its errors.
    let quote = |key: &Key| StoreError::refused(format!("no table for {}", key.text()));
    let store = FaultyStore::over(Store::memory())
        .on_read(async move |read| Err(quote(&read.key)))
        .on_swap(async move |write| Err(quote(&write.key)));
    let telling = Submitter::new(store.build(), world.publisher.clone(), TOPIC);
    let telling = routes(telling).without_tenants().router();
    let headers = [("idempotency-key", "a-secret-key"), ("authorization", "Bearer a-secret-token")];
    let body = r#"{"task_type":"charge","input":{"iban":"a-secret-iban"}}"#;
    let other = r#"{"task_type":"charge","input":"another-secret"}"#;
    let submit = |body: &str| request(Method::POST, "/tasks/charge", &headers, body);
    assert_eq!(send(&telling, submit(body)).await.status_and_code(), (503, "STORE_FAILED"));
    for fault in
        [PublishFault::Refuse, PublishFault::Unavailable, PublishFault::Unanswered, PublishFault::Panic]
    {
        world.plan([fault]);
        assert_eq!(world.send(submit(body)).await.status, 503);
    }
    assert_eq!(world.send(submit(body)).await.status, 202);
    assert_eq!(world.send(submit(body)).await.status, 409);
    assert_eq!(world.send(submit(other)).await.status, 422);
    assert_eq!(world.send(submit("{\"input\":a-secret-iban")).await.status, 400);
    let odd = request(Method::POST, "/tasks/charge", &[("idempotency-key", "\"a-secret-key")], body);
    assert_eq!(world.send(odd).await.status, 400);
    let text = log.text();
    assert!(text.contains("a submission could not be recorded") && text.contains("no table for"), "{text}");
    assert!(text.contains("not known to be published"), "{text}");
    assert!(!text.contains("secret"), "{text}");
}

#[tokio::test]
async fn an_invalid_submitter_is_500() {
    let world = World::new();
    let (log, _guard) = Log::capture();
    let app = routes(world.submitter.clone().creating_lease(Duration::ZERO)).without_tenants().router();
    let answer = send(&app, request(Method::POST, "/tasks/charge", &[], r#"{"input":1}"#)).await;
    assert_eq!(answer.status_and_code(), (500, "INTERNAL"), "{}", answer.text);
    assert_eq!(log.of(Level::ERROR).len(), 1, "{}", log.text());
    world.untouched();
}
