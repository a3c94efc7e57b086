//! Answers to submissions, and to requests about a task.

use axum::Router;
use axum::routing::post;
use http::Method;
use pushonce::layer::End;
use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::support::fake_topic::PublishFault;

use super::fixture::{World, request, send};

const QUEUE: &str = "/queues/mail/tasks";

#[tokio::test]
async fn a_new_task_is_202_with_its_url_in_location() {
    let world = World::new();
    let body = r#"{"task_type":"charge","input":{"order":7},"idempotency_key":"k"}"#;
    let answer = world.submit(QUEUE, &[], body).await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    let member = |member| answer.text(member);
    assert_eq!((member("task_type"), member("queue"), member("state")), ("charge", "mail", "processing"));
    assert_eq!((member("scope"), member("idempotency_key")), ("queue:mail", "k"));
    assert_eq!(answer.json["duplicate"], false);
    assert_eq!(answer.header("idempotent-replayed"), "");
    assert!(!answer.text.contains("order"), "no input: {}", answer.text);
    let found = world.get(answer.header("location")).await;
    assert_eq!((found.status, &found.json), (200, &answer.json));
    assert_eq!(found.header("location"), answer.header("location"));
    assert_eq!(world.attributes("task-id"), [Some(answer.id())]);
    assert_eq!(world.attributes("task-type"), [Some("charge".to_owned())]);
    assert_eq!(world.attributes("task-scope"), [Some("queue:mail".to_owned())]);
}

