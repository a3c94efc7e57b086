//! A replay runs what Pub/Sub has forwarded to a dead-letter topic, on a route without any option.

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::Request;
use pushonce::__private::letters::{Origins, PushFormat};
use pushonce::inbox::{ReplayOutcome, Replayed};
use pushonce::{Delivery, IdempotentLayer, Outcome};
use pushonce_testing::Push;
use tower::ServiceExt as _;

use super::Shop;
use super::topics::{forwarded, order, receive};
use crate::fixture::{DAY, Diary, SECOND, World, app};

const RULES: [fn(IdempotentLayer) -> IdempotentLayer; 2] = [|layer| layer, |layer| layer.key("/id")];

/// As `pushonce replay --all`.
async fn replay_all(world: &World, app: &Router, format: PushFormat) -> Vec<Replayed> {
    let (origins, mut results) = (Origins::new(&world.store), Vec::new());
    for request in world.failures().await.into_iter().filter_map(|failure| failure.request) {
        let replay = world.inbox().replay(request.id).in_bulk();
        let replay = replay.in_command(origins.clone(), Some(("/".parse().unwrap(), format.clone())));
        results.push(replay.send(app.clone()).await.unwrap());
    }
    results.sort_by_key(|replayed| replayed.outcome);
    results
}

async fn outcomes(world: &World, app: &Router) -> Vec<ReplayOutcome> {
    replay_all(world, app, PushFormat::Wrapped).await.iter().map(|replayed| replayed.outcome).collect()
}

async fn assert_held_back(world: &World, app: &Router, why: &str) {
    let detail = replay_all(world, app, PushFormat::Wrapped).await.pop().unwrap().detail.unwrap();
    assert!(detail.starts_with("held back") && detail.contains(why), "{detail}");
}

#[tokio::test]
async fn a_message_that_has_failed_or_crashed_resumes_on_any_day() {
    for (rule, crashes, days) in RULES
        .into_iter()
        .flat_map(|rule| [(rule, false, 0), (rule, true, 0), (rule, true, 10), (rule, false, 30)])
    {
        let ((world, clock), shop) = (World::manual(), Shop::default());
        let app = app(shop.route(), rule(world.layer()));
        if crashes { order().crash_before("mail") } else { order() }.attempt(1).send(&app).await;
        clock.advance(days * DAY + 60 * SECOND);
        world.store.purge_expired(usize::MAX).await.unwrap();
        receive(&world, forwarded("d-1")).await;
        assert_eq!(outcomes(&world, &app).await, [ReplayOutcome::Failed], "{crashes} {days}");
        shop.fix();
        assert_eq!(outcomes(&world, &app).await, [ReplayOutcome::Succeeded], "{crashes} {days}");
        assert_eq!((shop.charges.count(), world.listed().await, world.letters().await.len()), (1, 0, 0));
    }
}

#[tokio::test]
async fn a_message_that_never_arrived_runs_once_although_its_first_replay_fails() {
    for rule in RULES {
        let (world, shop) = (World::manual().0, Shop::default());
        let app = app(shop.route(), rule(world.layer()));
        receive(&world, forwarded("d-1")).await;
        assert_eq!((outcomes(&world, &app).await, world.listed().await), (vec![ReplayOutcome::Failed], 1));
        shop.fix();
        assert_eq!(outcomes(&world, &app).await, [ReplayOutcome::Succeeded]);
        assert_eq!((shop.charges.count(), world.listed().await), (1, 0));
    }
}

#[tokio::test]
async fn the_handler_gets_the_message_as_its_subscription_pushes_it() {
    for (format, shape, id) in [
        (PushFormat::Wrapped, "Wrapped", Some("m")),
        (PushFormat::Unwrapped, "Unwrapped", Some("m")),
        (PushFormat::Eventarc("projects/p/topics/t".to_owned()), "CloudEvent", Some("m")),
    ] {
        let (world, seen) = (World::manual().0, Diary::default());
        let noted = seen.clone();
        let handler = async move |it: Delivery| {
            noted.note(format!(
                "{:?}",
                (it.shape(), it.message_id(), it.attribute("shop"), it.publish_time(), it.data().unwrap())
            ));
            if it.is_replay() { http::StatusCode::OK } else { http::StatusCode::INTERNAL_SERVER_ERROR }
        };
        let (app, push) = (app(post(handler), world.layer()), order().attribute("shop", "Zoë"));
        let push = match format {
            PushFormat::Unwrapped => push.unwrapped(),
            PushFormat::Eventarc(_) => push.eventarc(),
            _ => push,
        };
        push.send(&app).await;
        receive(&world, forwarded("d-1").attribute("shop", "Zoë")).await;
        assert_eq!(replay_all(&world, &app, format).await[0].outcome, ReplayOutcome::Succeeded);
        let seen = seen.take();
        assert!(seen[0] == seen[1] && seen[0].starts_with(&format!("({shape}, {id:?}")), "{seen:?}");
    }
}

#[tokio::test]
async fn a_large_message_is_replayed_whole() {
    let (world, data) = (World::manual().0, "x".repeat(3_000_000));
    let handler = async |it: Delivery| assert_eq!(it.data().unwrap().len(), 3_000_000);
    receive(&world, Push::bytes(data).attribute("CloudPubSubDeadLetterSourceSubscription", "s")).await;
    assert_eq!(outcomes(&world, &app(post(handler), world.layer())).await, [ReplayOutcome::Succeeded]);
    assert_eq!(world.letters().await.len(), 0);
}

