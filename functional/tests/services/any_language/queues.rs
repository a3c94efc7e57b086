//! `enqueue` and `receive-dead-letters`, with the Pub/Sub emulator.

use functional::process::plain;
use functional::programs::program;
use functional::pubsub::{Message, PubSub, Push};
use functional::sql::TestDb;
use functional::wait::DEADLINE;
use pushonce_testing::support::hmac::signed;
use serde_json::Value;
use sqlx::Sqlite;

use super::{Pair, call_steps, request, status, wait_until};

#[tokio::test]
async fn an_enqueued_webhook_runs_once_on_the_worker_route() {
    let pubsub = PubSub::from_env("enqueue").await;
    pubsub.topic("events").await;
    let routes = format!(
        "[[route]]\npath = '/hooks/{{tenant}}'\nsender = 'github'\nsecret-from = 'SECRET'\nenqueue = '{}'\n\
         attribute = 'tenant=path:tenant'\n[[route]]\npath = '/work'\nconsumer = 'work'",
        pubsub.resource("topics", "events")
    );
    let variables = [("PUSHONCE_ROUTES", &*routes), ("SECRET", "right"), ("RUST_LOG", "pushonce=debug")];
    let pair = Pair::responding(200, &variables).await;
    pubsub.push("work", "events", &pair.proxy.url("/work"), Push::new()).await;
    for (secret, expected) in [("wrong", 401), ("right", 200), ("right", 200)] {
        let body = format!(r#"{{"secret":"{secret}"}}"#);
        let signature = format!("sha256={}", signed(secret, &body));
        let headers =
            [("x-github-event", "push"), ("x-github-delivery", secret), ("x-hub-signature-256", &signature)];
        assert_eq!(pair.send(request("POST", "/hooks/acme", &headers, &body)).await.status(), expected);
    }
    for outcome in [r#""ran""#, r#""duplicate""#] {
        pair.await_log(outcome).await;
    }
    let [got] = &pair.seen()[..] else { panic!("one request") };
    let push: Value = serde_json::from_slice(got.body()).unwrap();
    assert!(got.uri() == "/work" && push["message"]["attributes"]["tenant"] == "acme", "{push}");
}

#[tokio::test]
async fn a_dead_letter_is_stored_without_the_service() {
    let (pubsub, db) = (PubSub::from_env("receiver").await, TestDb::<Sqlite>::ready().await);
    pubsub.topic("dead").await;
    let routes = "[[route]]\npath = '/dead-letters'\nreceive-dead-letters = true";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", routes), ("PUSHONCE_STORE", &db.url)]).await;
    pubsub.push("dead", "dead", &pair.proxy.url("/dead-letters"), Push::new()).await;
    let message =
        Message::new("an order").attribute("CloudPubSubDeadLetterSourceSubscription", "north-orders");
    pubsub.publish("dead", message).await;
    wait_until("the CLI lists the dead letter", async || {
        let mut list = plain(&program("pushonce"));
        list.args(["list", "--json", "--store", &db.url]);
        String::from_utf8_lossy(&list.output().await.unwrap().stdout).contains("dead-lettered")
    })
    .await;
    assert!(pair.seen().is_empty());
}

#[tokio::test]
async fn a_step_publishes_to_a_topic_of_its_route() {
    const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let pubsub = PubSub::from_env("publish").await;
    pubsub.topic("events").await;
    pubsub.pull_from("events", "events").await;
    let routes = format!(
        "[[route]]\nconsumer = 'c'\nkey = '/id'\npublish = 'orders={}'",
        pubsub.resource("topics", "events")
    );
    let service = async |run: http::Request<bytes::Bytes>| {
        for (topic, expected) in [("odrers", 400), ("orders", 200)] {
            let body = format!(r#"{{"id":"e1","topic":"{topic}","ordering_key":"o1","data":1.10}}"#);
            assert_eq!(call_steps(&run, "POST", "?publish", &body).await.unwrap().0, expected);
        }
        status(200)
    };
    let pair = Pair::start(&[("PUSHONCE_ROUTES", &routes)], service).await;
    assert_eq!(pair.send(request("POST", "/", &[("traceparent", TRACE)], r#"{"id":1}"#)).await.status(), 200);
    let message = pubsub.pull("events", DEADLINE).await;
    assert_eq!((&message["data"], &message["orderingKey"]), (&"MS4xMA==".into(), &"o1".into()));
    assert_eq!(
        message["attributes"],
        serde_json::json!({ "pushonce-event-id": "e1", "pushonce-event-seal": "1624b1b62b95d238", "googclient_traceparent": TRACE })
    );
}
