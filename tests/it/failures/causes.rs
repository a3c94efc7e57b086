//! Responses that no handler has made, what a failure says about them, and a key that is too coarse.

use axum::response::Redirect;
use axum::routing::post;
use axum::{Json, Router};
use pushonce::inbox::Inbox;
use pushonce::key::{KeyRule, attribute, header};
use pushonce::layer::PayloadCheck;
use pushonce::sender::{IdempotencyKey, header as id_header};
use pushonce::store::Page;
use pushonce::{Ack, IdempotentLayer, Lease, PubSub};
use pushonce_testing::Push;
use pushonce_testing::support::log::Log;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use crate::fixture::{Runs, SECOND, World, app, file, http, mentions, send, started};

const CREATED: &str = r#"{"id":"po-1","type":"created"}"#;

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Event {
    Paid,
}

#[tokio::test]
async fn a_failure_names_its_cause_and_quotes_no_value() {
    for (route, cause) in [
        (post(async || Redirect::temporary("/login?token=secret")), "307 Temporary Redirect to /login"),
        (post(async |_: Json<Event>| ()), "unknown variant, expected `Paid`"),
        (post(async |_: PubSub<Event>| ()), "unknown variant, expected `Paid`"),
    ] {
        let world = World::new();
        Push::json(&json!({ "type": "secret" })).id("m").unwrapped().send(&app(route, world.layer())).await;
        let error = world.attempts("m").await[0].error.clone().unwrap();
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn a_mistyped_path_leaves_the_key_unused() {
    let world = World::new();
    for layer in [
        world.layer().sender(id_header("idempotency-key")).at_most_once(),
        world.layer().sender(id_header("idempotency-key")).max_failures(1).key("/id"),
        world.layer().sender(IdempotencyKey::of_anyone()).key("/other"),
    ] {
        let runs = Runs::default();
        let app = Router::new().route("/orders", runs.answering(&[200])).layer(layer);
        for (line, status) in [("POST /odrers", 404), ("POST /orders", 200)] {
            let request = http(line, &[("idempotency-key", "k")], r#"{"id":"a","other":"b"}"#);
            assert_eq!(send(&app, request).await.status, status);
        }
        assert_eq!(runs.count(), 1);
    }
}

#[tokio::test]
async fn a_redirect_to_a_trailing_slash_is_not_stored() {
    let (world, runs) = (World::new(), Runs::default());
    let app = Router::new()
        .route("/pay", post(async || Redirect::temporary("/pay/")))
        .route("/pay/", runs.answering(&[201]))
        .layer(world.layer().sender(IdempotencyKey::of_anyone()).key("/id"));
    for (line, status) in [("POST /pay", 307), ("POST /pay/", 201)] {
        assert_eq!(send(&app, http(line, &[("idempotency-key", "k")], r#"{"id":1}"#)).await.status, status);
    }
}

#[tokio::test]
async fn only_a_json_body_gets_a_content_type() {
    let handler = async |headers: http::HeaderMap| headers.contains_key("content-type").to_string();
    let app = app(post(handler), World::new().layer());
    for (body, has_type) in [("", "false"), ("a=1", "false"), ("{}", "true")] {
        assert_eq!(Push::bytes(body).unwrapped().send(&app).await.text(), has_type);
    }
}

/// What the first event does when the second arrives.
#[derive(Debug, Clone, Copy, PartialEq)]
enum First {
    IsDone,
    Runs,
    Sleeps,
}

/// Returns the number of `coarse-key` warnings, conflicts and failures. An operator may list the inbox meanwhile.
async fn send_second(
    first: First,
    check: Option<PayloadCheck>,
    second: &str,
    lists: bool,
) -> (usize, usize, usize) {
    let ((log, _guard), world) = (Log::capture(), World::paused());
    // The second event wakes about a lease after the first.
    let layer = world.layer().key("/id").lease(6 * SECOND).timers();
    let layer = check.into_iter().fold(layer, IdempotentLayer::payload_check);
    let effects = Runs::default();
    let counted = effects.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        match first {
            First::IsDone => {}
            First::Runs => sleep(4 * SECOND).await,
            First::Sleeps => lease.sleep("pause", 8 * SECOND).await?,
        }
        counted.add();
        Ok(Ack)
    };
    let app = started(app(post(handler), if first == First::Sleeps { layer } else { layer.deferred() }));
    assert_eq!(Push::bytes(CREATED).id("a").send(&app).await.status, 202);
    sleep(2 * SECOND).await;
    assert!(Push::bytes(second.to_owned()).id("b").send(&app).await.status.is_success());
    let inbox = world.inbox();
    // At once, after the first event's success, and after every wake.
    let after_success = if first == First::Sleeps { 7 * SECOND } else { 3 * SECOND };
    for pause in [after_success, 20 * SECOND, SECOND] {
        if lists {
            inbox.failures().await.unwrap();
            Inbox::new(&world.store).letters(&Page { after: None, limit: 10 }).await.unwrap();
        }
        sleep(pause).await;
    }
    assert_eq!(
        (effects.count(), inbox.waiting().await.unwrap().len()),
        (1, 0),
        "{first:?}, {check:?}, {second}"
    );
    let failures = inbox.failures().await.unwrap().found.len();
    (mentions(&log, "dead-lettered orders:po-1"), mentions(&log, "conflict orders:po-1"), failures)
}

#[tokio::test(start_paused = true)]
async fn an_event_with_a_timer_has_its_payload_compared_as_a_senders_has() {
    use PayloadCheck::{Alert, Off, Refuse};
    let (paid, reformatted) = (r#"{"id":"po-1","type":"paid"}"#, r#"{ "type": "created", "id": "po-1" }"#);
    for first in [First::IsDone, First::Runs, First::Sleeps] {
        for (check, second, expected) in [
            (None, CREATED, (0, 0, 0)),
            (None, paid, (0, 1, 1)),
            (Some(Off), paid, (0, 0, 0)),
            (Some(Alert), reformatted, (0, 0, 0)),
            (Some(Alert), paid, (0, 1, 1)),
            (Some(Refuse), reformatted, (0, 0, 0)),
            (Some(Refuse), paid, (1, 0, 1)),
        ] {
            let found = Box::pin(send_second(first, check, second, false)).await;
            assert_eq!(found, expected, "{first:?}, {check:?}, {second}");
            // A listing may delete a done event before its wake, but never another one.
            let (.., failures) = Box::pin(send_second(first, check, second, true)).await;
            assert_eq!(failures, expected.2, "{first:?}, {check:?}, {second}, with listings");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_deferred_event_is_compared_by_value_with_the_steps_of_its_key() {
    use PayloadCheck::{Alert, Refuse};
    let (paid, reformatted) = (r#"{"id":"po-1","type":"paid"}"#, r#"{ "type": "created", "id": "po-1" }"#);
    for fails in [false, true] {
        // The dead letters that are logged, and the failures that stay.
        for (check, second, expected) in [
            (Alert, reformatted, (0, 0)),
            (Refuse, reformatted, (0, 0)),
            (Alert, paid, (0, 1)),
            (Refuse, paid, (1, 1)),
        ] {
            let ((log, _guard), world) = (Log::capture(), World::paused());
            let effects = <[Runs; 2]>::default();
            let (counted, start) = (effects.clone(), tokio::time::Instant::now());
            let handler = async move |lease: Lease| -> pushonce::Result {
                let count = |step: usize| Ok::<_, std::io::Error>(counted[step].add());
                lease.run_step("charge", async |_| count(0)).await?;
                if !fails {
                    lease.sleep("pause", 8 * SECOND).await?;
                } else if start.elapsed() < 8 * SECOND {
                    return Err(std::io::Error::other("the mailer is down").into());
                }
                lease.run_step("mail", async |_| count(1)).await?;
                Ok(Ack)
            };
            let layer = world.layer().key("/id").lease(6 * SECOND).deferred().payload_check(check);
            let app = started(app(post(handler), layer));
            assert_eq!(Push::bytes(CREATED).id("a").send(&app).await.status, 202);
            sleep(2 * SECOND).await;
            assert_eq!(Push::bytes(second).id("b").send(&app).await.status, 202);
            sleep(40 * SECOND).await;

            let case = format!("{check:?}, {second}, fails: {fails}");
            let inbox = world.inbox();
            let failures = inbox.failures().await.unwrap().found.len();
            assert_eq!((mentions(&log, "dead-lettered orders:po-1"), failures), expected, "{case}");
            assert_eq!(effects.each_ref().map(Runs::count), [1, 1], "{case}");
            assert!(inbox.waiting().await.unwrap().is_empty(), "{case}");
        }
    }
}

#[cfg(feature = "webhooks")]
#[tokio::test]
async fn a_retry_of_stripe_may_have_another_payload() {
    let (log, _guard) = Log::capture();
    let stripe = || pushonce::sender::Stripe::secret("whsec_1");
    let app = app(post(async || ()), World::new().layer().sender(stripe()).key("/data/id"));
    for (id, pending, status, warnings) in [("evt_1", 2, 200, 0), ("evt_1", 1, 204, 0), ("evt_2", 1, 204, 1)]
    {
        let event = json!({ "id": id, "pending_webhooks": pending, "data": { "id": "in_1" } });
        assert_eq!(Push::json(&event).webhook(stripe()).send(&app).await.status, status);
        assert_eq!(mentions(&log, "another event has used its key"), warnings);
    }
}

#[tokio::test]
async fn the_manuals_keys_for_cloud_storage_tell_two_updates_apart() {
    let names = ["bucketId", "objectId", "objectGeneration", "eventType", "eventTime"];
    let rule = names.map(attribute).into_iter().reduce(KeyRule::and).unwrap();
    let notified = app(post(async || ()), World::new().layer().key(rule));
    for name in ["01-gcs-object-finalize.json", "02-gcs-object-delete-no-data.json"] {
        assert_eq!(send(&notified, file(name)).await.status, 200);
    }
    let rule = header("ce-type").and("/id").and("/metageneration");
    let triggered = app(post(async || ()), World::new().layer().key(rule));
    for (id, version, status) in [("1", "2", 200), ("2", "3", 200), ("3", "3", 204)] {
        let kind = "google.cloud.storage.object.v1.metadataUpdated";
        let headers = [("ce-id", id), ("ce-source", "s"), ("ce-specversion", "1.0"), ("ce-type", kind)];
        let object = json!({ "id": "bucket/a.pdf/17", "metageneration": version }).to_string();
        assert_eq!(send(&triggered, http("POST /", &headers, &object)).await.status, status);
    }
}