#[tokio::test]
async fn equal_messages_with_other_attributes_each_find_their_own_key() {
    let (world, shop) = (World::manual().0, Shop::default());
    let app = app(shop.route(), world.layer());
    order().attribute("user", "failed").send(&app).await;
    shop.fix();
    order().id("done").attribute("user", "done").send(&app).await;
    for user in ["new", "failed", "newer"] {
        receive(&world, forwarded(user).attribute("user", user)).await;
    }
    assert_eq!((outcomes(&world, &app).await, shop.charges.count()), (vec![ReplayOutcome::Succeeded; 3], 4));
}

#[tokio::test]
async fn a_message_that_may_have_run_is_held_back_until_it_is_released() {
    for case in ["its ack was lost", "forwarded it twice", "older than the TTL"] {
        let ((world, clock), shop) = (World::manual(), Shop::default());
        let app = app(shop.route(), world.layer());
        shop.fix();
        match case {
            "its ack was lost" => drop(order().send(&app).await),
            "forwarded it twice" => drop(receive(&world, forwarded("d-0")).await),
            _ => clock.advance(8 * DAY),
        }
        receive(&world, forwarded("d-1")).await;
        assert_held_back(&world, &app, case).await;
        let (held_back, charges) = (world.failure().await, shop.charges.count());
        assert!(
            held_back.detail.contains(case) && charges == u32::from(!case.contains("TTL")),
            "{held_back:?}"
        );
        let replay = world.inbox().replay(held_back.request.unwrap().id).path("/".parse().unwrap());
        assert_eq!(replay.from_start().send(app).await.unwrap().outcome, ReplayOutcome::Succeeded);
        assert_eq!((shop.charges.count(), world.listed().await), (charges + 1, 0));
    }
}

#[tokio::test]
async fn a_letter_is_held_back_if_its_request_succeeds_by_a_retry_of_pub_sub() {
    let (world, shop) = (World::manual().0, Shop::default());
    let app = app(shop.route(), world.layer());
    order().send(&app).await;
    let id = receive(&world, forwarded("d-of-twin")).await;
    shop.fix();
    assert_eq!(order().send(&app).await.status, 200);
    assert_held_back(&world, &app, "an equal message is done").await;
    assert!(world.failure().await.detail.starts_with("held back"));
    let replayed = world.inbox().replay(id).from_start().send(app).await.unwrap();
    assert_eq!(
        (replayed.outcome, shop.charges.count(), world.listed().await),
        (ReplayOutcome::Succeeded, 2, 0)
    );
}

#[tokio::test]
async fn the_route_holds_back_a_message_that_is_older_than_its_own_ttl() {
    let ((world, clock), shop) = (World::manual(), Shop::default());
    clock.advance(2 * DAY);
    receive(&world, forwarded("d-1")).await;
    assert_held_back(&world, &app(shop.route(), world.layer().ttl(DAY)), "older than the TTL").await;
    assert_eq!(shop.runs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_key_without_an_origin_holds_back_the_messages_of_its_time() {
    let ((world, clock), letter) = (World::manual(), forwarded("d-1"));
    clock.advance(600 * SECOND);
    let hanging = app(post(std::future::pending::<()>), world.layer());
    // A push without a subscription leaves the same record as 0.1.6 does.
    let old = Request::post("/").body(Body::from(r#"{"message":{"messageId":"17"}}"#)).unwrap();
    assert!(tokio::time::timeout(SECOND / 10, hanging.oneshot(old)).await.is_err());
    receive(&world, letter.publish_time("2999-01-01T00:00:00Z")).await;
    assert_held_back(&world, &app(Shop::default().route(), world.layer()), "before the upgrade").await;
}

#[tokio::test]
async fn another_event_under_a_used_key_is_listed_by_its_replay() {
    let (world, shop) = (World::manual().0, Shop::default());
    let app = app(shop.route(), world.layer().key("/id"));
    shop.fix();
    assert_eq!(Push::bytes(r#"{"id":"po-1","cents":2}"#).send(&app).await.outcome, Some(Outcome::Ran));
    receive(&world, forwarded("d-1")).await;
    assert_eq!(outcomes(&world, &app).await, [ReplayOutcome::Failed]);
    assert!(world.failure().await.is_other_event && shop.charges.count() == 1);
}

#[tokio::test]
async fn a_message_never_resumes_on_another_consumers_route() {
    let (world, shop) = (World::manual().0, Shop::default());
    order().send(&app(shop.route(), world.layer())).await;
    receive(&world, forwarded("d-1")).await;
    let other = app(shop.route(), IdempotentLayer::new("other", &world.store));
    assert_eq!((outcomes(&world, &other).await, shop.runs()), (vec![ReplayOutcome::Refused], 1));
}

#[tokio::test]
async fn a_twin_does_not_join_the_request_that_a_failed_replay_has_stored() {
    let ((world, _), shop) = (World::manual(), Shop::default());
    let app = app(shop.route(), world.layer().keep_requests());
    for id in ["d-1", "d-2"] {
        receive(&world, forwarded(id)).await;
    }
    assert!(outcomes(&world, &app).await.contains(&ReplayOutcome::Failed));
    shop.fix();
    assert!(outcomes(&world, &app).await.contains(&ReplayOutcome::Succeeded));
    assert_held_back(&world, &app, "its ack was lost").await;
}
