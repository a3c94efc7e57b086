//! Messages that a handler rejects go to the dead-letter topic.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use pushonce::guard::mutex;
use pushonce::key::{IntoKey as _, attribute, key_fn};
use pushonce::layer::End;
use pushonce::store::record::{Ended, Progress, State};
use pushonce::store::{BoxError, Force, Reset};
use pushonce::{Ack, DeadLetter, Failure, History, IdempotentLayer, Lease, lock};
use pushonce_testing::chaos::{Fault, On, Trips};
use pushonce_testing::support::fake_topic::{FakeTopic, PublishFault};
use serde_json::{Value, json};
use tracing::Level;

use crate::fixture::{
    Gate, Runs, TOPIC, World, app, assert_outcome, message, posted, push, rejects, send, wrapped,
};
use crate::layer::callers::{hang_up_at, until};
use crate::layer::follower::{self, Follower, calls_until, task};
use crate::layer::process;
use pushonce_testing::support::log::Log;

const FAULTS: [PublishFault; 6] = {
    use PublishFault::*;
    [Refuse, Unavailable, Unanswered, Panic, PanicAtOnce, Pause]
};

fn only_message(topic: &FakeTopic) -> pushonce::publish::Message {
    let [message] = topic.take_messages().try_into().unwrap();
    message
}

impl World {
    /// The layer with a dead-letter topic.
    fn rejecting(&self) -> (IdempotentLayer, Arc<FakeTopic>) {
        let topic = FakeTopic::new();
        (self.layer().dead_letters(topic.publisher(), TOPIC), topic)
    }

    /// The same, and each publish fails unless the record of the key `m` is as expected meanwhile.
    fn rejecting_while(
        &self,
        is_expected: fn(pushonce::store::Record) -> bool,
    ) -> (IdempotentLayer, Arc<FakeTopic>) {
        let world = self.clone();
        let topic = FakeTopic::calling(async move |topic, _| {
            assert!(topic == TOPIC && is_expected(world.record(("orders", "m")).await.unwrap()));
            Ok("1".into())
        });
        (self.layer().dead_letters(topic.publisher(), TOPIC), topic)
    }

    async fn progress(&self, text: &str) -> Option<Progress> {
        Some(self.record(("orders", text)).await?.receipt?.progress)
    }
}

fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[tokio::test]
async fn a_rejected_message_is_published_and_recorded() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let (layer, topic) = world.rejecting_while(|key| key.state == State::Claimed);
    let app = app(post(rejects), layer);
    let rejected = json!({
        "messageId": "m", "data": BASE64_STANDARD.encode(b"\xffdata"), "orderingKey": "po-1",
        "publishTime": "2026-01-04T00:00:00.1234Z",
        "attributes": { "po": "1", "googclient_traceparent": "00-1-2-01" },
    });
    assert_eq!(message(&app, &rejected).await.result(), (200, "dead-lettered"));
    let line = assert_outcome(&log, "dead-lettered", Level::ERROR);
    assert_eq!((line.field("handler_status"), line.field("status")), ("500", "200"));
    assert!(line.field("error").contains("a dead letter: no such order"), "{line:?}");
    let letter = only_message(&topic);
    assert_eq!((&letter.data[..], letter.ordering_key.as_deref()), (&b"\xffdata"[..], Some("po-1")));
    let set = attributes([
        ("po", "1"),
        ("googclient_traceparent", "00-1-2-01"),
        ("CloudPubSubDeadLetterSourceDeliveryCount", "3"),
        ("CloudPubSubDeadLetterSourceSubscription", "s"),
        ("CloudPubSubDeadLetterSourceSubscriptionProject", "p"),
        ("CloudPubSubDeadLetterSourceTopicPublishTime", "2026-01-04T00:00:00.123+00:00"),
        ("pushonce-dead-letter-reason", "no such order"),
        ("pushonce-dead-letter-consumer", "orders"),
        ("pushonce-dead-letter-key", "m"),
        ("pushonce-source-message-id", "m"),
    ]);
    assert_eq!(letter.attributes, set);
    // The key is renewed once before the publish. The fourth write is its marker in the failure index.
    assert_eq!(world.chaos.take(), Trips { reads: 0, swaps: 4 });
    assert_eq!(world.state("m").await, Some((State::Done, Ended::Fresh, 0)));
    assert_eq!(world.progress("m").await, Some(Progress::Rejected));
    assert_eq!(message(&app, &rejected).await.result(), (204, "duplicate"));
    assert_eq!(topic.take_messages(), []);
}

