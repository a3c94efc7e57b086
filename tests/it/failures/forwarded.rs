//! A message that Pub/Sub forwards to a dead-letter topic finds its key again, on a route that stores no requests.

use axum::Router;
use axum::routing::post;
use pushonce::inbox::{EventStatus, RedriveError, Source};
use pushonce::layer::PayloadCheck;
use pushonce::{Ack, Failure, IdempotentLayer, Lease};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualTimer, Push};

use super::Shop;
use super::topics::{TOPIC, forwarded, last_push, order, receive};
use crate::fixture::{DAY, Diary, SECOND, World, app, key, key_status};

/// Notes each side effect with its idempotency key. Only a redriven message succeeds.
fn supplier(diary: &Diary, layer: IdempotentLayer, step_bytes: Option<usize>) -> Router {
    let diary = diary.clone();
    let handler = async move |lease: Lease, delivery: pushonce::Delivery| -> pushonce::Result {
        if let Some(bytes) = step_bytes {
            let charge = async |_| {
                diary.note("charge");
                Ok::<_, String>("x".repeat(bytes))
            };
            assert_eq!(lease.run_step("charge", charge).await?.len(), bytes);
        }
        diary.note(lease.effect_id("supply"));
        delivery.attribute("pushonce-redriven-from").map(|_| Ack).ok_or_else(|| Failure::new("a bug"))
    };
    app(post(handler), layer)
}

async fn redrive(world: &World) -> Result<Push, RedriveError> {
    let topic = FakeTopic::new();
    world.inbox().redrive(world.letter().await.id).to(&topic.publisher(), TOPIC).await?;
    Ok(last_push(&topic).id("copy"))
}

#[tokio::test]
async fn a_redrive_resumes_on_any_day_of_the_retention() {
    for days in [0, 8, 31] {
        for (is_by_id, step_bytes) in [(true, None), (true, Some(1)), (true, Some(200_000)), (false, Some(1))]
        {
            let ((world, clock), diary) = (World::manual(), Diary::default());
            let layer = if is_by_id { world.layer() } else { world.layer().key("/id") };
            let app = supplier(&diary, layer, step_bytes);
            for attempt in 1..=5 {
                assert_eq!(order().attempt(attempt).send(&app).await.status, 500);
            }
            clock.advance(days * DAY);
            world.store.purge_expired(usize::MAX).await.unwrap();
            for _ in 0..2 {
                receive(&world, forwarded("d-1")).await;
            }
            let (failure, case) = (world.failure().await, format!("{days} {is_by_id} {step_bytes:?}"));
            let own = key(if is_by_id { "m" } else { "po-1" });
            assert_eq!(
                (failure.status, failure.key.as_ref()),
                (EventStatus::DeadLettered, Some(&own)),
                "{case}"
            );
            assert!(failure.detail.contains("a bug") && !failure.needs_from_start, "{case}: {failure:?}");
            assert_eq!(key_status(&world.inbox(), &own).await, Some(EventStatus::DeadLettered));

            let copy = redrive(&world).await.unwrap();
            for status in [200, 204] {
                assert_eq!(copy.send(&app).await.status, status, "{case}");
            }
            let effects = diary.read();
            assert_eq!(diary.count("charge"), usize::from(step_bytes.is_some()), "{case}");
            assert_eq!((diary.count(effects.last().unwrap()), world.listed().await), (6, 0), "{case}");
        }
    }
}

#[tokio::test]
async fn an_unwrapped_or_uncounted_message_finds_its_key() {
    let unwrapped = order().attempt(5).attribute("Shop", "north").unwrapped();
    let emulated = order().attribute("Shop", "north").header("user-agent", "Java/17.0.15");
    for (push, deliveries) in [(unwrapped, 1), (emulated, 1), (order().attribute("Shop", "north"), 5)] {
        let world = World::new();
        let app = app(Shop::default().route(), world.layer());
        for _ in 0..deliveries {
            assert_eq!(push.send(&app).await.status, 500);
        }
        receive(&world, forwarded("d-1").attribute("Shop", "north")).await;
        assert_eq!(world.failure().await.request.unwrap().source_message_id.as_deref(), Some("m"));
    }
}

#[tokio::test]
async fn a_message_that_only_crashes_resumes_too() {
    let ((world, clock), shop) = (World::manual(), Shop::default());
    let app = app(shop.route(), world.layer());
    for attempt in 4..=5 {
        order().attempt(attempt).crash_before("mail").send(&app).await;
        clock.advance(60 * SECOND);
    }
    clock.advance(20 * DAY);
    receive(&world, forwarded("d-1")).await;
    shop.fix();
    assert_eq!(redrive(&world).await.unwrap().send(&app).await.status, 200);
    assert_eq!((shop.charges.count(), world.listed().await), (1, 0));
}

