//! A replay, and what can't start one.

use pushonce_core::key::spaces::Space;
use std::time::Duration;

use axum::Router;
use pushonce::__private::letters::{GRANT_HEADER, issue_grant};
use pushonce::IdempotentLayer;
use pushonce::key::path_param;
use pushonce::sender::{Stripe, header};
use pushonce::store::Force;

use super::Shop;
use crate::fixture::{Answer, DAY, Runs, World, app, file, http, key, push, send};
use crate::senders::fixture::{STRIPE, counted, layer, senders, sent, world};

async fn with_grant(app: &Router, line: &str, grant: &str) -> Answer {
    send(app, http(line, &[(GRANT_HEADER, grant)], "")).await
}

/// A shop with one failed message, `m`.
async fn failed(world: &World) -> (Shop, Router) {
    let shop = Shop::default();
    let app = app(shop.route(), world.layer().keep_requests());
    assert_eq!(push(&app, "m").await.result(), (500, "failed"));
    (shop, app)
}

#[tokio::test]
async fn every_sender_is_replayed_after_its_signature_has_expired() {
    for (name, sender) in senders().await.into_iter().filter(|(name, _)| *name != "idempotency-key") {
        let ((world, clock), shop) = (world(0), Shop::default());
        let app = app(shop.route(), layer(&world, "orders", &sender).keep_requests());
        assert_eq!(sent(&app, &format!("{name}-1")).await.outcome(), "failed", "{name}");
        let (events, originals) = (shop.runs(), shop.seen.lock().unwrap().clone());
        clock.advance(2 * DAY);
        shop.fix();
        for letter in world.letters().await {
            let grant = issue_grant(&world.store, &letter.id, false).await.unwrap().unwrap();
            assert_eq!(with_grant(&app, "POST /", &grant).await.result(), (200, "ran"), "{name}");
            let (_, replayed) = shop.last();
            let (_, original) = originals.iter().find(|(_, sent)| sent.body() == replayed.body()).unwrap();
            assert!(replayed.is_replay() && !original.is_replay());
            assert_eq!((replayed.message_id(), replayed.shape()), (original.message_id(), original.shape()));
            assert!(
                original.attributes().all(|(name, value)| replayed.attribute(name) == Some(value)),
                "{name}"
            );
        }
        assert_eq!((shop.charges.count() as usize, world.live_records().await), (events, events), "{name}");
    }
}

#[tokio::test]
async fn every_shape_of_a_push_is_replayed() {
    for name in
        ["01-gcs-object-finalize.json", "10-eventarc-pubsub-binary.http", "13-unwrapped-with-metadata.http"]
    {
        let (world, shop) = (World::new(), Shop::default());
        let app = app(shop.route(), world.layer().max_failures(1));
        assert_eq!(send(&app, file(name)).await.result(), (200, "dead-lettered"));
        let (_, original) = shop.last();
        shop.fix();
        assert_eq!(world.replay(&app).await.result(), (200, "ran"), "{name}");
        let (_, replayed) = shop.last();
        assert_eq!((replayed.body(), replayed.shape()), (original.body(), original.shape()));
        assert!(replayed.attributes().eq(original.attributes()), "{name}");
        assert_eq!((shop.charges.count(), world.live_records().await), (1, 1));
    }
}

#[tokio::test]
async fn a_handler_that_checks_the_signature_too_accepts_a_replay() {
    let signing = ["standard-webhooks", "svix", "stripe", "github", "shopify", "slack", "eventbridge"];
    for (name, sender) in senders().await.into_iter().filter(|(name, _)| signing.contains(name)) {
        let ((world, clock), shop) = (world(0), Shop::default());
        let app = app(shop.route(), layer(&world, "orders", &sender).keep_requests());
        sent(&app, &format!("{name}-1")).await;
        clock.advance(DAY);
        world.replay(&app).await;
        let (head, delivery) = shop.last();
        let verifier = counted(&Runs::default(), layer(&world, "inner", &sender));
        let request = http::Request::from_parts(head, delivery.body().clone().into());
        assert_eq!(send(&verifier, request).await.outcome(), "ran", "{name}");
    }
}

#[tokio::test]
async fn a_replay_keeps_its_key_when_the_rule_has_changed() {
    let world = World::new();
    let (shop, _) = failed(&world).await;
    shop.fix();
    let app = app(shop.route(), world.layer().key("/id").allow_replay());
    assert_eq!(world.replay(&app).await.result(), (200, "ran"));
    assert_eq!(shop.charges.count(), 1);
    assert!(world.attempts("m").await.pop().unwrap().is_replay);
}

#[tokio::test]
async fn a_dead_letter_stays_until_a_replay_succeeds() {
    let world = World::new();
    let (shop, app) = failed(&world).await;
    assert_eq!(world.replay(&app).await.result(), (500, "failed"));
    shop.fix();
    let grants = [world.grant(false).await, world.grant(false).await];
    let (one, other) =
        tokio::join!(with_grant(&app, "POST /", &grants[0]), with_grant(&app, "POST /", &grants[1]));
    assert_eq!([one, other].iter().filter(|answer| answer.outcome() == "ran").count(), 1);
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert_eq!((shop.runs(), shop.charges.count(), world.live_records().await), (3, 1, 1));
}

#[tokio::test]
async fn a_dead_letter_whose_key_is_done_never_runs() {
    let (world, clock) = World::manual();
    let (shop, app) = failed(&world).await;
    let id = world.letter().await.id;
    // A success that knows nothing of the dead letter, such as an older release's.
    pushonce::lock(("orders", "m"), &world.store).run(async { Ok(()) }).await.unwrap();
    clock.advance(7 * DAY + DAY / 2);
    let grant = issue_grant(&world.store, &id, false).await.unwrap().unwrap();
    assert_eq!(with_grant(&app, "POST /", &grant).await.result(), (204, "duplicate"));
    assert_eq!((shop.runs(), world.live_records().await), (1, 1));
}

