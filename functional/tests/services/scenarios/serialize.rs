//! Tests `serialize`: messages of one order run one at a time on all instances, and none is dropped.

use std::collections::HashSet;
use std::time::Duration;

use functional::wait::DEADLINE;
use pushonce::store::record::State;

use crate::scenarios::client;
use crate::scenarios::front::{Answer, Front};
use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{Stage, finish, key, order, scenarios};

scenarios! {
    on one:
        messages_of_one_order_run_one_at_a_time
        messages_of_another_order_do_not_wait
}

async fn messages_of_one_order_run_one_at_a_time(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.supplier.take_time(Duration::from_millis(300), 6);
    stage.push_orders_to(&front.url("/status"), Push::new()).await;
    let mut ids = Vec::new();
    for _ in 0..6 {
        ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    }

    let acked = |answers: &[Answer]| answers.iter().filter(|answer| answer.acks()).count() == 6;
    front.await_answers(DEADLINE, acked).await;
    let effects = stage.supplier.effects();
    assert!(effects.iter().all(|effect| effect.alongside == 0), "{}", stage.supplier);
    assert_eq!(effects.len(), 6);
    assert_eq!(effects.iter().map(|effect| effect.id()).collect::<HashSet<_>>().len(), 6);
    for id in &ids {
        assert_eq!(stage.record(&key("status", id)).await.record.state, State::Done);
    }
}

async fn messages_of_another_order_do_not_wait(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let update = |po_id, id| order(po_id).request("/status", id, 1);
    let first = stage.begin(&a, update("po-1", "m-1")).await;
    assert_eq!(b.push(update("po-2", "m-2")).await, (200, "ran".into()));
    assert_eq!(stage.supplier.effects()[1].alongside, 1);

    // A message of the same order waits until the other instance is done.
    let next = client::send_in_background(b.address(), update("po-1", "m-3"));
    stage.supplier.release();
    assert_eq!(finish(first).await, (200, "ran".into()));
    assert_eq!(finish(next).await, (200, "ran".into()));
    let effects = stage.supplier.effects();
    assert_eq!(
        (effects.len(), effects[2].history()),
        (3, "Fresh"),
        "a waiting message must not count as a run"
    );
}
