//! A redriven copy reaches every subscription of its topic, and runs once, on the route that gave up.

use axum::Router;
use pushonce::__private::letters::{Hazard, MAX_SKIPPING, Origins, Prediction};
use pushonce::inbox::RedriveError;
use pushonce::publish::Message;
use pushonce::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_TO};
use pushonce_testing::Push;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::fake_topic::FakeTopic;

use super::Shop;
use super::topics::{TOPIC, forwarded, order, receive};
use crate::fixture::{SECOND, World, app, key};

const OWN: &str = "projects/p/subscriptions/s";
const SIBLING: &str = "projects/p/subscriptions/sibling";

/// Redrives as `redrive --all` does, or by the dead letter's id.
async fn redrive(
    world: &World,
    id: &str,
    of_topic: &[&str],
    is_of_all: bool,
) -> (Prediction, Option<Message>) {
    let topic = FakeTopic::new();
    let redrive = world.inbox().redrive(id).among(of_topic.iter().map(ToString::to_string).collect());
    let redrive = redrive.in_command(Origins::new(&world.store), is_of_all);
    let (prediction, result) = redrive.predict_and_publish(&topic.publisher(), TOPIC).await;
    assert!(matches!(result, Ok(_) | Err(RedriveError::HeldBack)), "{result:?}");
    (prediction, topic.messages().pop())
}

/// The copy of a message that never reached its route.
async fn copy_after_outage(world: &World, of_topic: &[&str]) -> Message {
    let id = receive(world, forwarded("d-1")).await;
    redrive(world, &id, of_topic, true).await.1.unwrap()
}

fn with_attributes(push: Push, of: &Message) -> Push {
    of.attributes.iter().fold(push, |push, (name, value)| push.attribute(name, value))
}

fn push_of(copy: &Message, id: &str, subscription: &str) -> Push {
    with_attributes(Push::bytes(copy.data.clone()), copy).id(id).subscription(subscription)
}

/// The first attempt of a message from Pub/Sub, and from its emulator, which doesn't count them.
fn first_attempts() -> [Push; 2] {
    [order().attempt(1), order().header("user-agent", "Java/17.0.15")]
}

fn fixed_shop(world: &World) -> (Shop, Router) {
    let shop = Shop::default();
    shop.fix();
    (shop.clone(), app(shop.route(), world.layer()))
}

#[tokio::test]
async fn a_sibling_skips_a_copy_in_each_shape_without_a_store_call() {
    let world = World::manual().0;
    let copy = push_of(&copy_after_outage(&world, &[OWN, SIBLING]).await, "c", SIBLING);
    let (shop, app) = fixed_shop(&world);
    world.chaos.take();
    let with_schema = copy.clone().attribute("googclient_schemaencoding", "JSON");
    for push in [copy.clone(), copy.clone().unwrapped(), copy.eventarc(), with_schema] {
        assert_eq!(push.send(&app).await.status, 204);
    }
    let trips = world.chaos.take();
    assert_eq!((shop.runs(), trips.reads, trips.swaps), (0, 0, 0));
}

#[tokio::test]
async fn a_subscription_that_the_address_does_not_name_runs_the_copy() {
    let many: Vec<_> =
        (0..=MAX_SKIPPING).map(|number| format!("projects/p/subscriptions/{number}")).collect();
    let crowded: Vec<_> = [OWN].into_iter().chain(many.iter().map(String::as_str)).collect();
    for (of_topic, subscription) in [
        (&[OWN, SIBLING][..], "projects/p/subscriptions/made-later"),
        (&[OWN, SIBLING], "projects/other/subscriptions/sibling"),
        // The source was renamed, or the topic could not be read.
        (&[SIBLING], SIBLING),
        (&[], SIBLING),
        (&crowded, &many[MAX_SKIPPING]),
    ] {
        let world = World::manual().0;
        let copy = copy_after_outage(&world, of_topic).await;
        assert!(copy.attributes[REDRIVEN_TO].len() <= 1024);
        let status = push_of(&copy, "c", subscription).send(&fixed_shop(&world).1).await.status;
        assert_eq!(status, 200, "{subscription} of {of_topic:?}");
    }
}

#[tokio::test]
async fn another_projects_subscription_of_the_same_name_skips_the_copy() {
    let (world, namesake) = (World::manual().0, "projects/other/subscriptions/s");
    let (copy, app) = (copy_after_outage(&world, &[OWN, namesake]).await, fixed_shop(&world).1);
    for (subscription, status) in [(namesake, 204), (OWN, 200)] {
        assert_eq!(push_of(&copy, "c", subscription).send(&app).await.status, status);
    }
}

