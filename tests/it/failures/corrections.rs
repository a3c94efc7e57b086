//! An event whose key another event has left rejected, and a copy in another formatting.

use axum::Router;
use axum::routing::post;
use pushonce::inbox::{Depth, EventRow, ReplayOutcome, Source};
use pushonce::key::IntoKey as _;
use pushonce::layer::PayloadCheck;
use pushonce::store::Force;
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, sender};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::log::Log;

use super::Shop;
use crate::fixture::{Runs, TOPIC, World, app, http, mentions, message, send, with_data};

const WRONG: &str = r#"{"order":"po-1","article":"none"}"#;
const CORRECTED: &str = r#"{"order":"po-1","article":"tea"}"#;
const REFORMATTED: &str = r#"{ "article": "tea", "order": "po-1" }"#;

fn orders(layer: IdempotentLayer, runs: &Runs) -> Router {
    let runs = runs.clone();
    let handler = async move |delivery: Delivery| -> pushonce::Result {
        if delivery.data()? == WRONG {
            return Err(DeadLetter::new("no such article").into());
        }
        runs.add();
        Ok(Ack)
    };
    app(post(handler), layer.key("/order"))
}

/// Sends the wrong order and its correction, each with copies. Returns the correction's failure.
async fn reject_and_correct(world: &World, app: &Router) -> EventRow {
    let (log, _guard) = Log::capture();
    assert_eq!(message(app, &with_data("m1", WRONG)).await.result(), (200, "dead-lettered"));
    for (id, data) in [("m1", WRONG), ("m1-again", WRONG), ("m2", CORRECTED), ("m2", CORRECTED)] {
        let outcome = if data == WRONG { "duplicate" } else { "conflict" };
        assert_eq!(message(app, &with_data(id, data)).await.result(), (204, outcome));
    }
    let mut found = world.failures().await;
    assert_eq!((found.len(), mentions(&log, "another event has used its key")), (2, 1));
    assert_eq!(mentions(&log, "because it repeats a dead letter"), 2);
    let key = ("orders", "po-1").into_key().unwrap();
    assert_eq!(world.inbox().events_of(&key, Depth::Named).await.unwrap().events.len(), 2);
    found.retain(|failure| failure.request.as_ref().unwrap().source == Source::Duplicate);
    found.remove(0)
}

#[tokio::test]
async fn a_correction_on_a_default_route_runs_after_a_reset() {
    for id in ["m2", "m3"] {
        let (world, runs) = (World::new(), Runs::default());
        let app = orders(world.layer(), &runs);
        let failure = reject_and_correct(&world, &app).await;
        let _ = world.inbox().reset(&failure.key.unwrap(), Force::No).await.unwrap();
        assert_eq!(message(&app, &with_data(id, CORRECTED)).await.result(), (200, "ran"));
        assert_eq!(message(&app, &with_data("m2", CORRECTED)).await.result(), (204, "duplicate"));
        assert_eq!((runs.count(), world.listed().await, world.letters().await.len()), (1, 0, 0));
    }
}

#[tokio::test]
async fn a_correction_runs_after_a_redrive() {
    let (world, runs) = (World::new(), Runs::default());
    let (app, inbox, topic) = (orders(world.layer(), &runs), world.inbox(), FakeTopic::new());
    let id = reject_and_correct(&world, &app).await.request.unwrap().id;
    let _ = inbox.reset(&("orders", "po-1").into_key().unwrap(), Force::No).await.unwrap();
    inbox.redrive(id).from_start().to(&topic.publisher(), TOPIC).await.unwrap();

    let published = topic.take_messages().remove(0);
    let mut copy = with_data("m3", &published.data);
    copy["attributes"] = serde_json::json!(published.attributes);
    assert_eq!(message(&app, &copy).await.result(), (200, "ran"));
    assert_eq!((runs.count(), world.listed().await), (1, 0));
}