#[tokio::test]
async fn a_redriven_message_goes_on_after_its_finished_steps() {
    let (world, charges) = (World::new(), Runs::default());
    let (layer, _topic) = world.rejecting();
    let counter = charges.clone();
    let charges_once = async move |lease: Lease| -> pushonce::Result {
        lease.run_step("charge", async |_| Ok::<_, BoxError>(counter.add())).await?;
        if lease.history() == History::Fresh {
            lease
                .run_step("ship", async |_| Err::<(), _>(DeadLetter { reason: "no address".into() }))
                .await?;
        }
        Ok(Ack)
    };
    let app = app(post(charges_once), layer);
    assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
    // As a redrive does.
    let key = ("orders", "m").into_key().unwrap();
    assert_eq!(world.store.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(charges.count(), 1);
}

#[tokio::test]
async fn a_dead_letter_has_only_known_attributes() {
    let (world, data) = (World::new(), BASE64_STANDARD.encode("{}"));
    let (layer, topic) = world.rejecting();
    let app = app(post(rejects), layer.key(key_fn(|_| Ok(Some("m".into())))));
    let published = "google.cloud.pubsub.topic.v1.messagePublished";
    let envelope = json!({ "message": { "messageId": "1", "data": data, "attributes": { "a": "b" } } });
    let ours = [
        ("CloudPubSubDeadLetterSourceDeliveryCount", "1"),
        ("pushonce-dead-letter-reason", "no such order"),
        ("pushonce-dead-letter-consumer", "orders"),
        ("pushonce-dead-letter-key", "m"),
    ];
    let shapes = [
        (posted(envelope.to_string()), vec![("a", "b"), ("pushonce-source-message-id", "1")]),
        (
            Request::post("/")
                .header("x-goog-pubsub-message-id", "1")
                .header("x-goog-pubsub-subscription-name", "projects/p/subscriptions/s")
                .header("a", "b")
                .body("{}".into())
                .unwrap(),
            vec![
                ("a", "b"),
                ("pushonce-source-message-id", "1"),
                ("CloudPubSubDeadLetterSourceSubscription", "s"),
                ("CloudPubSubDeadLetterSourceSubscriptionProject", "p"),
            ],
        ),
        (posted("{}"), vec![]),
        (
            Request::post("/")
                .header("ce-id", "e")
                .header("ce-source", "//pubsub.googleapis.com/projects/p/topics/t")
                .header("ce-specversion", "1.0")
                .header("ce-type", published)
                .header("content-type", "application/json")
                .body(envelope.to_string().into())
                .unwrap(),
            vec![("a", "b"), ("pushonce-source-message-id", "1")],
        ),
    ];
    for (shape, more) in shapes {
        let shown = format!("{shape:?}");
        assert_eq!(send(&app, shape).await.result(), (200, "dead-lettered"), "{shown}");
        let letter = only_message(&topic);
        let known = ours.iter().chain(&more).map(|(name, value)| (name.to_string(), value.to_string()));
        assert_eq!((letter.attributes, &letter.data[..]), (known.collect(), &b"{}"[..]), "{shown}");
        world.forget("m");
    }
}

#[derive(Debug)]
struct Wrapped(BoxError);

impl fmt::Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the order cannot be placed")
    }
}

impl Error for Wrapped {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.0)
    }
}