#[tokio::test]
async fn a_grant_is_secret_single_use_and_short_lived() {
    let (world, clock) = World::manual();
    let (shop, app) = failed(&world).await;
    let (used, expired) = (world.grant(false).await, world.grant(false).await);
    let id = world.letter().await.id;
    let record = world.record(Space::Requests.key(&id).unwrap()).await.unwrap();
    let letter: serde_json::Value = serde_json::from_slice(&record.data).unwrap();
    let id = &*format!("inbox.{id}");
    let read_from_the_store = format!("{id}.{}", letter["grants"][0]["hash"].as_str().unwrap());
    assert_eq!(with_grant(&app, "POST /", &used).await.outcome(), "failed");
    for grant in [&*used, &read_from_the_store, id, &format!("{id}."), "", "x.y"] {
        assert_eq!(with_grant(&app, "POST /", grant).await.result(), (401, "unauthorized"), "{grant}");
    }
    clock.advance(Duration::from_secs(301));
    assert_eq!(with_grant(&app, "POST /", &expired).await.status, 401);
    assert_eq!(shop.runs(), 2);
}

#[tokio::test(start_paused = true)]
async fn lookups_are_bounded() {
    let (world, guess) = (World::new(), format!("dl-{:032}.0", 0));
    let closed = app(Shop::default().route(), world.layer().allow_unguarded().deny_replay());
    assert_eq!(with_grant(&closed, "POST /", &guess).await.result(), (403, "refused"));
    assert_eq!(world.chaos.take().reads, 0);
    let open = app(Shop::default().route(), world.layer().sender(Stripe::secret(STRIPE)).allow_replay());
    for _ in 0..2 {
        for index in 0..100 {
            assert_eq!(with_grant(&open, "POST /", &guess).await.status, if index < 64 { 401 } else { 429 });
        }
        assert_eq!(world.chaos.take().reads, 64);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test]
async fn nothing_of_the_replay_request_reaches_the_handler() {
    let (world, shop) = (World::new(), Shop::default());
    let route = |consumer| {
        let layer = IdempotentLayer::new(consumer, &world.store).sender(header("x-id"));
        app(shop.route(), layer.key(path_param("tenant")).keep_requests())
    };
    let app = Router::new().nest("/t/{tenant}", route("orders"));
    send(&app, http("POST /t/acme?a=1", &[("x-id", "1")], "original")).await;
    for (app, line) in [
        (&app, "POST /t/other"),
        (&app, "PUT /t/acme"),
        (&Router::new().nest("/t/{tenant}", route("mail")), "POST /t/acme"),
    ] {
        assert_eq!(
            with_grant(app, line, &world.grant(false).await).await.result(),
            (403, "refused"),
            "{line}"
        );
    }
    let headers = [(GRANT_HEADER, &*world.grant(false).await), ("x-id", "2"), ("x-admin", "yes")];
    assert_eq!(send(&app, http("POST /t/acme?a=2", &headers, "forged")).await.outcome(), "failed");
    let (head, delivery) = shop.last();
    assert_eq!((head.uri.to_string(), &delivery.body()[..]), ("/?a=1".to_owned(), &b"original"[..]));
    assert_eq!(head.headers.keys().collect::<Vec<_>>(), ["x-id", "pushonce-received-at"]);
    assert_eq!((&head.headers["x-id"], shop.runs()), (&"1".parse().unwrap(), 2));
}

#[tokio::test]
async fn a_key_without_a_record_needs_from_start() {
    let world = World::new();
    let (shop, app) = failed(&world).await;
    world.forget("m");
    shop.fix();
    let refused = world.replay(&app).await;
    assert!(refused.status == 409 && refused.text().contains("--from-start"), "{refused:?}");
    assert_eq!(with_grant(&app, "POST /", &world.grant(true).await).await.result(), (200, "ran"));
    assert_eq!(shop.charges.count(), 2);
}

#[tokio::test]
async fn from_start_does_not_repeat_recorded_steps() {
    let world = World::new();
    let (shop, app) = failed(&world).await;
    shop.fix();
    assert_eq!(with_grant(&app, "POST /", &world.grant(true).await).await.result(), (200, "ran"));
    assert_eq!(shop.charges.count(), 1);
}

#[tokio::test]
async fn an_at_most_once_run_is_replayed_only_after_a_reset() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[500, 200]), world.layer().at_most_once().keep_requests());
    assert_eq!(push(&app, "m").await.outcome(), "lost");
    assert_eq!((world.replay(&app).await.status, runs.count()), (409, 1));
    let _ = world.store.reset(&key("m"), Force::No).await.unwrap();
    assert_eq!(world.replay(&app).await.result(), (200, "ran"));
}

#[tokio::test(start_paused = true)]
async fn two_replays_of_a_request_without_a_key_run_it_once() {
    let (world, runs) = (World::new(), Runs::default());
    let counter = runs.clone();
    let slow = async move || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if counter.add() == 0 { http::StatusCode::BAD_GATEWAY } else { http::StatusCode::OK }
    };
    let app = app(axum::routing::post(slow), world.layer().allow_unguarded().keep_requests());
    assert_eq!(send(&app, http("POST /", &[], "{}")).await.status, 502);
    let grants = [world.grant(false).await, world.grant(false).await];
    let (one, other) =
        tokio::join!(with_grant(&app, "POST /", &grants[0]), with_grant(&app, "POST /", &grants[1]));
    assert_eq!(([one.outcome(), other.outcome()], runs.count()), (["unguarded", "duplicate"], 2));
}
