//! An event that is both stored by its route and sent to a dead-letter topic, or is redriven.

use std::time::SystemTime;

use pushonce::__private::letters;
use pushonce::inbox::Source;
use pushonce::publish::Message;
use pushonce::{Delivery, Failure};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;

use super::Shop;
use crate::fixture::{World, app};

pub(super) const TOPIC: &str = "projects/p/topics/t";
/// When a manual clock starts.
const PUBLISHED: &str = "2026-01-01T00:00:00.000Z";

pub(super) fn last_push(topic: &FakeTopic) -> Push {
    let Message { data, attributes, .. } = topic.messages().pop().unwrap();
    attributes.into_iter().fold(Push::bytes(data), |push, (name, value)| push.attribute(name, value))
}

pub(super) fn order() -> Push {
    Push::bytes(r#"{"id":"po-1"}"#).id("m").subscription("projects/p/subscriptions/s").publish_time(PUBLISHED)
}

pub(super) fn forwarded(id: &str) -> Push {
    let attributes = [
        ("Subscription", "s"),
        ("SubscriptionProject", "p"),
        ("DeliveryCount", "5"),
        ("TopicPublishTime", PUBLISHED),
    ];
    let push = Push::bytes(r#"{"id":"po-1"}"#).id(id);
    attributes.iter().fold(push, |push, (name, value)| {
        push.attribute(format!("CloudPubSubDeadLetterSource{name}"), *value)
    })
}

/// Returns the id of the dead letter.
pub(super) async fn receive(world: &World, push: Push) -> String {
    let (head, body) = push.request::<bytes::Bytes>().into_parts();
    let letter =
        letters::parse(&Delivery::decode(&head.headers, body).unwrap(), SystemTime::now().into()).unwrap();
    letters::store_letter(&letters::Origins::new(&world.store), letter).await.unwrap().entry().id.clone()
}

#[tokio::test]
async fn a_published_dead_letter_has_one_entry_even_after_its_discard() {
    let (world, topic) = (World::new(), FakeTopic::new());
    let layer = world.layer().max_failures(1).dead_letters(topic.clone(), TOPIC);
    assert_eq!(order().send(&app(Shop::default().route(), layer)).await.status, 200);
    receive(&world, last_push(&topic)).await;
    let _ = world.inbox().discard(&world.letter().await.id).await.unwrap();
    receive(&world, last_push(&topic)).await;
    assert_eq!((world.letters().await.len(), world.listed().await), (1, 0));
}

#[tokio::test]
async fn a_forwarded_message_makes_its_request_a_dead_letter() {
    let world = World::new();
    let app = app(Shop::default().route(), world.layer().keep_requests());
    assert_eq!(order().attempt(5).send(&app).await.status, 500);
    for _ in 0..2 {
        receive(&world, forwarded("d-1")).await;
    }
    let letter = world.letter().await;
    assert_eq!((letter.source, letter.key.as_deref()), (Source::Attempts, Some("m")));
    assert_eq!(
        world.inbox().status(&letter.id).await.unwrap(),
        Some(pushonce::inbox::EventStatus::DeadLettered)
    );
    // This may be another message, which was published in the same batch.
    receive(&world, forwarded("d-2")).await;
    assert_eq!(world.letters().await.len(), 2);
}

#[tokio::test]
async fn a_redriven_message_runs_once_under_its_first_key() {
    for (has_step, has_new_rule) in [(false, false), (true, false), (true, true)] {
        let (world, shop, topic) = (World::new(), Shop::default(), FakeTopic::new());
        let broken =
            if has_step { shop.route() } else { axum::routing::post(async || Failure::new("a bug")) };
        order().send(&app(broken, world.layer().max_failures(1))).await;
        let (inbox, publisher) = (world.inbox(), topic.publisher());
        inbox.redrive(world.letter().await.id).to(&publisher, TOPIC).await.unwrap();
        shop.fix();
        let layer = world.layer().max_failures(1);
        let app = app(shop.route(), if has_new_rule { layer.key("/id") } else { layer });
        for (id, status) in [("copy-1", 200), ("copy-2", 204)] {
            assert_eq!(last_push(&topic).id(id).send(&app).await.status, status);
        }
        if has_new_rule {
            assert_eq!(order().id("published again").send(&app).await.status, 204);
        }
        assert_eq!((shop.charges.count(), world.listed().await, world.letters().await.len()), (1, 0, 0));
    }
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_redriven_tick_keeps_its_period() {
    for is_forwarded in [false, true] {
        let (world, topic) = (World::new(), FakeTopic::new());
        let layer = || world.layer().key(pushonce::key::calendar::day("UTC"));
        if is_forwarded {
            receive(&world, forwarded("d-1")).await;
        } else {
            order().send(&app(axum::routing::post(crate::fixture::rejects), layer())).await;
        }
        world.inbox().redrive(world.letter().await.id).to(&topic.publisher(), TOPIC).await.unwrap();
        let route = axum::routing::post(async |tick: Delivery| tick.period().unwrap().to_owned());
        let redriven = last_push(&topic).publish_time("2026-01-09T00:00:00Z");
        assert_eq!(redriven.send(&app(route, layer())).await.body, "2026-01-01");
    }
}

#[tokio::test]
async fn a_redrive_does_not_repeat_the_work_of_another_subscription() {
    for has_failed in [false, true] {
        let (world, topic) = (World::new(), FakeTopic::new());
        let (own, other) = (Shop::default(), Shop::default());
        let layer = |name| pushonce::IdempotentLayer::without_env(name, &world.store);
        let apps = [app(own.route(), layer("a").max_failures(1)), app(other.route(), layer("b"))];
        if !has_failed {
            other.fix();
        }
        for app in &apps {
            order().send(app).await;
        }
        let (inbox, publisher) = (world.inbox(), topic.publisher());
        let letter = world.letters().await.into_iter().find(|it| it.source == Source::Failures).unwrap();
        inbox.redrive(letter.id).to(&publisher, TOPIC).await.unwrap();
        for (shop, app) in [own, other].iter().zip(&apps) {
            shop.fix();
            assert!(last_push(&topic).send(app).await.acked());
            assert_eq!((shop.charges.count(), order().send(app).await.status.as_u16()), (1, 204));
        }
    }
}

#[tokio::test]
async fn the_event_of_another_route_does_not_hide_a_forwarded_message() {
    let (world, route) = (World::new(), || Shop::default().route());
    let app = axum::Router::new().route("/a", route()).route("/b", route()).layer(world.layer().key("/id"));
    assert_eq!(order().path("/a").send(&app).await.status, 500);
    assert!(order().path("/b").subscription("projects/p/subscriptions/b").send(&app).await.acked());
    receive(&world, forwarded("d-1")).await;
    let failures = world.failures().await;
    let mut sources: Vec<_> = failures.iter().map(|it| it.request.as_ref().map(|it| it.source)).collect();
    sources.retain(|source| *source != Some(Source::Duplicate));
    assert_eq!((failures.len(), sources), (2, vec![Some(Source::Attempts)]));
}