#[tokio::test]
async fn a_key_is_unique_in_its_queue_or_type() {
    let world = World::new();
    let body = r#"{"task_type":"charge","input":1}"#;
    let key = [("idempotency-key", "k")];
    let mut ids = Vec::new();
    for path in [QUEUE, "/queues/other/tasks", "/tasks/charge", "/queues/a%3Ab/tasks"] {
        let first = world.submit(path, &key, body).await;
        assert_eq!(first.status, 202, "{path}: {}", first.text);
        let second = world.submit(path, &key, body).await;
        assert_eq!(
            (second.status_and_code(), second.id()),
            ((409, "IDEMPOTENCY_IN_PROGRESS"), first.id()),
            "{path}"
        );
        ids.push(first.id());
    }
    let refund = world.submit("/tasks/refund", &key, r#"{"input":1}"#).await;
    assert_eq!(refund.status, 202);
    ids.push(refund.id());
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 5);
    // In a queue, the task's type is part of the submission.
    let other = world.submit(QUEUE, &key, r#"{"task_type":"refund","input":1}"#).await;
    assert_eq!(other.status_and_code(), (422, "IDEMPOTENCY_CONFLICT"));
}

#[tokio::test]
async fn a_running_task_is_409_with_id_url_and_retry_after() {
    let world = World::new();
    let first = world.keyed("k").await;
    let again = world.keyed("k").await;
    assert_eq!(again.status_and_code(), (409, "IDEMPOTENCY_IN_PROGRESS"));
    assert_eq!(again.id(), first.id());
    assert_eq!(again.text("task_url"), first.header("location"));
    assert_eq!(again.header("location"), first.header("location"));
    assert!(again.header("retry-after").parse::<u32>().unwrap() >= 1);
    assert_eq!(world.messages().len(), 1);
    assert_eq!(world.get(again.text("task_url")).await.id(), first.id());
}

#[tokio::test]
async fn a_task_in_creation_is_409() {
    let world = World::new();
    world.plan([PublishFault::Pause]);
    let both = async {
        Deadline::until("the publisher stalls").wait(world.publisher.stalled.notified()).await;
        let second = world.keyed("k").await;
        let shown = world.get(second.text("task_url")).await;
        world.publisher.resume();
        (second, shown)
    };
    let (first, (second, shown)) = tokio::join!(world.keyed("k"), both);
    assert_eq!(first.status, 202);
    assert_eq!((second.status_and_code(), second.id()), ((409, "IDEMPOTENCY_IN_PROGRESS"), first.id()));
    assert!((1..=30).contains(&second.header("retry-after").parse::<u32>().unwrap()));
    assert_eq!((shown.status, shown.id()), (200, first.id()));
    assert_eq!(world.messages().len(), 1);
}

#[tokio::test]
async fn a_finished_task_is_replayed() {
    for (end, state, why) in [
        (End::Completed(None), "completed", ""),
        // It is recognisable as a replay, and as a failure.
        (End::DeadLettered, "failed", "dead-lettered"),
        (End::Lost, "failed", "lost"),
    ] {
        let world = World::new();
        let first = world.keyed("k").await;
        world.end(&first.id(), end.clone()).await;
        for _ in 0..2 {
            let replay = world.keyed("k").await;
            assert_eq!((replay.status, replay.id()), (200, first.id()), "{end:?}: {}", replay.text);
            assert_eq!(replay.json["duplicate"], true);
            assert_eq!(replay.header("idempotent-replayed"), "true");
            assert_eq!((replay.text("state"), replay.text("why")), (state, why));
        }
        // A request for the task itself is not a duplicate.
        let shown = world.get(first.header("location")).await;
        assert_eq!((shown.status, &shown.json["duplicate"]), (200, &false.into()));
        assert_eq!((shown.text("state"), shown.header("idempotent-replayed")), (state, ""));
        assert_eq!(world.messages().len(), 1);
    }
}

#[tokio::test]
async fn a_finished_task_shows_what_its_handler_left() {
    let world = World::new();
    let first = world.keyed("k").await;
    let result = serde_json::json!({ "receipt": 7 });
    world.end(&first.id(), End::Completed(Some(result.clone()))).await;
    for answer in [world.keyed("k").await, world.keyed("k").await, world.get(first.header("location")).await]
    {
        assert_eq!((answer.status, &answer.json["result"]), (200, &result), "{}", answer.text);
    }
}

#[tokio::test]
async fn a_cancelled_task_is_replayed_as_failed() {
    let world = World::new();
    let first = world.keyed("k").await;
    let cancel = format!("{}/cancel", first.header("location"));
    for _ in 0..2 {
        let cancelled = world.post(&cancel).await;
        assert_eq!((cancelled.status, cancelled.id()), (200, first.id()), "{}", cancelled.text);
        assert_eq!((cancelled.text("state"), cancelled.text("why")), ("failed", "cancelled"));
        assert_eq!(cancelled.header("location"), first.header("location"));
    }
    let replay = world.keyed("k").await;
    assert_eq!((replay.status, replay.text("why")), (200, "cancelled"));
    assert_eq!((&replay.json["duplicate"], replay.id()), (&true.into(), first.id()));
}

#[tokio::test]
async fn only_known_unfinished_tasks_can_be_cancelled() {
    for end in [End::Completed(None), End::DeadLettered, End::Lost] {
        let world = World::new();
        let first = world.keyed("k").await;
        world.end(&first.id(), end).await;
        let before = world.get(first.header("location")).await;
        let late = world.post(&format!("/tasks/{}/cancel", first.id())).await;
        assert_eq!((late.status_and_code(), late.id()), ((409, "TASK_OVER"), first.id()));
        assert_eq!(world.get(first.header("location")).await.json, before.json);
    }
    let world = World::new();
    let id = world.keyed("k").await.id();
    for unknown in [
        "0190f5b2-0000-7000-8000-000000000000",
        "charge",
        "1",
        "%00",
        &id.to_uppercase(),
        &id.replace('-', ""),
        &format!("{id}%20"),
        &format!("%7B{id}%7D"),
    ] {
        assert_eq!(
            world.get(&format!("/tasks/{unknown}")).await.status_and_code(),
            (404, "TASK_NOT_FOUND"),
            "{unknown}"
        );
        let cancel = world.post(&format!("/tasks/{unknown}/cancel")).await;
        assert_eq!(cancel.status_and_code(), (404, "TASK_NOT_FOUND"), "{unknown}");
    }
    assert_eq!(world.get(&format!("/tasks/{id}")).await.text("state"), "processing");
}

/// The first task may be running or finished. The caller never gets "in progress", which would invite a
/// retry.
#[tokio::test]
async fn another_input_under_a_used_key_is_422() {
    for queued in [false, true] {
        let world = World::new();
        let path = if queued { QUEUE } else { "/tasks/charge" };
        let body = |input: &str| format!(r#"{{"task_type":"charge","input":{input}}}"#);
        let key = [("idempotency-key", "k")];
        world.plan([PublishFault::Pause]);
        let conflicting = async {
            Deadline::until("the publisher stalls").wait(world.publisher.stalled.notified()).await;
            let other = world.submit(path, &key, &body("{\"b\":2}")).await;
            world.publisher.resume();
            other
        };
        let one = body("{\"secret\":1}");
        let (first, creating) = tokio::join!(world.submit(path, &key, &one), conflicting);
        let running = world.submit(path, &key, &body("{\"b\":2}")).await;
        world.end(&first.id(), End::Completed(None)).await;
        let over = world.submit(path, &key, &body("{\"b\":2}")).await;
        for answer in [creating, running, over] {
            assert_eq!(answer.status_and_code(), (422, "IDEMPOTENCY_CONFLICT"));
            for of_the_first in ["secret", &first.id(), first.text("created_at")] {
                assert!(!answer.text.contains(of_the_first), "{}", answer.text);
            }
            assert_eq!((answer.header("location"), answer.header("retry-after")), ("", ""));
        }
        assert_eq!(world.messages().len(), 1);
        assert_eq!(world.submit(path, &key, &one).await.status, 200);
    }
}

#[tokio::test]
async fn the_same_input_in_another_spelling_is_a_replay() {
    let world = World::new();
    let key = [("idempotency-key", "k")];
    let first = world.submit("/tasks/charge", &key, r#"{"input":{"a":1,"b":[2]}}"#).await;
    world.end(&first.id(), End::Completed(None)).await;
    let replay = world.submit("/tasks/charge", &key, "{\"input\" : {\"b\" : [ 2.0 ],\n\"a\":1 }}").await;
    assert_eq!((replay.status, replay.id()), (200, first.id()));
}

#[tokio::test]
async fn a_wrong_method_is_405_with_allow() {
    let world = World::new();
    for (path, allowed) in [(QUEUE, "POST"), ("/tasks/charge", "GET,HEAD,POST"), ("/tasks/x/cancel", "POST")]
    {
        for method in [Method::PUT, Method::DELETE, Method::PATCH, Method::OPTIONS, Method::GET, Method::HEAD]
        {
            if allowed.contains(method.as_str()) {
                continue;
            }
            let answer = world.send(request(method.clone(), path, &[], "")).await;
            assert_eq!((answer.status, answer.header("allow")), (405, allowed), "{method} {path}");
            let code = if method == Method::HEAD { "" } else { "METHOD_NOT_ALLOWED" };
            assert_eq!(answer.text("code"), code, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn an_endpoint_of_your_own_answers_the_same() {
    let world = World::new();
    let submitter = world.submitter.clone();
    let pay = async move || submitter.submit_json("charge", "1").idempotency_key("k").send().await;
    let app = Router::new().route("/pay", post(pay));
    let pay = async || send(&app, request(Method::POST, "/pay", &[], "")).await;
    world.plan([PublishFault::Unavailable]);
    let failed = pay().await;
    assert_eq!(failed.status_and_code(), (503, "PUBLISH_FAILED"));
    let submitted = pay().await;
    assert_eq!((submitted.status, submitted.id()), (202, failed.id()));
    assert_eq!(pay().await.status_and_code(), (409, "IDEMPOTENCY_IN_PROGRESS"));
    world.end(&submitted.id(), End::Completed(None)).await;
    let repeated = pay().await;
    assert_eq!((repeated.status, repeated.header("idempotent-replayed")), (200, "true"));
    // It has no route for a task.
    assert_eq!(repeated.header("location"), "");
}
