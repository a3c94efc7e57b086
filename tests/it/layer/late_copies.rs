//! What a copy of a stored event does after the ttl, if other events share its key.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::layer::PayloadCheck;
use pushonce::{Ack, DeadLetter, Failure, IdempotentLayer, Lease, Outcome, PubSub};
use pushonce_testing::Push;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{Diary, Runs, World, app};

const TTL: Duration = Duration::from_secs(3600);

type Options = fn(IdempotentLayer) -> IdempotentLayer;

/// Returns how often the order is charged if the `early` events fail after that step, and `late` comes after the ttl.
async fn charges(options: Options, failure: fn() -> Failure, early: &[&str], late: &str) -> u32 {
    let (world, charges) = (World::paused(), Runs::default());
    let send = async |id: &str, fails: bool| {
        let charges = charges.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease.run_step("charge", async |_| Ok::<_, String>(charges.add())).await?;
            if fails { Err(failure()) } else { Ok(Ack) }
        };
        let app = app(post(handler), options(world.layer().key("/order").ttl(TTL)));
        Push::json(&json!({ "order": "k" })).id(id).attribute("attempt", id).send(&app).await.outcome
    };
    for id in early {
        send(id, true).await;
        sleep(Duration::from_secs(1)).await;
    }
    sleep(2 * TTL).await;
    assert_eq!(send(late, false).await, Some(Outcome::Ran), "{early:?}, then {late}");
    charges.count()
}

