//! Checks that a message runs once: after redelivery, on two instances at once, and over two subscriptions.

use functional::wait::DEADLINE;
use pushonce::store::record::{Ended, Progress, State};

use crate::leases::LONG_LEASE;
use crate::scenarios::client;
use crate::scenarios::front::{Answer, Front};
use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{Stage, by_hand, finish, key, order, scenarios};

scenarios! {
    on both: a_message_runs_once a_message_that_comes_twice_at_once_runs_once;
    on one:
        a_nacked_message_runs_once_more
        two_subscriptions_of_one_consumer_run_a_message_once
        two_consumers_of_one_topic_each_run_a_message
        an_order_published_twice_runs_once_under_its_business_key
}

async fn a_message_runs_once(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a]).await;
    let id = stage.publish_to(&front, Push::new()).await;

    let answers = front.await_answers(DEADLINE, |answers| !answers.is_empty()).await;
    assert_eq!(answers, [Answer { path: "/".into(), status: 200, outcome: "ran".into() }]);
    let effects = stage.supplier.effects();
    assert_eq!((effects.len(), effects[0].history()), (1, "Fresh"));
    assert_eq!(effects[0].body, r#"{"po_id":"po-1"}"#);
    let stored = stage.record(&key("messages", &id)).await;
    assert_eq!((stored.record.state, stored.record.fence), (State::Done, effects[0].fence()));
    let receipt = stored.record.receipt.clone().expect("a receipt");
    assert_eq!((receipt.progress, receipt.message.as_deref()), (Progress::Finished, Some(id.as_str())));
    let subscription = format!("projects/pushonce/subscriptions/{}", stage.pubsub.name("charge"));
    assert_eq!(receipt.delivery.as_deref(), Some(&*subscription));

    // Delivers the same message again to each instance.
    for instance in [&a, &b] {
        assert_eq!(instance.push(by_hand("/", &id)).await, (204, "duplicate".into()));
    }
    assert_eq!(stage.supplier.effects().len(), 1);
    let after = stage.record(&key("messages", &id)).await;
    assert_eq!(
        (after.record, after.version),
        (stored.record, stored.version),
        "a duplicate changed the record"
    );
}

async fn a_message_that_comes_twice_at_once_runs_once(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let first = stage.begin(&a, by_hand("/", "m-1")).await;

    let second = b.send(by_hand("/", "m-1")).await;
    assert_eq!(client::status_and_outcome(&second), (503, "in-progress".into()));
    let wait: u64 = second.headers()["retry-after"].to_str().expect("text").parse().expect("seconds");
    assert!((1..=LONG_LEASE.as_secs() + 1).contains(&wait), "{wait}");

    stage.supplier.release();
    assert_eq!(finish(first).await, (200, "ran".into()));
    assert_eq!(b.push(by_hand("/", "m-1")).await, (204, "duplicate".into()));
    assert_eq!(stage.supplier.effects().len(), 1);
}

async fn a_nacked_message_runs_once_more(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.supplier.answer(500, 1);
    let id = stage.publish_to(&front, Push::new()).await;

    let answers = front.await_answers(DEADLINE, |answers| answers.iter().any(Answer::acks)).await;
    let outcomes: Vec<_> = answers.iter().map(|answer| (answer.status, answer.outcome.as_str())).collect();
    assert_eq!(outcomes, [(500, "failed"), (200, "ran")]);
    let effects = stage.supplier.effects();
    assert_eq!(effects.len(), 2);
    assert_eq!((effects[0].history(), effects[1].history()), ("Fresh", "Failed { runs: 1 }"));
    assert_eq!(effects[0].id(), effects[1].id(), "the supplier needs the same id to drop the repeat");
    assert!(effects[1].fence() > effects[0].fence());
    assert_eq!(stage.record(&key("messages", &id)).await.record.state, State::Done);
    assert_eq!(a.push(by_hand("/", &id)).await, (204, "duplicate".into()));
}

async fn two_subscriptions_of_one_consumer_run_a_message_once(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.pubsub.topic("orders").await;
    stage.subscribe("first", "orders", &front.url("/?first"), Push::new()).await;
    stage.subscribe("second", "orders", &front.url("/?second"), Push::new()).await;
    stage.pubsub.publish("orders", order("po-1")).await;

    let acked = |answers: &[Answer], path| answers.iter().any(|answer| answer.path == path && answer.acks());
    let both = |answers: &[Answer]| acked(answers, "/?first") && acked(answers, "/?second");
    let answers = front.await_answers(DEADLINE, both).await;
    assert_eq!(answers.iter().filter(|answer| answer.outcome == "ran").count(), 1, "{front}");
    assert_eq!(stage.supplier.effects().len(), 1);
}

async fn two_consumers_of_one_topic_each_run_a_message(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.pubsub.topic("orders").await;
    stage.subscribe("messages", "orders", &front.url("/"), Push::new()).await;
    stage.subscribe("status", "orders", &front.url("/status"), Push::new()).await;
    let id = stage.pubsub.publish("orders", order("po-1")).await;

    let answers = front.await_answers(DEADLINE, |answers| answers.len() == 2).await;
    assert!(answers.iter().all(|answer| answer.outcome == "ran"), "{front}");
    let effects = stage.supplier.effects();
    assert_eq!(effects.len(), 2);
    assert_ne!(effects[0].id(), effects[1].id());
    for consumer in ["messages", "status"] {
        assert_eq!(stage.record(&key(consumer, &id)).await.record.state, State::Done);
    }
}

async fn an_order_published_twice_runs_once_under_its_business_key(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.push_orders_to(&front.url("/orders"), Push::new()).await;
    let first = stage.pubsub.publish("orders", order("po-1")).await;
    front.await_answers(DEADLINE, |answers| answers.len() == 1).await;
    let second = stage.pubsub.publish("orders", order("po-1")).await;
    assert_ne!(first, second);

    let answers = front.await_answers(DEADLINE, |answers| answers.len() == 2).await;
    assert_eq!(answers[1], Answer { path: "/orders".into(), status: 204, outcome: "duplicate".into() });
    assert_eq!(stage.supplier.effects().len(), 1);
    let record = stage.record(&key("orders", "po-1")).await.record;
    assert_eq!((record.state, record.ended), (State::Done, Ended::Fresh));

    // The default key is the message id, which differs after publishing again.
    for id in [&first, &second] {
        assert_eq!(a.push(by_hand("/", id)).await, (200, "ran".into()));
    }
}
