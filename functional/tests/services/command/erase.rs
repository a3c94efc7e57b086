//! `erase` leaves nothing of a customer in any record, and nothing runs twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use functional::listing::all_pages;
use functional::wait::DEADLINE;
use http::{Request, StatusCode};
use pushonce::__private::letters::store_letter;
use pushonce::key::{IntoKey as _, json_pointer};
use pushonce::sender::{IdempotencyKey, header};
use pushonce::store::Filter;
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Lease, Store, lock};
use pushonce_core::__private::Blob;
use pushonce_core::lease::Entry;
use pushonce_testing::{ManualTimer, Push};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tower::ServiceExt as _;

use crate::command::fixture::{Asked, column};
use crate::command::site::Site;

const ADA: &str = "ada-lovelace";
const GRACE: &str = "grace-hopper";

functional::on_servers! {
    [sqlite datastore_emulator firestore_native redis postgres mariadb s3 fake_gcs] {
        nothing_of_an_erased_key_is_left
    }
}

/// Every record as the store has it, and whatever decodes as base64 in it.
async fn dump(store: &Store) -> String {
    let mut text = String::new();
    for prefix in [String::new(), Blob::key_prefix(None)] {
        let filter = Filter { prefix, state: None };
        let list = async |page| store.list(&filter, &page).await.map(|it| (it.found, it.next)).unwrap();
        for found in all_pages(list).await {
            text += &found.key;
            text += &decode(&String::from_utf8(found.stored.unwrap().record.encode().unwrap()).unwrap());
        }
    }
    text
}

fn decode(text: &str) -> String {
    let parts =
        text.split('"').filter(|part| part.len() > 12).filter_map(|part| BASE64_STANDARD.decode(part).ok());
    parts.fold(text.to_owned(), |all, part| all + &decode(&String::from_utf8_lossy(&part)))
}

#[derive(Clone, Default)]
struct Shop {
    runs: Arc<AtomicUsize>,
    has_paused: Arc<Notify>,
    resume: Arc<Notify>,
}

impl Shop {
    /// The customer is in everything that a run can store.
    fn app(&self, store: &Store) -> Router {
        let shop = self.clone();
        let handler = async move |lease: Lease, event: Delivery| -> pushonce::Result {
            shop.runs.fetch_add(1, Ordering::SeqCst);
            let event: Value = event.json().unwrap();
            let (who, large) = (event["who"].as_str().unwrap(), event["large"].clone());
            lease.run_step(&format!("charge {who}"), async |_| Ok::<_, String>(large.clone())).await?;
            match event["end"].as_str().unwrap() {
                "succeeds" => lease.set_result(json!(who))?,
                "rejects" => return Err(DeadLetter::new(format!("unknown customer {who}")).into()),
                "sleeps" => lease.sleep("trial", Duration::from_secs(86_400)).await?,
                "pauses" => {
                    let pause = async |_| {
                        shop.has_paused.notify_one();
                        shop.resume.notified().await;
                        Ok::<_, String>(large)
                    };
                    lease.run_step("mail", pause).await?;
                }
                _ => return Err(format!("no template for {who}").into()),
            }
            Ok(Ack)
        };
        let hooks = IdempotentLayer::without_env("hooks", store)
            .sender(header("x-id"))
            .key("/order")
            .compare(["/order"])
            .timers();
        let api = IdempotentLayer::without_env("api", store).sender(IdempotencyKey::of_anyone());
        Router::new()
            .route("/hooks/{who}", post(handler).layer(hooks))
            .route("/api", post(async |body: String| body).layer(api))
    }
}

async fn deliver(app: &Router, id: &str, order: &str, end: &str, who: &str) -> String {
    let body = json!({ "order": order, "end": end, "who": who, "large": who.repeat(6000) });
    let request =
        Request::post(format!("/hooks/{who}?name={who}")).header("x-id", id).header("x-customer", who);
    let response = app.clone().oneshot(request.body(Body::from(body.to_string())).unwrap()).await.unwrap();
    response.headers()["pushonce-outcome"].to_str().unwrap().to_owned()
}