#[tokio::test]
async fn a_redrive_to_the_wrong_topic_can_be_corrected() {
    let (world, shop, topic) = (World::new(), Shop::default(), FakeTopic::new());
    let app = app(shop.route(), world.layer());
    order().attempt(5).send(&app).await;
    receive(&world, forwarded("d-1")).await;
    let id = world.letter().await.id;
    for to in ["projects/p/topics/wrong", TOPIC] {
        world.inbox().redrive(&id).from_start().to(&topic.publisher(), to).await.unwrap();
    }
    shop.fix();
    assert_eq!(last_push(&topic).id("copy").send(&app).await.status, 200);
    assert_eq!((topic.messages().len(), shop.charges.count()), (2, 1));
}

#[tokio::test]
async fn a_key_serves_one_forwarded_message() {
    let world = World::new();
    order().attempt(5).send(&app(Shop::default().route(), world.layer())).await;
    for id in ["d-1", "d-2", "d-1", "d-2"] {
        receive(&world, forwarded(id)).await;
    }
    let mut found: Vec<_> =
        world.letters().await.into_iter().map(|it| (it.message_id.unwrap(), it.key)).collect();
    found.sort();
    assert_eq!(found, [("d-1".to_owned(), Some("m".to_owned())), ("d-2".to_owned(), None)]);
    assert_eq!(world.listed().await, 2);
}

#[tokio::test]
async fn a_twins_success_hides_no_dead_letter() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer());
    order().attempt(5).send(&app).await;
    shop.fix();
    assert_eq!(order().attempt(6).send(&app).await.status, 200);
    receive(&world, forwarded("d-1").attribute("CloudPubSubDeadLetterSourceDeliveryCount", "12")).await;
    assert_eq!(world.failure().await.key, None);
}

#[tokio::test]
async fn only_its_own_payload_finishes_a_checked_message() {
    for (check, listed) in [(PayloadCheck::Off, 0), (PayloadCheck::Refuse, 1)] {
        let (world, statuses) = (World::new(), crate::fixture::Runs::default().answering(&[500, 200]));
        let app = app(statuses, world.layer().key("/id").payload_check(check));
        assert_eq!(order().attempt(5).send(&app).await.status, 500);
        receive(&world, forwarded("d-1")).await;
        let id = world.letter().await.id;
        assert_eq!(Push::bytes(r#"{"id":"po-1","cents":2}"#).id("other").send(&app).await.status, 200);
        assert_eq!(world.listed().await, listed, "{check:?}");
        // The listing has deleted the payload of the finished one.
        assert_eq!(world.inbox().show(&id).await.unwrap().is_some(), listed == 1, "{check:?}");
    }
}

#[tokio::test]
async fn a_conflict_is_not_closed_by_the_other_payloads_success() {
    let world = World::new();
    let app = app(post(async || Ack), world.layer().key("/id").payload_check(PayloadCheck::Refuse));
    assert_eq!(Push::bytes(r#"{"id":"po-1","cents":2}"#).id("other").send(&app).await.status, 200);
    assert_eq!(order().attempt(5).send(&app).await.status, 409);
    receive(&world, forwarded("d-1")).await;
    assert!(world.failure().await.needs_from_start);
}

#[tokio::test]
async fn a_late_success_makes_no_further_store_call() {
    let world = World::new();
    let app = app(post(async || Ack), world.layer());
    assert_eq!(order().attempt(12).send(&app).await.status, 200);
    let trips = world.chaos.take();
    assert_eq!((trips.reads, trips.swaps, world.live_records().await), (0, 2, 1));
}

#[tokio::test]
async fn a_kept_request_lasts_as_long_as_its_dead_letter() {
    for days in [29, 31] {
        let ((world, clock), shop) = (World::manual(), Shop::default());
        let app = app(shop.route(), world.layer().keep_requests());
        order().attempt(5).send(&app).await;
        clock.advance(days * DAY);
        receive(&world, forwarded("d-1")).await;
        clock.advance(3 * DAY);
        assert_eq!(world.letter().await.source, Source::Attempts);
        shop.fix();
        assert_eq!(redrive(&world).await.unwrap().send(&app).await.status, 200);
        assert_eq!(shop.charges.count(), 1, "{days}");
    }
}

#[tokio::test]
async fn a_cancel_or_an_erasure_takes_the_dead_letter() {
    for forgets in [false, true] {
        let world = World::new();
        order().attempt(5).send(&app(Shop::default().route(), world.layer())).await;
        receive(&world, forwarded("d-1")).await;
        if forgets {
            world.inbox().forget(&[key("m")]).await.unwrap();
            assert_eq!(world.live_records().await, 0);
        } else {
            world.inbox().cancel(&key("m")).await.unwrap();
            assert_eq!(world.letter().await.data, None);
        }
        assert_eq!(world.listed().await, 0);
    }
}

#[tokio::test]
async fn the_emulator_gets_200_in_place_of_202() {
    let world = World::new();
    let app = app(post(async || Ack), world.layer().deferred());
    let _timer = ManualTimer::new(&app);
    let from = |agent, id| order().id(id).header("user-agent", agent);
    for (push, status) in [
        (from("Java/17.0.15", "1"), 200),
        (from("APIs-Google", "2"), 202),
        (from("Java/17.0.15", "3").attempt(1), 202),
    ] {
        assert_eq!(push.send(&app).await.status, status);
    }
}