fn letter() -> DeadLetter {
    DeadLetter { reason: "no such order".into() }
}

#[tokio::test]
async fn a_dead_letter_is_found_among_an_errors_sources() {
    let deep = |kind: &'static str, store: Store| async move {
        match kind {
            "bare" => Err::<(), Failure>(letter().into()),
            "wrapped" => Err(Wrapped(Box::new(Wrapped(letter().into()))).into()),
            "lock" => Ok(lock(("inner", "1"), &store).run(async { Err(letter().into()) }).await?),
            "mutex" => Ok(mutex(("inner", "2"), &store)
                .run_with(|_| async { Err(Wrapped(letter().into()).into()) })
                .await?),
            _ => unreachable!(),
        }
    };
    for kind in ["bare", "wrapped", "lock", "mutex"] {
        let world = World::new();
        let (layer, topic) = world.rejecting();
        let store = world.store.clone();
        let app = app(post(move || deep(kind, store.clone())), layer);
        assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"), "{kind}");
        let letter = only_message(&topic);
        assert_eq!(letter.attributes["pushonce-dead-letter-reason"], "no such order", "{kind}");
    }
    // A plain tower service can return the error itself.
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let service = tower::service_fn(async |_: Request<axum::body::Body>| {
        Err::<http::Response<axum::body::Body>, BoxError>(Wrapped(letter().into()).into())
    });
    let service = tower_layer::Layer::layer(&layer, service);
    let answer = tower::ServiceExt::oneshot(service, wrapped(&json!({ "messageId": "m" }))).await;
    assert_eq!(answer.unwrap().status(), 200);
    only_message(&topic);
}

