//! Tests `pushonce tasks`: the state of a task and its cancellation.

use std::time::Duration;

use axum::{Router, routing::post};
use pushonce::layer::{End, Follow as _};
use pushonce::{Ack, IdempotentLayer, Lease, PubSub};
use pushonce_submit::{Submitter, Tasks};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualTimer, Push};
use serde_json::{Value, json};

use crate::command::fixture::{Asked, assert_fields};

const UNKNOWN: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

#[tokio::test]
async fn a_task_is_shown_and_cancelled_once() {
    let asked = Asked::sqlite().await;
    let id = asked.submitted("po-1").await;

    let (code, shown) = asked.json(&["tasks", "get", &id]).await;
    assert_eq!((code, &shown["task_id"], &shown["state"]), (0, &json!(id), &json!("processing")));
    assert_eq!((&shown["scope"], &shown["idempotency_key"]), (&json!("type:charge"), &json!("po-1")));
    let out = asked.stdout(&["tasks", "get", &id]).await;
    assert!(out.lines().any(|line| line.starts_with("state ") && line.ends_with(" processing")), "{out}");

    let (code, printed) = asked.json(&["tasks", "cancel", &id]).await;
    assert_eq!((code, &printed["cancelled"]), (0, &json!(true)));
    assert_eq!(printed["task"]["why"], "cancelled");
    let out = asked.stdout(&["tasks", "cancel", &id]).await;
    assert!(out.contains("is cancelled"), "{out}");
}

#[tokio::test]
async fn a_finished_task_is_not_cancelled() {
    let asked = Asked::sqlite().await;
    let id = asked.submitted("po-1").await;
    Tasks::new(asked.store.clone()).ended(&id, End::Completed(None)).await.unwrap();
    let (code, printed) = asked.json(&["tasks", "cancel", &id]).await;
    assert_eq!((code, &printed["cancelled"]), (1, &json!(false)));
    assert_eq!(printed["task"]["state"], "completed");
    let expected = format!("Task {id} is over and stays as it is: completed.\n");
    asked.run(&["tasks", "cancel", &id]).await.assert_prints(1, &expected);
}

#[tokio::test]
async fn unknown_and_invalid_task_ids_have_their_own_codes() {
    let asked = Asked::sqlite().await;
    asked.submitted("po-1").await;
    assert_eq!(asked.json(&["tasks", "get", UNKNOWN]).await, (1, json!(null)));
    assert_eq!(
        asked.json(&["tasks", "cancel", UNKNOWN]).await,
        (1, json!({"cancelled": false, "task": null}))
    );
    let printed = asked.run(&["tasks", "get", UNKNOWN]).await;
    assert_eq!((printed.code, printed.out), (1, format!("There is no task {UNKNOWN}.\n")));
    for command in ["get", "cancel"] {
        let printed = asked.run(&["tasks", command, &UNKNOWN.to_uppercase()]).await;
        assert_eq!((printed.code, &*printed.out), (2, ""));
        assert!(printed.err.contains("expected a UUID in lower case"), "{}", printed.err);
    }
}

#[tokio::test]
async fn a_discard_or_a_cancel_ends_the_task_of_a_stale_or_waiting_event() {
    let (asked, topic) = (Asked::sqlite().await, FakeTopic::new());
    let submitter = Submitter::new(asked.store.clone(), topic.clone(), "projects/p/topics/t");
    let layer = IdempotentLayer::without_env("orders", asked.store.clone()).follow(Tasks::new(&asked.store));
    let handler = async |lease: Lease, PubSub(order): PubSub<Value>| -> pushonce::Result {
        match order["v"] == 1 {
            true => Err("down".into()),
            false => Ok(lease.sleep("trial", Duration::from_secs(3600)).await.map(|()| Ack)?),
        }
    };
    let app = Router::new()
        .route("/", post(handler).layer(layer.serialize("/shop").newest("/v").timers()))
        .with_state(());
    let _timers = ManualTimer::new(&app);
    let mut ids = Vec::new();
    for (version, status) in [(1, 500), (2, 202), (3, 202)] {
        let submitted = submitter.submit("charge", &json!({ "shop": "north", "v": version })).send().await;
        ids.push(submitted.unwrap().task.task_id.to_string());
        let message = topic.messages().pop().unwrap();
        let push = message
            .attributes
            .into_iter()
            .fold(Push::bytes(message.data), |push, (name, value)| push.attribute(name, value));
        assert_eq!(push.send(&app).await.status, status);
    }
    let ends = [
        ("discard", "completed", None),
        ("discard", "failed", Some("cancelled")),
        ("cancel", "failed", Some("cancelled")),
    ];
    for (id, (command, state, why)) in ids.iter().zip(ends) {
        asked.stdout(&[command, &format!("orders:{id}")]).await;
        assert_fields(&asked.json(&["tasks", "get", id]).await.1, &json!({ "state": state, "why": why }));
    }
}