#[tokio::test]
async fn attributes_that_a_handler_passes_on_stop_no_other_message() {
    let world = World::manual().0;
    let copy = copy_after_outage(&world, &[OWN, SIBLING]).await;
    let (shop, app) = fixed_shop(&world);
    assert_eq!(push_of(&copy, "c", OWN).send(&app).await.status, 200);
    for (number, subscription) in [OWN, SIBLING].into_iter().enumerate() {
        let other_data = with_attributes(Push::bytes("next"), &copy).id(format!("data-{number}"));
        let next_stage = push_of(&copy, &format!("stage-{number}"), subscription).attribute("stage", "2");
        for push in [other_data.subscription(subscription), next_stage] {
            assert_eq!(push.send(&app).await.status, 200);
        }
    }
    assert_eq!(shop.charges.count(), 5);
}

#[tokio::test]
async fn all_copies_of_a_letter_that_never_ran_have_one_key() {
    let (world, shop) = (World::manual().0, Shop::default());
    let (copy, app) = (copy_after_outage(&world, &[]).await, app(shop.route(), world.layer()));
    assert_eq!(push_of(&copy, "c-1", OWN).send(&app).await.status, 500);
    // Pub/Sub gives up on the copy too.
    let again = receive(&world, with_attributes(forwarded("d-2"), &copy)).await;
    let second = redrive(&world, &again, &[], true).await.1.unwrap();
    shop.fix();
    for (copy, id, status) in [(&second, "c-2", 200), (&copy, "c-3", 204)] {
        assert_eq!(push_of(copy, id, OWN).send(&app).await.status, status);
    }
    assert_eq!(shop.charges.count(), 1);
}

#[tokio::test]
async fn a_forged_copy_completes_no_other_message() {
    let (world, shop) = (World::manual().0, Shop::default());
    let (copy, app) = (copy_after_outage(&world, &[]).await, app(shop.route(), world.layer()));
    assert_eq!(order().send(&app).await.status, 500);
    shop.fix();
    assert_eq!(push_of(&copy, "c", OWN).attribute(REDRIVEN_FROM, "m").send(&app).await.status, 200);
    assert_eq!(order().send(&app).await.status, 200);
}

#[tokio::test]
async fn a_failed_message_resumes_although_its_later_attempts_miss_the_service() {
    for (keeps_requests, first) in
        [false, true].into_iter().flat_map(|it| first_attempts().map(|push| (it, push)))
    {
        let (world, shop) = (World::manual().0, Shop::default());
        let app =
            app(shop.route(), if keeps_requests { world.layer().keep_requests() } else { world.layer() });
        assert_eq!(first.send(&app).await.status, 500);
        receive(&world, forwarded("d-1")).await;
        let (prediction, copy) = redrive(&world, &world.letter().await.id, &[OWN], true).await;
        assert_eq!((prediction.key, prediction.starts_over), (Some(key("m")), false));
        shop.fix();
        assert_eq!(push_of(&copy.unwrap(), "c", OWN).send(&app).await.status, 200);
        assert_eq!((shop.charges.count(), world.listed().await), (1, 0));
    }
}

#[tokio::test]
async fn a_letter_whose_ack_was_lost_is_held_back_unless_its_key_is_a_business_key() {
    for has_business_key in [false, true] {
        let (world, shop) = (World::manual().0, Shop::default());
        let app = app(shop.route(), if has_business_key { world.layer().key("/id") } else { world.layer() });
        order().attempt(1).send(&app).await;
        shop.fix();
        // Pub/Sub misses this ack.
        assert_eq!(order().attempt(5).send(&app).await.status, 200);
        let id = receive(&world, forwarded("d-1")).await;
        let (prediction, copy) = redrive(&world, &id, &[OWN], true).await;
        let hazard = (!has_business_key).then(|| Hazard::Done(key("m")));
        assert_eq!(
            (prediction.hazard, prediction.starts_over, copy.is_some()),
            (hazard, !has_business_key, has_business_key)
        );
        assert_eq!(redrive(&world, &id, &[OWN], false).await.1.is_some(), !has_business_key);
    }
}

