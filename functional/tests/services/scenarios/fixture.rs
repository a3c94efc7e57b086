//! Checks the behaviour of the Pub/Sub emulator and of the test tools, on which the scenarios depend.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use functional::temp_dir::TempDir;
use functional::wait::{self, DEADLINE};
use http::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::scenarios::process::Process;
use crate::scenarios::pubsub::{Message, PubSub, Push};
use crate::scenarios::stage::POLL;
use crate::scenarios::supplier::Supplier;
use crate::scenarios::{client, report};

/// Creates the topic `orders`, and the subscription `charge`, which pushes to this path of a supplier.
async fn subscribe(test: &str, path: &str, options: Push) -> (PubSub, Supplier) {
    let (pubsub, endpoint) = (PubSub::from_env(test).await, Supplier::start().await);
    pubsub.topic("orders").await;
    pubsub.push("charge", "orders", &endpoint.url(path), options).await;
    (pubsub, endpoint)
}

/// Deletes the subscription, and reports the test.
async fn passed(pubsub: &PubSub, name: &str) {
    pubsub.delete("charge").await;
    report::test("pubsub-emulator", name);
}

#[tokio::test]
async fn a_wrapped_push_has_both_spellings_of_its_fields() {
    let (pubsub, endpoint) = subscribe("wrapped", "/orders?token=abc", Push::new()).await;
    let message = Message::new("{\"po\":\"€1\"}").attribute("po_id", "42").ordering_key("po-42");
    let id = pubsub.publish("orders", message).await;

    let push = endpoint.await_effects(DEADLINE, |effects| !effects.is_empty()).await.remove(0);
    assert_eq!(push.path, "/orders?token=abc");
    assert_eq!(push.header("content-type"), Some("application/json"));
    assert_eq!(push.header("authorization"), None);
    let mut body: Value = serde_json::from_slice(&push.body).expect("JSON");
    let published = body["message"]["publishTime"].take();
    assert!(published.is_string());
    assert_eq!(body["message"]["publish_time"].take(), published);
    let subscription = format!("projects/pushonce/subscriptions/{}", pubsub.name("charge"));
    assert_eq!(
        body,
        json!({
            "subscription": subscription,
            "message": {
                "data": STANDARD.encode("{\"po\":\"€1\"}"),
                "attributes": { "po_id": "42" },
                "messageId": id, "message_id": id,
                "publishTime": null, "publish_time": null,
            },
        })
    );
    passed(&pubsub, "a_wrapped_push_has_both_spellings_of_its_fields").await;
}

#[tokio::test]
async fn an_unwrapped_push_is_the_data_with_attributes_as_headers() {
    let (pubsub, endpoint) = subscribe("unwrapped", "/", Push::new().unwrapped()).await;
    // The data is UTF-8, because in unwrapped pushes this emulator replaces other bytes with U+FFFD.
    let id = pubsub.publish("orders", Message::new("€\0").attribute("po_id", "42")).await;

    let push = endpoint.await_effects(DEADLINE, |effects| !effects.is_empty()).await.remove(0);
    assert_eq!(push.body, "€\0");
    assert_eq!(push.header("x-goog-pubsub-message-id"), Some(id.as_str()));
    assert_eq!(push.header("po_id"), Some("42"));
    passed(&pubsub, "an_unwrapped_push_is_the_data_with_attributes_as_headers").await;
}

#[tokio::test]
async fn a_message_nacked_five_times_is_dead_lettered() {
    let (pubsub, endpoint) = (PubSub::from_env("dead-letter").await, Supplier::start().await);
    pubsub.topic("orders").await;
    pubsub.topic("dead").await;
    pubsub.pull_from("dead-pull", "dead").await;
    pubsub.push("charge", "orders", &endpoint.url("/"), Push::new().dead_letter("dead", 5)).await;
    // One answer more than the attempts, so that a sixth push would be noticed.
    endpoint.answer(500, 6);
    pubsub.publish("orders", Message::new("poison").attribute("po_id", "42")).await;

    let dead = pubsub.pull("dead-pull", DEADLINE).await;
    assert_eq!(dead["data"], STANDARD.encode("poison"));
    assert_eq!(dead["attributes"]["po_id"], "42");
    assert_eq!(dead["attributes"]["CloudPubSubDeadLetterSourceDeliveryCount"], "5");
    assert_eq!(endpoint.effects().len(), 5);
    passed(&pubsub, "a_message_nacked_five_times_is_dead_lettered").await;
}

#[tokio::test]
async fn a_nacked_message_waits_for_the_retry_policy() {
    let policy = Push::new().retry(Duration::from_secs(2), Duration::from_secs(2));
    let (pubsub, endpoint) = subscribe("retry", "/", policy).await;
    endpoint.answer(503, 2);
    pubsub.publish("orders", Message::new("again")).await;

    let pushes = endpoint.await_effects(DEADLINE, |effects| effects.len() == 3).await;
    // The emulator keeps to the minimum backoff from the second retry on.
    let pause = pushes[2].at - pushes[1].at;
    assert!(pause >= Duration::from_millis(1800), "the second retry came after {pause:?}");
    passed(&pubsub, "a_nacked_message_waits_for_the_retry_policy").await;
}

