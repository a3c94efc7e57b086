//! Tests `InProcess`: the push, its repetitions and its order.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce::{Ack, Delivery, IdempotentLayer};
use pushonce_submit::publish::InProcess;
use serde_json::Value;

const TOPIC: &str = "projects/p/topics/orders";

/// A service that records pushes. It answers with the planned statuses first, then with 200.
#[derive(Clone, Default)]
struct Seen {
    bodies: Arc<Mutex<Vec<Value>>>,
    planned: Arc<Mutex<Vec<u16>>>,
}

impl Seen {
    fn planned(statuses: &[u16]) -> Self {
        Self { planned: Arc::new(Mutex::new(statuses.to_vec())), ..Self::default() }
    }

    fn router(&self, path: &str) -> Router {
        Router::new().route(path, post(seen)).with_state(self.clone())
    }

    fn bodies(&self) -> Vec<Value> {
        self.bodies.lock().unwrap().clone()
    }

    /// The data of each push, in order.
    fn texts(&self) -> Vec<String> {
        self.bodies().iter().map(text).collect()
    }
}

async fn seen(State(seen): State<Seen>, body: String) -> StatusCode {
    seen.bodies.lock().unwrap().push(serde_json::from_str(&body).unwrap());
    let mut planned = seen.planned.lock().unwrap();
    if planned.is_empty() { StatusCode::OK } else { StatusCode::from_u16(planned.remove(0)).unwrap() }
}

fn text(body: &Value) -> String {
    use base64::Engine as _;
    let data = body["message"]["data"].as_str().unwrap();
    String::from_utf8(base64::prelude::BASE64_STANDARD.decode(data).unwrap()).unwrap()
}

fn message(data: &'static str) -> Message {
    Message { data: data.into(), ..Message::default() }
}

fn ordered(data: &'static str, key: &str) -> Message {
    Message { ordering_key: Some(key.to_owned()), ..message(data) }
}

#[tokio::test]
async fn a_message_is_pushed_as_pubsub_pushes_it() {
    let seen = Seen::default();
    let publisher = InProcess::new(seen.router("/push")).path("/push");
    let mut wanted = ordered("hello", "customer-7");
    wanted.attributes.insert("po_id".to_owned(), "PO-1".to_owned());
    let id = publisher.publish(TOPIC, &wanted).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;

    let bodies = seen.bodies();
    let [body] = bodies.as_slice() else { panic!("{bodies:?}") };
    let published = &body["message"]["publishTime"];
    assert!(chrono::DateTime::parse_from_rfc3339(published.as_str().unwrap()).is_ok(), "{published}");
    let expected = serde_json::json!({
        "message": {
            "data": "aGVsbG8=",
            "attributes": { "po_id": "PO-1" },
            "messageId": &*id, "message_id": &*id,
            "publishTime": published, "publish_time": published,
            "orderingKey": "customer-7",
        },
        "subscription": "projects/p/subscriptions/orders",
        "deliveryAttempt": 1,
    });
    assert_eq!(*body, expected);
}

#[tokio::test]
async fn empty_fields_are_left_out_of_the_push() {
    let seen = Seen::default();
    let publisher = InProcess::new(seen.router("/"));
    let attributes = [("only".to_owned(), "this".to_owned())].into();
    publisher.publish(TOPIC, &Message { attributes, ..Message::default() }).await.unwrap();
    publisher.publish(TOPIC, &message("data")).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;

    let bodies = seen.bodies();
    let has = |name: &str| bodies.iter().filter(|body| body["message"].get(name).is_some()).count();
    assert_eq!((bodies.len(), has("data"), has("attributes"), has("orderingKey")), (2, 1, 1, 0));
}

#[tokio::test]
async fn two_messages_have_two_ids() {
    let publisher = InProcess::new(Seen::default().router("/"));
    let first = publisher.publish(TOPIC, &message("same")).await.unwrap();
    let second = publisher.publish(TOPIC, &message("same")).await.unwrap();
    assert_ne!(first, second);
}

