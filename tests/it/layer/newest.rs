//! `newest` skips an event that is older than one that its entity has begun.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::__private::entity_key;
use pushonce::inbox::{EventRow, Inbox, ReplayOutcome};
use pushonce::key::{attribute, json_pointer, publish_time};
use pushonce::sender::IdempotencyKey;
use pushonce::store::{Force, Reset};
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Lease};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{DAY, World, app, message, send, two_steps, wrapped};

const RAN: (u16, &str) = (200, "ran");
const STALE: (u16, &str) = (204, "stale");
const LISTED: (u16, &str) = (200, "dead-lettered");

fn event(id: &str, version: &str) -> Value {
    json!({ "messageId": id, "attributes": { "po": "1", "v": version } })
}

#[derive(Clone)]
struct Sync {
    world: World,
    /// The message id of each write, with `=` after a tie.
    writes: Arc<Mutex<Vec<String>>>,
}

#[derive(Clone, Copy)]
enum Handler {
    Works,
    FailsFirst,
    Rejects,
    FailsAfterStep,
    WritesLate,
    PanicsLate,
}

impl Sync {
    fn new() -> Self {
        Self { world: World::paused(), writes: Arc::default() }
    }

    fn layer(&self) -> IdempotentLayer {
        self.world.layer().serialize(attribute("po")).newest(attribute("v"))
    }

    fn app(&self, layer: IdempotentLayer, handler: Handler) -> Router {
        let writes = self.writes.clone();
        let handler = async move |lease: Option<Lease>, delivery: Delivery| -> pushonce::Result {
            match (handler, &lease) {
                (Handler::FailsFirst, _) => return Err("down".into()),
                (Handler::Rejects, _) => return Err(DeadLetter::new("no").into()),
                (Handler::FailsAfterStep, Some(lease)) => {
                    lease.run_step("fetch", async |_| Ok::<_, String>(())).await?;
                    return Err("down".into());
                }
                (Handler::WritesLate, _) => sleep(Duration::from_secs(100)).await,
                (Handler::PanicsLate, _) => {
                    sleep(Duration::from_secs(100)).await;
                    std::panic::resume_unwind(Box::new("a bug"));
                }
                _ => {}
            }
            let tie = if lease.is_some_and(|lease| lease.is_tie()) { "=" } else { "" };
            writes.lock().unwrap().push(format!("{}{tie}", delivery.message_id().unwrap()));
            Ok(Ack)
        };
        app(post(handler), layer)
    }

    async fn expect(&self, handler: Handler, id: &str, version: &str, expected: (u16, &str)) {
        let response = message(&self.app(self.layer(), handler), &event(id, version)).await;
        assert_eq!(response.result(), expected, "{id}: {}", response.text());
    }

    fn writes(&self) -> String {
        self.writes.lock().unwrap().join(" ")
    }

    async fn failures(&self) -> Vec<EventRow> {
        Inbox::new(self.world.memory.clone()).scan(|_| ()).await.unwrap().found
    }

    async fn replay(&self, allows_stale: bool) -> ReplayOutcome {
        self.replay_on(self.layer(), allows_stale).await
    }