#[tokio::test]
async fn an_open_push_is_repeated_at_the_ack_deadline() {
    let (pubsub, endpoint) = subscribe("overlap", "/", Push::new().ack_deadline(5)).await;
    endpoint.hold();
    let id = pubsub.publish("orders", Message::new("slow")).await;

    let pushes = endpoint.await_effects(DEADLINE, |effects| effects.len() == 2).await;
    for push in &pushes {
        let body: Value = serde_json::from_slice(&push.body).expect("JSON");
        assert_eq!(body["message"]["messageId"], id);
    }
    endpoint.release();
    passed(&pubsub, "an_open_push_is_repeated_at_the_ack_deadline").await;
}

#[tokio::test]
async fn ordered_pushes_of_one_key_come_one_at_a_time() {
    let (pubsub, endpoint) = subscribe("ordered", "/", Push::new().ordered()).await;
    endpoint.hold();
    pubsub.publish("orders", Message::new("a1").ordering_key("a")).await;
    endpoint.await_effects(DEADLINE, |effects| effects.len() == 1).await;
    pubsub.publish("orders", Message::new("a2").ordering_key("a")).await;
    pubsub.publish("orders", Message::new("b1").ordering_key("b")).await;

    let data = |body: &[u8]| {
        let body: Value = serde_json::from_slice(body).expect("JSON");
        STANDARD.decode(body["message"]["data"].as_str().expect("text")).expect("base64")
    };
    let pushes = endpoint.await_effects(DEADLINE, |effects| effects.len() == 2).await;
    assert_eq!(data(&pushes[1].body), b"b1");
    endpoint.release();
    let pushes = endpoint.await_effects(DEADLINE, |effects| effects.len() == 3).await;
    assert_eq!(data(&pushes[2].body), b"a2");
    passed(&pubsub, "ordered_pushes_of_one_key_come_one_at_a_time").await;
}

#[tokio::test]
async fn the_test_supplier_counts_holds_and_fails_on_request() {
    let supplier = Supplier::start().await;
    let to = supplier.address();
    let effect = |id: &str| {
        Request::post("/charge")
            .header("idempotency-key", id)
            .header("pushonce-fence", "7")
            .body(Bytes::new())
    };
    supplier.answer(500, 1);
    supplier.hold();
    let failed = client::send(to, effect("e-1").expect("a request")).await.expect("an answer");
    assert_eq!(failed.status(), StatusCode::INTERNAL_SERVER_ERROR);

    let held = client::send_in_background(to, effect("e-1").expect("a request"));
    supplier.await_effects(DEADLINE, |effects| effects.len() == 2).await;
    let other = client::send(to, effect("e-2").expect("a request")).await.expect("an answer");
    assert_eq!(other.status(), StatusCode::OK);
    supplier.release();
    assert_eq!(held.answer().await.expect("an answer").status(), StatusCode::OK);
    assert_eq!((supplier.count("e-1"), supplier.count("e-2")), (2, 1));
    assert_eq!(supplier.effects()[0].fence(), 7);

    // An effect counts even if its caller hangs up.
    supplier.hold();
    let held = client::send_in_background(to, effect("e-3").expect("a request"));
    supplier.await_effects(DEADLINE, |effects| effects.len() == 4).await;
    held.hang_up().await;
    assert_eq!(supplier.count("e-3"), 1);
}

#[tokio::test]
async fn a_test_process_can_be_stopped_continued_and_killed() {
    let folder = TempDir::new("ticks");
    let mut ticking = Command::new("sh");
    // Unlike the log, the file never lags behind the process.
    ticking.args(["-c", "while :; do echo >>ticks; echo tick; sleep 0.05; done"]).current_dir(folder.path());
    let ticks = || std::fs::metadata(folder.path().join("ticks")).unwrap().len();
    let mut process = Process::start("ticking", ticking);
    process.await_log(DEADLINE, "tick").await;
    process.stop().await;
    let stopped_at = ticks();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(ticks(), stopped_at, "the process ran while it was stopped");
    process.cont();
    assert!(wait::until(DEADLINE, POLL, async || ticks() > stopped_at).await, "the process does not resume");
    process.term();
    assert_eq!(process.ended(DEADLINE).await.signal(), Some(15));

    let mut stubborn = Command::new("sh");
    stubborn.args(["-c", "trap '' TERM; echo ready; while :; do sleep 0.1; done"]);
    let mut process = Process::start("stubborn", stubborn);
    process.await_log(DEADLINE, "ready").await;
    process.term();
    process.kill_9().await;
}

#[tokio::test]
async fn the_summary_fails_if_a_server_was_not_tested() {
    let folder = TempDir::new("summary");
    std::fs::write(folder.path().join("versions"), "pubsub-emulator\t0.8\n").expect("written");
    let summarize = async |ran: &str| {
        std::fs::write(folder.path().join("ran"), ran).expect("written");
        let mut summary = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/summary"));
        summary.arg("memory").env("PUSHONCE_TEST_REPORT", folder.path());
        let output = summary.output().await.expect("it runs");
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let laws = "memory\tlaw\ta\nmemory\tlaw\ta\nmemory\tlaw\tb\n";
    let (has_passed, text) = summarize(laws).await;
    assert!(!has_passed && text.contains("nothing ran against it"), "{text}");

    let all = format!("{laws}pubsub-emulator\ttest\ta\n");
    let (has_passed, text) = summarize(&all.replace("law", "test")).await;
    assert!(!has_passed && text.contains("no law ran against it"), "{text}");

    let (has_passed, text) = summarize(&all).await;
    assert!(has_passed, "{text}");
    let first: Vec<_> = text.lines().next().expect("a line").split_whitespace().collect();
    assert_eq!(first, ["memory", "2", "laws", "0", "tests"]);
}
