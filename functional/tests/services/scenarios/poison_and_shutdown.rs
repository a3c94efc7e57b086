//! Tests a poison message that goes to the dead-letter topic, and an instance that gets SIGTERM.

use functional::aging::expire_lease;
use functional::wait::DEADLINE;
use pushonce::store::record::State;

use crate::scenarios::client;
use crate::scenarios::front::Front;
use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{Stage, by_hand, finish, key, scenarios};

scenarios! {
    on one:
        a_poison_message_is_dead_lettered_after_exactly_its_attempts
        work_in_flight_at_sigterm_ends_and_is_answered
        work_longer_than_the_drain_is_left_to_lapse
}

async fn a_poison_message_is_dead_lettered_after_exactly_its_attempts(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.supplier.answer(500, 6);
    stage.pubsub.topic("dead").await;
    stage.pubsub.pull_from("dead-pull", "dead").await;
    let id = stage.publish_to(&front, Push::new().dead_letter("dead", 5)).await;

    let dead = stage.pubsub.pull("dead-pull", DEADLINE).await;
    assert_eq!(dead["attributes"]["CloudPubSubDeadLetterSourceDeliveryCount"], "5");
    assert_eq!(dead["attributes"]["po_id"], "po-1");
    let effects = stage.supplier.effects();
    let histories: Vec<_> = effects.iter().map(|effect| effect.history().to_owned()).collect();
    let failed = |runs| format!("Failed {{ runs: {runs} }}");
    assert_eq!(histories, ["Fresh".to_owned(), failed(1), failed(2), failed(3), failed(4)]);
    assert!(effects.iter().all(|effect| effect.id() == effects[0].id()));
    assert!(effects.is_sorted_by(|one, next| one.fence() < next.fence()));
    let answers = front.await_answers(DEADLINE, |answers| answers.len() == 5).await;
    assert!(answers.iter().all(|answer| answer.outcome == "failed"), "{front}");
    let record = stage.record(&key("messages", &id)).await.record;
    assert_eq!((record.state, record.runs), (State::Released, 5));
}

async fn work_in_flight_at_sigterm_ends_and_is_answered(stage: &Stage) {
    let (mut a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let pushed = stage.begin(&a, by_hand("/", "m-1")).await;
    a.process.term();
    a.process.await_log(DEADLINE, "stopping").await;
    let refused = client::send(a.address(), by_hand("/", "m-2")).await;
    assert!(refused.is_err(), "a connection was accepted after SIGTERM: {refused:?}");

    stage.supplier.release();
    assert_eq!(finish(pushed).await, (200, "ran".into()));
    assert!(a.process.ended(DEADLINE).await.success());
    a.process.await_log(DEADLINE, "\"cancelled\":false,\"left\":0").await;
    assert_eq!(b.push(by_hand("/", "m-1")).await, (204, "duplicate".into()));
    assert_eq!(stage.supplier.effects().len(), 1);
}

async fn work_longer_than_the_drain_is_left_to_lapse(stage: &Stage) {
    let (mut a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let pushed = stage.begin(&a, by_hand("/", "m-1")).await;
    let held = stage.record(&key("messages", "m-1")).await;
    a.process.term();
    // The work is cancelled and answered, so Pub/Sub doesn't have to wait for its deadline.
    assert_eq!(finish(pushed).await, (503, "unavailable".into()));
    assert!(a.process.ended(DEADLINE).await.success());
    a.process.await_log(DEADLINE, "\"cancelled\":true,\"left\":0").await;

    // Effects of cancelled work may still be under way, so its key stays held until the lease lapses.
    let left = stage.record(&key("messages", "m-1")).await;
    assert_eq!((left.record.state, left.record.fence), (held.record.state, held.record.fence));
    assert_eq!(b.push(by_hand("/", "m-1")).await, (503, "in-progress".into()));
    expire_lease(&stage.store, &key("messages", "m-1")).await;
    assert_eq!(b.push(by_hand("/", "m-1")).await, (200, "ran".into()));
    assert_eq!(stage.supplier.effects()[1].history(), "Unknown { runs: 1 }");
}