#[tokio::test(start_paused = true)]
async fn a_push_is_repeated_until_it_is_acked() {
    for ack in [102, 200, 201, 202, 204] {
        let seen = Seen::planned(&[500, 503, 404, 302, 206, ack]);
        let publisher = InProcess::new(seen.router("/"));
        let id = publisher.publish(TOPIC, &message("again")).await.unwrap();
        Deadline::until("the publisher is idle").wait(publisher.idle()).await;

        let bodies = seen.bodies();
        let attempts: Vec<_> = bodies.iter().map(|body| body["deliveryAttempt"].as_u64().unwrap()).collect();
        assert_eq!(attempts, [1, 2, 3, 4, 5, 6], "{ack}");
        assert!(
            bodies.iter().all(|body| body["message"]["messageId"] == *id),
            "{ack}: every attempt has the same id"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_push_that_hangs_is_aborted_and_sent_again() {
    let calls = Arc::new(Mutex::new(0));
    let counted = calls.clone();
    let hangs_once = post(async move || {
        *counted.lock().unwrap() += 1;
        if *counted.lock().unwrap() == 1 {
            std::future::pending::<()>().await;
        }
    });
    let publisher = InProcess::new(Router::new().route("/", hangs_once));
    publisher.publish(TOPIC, &message("slow")).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(*calls.lock().unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_panics_does_not_end_the_deliveries() {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let counted = calls.clone();
    let panics_once = post(async move |body: String| {
        let mut calls = counted.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        calls.push(text(&serde_json::from_str(&body).unwrap()));
        assert!(calls.len() > 1, "the message must be pushed again after the panic");
    });
    let publisher = InProcess::new(Router::new().route("/", panics_once));
    publisher.publish(TOPIC, &ordered("first", "a")).await.unwrap();
    publisher.publish(TOPIC, &ordered("second", "a")).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    let calls = calls.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    assert_eq!(*calls, ["first", "first", "second"]);
}

#[tokio::test(start_paused = true)]
async fn after_the_last_attempt_the_next_ordered_message_is_pushed() {
    let seen = Seen::planned(&[500; 20]);
    let publisher = InProcess::new(seen.router("/"));
    publisher.publish(TOPIC, &ordered("poison", "a")).await.unwrap();
    publisher.publish(TOPIC, &ordered("next", "a")).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(seen.texts(), [vec!["poison"; 20], vec!["next"]].concat());
}

#[tokio::test(start_paused = true)]
async fn ordered_messages_are_pushed_one_at_a_time_in_order() {
    let seen = Seen::planned(&[500, 500]);
    let publisher = InProcess::new(seen.router("/"));
    for data in ["1", "2", "3"] {
        publisher.publish(TOPIC, &ordered(data, "a")).await.unwrap();
    }
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(seen.texts(), ["1", "1", "1", "2", "3"]);
    // A message after a pause is pushed, too.
    publisher.publish(TOPIC, &ordered("4", "a")).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(seen.texts().last().unwrap(), "4");
}

#[tokio::test(start_paused = true)]
async fn other_ordering_keys_and_topics_do_not_wait() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let ended = Arc::new(Mutex::new(Vec::new()));
    let (opened, noted) = (gate.clone(), ended.clone());
    let slow_first = post(async move |body: String| {
        let text = text(&serde_json::from_str(&body).unwrap());
        if text == "held" {
            drop(opened.acquire().await);
        }
        noted.lock().unwrap().push(text);
    });
    let publisher = InProcess::new(Router::new().route("/", slow_first));
    publisher.publish(TOPIC, &ordered("held", "a")).await.unwrap();
    publisher.publish(TOPIC, &ordered("behind", "a")).await.unwrap();
    publisher.publish(TOPIC, &ordered("other key", "b")).await.unwrap();
    publisher.publish("projects/p/topics/other", &ordered("other topic", "a")).await.unwrap();
    publisher.publish(TOPIC, &message("no key")).await.unwrap();
    let deadline = Deadline::until("three messages have ended");
    while ended.lock().unwrap().len() < 3 {
        deadline.check();
        tokio::task::yield_now().await;
    }
    assert!(!ended.lock().unwrap().contains(&"behind".to_owned()));
    gate.add_permits(1);
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(ended.lock().unwrap()[3..], ["held", "behind"]);
}

#[tokio::test]
async fn a_service_can_be_connected_after_its_publisher_is_made() {
    let dead = Seen::default();
    let publisher = InProcess::unconnected().topic("projects/p/topics/dead", "/dead");
    // The message waits until the service is connected.
    publisher.publish(TOPIC, &message("early")).await.unwrap();
    let onward = publisher.clone();
    let forwards = post(async move |body: String| {
        let text = text(&serde_json::from_str(&body).unwrap());
        let message = Message { data: text.into(), ..Message::default() };
        onward.publish("projects/p/topics/dead", &message).await.unwrap();
    });
    publisher.connect(dead.router("/dead").route("/", forwards));
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(dead.texts(), ["early"]);
}

#[tokio::test]
async fn the_layer_reads_the_push() {
    let store: Store = Store::memory();
    let read = Arc::new(Mutex::new(Vec::new()));
    let noted = read.clone();
    let handler = post(async move |delivery: Delivery| {
        noted.lock().unwrap().push((
            delivery.message_id().unwrap().to_owned(),
            delivery.attribute("kind").unwrap().to_owned(),
            delivery.data().unwrap().to_vec(),
        ));
        Ack
    });
    let router = Router::new().route("/", handler.layer(IdempotentLayer::new("orders", store)));
    let publisher = InProcess::new(router);
    let attributes = [("kind".to_owned(), "charge".to_owned())].into();
    let id = publisher.publish(TOPIC, &Message { attributes, ..message("{}") }).await.unwrap();
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert_eq!(*read.lock().unwrap(), [(id.to_string(), "charge".to_owned(), b"{}".to_vec())]);
}

#[tokio::test]
async fn invalid_messages_are_refused_and_not_pushed() {
    let seen = Seen::default();
    let publisher = InProcess::new(seen.router("/"));
    let refused = publisher.publish("orders", &message("x")).await;
    assert!(matches!(refused, Err(PublishError::Refused { .. })), "{refused:?}");
    let refused = publisher.publish(TOPIC, &Message::default()).await;
    assert!(matches!(refused, Err(PublishError::Refused { .. })), "{refused:?}");
    let refused = publisher.clone().path("no path").publish(TOPIC, &message("x")).await;
    assert!(matches!(refused, Err(PublishError::Refused { .. })), "{refused:?}");
    Deadline::until("the publisher is idle").wait(publisher.idle()).await;
    assert!(seen.bodies().is_empty());
}

#[tokio::test]
async fn a_task_that_is_stale_is_completed() {
    let (store, publisher) = (Store::memory(), Arc::new(InProcess::new(Seen::default().router("/"))));
    let submitter = pushonce_submit::Submitter::new(store.clone(), publisher, "projects/p/topics/t");
    let layer = IdempotentLayer::new("sync", store).serialize("/user").newest("/v").follow(submitter.tasks());
    let app = Router::new().route("/", post(async || ()).layer(layer));
    for (version, status) in [(2, 200), (1, 204)] {
        let input = serde_json::json!({ "user": "ada", "v": version });
        let task = submitter.submit("sync", &input).send().await.unwrap().task.task_id;
        let push = pushonce_testing::Push::json(&input).attribute("task-id", task.to_string());
        assert_eq!(push.send(&app).await.status, status);
        assert_eq!(
            submitter.tasks().get(task).await.unwrap().unwrap().state,
            pushonce_submit::TaskState::Completed
        );
    }
}