    async fn replay_on(&self, layer: IdempotentLayer, allows_stale: bool) -> ReplayOutcome {
        let [failure] = &self.failures().await[..] else { panic!("one failure") };
        let replay = Inbox::new(&self.world.store).replay(&failure.request.as_ref().unwrap().id);
        let replay = if allows_stale { replay.allow_stale() } else { replay };
        Box::pin(replay.send(self.app(layer, Handler::Works))).await.unwrap().outcome
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_event_is_acked_and_an_equal_one_runs_as_a_tie() {
    let sync = Sync::new();
    sync.expect(Handler::Works, "a", "9", RAN).await;
    sync.expect(Handler::Works, "b", "10", RAN).await;
    sync.expect(Handler::Works, "c", "9.5", STALE).await;
    sync.expect(Handler::Works, "a", "9", (204, "duplicate")).await;
    sync.expect(Handler::FailsFirst, "d", "10.0", (500, "failed")).await;
    sync.expect(Handler::Works, "d", "10.0", RAN).await;
    sync.expect(Handler::FailsFirst, "e", "11", (500, "failed")).await;
    sync.expect(Handler::Works, "f", "10.5", STALE).await;
    sync.expect(Handler::Works, "e", "11", RAN).await;
    assert_eq!((&*sync.writes(), sync.failures().await.len()), ("a b d= e", 0));
}

#[tokio::test(start_paused = true)]
async fn the_version_costs_no_round_trip() {
    let mut trips = Vec::new();
    for has_version in [false, true] {
        let sync = Sync::new();
        let layer = if has_version { sync.layer() } else { sync.world.layer().serialize(attribute("po")) };
        for (id, version) in [("a", "1"), ("b", "2")] {
            assert_eq!(
                message(&sync.app(layer.clone(), Handler::Works), &event(id, version)).await.result(),
                RAN
            );
        }
        let counted = sync.world.chaos.trips();
        trips.push((counted.reads, counted.swaps));
    }
    assert_eq!(trips[0], trips[1]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_event_that_has_become_stale_is_no_longer_listed() {
    for keeps in [false, true] {
        let sync = Sync::new();
        let layer = || if keeps { sync.layer().keep_requests() } else { sync.layer() };
        message(&sync.app(layer(), Handler::FailsFirst), &event("a", "1")).await;
        sync.expect(Handler::Works, "b", "2", RAN).await;
        assert_eq!(sync.failures().await.len(), 1);
        assert_eq!(message(&sync.app(layer(), Handler::Works), &event("a", "1")).await.result(), STALE);
        assert_eq!(sync.failures().await.len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_event_leaves_its_key_to_a_newer_one() {
    let sync = Sync::new();
    let app = sync.app(sync.layer().key(attribute("type")), Handler::Works);
    for (id, kind, version, expected) in [("a", "x", "2", RAN), ("b", "y", "1", STALE), ("c", "y", "3", RAN)]
    {
        let mut event = event(id, version);
        event["attributes"]["type"] = kind.into();
        assert_eq!(message(&app, &event).await.result(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_events_late_copy_is_skipped_after_its_key_was_reused() {
    let sync = Sync::new();
    let layer = || {
        sync.layer().key(attribute("po")).serialize(attribute("shop")).ttl(DAY).keep_requests().supersede()
    };
    let deliver = async |handler, id: &str, order: &str, version: &str| {
        let event = json!({ "messageId": id, "attributes": { "shop": "north", "po": order, "v": version } });
        message(&sync.app(layer(), handler), &event).await
    };
    assert_eq!(deliver(Handler::FailsAfterStep, "a", "1", "1").await.status, 500);
    // An equal version leaves the failed event stored, and then a newer one replaces both.
    assert_eq!(deliver(Handler::Works, "b", "2", "1").await.result(), RAN);
    sleep(2 * DAY).await;
    assert_eq!(deliver(Handler::FailsAfterStep, "c", "1", "2").await.status, 500);
    let reused = sync.world.record(("orders", "1")).await.unwrap();
    assert_eq!(deliver(Handler::Works, "a", "1", "1").await.result(), STALE);
    // The copy has not claimed the later work's key.
    assert_eq!(sync.world.record(("orders", "1")).await, Some(reused));
    assert_eq!((sync.writes(), sync.failures().await.len()), ("b=".to_owned(), 1));
}

#[tokio::test(start_paused = true)]
async fn steps_belong_to_the_version_that_recorded_them() {
    for (second, expected, listed, retry) in [("1", STALE, 1, RAN), ("3", LISTED, 2, (204, "duplicate"))] {
        let sync = Sync::new();
        let app = |handler| sync.app(sync.layer().key(attribute("po").and(attribute("po"))), handler);
        assert_eq!(message(&app(Handler::FailsAfterStep), &event("a", "2")).await.status, 500);
        assert_eq!(message(&app(Handler::Works), &event("b", second)).await.result(), expected);
        assert_eq!((sync.failures().await.len(), &*sync.writes()), (listed, ""));
        assert_eq!(message(&app(Handler::Works), &event("a", "2.0")).await.result(), retry);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_event_whose_run_timed_out_is_listed() {
    let sync = Sync::new();
    let slow = sync.app(sync.layer().time_limit(Duration::from_secs(5)), Handler::WritesLate);
    assert_eq!(message(&slow, &event("a", "1")).await.status, 504);
    sync.expect(Handler::Works, "b", "2", RAN).await;
    sync.expect(Handler::Works, "a", "1", LISTED).await;
    assert!(sync.failures().await[0].detail.contains("may have overwritten"));
}

#[tokio::test(start_paused = true)]
async fn a_half_done_event_is_listed_until_an_operator_overrides_that() {
    for newer in ["2", "1"] {
        let sync = Sync::new();
        sync.expect(Handler::FailsAfterStep, "a", "1", (500, "failed")).await;
        sync.expect(Handler::Works, "b", newer, RAN).await;
        sync.expect(Handler::Works, "a", "1", LISTED).await;
        assert!(sync.failures().await[0].detail.contains("half done"), "{:?}", sync.failures().await);
        assert_eq!(sync.replay(false).await, ReplayOutcome::Refused);
        assert!(!sync.writes().contains('a'));
        assert_eq!(sync.replay(true).await, ReplayOutcome::Succeeded);
        assert!(sync.writes().ends_with("a=") && sync.failures().await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_replay_keeps_its_request_and_an_override_keeps_the_version() {
    let sync = Sync::new();
    sync.expect(Handler::Rejects, "a", "1", LISTED).await;
    sync.expect(Handler::Works, "b", "3", RAN).await;
    assert_eq!(sync.replay(false).await, ReplayOutcome::Refused);
    sync.expect(Handler::Works, "a", "1", STALE).await;
    assert_eq!(sync.replay(true).await, ReplayOutcome::Succeeded);
    sync.expect(Handler::Works, "c", "2", STALE).await;
}

#[tokio::test(start_paused = true)]
async fn an_undone_claim_restores_the_version() {
    let sync = Sync::new();
    // The copy of `b` finds its key done after it has waited for the entity, and has claimed that.
    let slow = sync.app(sync.layer(), Handler::WritesLate);
    let first = tokio::spawn(async move { message(&slow, &event("a", "1")).await.status });
    sleep(Duration::from_secs(1)).await;
    let waiting = sync.clone();
    let second =
        tokio::spawn(async move { waiting.expect(Handler::Works, "b", "9", (204, "duplicate")).await });
    sleep(Duration::from_secs(1)).await;
    message(&app(post(async || ()), sync.world.layer()), &event("b", "9")).await;
    assert_eq!((first.await.unwrap(), second.await.unwrap()), (200, ()));
    sync.expect(Handler::Works, "c", "0", STALE).await;
    sync.expect(Handler::Works, "d", "2", RAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_that_was_overtaken_is_listed() {
    for loses_key in [false, true] {
        let sync = Sync::new();
        let other = Sync { world: sync.world.other_instance(), ..sync.clone() };
        sync.world.chaos.always(On::Renew, Fault::Fail);
        let slow = sync.app(sync.layer(), Handler::WritesLate);
        let running = tokio::spawn(async move { message(&slow, &event("a", "1")).await });
        sleep(Duration::from_secs(40)).await;
        other.expect(Handler::Works, "b", "2", RAN).await;
        if loses_key {
            other.expect(Handler::Works, "a", "1", STALE).await;
        }
        sync.world.chaos.heal();
        assert_eq!(running.await.unwrap().outcome(), "dead-lettered");
        let [failure] = &sync.failures().await[..] else { panic!("one failure") };
        assert!(failure.detail.contains("may have overwritten"), "{failure:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_panics_after_it_was_overtaken_is_listed_by_its_retry() {
    let sync = Sync::new();
    let other = Sync { world: sync.world.other_instance(), ..sync.clone() };
    sync.world.chaos.always(On::Renew, Fault::Fail);
    let slow = sync.app(sync.layer(), Handler::PanicsLate);
    let running = tokio::spawn(async move { message(&slow, &event("a", "1")).await });
    sleep(Duration::from_secs(40)).await;
    other.expect(Handler::Works, "b", "2", RAN).await;
    sync.world.chaos.heal();
    assert_eq!(running.await.unwrap().status, 500);
    other.expect(Handler::Works, "a", "1", LISTED).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_that_ends_shortly_before_the_store_is_back_is_listed_too() {
    let sync = Sync::new();
    let other = Sync { world: sync.world.other_instance(), ..sync.clone() };
    let slow = sync.app(sync.layer(), Handler::WritesLate);
    let running = tokio::spawn(async move { message(&slow, &event("a", "1")).await });
    sleep(Duration::from_secs(1)).await;
    sync.world.chaos.always(On::Any, Fault::Fail);
    sleep(Duration::from_secs(40)).await;
    other.expect(Handler::Works, "b", "2", RAN).await;
    sleep(Duration::from_secs(66)).await;
    sync.world.chaos.heal();
    assert_eq!(running.await.unwrap().result(), LISTED);
}

#[tokio::test]
async fn a_redriven_message_has_no_version_in_its_headers() {
    let sync = Sync::new();
    let app = sync.app(sync.layer().newest(pushonce::key::header("x-time")), Handler::Works);
    for (attributes, expected) in
        [(json!({ "po": "1", "pushonce-redriven-from": "m" }), 422), (json!({ "po": "1" }), 200)]
    {
        let mut request = wrapped(&json!({ "messageId": "a", "attributes": attributes }));
        request.headers_mut().insert("x-time", 1.into());
        assert_eq!(send(&app, request).await.status, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_version_gets_422_and_does_not_silence_its_entity() {
    let sync = Sync::new();
    let now = sync.world.store.clock().wall().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    sync.expect(Handler::Works, "a", &now.to_string(), RAN).await;
    for (version, why) in [
        (" ", "no version for `newest`"),
        ("ada@example.com", "expected a number"),
        ("2999-01-01T00:00:00Z", "in the future"),
        (&*format!("{now}000"), "can't be compared"),
    ] {
        let response = message(&sync.app(sync.layer(), Handler::Works), &event("b", version)).await;
        assert_eq!(response.result(), (422, "unkeyed"));
        assert!(response.text().contains(why) && !response.text().contains("ada@"), "{}", response.text());
    }
    sync.expect(Handler::Works, "c", &(now + 1).to_string(), RAN).await;
    sync.expect(Handler::Works, "d", "5", (422, "unkeyed")).await;
    let entity = entity_key("orders", "1").unwrap();
    assert_eq!(sync.world.store.reset(&entity, Force::No).await.unwrap(), Reset::Freed);
    sync.expect(Handler::Works, "d", "5", RAN).await;
}

#[tokio::test(start_paused = true)]
async fn the_version_outlives_retries_and_stored_requests() {
    let sync = Sync::new();
    sync.expect(Handler::Works, "a", "2", RAN).await;
    // A route without versions shares the entity.
    message(&sync.app(sync.world.layer().serialize(attribute("po")), Handler::Works), &event("b", "")).await;
    let record = sync.world.record(entity_key("orders", "1").unwrap()).await.unwrap();
    assert!(Duration::from_micros(record.expires - record.written) > 62 * DAY);
    sync.expect(Handler::Works, "c", "1", STALE).await;
}

#[tokio::test(start_paused = true)]
async fn events_without_a_key_wait_for_their_entity_and_compare_versions() {
    let sync = Sync::new();
    let layer = || sync.layer().key(attribute("absent")).allow_unguarded();
    let slow = sync.app(layer(), Handler::WritesLate);
    let first = tokio::spawn(async move { message(&slow, &event("a", "2")).await });
    sleep(Duration::from_secs(1)).await;
    let fast = sync.app(layer(), Handler::Works);
    assert_eq!(message(&fast, &event("b", "3")).await.result(), (200, "unguarded"));
    assert_eq!(first.await.unwrap().result(), (200, "unguarded"));
    assert_eq!(message(&fast, &event("c", "1")).await.result(), STALE);
    assert_eq!(message(&sync.app(layer(), Handler::Rejects), &event("d", "4")).await.result(), LISTED);
    assert_eq!(sync.replay_on(layer(), false).await, ReplayOutcome::Succeeded);
    assert_eq!(sync.writes(), "a b d");
}

#[tokio::test]
async fn a_copy_that_is_published_later_keeps_its_original_time() {
    let (world, sent) = (World::new(), FakeTopic::new());
    let layer = || world.layer().serialize(attribute("po")).newest(publish_time());
    let at = |id, second, attributes| json!({ "messageId": id, "publishTime": format!("2024-01-01T00:00:0{second}Z"), "attributes": attributes });
    let (sliced, plain) = (
        app(post(two_steps), layer().slices(Duration::ZERO, sent.clone(), "next")),
        app(post(two_steps), layer()),
    );
    assert_eq!(message(&sliced, &at("a", 1, json!({ "po": "1" }))).await.outcome(), "continued");
    assert_eq!(message(&plain, &at("b", 2, json!({ "po": "1" }))).await.result(), RAN);
    let next = json!(sent.messages()[0].attributes);
    assert_eq!(message(&sliced, &at("c", 3, next)).await.result(), LISTED);

    let rejecting = app(post(async || Failure::new(DeadLetter::new("no"))), layer());
    assert_eq!(message(&rejecting, &at("f", 1, json!({ "po": "2" }))).await.result(), LISTED);
    let letter = world.failures().await.into_iter().filter_map(|failure| failure.request);
    let letter = letter.rev().find(|letter| letter.attributes["po"] == "2").unwrap();
    Box::pin(world.inbox().redrive(letter.id).to(&(sent.clone() as _), "topic")).await.unwrap();
    let redriven = json!(sent.messages()[1].attributes);
    assert_eq!(message(&plain, &at("g", 9, redriven)).await.result(), RAN);
    assert_eq!(message(&plain, &at("h", 2, json!({ "po": "2" }))).await.result(), RAN);

    let forwarded = json!({
        "po": "1",
        "CloudPubSubDeadLetterSourceSubscription": "s",
        "CloudPubSubDeadLetterSourceTopicPublishTime": "2024-01-01T00:00:00.5+00:00",
    });
    let body = json!({ "message": at("d", 4, forwarded) }).to_string();
    let delivery = Delivery::decode(&http::HeaderMap::new(), body.into()).unwrap();
    let letter = pushonce::__private::letters::parse(&delivery, std::time::SystemTime::now().into()).unwrap();
    let letter = pushonce::__private::letters::store_letter(
        &pushonce::__private::letters::Origins::new(&world.store),
        letter,
    )
    .await
    .unwrap()
    .entry()
    .clone();
    for (from, expected) in [(&*letter.id, STALE), ("unknown", (422, "unkeyed"))] {
        let copy = at("e", 5, json!({ "po": "1", "pushonce-redriven-from": from }));
        assert_eq!(message(&plain, &copy).await.result(), expected);
    }
}

#[test]
fn settings_that_cannot_compare_versions_fail_startup() {
    let layer = || World::new().layer().serialize("/id");
    for (layer, why) in [
        (World::new().layer().newest("/v"), "needs `serialize`"),
        (layer().newest(json_pointer("/a").and(json_pointer("/b"))), "one value"),
        (layer().key("/id").newest("/v"), "the key is the entity"),
        (layer().key(json_pointer("/a").or("/id".into())).newest("/v"), "the key is the entity"),
        (layer().newest("v"), "JSON pointer"),
        (layer().newest("/v").sender(IdempotencyKey::of_anyone()), "the handler's response"),
    ] {
        assert!(layer.check().unwrap_err().to_string().contains(why), "{why}");
    }
}