#[tokio::test(start_paused = true)]
async fn a_redelivery_retries_a_failed_publish() {
    for fault in FAULTS {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let (layer, topic) = world.rejecting();
        let app = app(post(rejects), layer);
        topic.next(fault);
        assert_eq!(push(&app, "m").await.result(), (500, "dead-lettered"), "{fault:?}");
        let line = assert_outcome(&log, "dead-lettered", Level::ERROR);
        assert!(line.field("error").starts_with("not sent to the dead letters: "), "{line:?}");
        assert_eq!(world.state("m").await, Some((State::Released, Ended::Failed, 1)), "{fault:?}");
        assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"), "{fault:?}");
        let copies = topic.take_messages();
        // After a lost answer a copy is published. It is the same message, so a receiver can drop it.
        assert_eq!(copies.len(), if matches!(fault, PublishFault::Unanswered) { 2 } else { 1 }, "{fault:?}");
        assert!(copies.windows(2).all(|pair| pair[0] == pair[1]), "{copies:?}");
        assert_eq!(push(&app, "m").await.result(), (204, "duplicate"), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_publish_may_take_a_lease_or_a_minute() {
    for (lease, waits) in [(9, 9), (900, 60)] {
        let world = World::paused();
        let (layer, topic) = world.rejecting();
        let handler = post(async || {
            tokio::time::sleep(Duration::from_secs(8)).await;
            rejects().await
        });
        let app = app(handler, layer.lease(Duration::from_secs(lease)));
        topic.next(PublishFault::Pause);
        let began = tokio::time::Instant::now();
        assert_eq!(push(&app, "m").await.result(), (500, "dead-lettered"));
        assert_eq!(began.elapsed().as_secs(), 8 + waits);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_published_if_the_claim_cannot_be_renewed() {
    for fault in [Fault::Fail, Fault::LoseBefore, Fault::Refuse, Fault::Stall(Duration::from_secs(900))] {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let (layer, topic) = world.rejecting();
        let app = app(post(rejects), layer);
        world.chaos.always(On::Renew, fault);
        assert_eq!(push(&app, "m").await.result(), (500, "dead-lettered"), "{fault:?}");
        assert!(log.outcome().field("error").contains("could not be renewed"), "{fault:?}");
        assert_eq!(topic.take_messages(), [], "{fault:?}");
        assert_eq!(world.state("m").await, Some((State::Released, Ended::Failed, 1)), "{fault:?}");
    }
}

#[tokio::test]
async fn a_replaced_run_publishes_nothing() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let (layer, topic) = world.rejecting();
    let thief = app(Runs::default().answering(&[200]), world.layer());
    let stolen = world.clone();
    let handler = post(async move || {
        stolen.forget("m");
        let thief = thief.clone();
        // In another task, because it is misuse if a holder claims its own key.
        let answer = tokio::spawn(async move { push(&thief, "m").await.result().0 });
        assert_eq!(answer.await.unwrap(), 200);
        rejects().await
    });
    assert_eq!(push(&app(handler, layer), "m").await.result(), (500, "dead-lettered"));
    assert!(log.outcomes().last().unwrap().field("error").contains("no longer belongs to this run"));
    assert_eq!(topic.take_messages(), []);
    assert_eq!(world.progress("m").await, Some(Progress::Finished));
}

#[tokio::test]
async fn a_run_replaced_after_its_publish_nacks() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let operator = world.clone();
    let topic = FakeTopic::calling(async move |_, _| {
        operator.forget("m");
        Ok("1".into())
    });
    let app = app(post(rejects), world.layer().dead_letters(topic.publisher(), TOPIC));
    assert_eq!(push(&app, "m").await.result(), (500, "dead-lettered"));
    assert!(log.outcome().field("error").contains("another run has the key"));
    assert_eq!((topic.take_messages().len(), world.state("m").await), (1, None));
}

#[tokio::test(start_paused = true)]
async fn a_published_letter_is_acked_before_it_is_recorded() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let (layer, topic) = world.rejecting();
    let app = app(runs.before(rejects), layer.deny_replay());
    world.chaos.always(On::Complete, Fault::Fail);
    assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
    assert!(log.outcome().field("error").contains("not recorded yet"));
    // This process knows that the work is done.
    assert_eq!(push(&app, "m").await.result(), (503, "unavailable"));
    world.chaos.heal();
    let deadline = Deadline::until("a copy is a duplicate");
    while push(&app, "m").await.result() != (204, "duplicate") {
        deadline.check();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!((topic.take_messages().len(), runs.count()), (1, 1));
    assert_eq!(world.progress("m").await, Some(Progress::Rejected));
}

#[tokio::test(start_paused = true)]
async fn lost_store_answers_publish_no_second_letter() {
    for (on, fault) in [
        (On::Renew, Fault::LoseAnswer),
        (On::Renew, Fault::LoseBefore),
        (On::Complete, Fault::LoseAnswer),
        (On::Complete, Fault::LoseBefore),
    ] {
        let world = World::new();
        let (layer, topic) = world.rejecting();
        let app = app(post(rejects), layer);
        world.chaos.next(on, fault);
        assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"), "{on:?} {fault:?}");
        assert!(!world.chaos.has_next());
        assert_eq!(topic.take_messages().len(), 1, "{on:?} {fault:?}");
        assert_eq!(world.progress("m").await, Some(Progress::Rejected), "{on:?} {fault:?}");
    }
}

#[tokio::test]
async fn a_letter_over_pubsubs_limits_is_nacked() {
    let many = |count: usize| {
        let names = (0..count).map(|at| (format!("a{at}"), Value::from("b")));
        json!({ "messageId": "m", "attributes": Value::Object(names.collect()) })
    };
    let long = |length: usize| json!({ "messageId": "k".repeat(length) });
    for (fits, rejected, names) in [
        (true, long(1024), ""),
        (false, long(1025), "`pushonce-dead-letter-key` would have 1025 bytes"),
        // Pub/Sub's attributes are three here, because the push has no publish time. Ours are four.
        (true, many(93), ""),
        (false, many(94), "101 attributes"),
    ] {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        let (layer, topic) = world.rejecting();
        let expected = (if fits { 200 } else { 500 }, "dead-lettered");
        assert_eq!(message(&app(post(rejects), layer), &rejected).await.result(), expected, "{names}");
        assert_eq!(topic.take_messages().len(), usize::from(fits), "{names}");
        let line = log.outcome();
        let policy =
            line.field("error").contains("the subscription's own dead-letter policy must forward it");
        assert!(policy != fits && line.field("error").contains(names), "{line:?}");
    }
}

#[tokio::test]
async fn a_letter_with_invalid_base64_is_nacked() {
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let broken = json!({ "messageId": "m", "data": "***" });
    assert_eq!(message(&app(post(rejects), layer), &broken).await.result(), (500, "dead-lettered"));
    assert_eq!(topic.take_messages(), []);
}

#[tokio::test]
async fn a_long_reason_is_cut_between_two_characters() {
    for (reason, kept) in [
        ("x".repeat(1024), 1024),
        ("x".repeat(5000), 1024),
        ("\u{20ac}".repeat(400), 1023),
        (format!("x{}", "\u{20ac}".repeat(400)), 1024),
        (String::new(), 0),
    ] {
        let world = World::new();
        let (layer, topic) = world.rejecting();
        let said = reason.clone();
        let app = app(post(async move || Failure::new(DeadLetter::new(said.clone()))), layer);
        assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
        assert_eq!(only_message(&topic).attributes["pushonce-dead-letter-reason"], reason[..kept]);
    }
}

#[tokio::test]
async fn a_rejected_message_releases_its_entity() {
    for fault in [None, Some(PublishFault::Unavailable)] {
        let world = World::new();
        let (layer, topic) = world.rejecting();
        let layer = layer.serialize(attribute("po")).wait(Duration::ZERO);
        fault.inspect(|fault| topic.next(*fault));
        let rejecting = app(post(rejects), layer.clone());
        let order = |id: &str| json!({ "messageId": id, "attributes": { "po": "1" } });
        let status = if fault.is_some() { 500 } else { 200 };
        assert_eq!(message(&rejecting, &order("m")).await.result(), (status, "dead-lettered"));
        let running = app(Runs::default().answering(&[200]), layer);
        assert_eq!(message(&running, &order("n")).await.result(), (200, "ran"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_message_without_a_key_is_published() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let (layer, topic) = world.rejecting();
    let app = app(post(rejects), layer.key(attribute("po")).allow_unguarded().deny_replay());
    assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
    assert_eq!(log.outcome().level, Level::ERROR);
    let attributes = only_message(&topic).attributes;
    assert!(!attributes.contains_key("pushonce-dead-letter-key"), "{attributes:?}");
    assert_eq!(attributes["pushonce-source-message-id"], "m");
    for fault in FAULTS {
        topic.next(fault);
        assert_eq!(push(&app, "m").await.result(), (500, "dead-lettered"), "{fault:?}");
    }
    assert_eq!(world.chaos.take(), Trips::default());
}

#[tokio::test(start_paused = true)]
async fn rejected_at_most_once_keeps_its_original_ttl() {
    let world = World::paused();
    let (layer, topic) = world.rejecting_while(|mark| {
        (mark.state, mark.aged.as_secs(), mark.receipt.unwrap().progress)
            == (State::Done, 100, Progress::Started)
    });
    let handler = post(async || {
        tokio::time::sleep(Duration::from_secs(100)).await;
        rejects().await
    });
    // The lease is over when the handler fails. That does no harm, because no run takes over an `at_most_once` key.
    let layer = layer.at_most_once().lease(Duration::from_secs(30));
    let app = app(handler, layer);
    assert_eq!(push(&app, "m").await.result(), (200, "dead-lettered"));
    only_message(&topic);
    let record = world.record(("orders", "m")).await.unwrap();
    assert_eq!(record.receipt.unwrap().progress, Progress::Rejected);
    assert_eq!(record.aged, Duration::from_secs(100));
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
}

#[tokio::test]
async fn an_unpublished_at_most_once_message_is_lost() {
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let rejecting = app(post(rejects), layer.at_most_once());
    topic.next(PublishFault::Unavailable);
    assert_eq!(push(&rejecting, "m").await.result(), (500, "lost"));
    assert_eq!(push(&rejecting, "m").await.result(), (204, "lost"));
    assert_eq!(topic.take_messages(), []);
    // If the key was deleted, nothing is published either.
    let (layer, stolen) = (world.layer().dead_letters(topic.publisher(), TOPIC), world.clone());
    let handler = post(async move || {
        stolen.forget("n");
        rejects().await
    });
    let app = app(handler, layer.at_most_once());
    assert_eq!(push(&app, "n").await.result(), (500, "lost"));
    assert_eq!((topic.take_messages(), world.state("n").await), (vec![], None));
}

#[tokio::test]
async fn a_rejected_message_updates_its_task() {
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let follower = Follower::of(&world);
    let app = app(post(rejects), layer.follow(follower.clone()));
    topic.next(PublishFault::Unavailable);
    assert_eq!(message(&app, &task("m")).await.result(), (500, "dead-lettered"));
    assert_eq!(follower.ends(), []);
    // The key is recorded but the task update fails. The redelivery updates the task.
    follower.at_ended(follower::Defect::Fails);
    assert_eq!(message(&app, &task("m")).await.result(), (503, "unavailable"));
    assert_eq!(only_message(&topic).attributes["pushonce-dead-letter-key"], "t");
    assert_eq!(follower.calls(), calls_until(End::DeadLettered));
    assert_eq!(follower.states().last(), Some(&Some(State::Done)));
    assert_eq!(message(&app, &task("m")).await.result(), (204, "duplicate"));
    assert_eq!(follower.calls(), calls_until(End::DeadLettered));
    assert_eq!(topic.take_messages(), []);
}

#[tokio::test(start_paused = true)]
async fn an_unrecorded_rejection_updates_its_task_and_is_acked() {
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let follower = Follower::of(&world);
    let app = app(post(rejects), layer.follow(follower.clone()).deny_replay());
    world.chaos.always(On::Complete, Fault::Fail);
    follower.at_ended(follower::Defect::Fails);
    assert_eq!(message(&app, &task("m")).await.result(), (200, "dead-lettered"));
    assert_eq!(follower.calls(), calls_until(End::DeadLettered));
    assert_eq!(topic.take_messages().len(), 1);
}

#[tokio::test]
async fn a_rejected_message_is_published_after_a_hang_up() {
    let world = World::new();
    let (layer, topic) = world.rejecting();
    let gate = Gate::default();
    let _served = hang_up_at(&gate, app(gate.before(rejects), layer), &json!({ "messageId": "m" })).await;
    assert_eq!(topic.take_messages(), []);
    gate.open();
    until(async || world.progress("m").await == Some(Progress::Rejected)).await;
    only_message(&topic);
}

#[test]
fn a_blank_topic_is_refused() {
    let world = World::new();
    for topic in ["", "  "] {
        let layer = world.layer().dead_letters(FakeTopic::new(), topic);
        let refused = layer.check().unwrap_err();
        assert!(refused.to_string().starts_with("the topic is"), "{refused}");
        assert!(refused.to_string().contains("projects/p/topics/"), "{refused}");
    }
}

#[test]
fn a_disabled_layer_publishes_nothing() {
    process::alone(
        "layer::dead_letters::a_disabled_layer_publishes_nothing",
        &[("PUSHONCE_DISABLED", "1")],
        async {
            let world = World::new();
            let (layer, topic) = world.rejecting();
            assert_eq!(push(&app(post(rejects), layer), "m").await.result(), (500, "misuse"));
            assert_eq!((topic.take_messages(), world.chaos.take()), (vec![], Trips::default()));
        },
    );
}