async fn call_api(app: &Router) -> (u16, usize) {
    let request = Request::post("/api").header("idempotency-key", "k-1").body(Body::from(ADA.repeat(4000)));
    let response = app.clone().oneshot(request.unwrap()).await.unwrap();
    (response.status().as_u16(), to_bytes(response.into_body(), usize::MAX).await.unwrap().len())
}

async fn receive_dead_letter(store: &Store, order: &str) {
    let push = Push::bytes(ADA.as_bytes().to_vec()).attribute("customer", ADA);
    let push = push.attribute(pushonce::pubsub::dead_letter::CONSUMER, "hooks");
    let push = push.attribute(pushonce::pubsub::dead_letter::KEY, order).request::<bytes::Bytes>();
    let (head, body) = push.into_parts();
    let delivery = Delivery::decode(&head.headers, body).unwrap();
    let letter = pushonce::__private::letters::parse(&delivery, chrono::Utc::now()).unwrap();
    let letter = store_letter(&pushonce::__private::letters::Origins::new(store), letter)
        .await
        .unwrap()
        .entry()
        .clone();
    // Its attributes stay, and it has no marker any more.
    drop(pushonce::inbox::Inbox::new(store).discard(&letter.id).await.unwrap());
}

async fn await_absence(store: &Store, text: &str) {
    let is_gone = async { while dump(store).await.contains(text) {} };
    if tokio::time::timeout(DEADLINE, is_gone).await.is_err() {
        let all = dump(store).await;
        let at = all.find(text).unwrap();
        panic!("the store has {:?}", all.as_bytes()[at.saturating_sub(300)..at + 50].escape_ascii());
    }
}

async fn nothing_of_an_erased_key_is_left(site: &Site) {
    let (asked, shop) = (Asked::of(site), Shop::default());
    let (store, app) = (&asked.store, shop.app(&asked.store));
    let _timer = ManualTimer::new(&app);
    let events = [
        ("e1", "retried", "fails", "failed"),
        ("e2", "retried", "succeeds", "ran"),
        ("e3", "failing", "fails", "failed"),
        ("e4", "rejected", "rejects", "dead-lettered"),
        ("e5", "rejected", "succeeds", "duplicate"),
        ("e6", "asleep", "sleeps", "waiting"),
    ];
    for (id, order, end, outcome) in events {
        assert_eq!(deliver(&app, id, order, end, ADA).await, outcome, "{id}");
    }
    assert_eq!(deliver(&app, "e7", "other", "fails", GRACE).await, "failed");
    assert_eq!(call_api(&app).await, (200, ADA.len() * 4000));
    receive_dead_letter(store, "rejected").await;
    let crashed = Entry { store: store.clone(), key: ("hooks", "failing").into_key().unwrap() };
    Blob::write(&crashed, &ADA.into(), Duration::from_secs(3600)).await.unwrap();
    // What a crash leaves of a large request that was never stored.
    let request = Entry { store: store.clone(), key: ("unknown", "request").into_key().unwrap() };
    let (done, other) = (("hooks", "retried").into_key().unwrap(), ("hooks", "other").into_key().unwrap());
    Blob::write_for(Some(&done), &request, &ADA.into(), Duration::from_secs(3600)).await.unwrap();
    let unerased = Blob::write_for(Some(&other), &request, &GRACE.into(), Duration::from_secs(3600)).await;
    assert!(dump(store).await.contains(ADA));

    let api = asked.lines(&["list", "--consumer", "api", "--status", "done", "--scan"]).await.remove(0);
    let keys = [
        "hooks:retried",
        "hooks:failing",
        "hooks:rejected",
        "hooks:asleep",
        api["display"].as_str().unwrap(),
    ];
    let erased = asked.lines(&[&["erase"], &keys[..]].concat()).await;
    assert_eq!(column(&erased, "previous_status"), ["done", "failing", "dead-lettered", "waiting", "done"]);
    await_absence(store, ADA).await;

    let runs = shop.runs.load(Ordering::SeqCst);
    for (id, order, ..) in events {
        let outcome = deliver(&app, id, order, "succeeds", ADA).await;
        assert!(["duplicate", "skipped"].contains(&&*outcome), "{id}: {outcome}");
    }
    assert_eq!((shop.runs.load(Ordering::SeqCst), call_api(&app).await), (runs, (204, 0)));
    await_absence(store, ADA).await;

    let other = asked.lines(&["show", "hooks:other", "--values"]).await.remove(0);
    assert_eq!(other["record"]["steps"][0]["value"], GRACE.repeat(6000));
    assert_eq!(unerased.unwrap().read(&request, Duration::ZERO).await.unwrap(), GRACE);
    assert_eq!(asked.failed().await.len(), 1);

    let forgotten = asked.lines(&["erase", "--forget", "hooks:rejected"]).await.remove(0);
    // A bucket's objects are deleted only by its lifecycle rule.
    let can_delete = !matches!(site.name, "s3" | "fake-gcs");
    assert_eq!(forgotten["detail"].as_str().unwrap().contains("can't delete"), !can_delete);
    if can_delete {
        await_absence(store, "rejected").await;
    }
    assert_eq!(deliver(&app, "e4", "rejected", "succeeds", GRACE).await, "ran");
}