#[tokio::test]
async fn a_redriven_message_is_listed_if_its_key_is_rejected_again() {
    let (world, topic) = (World::new(), FakeTopic::new());
    let app = orders(world.layer(), &Runs::default());
    message(&app, &with_data("m1", WRONG)).await;
    world.inbox().redrive(world.letter().await.id).to(&topic.publisher(), TOPIC).await.unwrap();
    assert_eq!(message(&app, &with_data("m2", WRONG)).await.result(), (200, "dead-lettered"));

    let mut copy = with_data("m3", WRONG);
    copy["attributes"] = serde_json::json!(topic.take_messages().remove(0).attributes);
    assert_eq!((message(&app, &copy).await.result(), world.listed().await), ((204, "duplicate"), 2));
}

#[tokio::test]
async fn a_correction_runs_by_a_replay() {
    for options in [std::convert::identity, IdempotentLayer::keep_requests] {
        let (world, runs) = (World::new(), Runs::default());
        let app = orders(options(world.layer()), &runs);
        let failure = reject_and_correct(&world, &app).await;
        assert!(failure.can_correct && failure.detail.contains("--prefer-newest"), "{}", failure.detail);

        let replayed = world.inbox().replay(failure.request.unwrap().id).send(app).await.unwrap();
        assert_eq!((replayed.outcome, runs.count(), world.listed().await), (ReplayOutcome::Succeeded, 1, 0));
    }
}

#[tokio::test]
async fn a_success_of_the_rejected_event_leaves_the_other_one_listed() {
    let (world, runs) = (World::new(), Runs::default());
    let layer = || world.layer().key("/order").allow_replay();
    let correction = reject_and_correct(&world, &orders(world.layer().allow_replay(), &runs)).await;
    let rejected = world.letters().await.into_iter().find(|letter| letter.source == Source::Handler);

    let inbox = world.inbox();
    inbox.replay(rejected.unwrap().id).send(app(post(async || ()), layer())).await.unwrap();
    assert_eq!(world.failure().await.request.unwrap().id, correction.request.unwrap().id);
}

#[tokio::test]
async fn a_correction_is_listed_beside_a_dead_letter_that_was_published() {
    let world = World::new();
    let layer = world.layer().dead_letters(FakeTopic::new(), TOPIC);
    let app = orders(layer, &Runs::default());
    for (id, data) in [("m1", WRONG), ("m1", WRONG), ("m1-again", WRONG), ("m2", CORRECTED)] {
        message(&app, &with_data(id, data)).await;
    }
    let mut ids: Vec<_> = world.letters().await.into_iter().flat_map(|it| it.source_message_id).collect();
    ids.sort();
    assert_eq!(ids, ["m1", "m2"]);
}

#[tokio::test]
async fn a_copy_in_another_formatting_is_the_same_event() {
    for check in [PayloadCheck::Alert, PayloadCheck::Refuse] {
        for id in [&[("x-id", "m")][..], &[]] {
            let (world, shop) = (World::new(), Shop::default());
            let layer = world.layer().key("/order").payload_check(check).keep_requests().max_failures(2);
            let app =
                app(shop.route(), if id.is_empty() { layer } else { layer.sender(sender::header("x-id")) });
            for (body, outcome) in
                [(CORRECTED, "failed"), (REFORMATTED, "dead-lettered"), (CORRECTED, "duplicate")]
            {
                assert_eq!(send(&app, http("POST /", id, body)).await.outcome(), outcome, "{check:?} {id:?}");
                assert_eq!(world.letters().await.len(), 1, "{check:?} {id:?}");
            }

            drop(world.inbox().discard(&world.letter().await.id).await.unwrap());
            for body in [REFORMATTED, CORRECTED] {
                assert_eq!(send(&app, http("POST /", id, body)).await.result(), (204, "duplicate"));
            }
            assert_eq!((world.listed().await, shop.runs(), shop.charges.count()), (0, 2, 1));
        }
    }
}
