//! A service submits a task with an idempotency key, and the proxy runs it through the Pub/Sub emulator.

use std::time::Duration;

use axum::Json;
use axum::response::IntoResponse as _;
use functional::client;
use functional::process::free_port;
use functional::pubsub::{Message, PubSub, Push};
use functional::wait::DEADLINE;
use http::Method;
use serde_json::{Value, json};

use super::{Pair, request, status};

#[tokio::test]
async fn a_submitted_task_runs_once_and_shows_its_result() {
    let pubsub = PubSub::from_env("any-language").await;
    pubsub.topic("tasks").await;
    let (port, topic) = (free_port(), pubsub.resource("topics", "tasks"));
    let local = client::local(port).to_string();
    let answer = async |_| Json(json!({ "receipt": 7 })).into_response();
    let variables = [
        ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'charge'"),
        ("PUSHONCE_TASKS", &topic),
        ("PUSHONCE_LOCAL", &local),
    ];
    let pair = Pair::start(&variables, answer).await;
    pubsub.push("tasks", "tasks", &pair.proxy.url("/"), Push::new()).await;

    let submit = async || {
        let task = request("POST", "/tasks/charge", &[("idempotency-key", "po-1")], r#"{"input":{}}"#);
        let answer = client::send(client::local(port), task).await.unwrap();
        (answer.status().as_u16(), serde_json::from_slice::<Value>(answer.body()).unwrap())
    };
    let (code, task) = submit().await;
    assert_eq!(code, 202, "{task}");
    let path = format!("/tasks/{}", task["task_id"].as_str().unwrap());
    let done = tokio::time::timeout(DEADLINE, async {
        loop {
            let (_, task) = client::json(client::local(port), Method::GET, &path, None).await.unwrap();
            if task["state"] == "completed" {
                return task;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    assert_eq!(done.await.expect("the task completes")["result"], json!({ "receipt": 7 }));
    let (code, again) = submit().await;
    assert_eq!((code, &again["duplicate"], &again["task_id"]), (200, &json!(true), &task["task_id"]));
    assert_eq!(pair.seen().len(), 1);
}

#[tokio::test]
async fn a_rejected_message_becomes_a_dead_letter() {
    let pubsub = PubSub::from_env("rejected").await;
    for topic in ["orders", "dead"] {
        pubsub.topic(topic).await;
    }
    pubsub.pull_from("dead", "dead").await;
    let routes =
        format!("[[route]]\nconsumer = 'orders'\ndead-letters = '{}'", pubsub.resource("topics", "dead"));
    let answer = async |_| {
        let mut answer = status(422);
        answer.headers_mut().insert("pushonce-dead-letter", "no such item".parse().unwrap());
        answer
    };
    let pair = Pair::start(&[("PUSHONCE_ROUTES", &routes)], answer).await;
    pubsub.push("orders", "orders", &pair.proxy.url("/"), Push::new()).await;
    pubsub.publish("orders", Message::new("an order")).await;
    let dead = pubsub.pull("dead", DEADLINE).await;
    assert!(dead.to_string().contains("no such item"), "{dead}");
}