#[tokio::test(start_paused = true)]
async fn any_stored_event_resumes_whichever_ran_last() {
    let (fails, rejects): (fn() -> _, fn() -> _) =
        (|| "down".into(), || Failure::new(DeadLetter::new("rejected")));
    let routes: [(Options, _); 3] = [
        (IdempotentLayer::keep_requests, fails),
        (IdempotentLayer::keep_requests, rejects),
        (IdempotentLayer::allow_replay, rejects),
    ];
    for (route, (options, failure)) in routes.into_iter().enumerate() {
        for early in [&["a", "b"][..], &["a", "b", "a"], &["a", "b", "c"]] {
            for (late, expected) in [("a", 1), ("b", 1), ("new", 2)] {
                let charged = Box::pin(charges(options, failure, early, late)).await;
                assert_eq!(charged, expected, "route {route}: {early:?}, then {late}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn another_payload_inherits_no_steps_once_payloads_are_checked() {
    let (world, charges) = (World::paused(), Runs::default());
    let send = async |id: &str, check| {
        let charges = charges.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease.run_step("charge", async |_| Ok::<_, String>(charges.add())).await?;
            Err("down".into())
        };
        let layer = world.layer().key("/order").ttl(TTL).keep_requests().payload_check(check);
        Push::json(&json!({ "order": "k", "item": id })).id(id).send(&app(post(handler), layer)).await;
    };
    for (id, check) in [("a", PayloadCheck::Off), ("b", PayloadCheck::Off), ("a", PayloadCheck::Refuse)] {
        Box::pin(send(id, check)).await;
    }
    assert_eq!(charges.count(), 1);
    sleep(2 * TTL).await;
    Box::pin(send("b", PayloadCheck::Refuse)).await;
    assert_eq!(charges.count(), 2);
}

/// A route that charges, and then mails unless it has a `failure`. It notes each step as `event step`.
fn orders(effects: &Diary, layer: IdempotentLayer, failure: Option<fn() -> Failure>) -> Router {
    let effects = effects.clone();
    let handler = async move |lease: Lease, PubSub(event): PubSub<Value>| -> pushonce::Result {
        let run = |step: &str| {
            effects.note(format!("{} {step}", event["id"].as_str().unwrap()));
            Ok::<_, String>(())
        };
        lease.run_step("charge", async |_| run("charge")).await?;
        failure.map_or(Ok(()), |failure| Err(failure()))?;
        lease.run_step("mail", async |_| run("mail")).await?;
        Ok(Ack)
    };
    app(post(handler), layer.ttl(TTL))
}

fn order(id: &str) -> Push {
    Push::json(&json!({ "order": "k", "id": id })).id(id)
}

/// Event `a` is a dead letter, and after the ttl `b` has charged under its key and failed. Returns the id of `a`.
async fn replace_steps(world: &World, effects: &Diary, layer: impl Fn() -> IdempotentLayer) -> String {
    order("a").send(&orders(effects, layer(), Some(|| Failure::new(DeadLetter::new("rejected"))))).await;
    let id = world.failures().await.remove(0).request.unwrap().id;
    sleep(2 * TTL).await;
    order("b").send(&orders(effects, layer(), Some(|| "down".into()))).await;
    assert_eq!(effects.take(), ["a charge", "b charge"]);
    id
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_a_duplicate_after_a_replay_beside_later_work() {
    for options in [IdempotentLayer::allow_replay as Options, IdempotentLayer::keep_requests] {
        let (world, effects) = (World::paused(), Diary::default());
        let layer = || options(world.layer().key("/order"));
        let id = Box::pin(replace_steps(&world, &effects, layer)).await;
        let fixed = orders(&effects, layer(), None);
        world.inbox().replay(&id).from_start().send(fixed.clone()).await.unwrap();
        assert_eq!(effects.take(), ["a charge", "a mail"]);

        assert_eq!(order("a").send(&fixed).await.outcome, Some(Outcome::Duplicate));
        assert_eq!(order("b").send(&fixed).await.outcome, Some(Outcome::Ran));
        assert_eq!(effects.take(), ["b mail"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_has_lost_its_steps_waits_for_an_operator_under_a_new_rule_too() {
    let (world, effects) = (World::paused(), Diary::default());
    let id = Box::pin(replace_steps(&world, &effects, || world.layer().key("/order").keep_requests())).await;
    let fixed = orders(&effects, world.layer().key("/id").keep_requests(), None);

    assert_eq!(order("a").send(&fixed).await.outcome, Some(Outcome::Duplicate));
    assert_eq!(effects.take(), [""; 0]);
    world.inbox().replay(&id).from_start().send(fixed).await.unwrap();
    assert_eq!(effects.take(), ["a charge", "a mail"]);
}

#[tokio::test(start_paused = true)]
async fn such_a_copy_leaves_the_later_work_its_steps_after_their_ttl() {
    let (world, effects) = (World::paused(), Diary::default());
    let layer = || world.layer().key("/order").keep_requests();
    let id = Box::pin(replace_steps(&world, &effects, layer)).await;
    sleep(2 * TTL).await;
    let fixed = orders(&effects, layer(), None);
    world.inbox().replay(&id).from_start().send(fixed.clone()).await.unwrap();

    assert_eq!(order("a").send(&fixed).await.outcome, Some(Outcome::Duplicate));
    assert_eq!(order("b").send(&fixed).await.outcome, Some(Outcome::Ran));
    assert_eq!(effects.take(), ["a charge", "a mail", "b mail"]);
}

#[tokio::test(start_paused = true)]
async fn a_half_done_event_stays_listed_after_its_replay_is_refused_as_stale() {
    for new_key in ["/order", "/id"] {
        let (world, effects) = (World::paused(), Diary::default());
        let layer = |key| world.layer().key(key).keep_requests().serialize("/user").newest("/v");
        let version =
            |id: &str, v: u8| Push::json(&json!({ "order": "k", "id": id, "user": 1, "v": v })).id(id);
        let inbox = world.inbox();
        version("a", 1).send(&orders(&effects, layer("/order"), Some(|| "down".into()))).await;
        let id = inbox.failures().await.unwrap().found.remove(0).request.unwrap().id;
        sleep(2 * TTL).await;
        version("b", 2).send(&orders(&effects, layer("/order"), None)).await;
        let fixed = orders(&effects, layer(new_key), None);
        let replayed = inbox.replay(&id).from_start().send(fixed.clone()).await.unwrap();
        assert_eq!(replayed.outcome.name(), "refused");

        assert_eq!(version("a", 1).send(&fixed).await.outcome, Some(Outcome::DeadLettered), "{new_key}");
        assert_eq!(effects.take(), ["a charge", "b charge", "b mail"]);
        assert_eq!(inbox.failures().await.unwrap().found.remove(0).request.unwrap().id, id);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_under_an_earlier_key_leaves_another_event_its_steps_under_todays() {
    let (world, effects) = (World::paused(), Diary::default());
    let layer = |key| world.layer().key(key).keep_requests();
    let send = async |id: &str, key, failure| {
        let push = Push::json(&json!({ "order": "k", "ref": "r", "id": id })).id(id);
        push.send(&orders(&effects, layer(key), failure)).await.outcome
    };
    let inbox = world.inbox();
    let request_of = async |id: &str| {
        let mut requests =
            inbox.failures().await.unwrap().found.into_iter().filter_map(|found| found.request);
        requests.find(|request| request.source_message_id.as_deref() == Some(id)).unwrap().id
    };
    let fails: Option<fn() -> Failure> = Some(|| "down".into());
    send("a", "/order", fails).await;
    sleep(2 * TTL).await;
    send("b", "/order", fails).await;
    let (a, b) = (request_of("a").await, request_of("b").await);
    inbox.replay(&a).from_start().send(orders(&effects, layer("/ref"), fails)).await.unwrap();
    assert_eq!(effects.take(), ["a charge", "b charge", "a charge"]);

    inbox.replay(&b).send(orders(&effects, layer("/ref"), None)).await.unwrap();
    assert_eq!(send("b", "/ref", None).await, Some(Outcome::Duplicate));
    inbox.replay(&a).send(orders(&effects, layer("/ref"), None)).await.unwrap();
    assert_eq!(effects.take(), ["b mail", "a mail"]);
}
