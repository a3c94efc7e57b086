//! The examples `demo` and `submit` as processes.

use std::process::Output;
use std::time::Duration;

use bytes::Bytes;
use functional::process::{Instance, plain};
use functional::programs::program;
use functional::wait::{self, DEADLINE};
use http::{HeaderMap, Method, Request};
use serde_json::Value;

async fn demo(variables: &'static [(&'static str, &'static str)]) -> (Output, String) {
    let mut command = plain(&program("demo"));
    command.envs(variables.iter().copied()).kill_on_drop(true);
    let output = tokio::time::timeout(DEADLINE, command.output()).await.expect("it ends").expect("it starts");
    let page = String::from_utf8(output.stdout.clone()).expect("text");
    (output, page)
}

#[tokio::test]
async fn the_demo_shows_the_expected_answers() {
    let (output, page) = demo(&[]).await;
    assert!(output.status.success() && output.stderr.is_empty(), "{page}");
    assert!(page.contains("2 x for \"PO-4\"") && !page.contains("NOT AS PROMISED"), "{page}");
}

#[tokio::test]
async fn the_demo_fails_if_an_answer_is_wrong() {
    let (output, page) = demo(&[("PUSHONCE_DISABLED", "1")]).await;
    assert_eq!(output.status.code(), Some(1), "{page}");
    assert!(page.contains("NOT AS PROMISED"), "{page}");
}

#[derive(Debug)]
struct Answer {
    status: u16,
    headers: HeaderMap,
    json: Value,
}

impl Answer {
    fn text(&self, member: &str) -> &str {
        self.json[member].as_str().unwrap_or_default()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

async fn ask(service: &Instance, method: Method, path: &str, body: &str) -> Answer {
    let request = Request::builder().method(method).uri(path).body(Bytes::from(body.to_owned())).unwrap();
    let answer = service.send(request).await;
    let json = serde_json::from_slice(answer.body()).unwrap_or_default();
    Answer { status: answer.status().as_u16(), headers: answer.headers().clone(), json }
}

async fn submit(service: &Instance, task_type: &str, input: &str, key: &str) -> Answer {
    let body = format!(r#"{{"task_type":"{task_type}","input":{input},"idempotency_key":"{key}"}}"#);
    ask(service, Method::POST, "/queues/any/tasks", &body).await
}

/// The task, once it is in that state.
async fn until(service: &Instance, path: &str, state: &str) -> Answer {
    let get =
        async || Some(ask(service, Method::GET, path, "").await).filter(|task| task.text("state") == state);
    wait::poll(DEADLINE, Duration::from_millis(20), get)
        .await
        .unwrap_or_else(|| panic!("{path} is not {state}"))
}

#[tokio::test]
async fn a_task_is_submitted_once_and_runs_once() {
    let service = Instance::start("submit", "submit", &[]).await;
    let endless = r#"{"order": 7, "work_ms": 600000}"#;
    let first = submit(&service, "charge", endless, "running").await;
    assert_eq!((first.status, first.text("state")), (202, "processing"), "{first:?}");
    let running = submit(&service, "charge", endless, "running").await;
    assert_eq!((running.status, running.text("code")), (409, "IDEMPOTENCY_IN_PROGRESS"), "{running:?}");
    assert_eq!(running.text("task_id"), first.text("task_id"));
    assert_ne!(running.header("retry-after"), "");
    let other = submit(&service, "charge", r#"{"order": 8}"#, "running").await;
    assert_eq!((other.status, other.text("code")), (422, "IDEMPOTENCY_CONFLICT"), "{other:?}");

    let input = r#"{"order": 9, "work_ms": 0}"#;
    let quick = submit(&service, "charge", input, "k").await;
    let done = until(&service, quick.header("location"), "completed").await;
    let replay = submit(&service, "charge", input, "k").await;
    assert_eq!((replay.status, &replay.json["duplicate"]), (200, &true.into()), "{replay:?}");
    assert_eq!(replay.header("idempotent-replayed"), "true");
    assert_eq!(replay.text("task_id"), done.text("task_id"));
    let late = ask(&service, Method::POST, &format!("{}/cancel", quick.header("location")), "").await;
    assert_eq!((late.status, late.text("code")), (409, "TASK_OVER"), "{late:?}");
}

#[tokio::test]
async fn a_task_can_be_cancelled_retried_or_dead_lettered() {
    let service = Instance::start("submit", "submit", &[]).await;
    let slow = submit(&service, "charge", r#"{"work_ms": 600000}"#, "charge").await;
    let flaky = submit(&service, "flaky", "{}", "flaky").await;
    let poison = submit(&service, "poison", "{}", "poison").await;
    let cancelled = ask(&service, Method::POST, &format!("{}/cancel", slow.header("location")), "").await;
    assert_eq!((cancelled.status, cancelled.text("why")), (200, "cancelled"), "{cancelled:?}");

    until(&service, flaky.header("location"), "completed").await;
    let failed = until(&service, poison.header("location"), "failed").await;
    assert_eq!(failed.text("why"), "dead-lettered", "{failed:?}");
    let replay = submit(&service, "poison", "{}", "poison").await;
    assert_eq!((replay.status, replay.text("why")), (200, "dead-lettered"), "{replay:?}");
}