#[tokio::test]
async fn a_run_in_flight_is_reported_and_leaves_nothing() {
    let (asked, shop) = (Asked::sqlite().await, Shop::default());
    let app = shop.app(&asked.store);
    let erase = async {
        shop.has_paused.notified().await;
        for _ in 0..2 {
            let ran = asked.run(&["erase", "--forget", "hooks:po-1"]).await;
            ran.assert_out(1, "a run may be in flight");
        }
        shop.resume.notify_one();
    };
    let (outcome, ()) = tokio::join!(deliver(&app, "e1", "po-1", "pauses", ADA), erase);
    assert_ne!(outcome, "ran");
    await_absence(&asked.store, ADA).await;
    deliver(&app, "e1", "po-1", "succeeds", ADA).await;
    assert_eq!(shop.runs.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn an_unknown_or_expired_key_stays_free() {
    let asked = Asked::sqlite().await;
    let run = async |text| {
        lock(("orders", text), &asked.store).ttl(Duration::from_millis(1)).run(async { Ok(()) }).await
    };
    run("expired").await.unwrap();
    let ran = asked.run(&["erase", "orders:expired", "orders:mistyped"]).await;
    ran.assert_out(1, "orders:mistyped: it has nothing stored");
    assert!(!dump(&asked.store).await.contains("mistyped"));
    run("expired").await.unwrap();
    run("mistyped").await.unwrap();
    assert_eq!(asked.run(&["erase", "orders:expired", "no-consumer"]).await.code, 1);
}

#[tokio::test]
async fn a_tasks_result_is_erased_with_its_key() {
    let asked = Asked::sqlite().await;
    let id = asked.submitted("po-1").await;
    let handler = async |lease: Lease| lease.set_result(json!(ADA)).map(|()| Ack).map_err(Failure::from);
    let layer = IdempotentLayer::without_env("worker", &asked.store)
        .follow(pushonce_submit::Tasks::new(asked.store.clone()));
    let app = Router::new().route("/", post(handler).layer(layer));
    let push = Push::json(&json!({ "order": "po-1" })).attribute("task-id", &id);
    assert_eq!(push.send(&app).await.status, 200);
    assert_eq!(asked.json(&["tasks", "get", &id]).await.1["result"], ADA);
    asked.lines(&["erase", &format!("worker:{id}")]).await;
    await_absence(&asked.store, ADA).await;
    assert_eq!(asked.json(&["tasks", "get", &id]).await.1["state"], "completed");
}

async fn fail(layer: IdempotentLayer, id: &str, data: Value) -> StatusCode {
    let app = Router::new().route("/", post(async || StatusCode::BAD_GATEWAY).layer(layer.keep_requests()));
    Push::json(&data).id(id).send(&app).await.status
}

#[tokio::test]
async fn keys_that_look_alike_must_be_named_exactly() {
    let asked = Asked::sqlite().await;
    let layer = || IdempotentLayer::without_env("c", &asked.store);
    fail(layer().key("/o"), "m-1", json!({ "o": "a | b" })).await;
    fail(layer().key(json_pointer("/t").and(json_pointer("/o"))), "m-2", json!({ "t": "a", "o": "b" })).await;
    for command in ["erase", "cancel"] {
        let ran = asked.run(&[command, "c:a | b"]).await;
        ran.assert_err(2, r"'c:a \u{7c} b'");
        ran.assert_err(2, "'c:1.a|1.b'");
    }
    for (name, key) in [("c:1.a|1.b", "1.a|1.b"), (r"c:a \u{7c} b", "a | b")] {
        let erased = asked.lines(&["erase", name]).await.remove(0);
        assert_eq!((&erased["key"], &erased["previous_status"]), (&json!(key), &json!("failing")));
    }
    assert_eq!(asked.lines(&["show", "m-1"]).await[0]["event_status"], "cancelled");

    asked.done("c", "a\tb").await;
    asked.done("c", r"a\tb").await;
    assert_eq!(asked.run(&["erase", r"c:a\tb"]).await.code, 2);
    for (name, key) in [(r"c:a\u{9}b", "a\tb"), (r"c:a\u{5c}tb", r"a\tb")] {
        assert_eq!(asked.lines(&["erase", name]).await[0]["key"], key);
    }
}

#[tokio::test]
async fn the_key_of_an_earlier_rule_is_named() {
    let asked = Asked::sqlite().await;
    let layer = || IdempotentLayer::without_env("c", &asked.store);
    fail(layer(), "m-1", json!({ "o": "po-1", "who": ADA })).await;
    fail(layer().key("/o"), "m-1", json!({ "o": "po-1", "who": ADA })).await;
    asked.run(&["cancel", "c:po-1"]).await;
    for _ in 0..2 {
        asked.run(&["erase", "c:po-1"]).await.assert_out(1, "also erase c:m-1");
    }
    asked.run(&["erase", "c:m-1"]).await;
    await_absence(&asked.store, ADA).await;
}

#[tokio::test]
async fn a_cancelled_event_does_not_start_over_under_a_new_rule() {
    let asked = Asked::sqlite().await;
    let layer = || IdempotentLayer::without_env("c", &asked.store);
    assert!(fail(layer(), "m-1", json!({ "o": "po-1" })).await.is_server_error());
    assert_eq!(asked.run(&["cancel", "c:m-1"]).await.code, 0);
    assert_eq!(fail(layer().key("/o"), "m-1", json!({ "o": "po-1" })).await, 204);
}

#[tokio::test]
async fn a_message_is_erased_for_each_of_its_subscriptions() {
    let asked = Asked::sqlite().await;
    let handler = async || -> pushonce::Result { Err(Failure::new(ADA)) };
    let app = Router::new().route("/{route}", post(handler));
    let app = app.layer(IdempotentLayer::without_env("c", &asked.store));
    let push = |route: &str| {
        let push = Push::json(&json!({ "who": ADA })).id("m-1").path(format!("/{route}"));
        push.subscription(format!("projects/p/subscriptions/{route}"))
    };
    for route in ["a", "b"] {
        assert_eq!(push(route).send(&app).await.status, 500);
    }
    asked.await_failures(2).await;
    assert_eq!(column(&asked.lines(&["erase", "c:m-1"]).await, "outcome"), ["changed"; 2]);
    await_absence(&asked.store, ADA).await;
    for route in ["a", "b"] {
        assert_eq!(push(route).send(&app).await.status, 204);
    }
}