#[tokio::test]
async fn a_request_that_never_claimed_its_key_is_not_both_replayed_and_redriven() {
    for (is_replayed_first, first) in
        [false, true].into_iter().flat_map(|it| first_attempts().map(|push| (it, push)))
    {
        let ((world, clock), shop) = (World::manual(), Shop::default());
        let app = app(shop.route(), world.layer().keep_requests());
        world.chaos.always(On::Claim, Fault::LoseBefore);
        assert_eq!(first.send(&app).await.status, 503);
        world.chaos.heal();
        clock.advance(60 * SECOND);
        shop.fix();
        if is_replayed_first {
            world.inbox().replay(world.letter().await.id).send(app).await.unwrap();
        }
        receive(&world, forwarded("d-1")).await;
        let (prediction, copy) = redrive(&world, &world.letter().await.id, &[OWN], true).await;
        assert_eq!(
            (prediction.hazard, copy.is_some()),
            (is_replayed_first.then(|| Hazard::Done(key("m"))), !is_replayed_first)
        );
        assert_eq!(world.letters().await.len(), 1);
    }
}

#[tokio::test]
async fn a_siblings_letter_of_a_copy_is_held_back_and_readdressed_by_its_id() {
    let world = World::manual().0;
    let copy = copy_after_outage(&world, &[OWN, SIBLING]).await;
    let given_up = forwarded("d-2").attribute("CloudPubSubDeadLetterSourceSubscription", "sibling");
    let id = receive(&world, with_attributes(given_up, &copy)).await;
    let (prediction, held_back) = redrive(&world, &id, &[OWN, SIBLING], true).await;
    assert_eq!((prediction.hazard, held_back.is_some()), (Some(Hazard::OthersCopy), false));

    let (second, app) = (redrive(&world, &id, &[OWN, SIBLING], false).await.1.unwrap(), fixed_shop(&world).1);
    for (subscription, status) in [(OWN, 204), (SIBLING, 200)] {
        assert_eq!(push_of(&second, "c-2", subscription).send(&app).await.status, status);
    }
}

#[tokio::test]
async fn the_prediction_is_true_at_the_limit_of_attributes() {
    for (count, is_held_back, charges) in
        [(96, false, 1), (97, true, 1), (98, true, 1), (99, true, 2), (100, true, 2)]
    {
        let (world, shop) = (World::manual().0, Shop::default());
        let app = app(shop.route(), world.layer());
        let crowd =
            |push| (0..count).fold(push, |push: Push, number| push.attribute(format!("a{number}"), "x"));
        crowd(order()).attempt(5).send(&app).await;
        let id = receive(&world, crowd(forwarded("d-1"))).await;
        let (prediction, copy) = redrive(&world, &id, &[OWN], true).await;
        assert_eq!((copy.is_none(), prediction.starts_over), (is_held_back, charges == 2), "{count}");
        let copy = match copy {
            Some(copy) => copy,
            None => redrive(&world, &id, &[OWN], false).await.1.unwrap(),
        };
        shop.fix();
        assert_eq!(push_of(&copy, "c", OWN).send(&app).await.status, 200);
        assert_eq!((copy.attributes.len(), shop.charges.count()), (100, charges), "{count}");
    }
}

#[tokio::test]
async fn a_twin_that_is_still_retried_closes_no_letter() {
    for succeeds_before_receive in [true, false] {
        let (world, shop) = (World::manual().0, Shop::default());
        let app = app(shop.route(), world.layer());
        order().attempt(1).send(&app).await;
        shop.fix();
        if succeeds_before_receive {
            order().attempt(2).send(&app).await;
        }
        receive(&world, forwarded("d-of-twin")).await;
        order().attempt(2).send(&app).await;
        assert_eq!((shop.charges.count(), world.listed().await), (1, 1));
    }
}

/// A documented limit: if its subscription is deleted first, a copy is lost like any other message of that subscription.
#[tokio::test]
async fn a_redriven_letter_keeps_its_data_in_case_nobody_runs_the_copy() {
    let world = World::manual().0;
    let copy = copy_after_outage(&world, &[OWN, SIBLING]).await;
    assert_eq!(push_of(&copy, "c", SIBLING).send(&fixed_shop(&world).1).await.status, 204);
    assert_eq!((world.listed().await, world.letter().await.data), (0, Some(copy.data)));
}

#[test]
fn a_lock_is_reported_in_whole_seconds() {
    let error = RedriveError::InProgress { left: std::time::Duration::from_micros(24_901_753) };
    assert!(error.to_string().ends_with("try again in 25s"), "{error}");
}
