//! Workers that follow their tasks: duplicates under a business key, and messages with a wrong task id.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::{Router, routing::post};
use pushonce::key::{KeyRule, attribute, json_pointer, message_id};
use pushonce::store::{Record, Swap};
use pushonce::{IdempotentLayer, Outcome};
use pushonce_submit::{Cancelled, TaskId, TaskState, Why};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::PublishFault;
use serde_json::json;

use crate::submit::fixture::World;

/// A producer and a worker on one store.
struct Shop {
    world: World,
    worker: Router,
    charged: Arc<AtomicU32>,
}

impl Shop {
    fn new(rule: KeyRule) -> Self {
        let world = World::in_memory();
        let charged = Arc::new(AtomicU32::new(0));
        let counted = charged.clone();
        let charge = async move || {
            counted.fetch_add(1, Ordering::SeqCst);
        };
        let layer = IdempotentLayer::new("charge", world.store.inner.clone()).key(rule);
        let layer = layer.follow(world.submitter.tasks());
        Self { world, worker: Router::new().route("/", post(charge).layer(layer)), charged }
    }

    /// Pushes the submitted messages in order.
    async fn push_submitted(&self) -> Vec<Outcome> {
        self.world.push_to(&self.worker).await
    }

    /// Pushes the same order from a producer that does not submit tasks.
    async fn push_published(&self) -> Outcome {
        Push::json(&json!({ "order": 1, "amount": 12 })).send(&self.worker).await.outcome.unwrap()
    }

    async fn state(&self, id: TaskId) -> (TaskState, Option<Why>) {
        let task = self.world.submitter.tasks().get(id).await.unwrap().unwrap();
        (task.state, task.why)
    }

    fn charged(&self) -> u32 {
        self.charged.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn an_order_that_is_submitted_and_published_is_charged_once() {
    for submitted_first in [true, false] {
        let shop = Shop::new(json_pointer("/order"));
        let id = shop.world.submitted("k").await;
        if submitted_first {
            assert_eq!(shop.push_submitted().await, [Outcome::Ran]);
            assert_eq!(shop.push_published().await, Outcome::Duplicate);
        } else {
            assert_eq!(shop.push_published().await, Outcome::Ran);
            assert_eq!(shop.push_submitted().await, [Outcome::Duplicate]);
        }
        assert_eq!((shop.charged(), shop.state(id).await), (1, (TaskState::Completed, None)));
    }
}

#[tokio::test]
async fn a_second_message_of_a_task_is_a_duplicate_under_every_rule() {
    for rule in [message_id(), json_pointer("/order"), attribute("no"), attribute("no").or(message_id())] {
        let shop = Shop::new(rule.clone());
        shop.world.publisher.next(PublishFault::Unanswered);
        shop.world.charge("k").send().await.unwrap_err();
        shop.world.submitted("k").await;
        assert_eq!(shop.push_submitted().await, [Outcome::Ran, Outcome::Duplicate], "{rule:?}");
    }
}

#[tokio::test]
async fn a_cancelled_task_whose_order_was_charged_is_completed() {
    for charged in [true, false] {
        let shop = Shop::new(json_pointer("/order"));
        let id = shop.world.submitted("k").await;
        if charged {
            assert_eq!(shop.push_published().await, Outcome::Ran);
        }
        assert!(matches!(shop.world.submitter.tasks().cancel(id).await.unwrap(), Cancelled::Cancelled(_)));
        let (outcome, state) = if charged {
            (Outcome::Duplicate, (TaskState::Completed, None))
        } else {
            (Outcome::Skipped, (TaskState::Failed, Some(Why::Cancelled)))
        };
        assert_eq!((shop.push_submitted().await, shop.state(id).await), (vec![outcome], state));
    }
}

#[tokio::test]
async fn a_message_with_another_input_is_not_the_tasks() {
    for rule in [message_id(), json_pointer("/order")] {
        let shop = Shop::new(rule);
        let id = shop.world.submitted("k").await;
        for other in [Push::json(&json!({ "order": 2 })), Push::bytes("no JSON"), Push::bytes("")] {
            let answer = other.attribute("task-id", id.to_string()).send(&shop.worker).await;
            assert_eq!((answer.status.as_u16(), answer.outcome), (409, Some(Outcome::Conflict)));
        }
        assert_eq!((shop.charged(), shop.state(id).await), (0, (TaskState::Processing, None)));
        assert_eq!(shop.push_submitted().await, [Outcome::Ran]);
    }
}

#[tokio::test]
async fn a_retry_may_format_its_json_differently() {
    let shop = Shop::new(message_id());
    for (input, fault) in [
        (r#"{"order":1,"amount":12}"#, Some(PublishFault::Unanswered)),
        (r#"{ "amount": 12.0, "order": 1 }"#, None),
    ] {
        fault.into_iter().for_each(|fault| shop.world.publisher.next(fault));
        let sent = shop.world.submitter.submit_json("charge", input).idempotency_key("k").send().await;
        assert_eq!(sent.is_err(), fault.is_some());
    }
    assert_eq!(shop.push_submitted().await, [Outcome::Ran, Outcome::Duplicate]);
}

#[tokio::test]
async fn a_task_without_a_digest_still_runs() {
    let shop = Shop::new(message_id());
    let id = shop.world.submitted("k").await;
    let key = shop.world.store.key("pushonce-tasks");
    let stored = shop.world.store.inner.read(&key).await.unwrap().unwrap();
    assert!(stored.record.digest.is_some());
    let older = Record { digest: None, ..stored.record };
    let swap = shop.world.store.inner.swap(&key, Some(&stored.version), &older).await.unwrap();
    assert!(matches!(swap, Swap::Written(_)));
    assert_eq!(shop.push_submitted().await, [Outcome::Ran]);
    assert_eq!(shop.state(id).await, (TaskState::Completed, None));
}

#[tokio::test]
async fn tenants_with_the_same_business_key_get_their_own_results() {
    let mut shop = Shop::new(message_id());
    let charge = async |lease: pushonce::Lease, task: pushonce::Delivery| {
        lease.set_result(json!(task.attribute("task-id"))).unwrap();
    };
    let layer = IdempotentLayer::new("charge", shop.world.store.inner.clone()).key("/order");
    shop.worker = Router::new().route("/", post(charge).layer(layer.follow(shop.world.submitter.tasks())));
    let mut ids = Vec::new();
    for (tenant, has_key) in [("a@x", true), ("b", false), ("a@x", false), ("b", true)] {
        let order = shop.world.submitter.submit("charge", &json!({ "order": 1 }));
        let order = if has_key { order.idempotency_key("k") } else { order };
        ids.push(order.tenant(tenant).send().await.unwrap().task.task_id);
    }
    assert_eq!(
        shop.push_submitted().await,
        [Outcome::Ran, Outcome::Ran, Outcome::Duplicate, Outcome::Duplicate]
    );
    for (at, id) in ids.iter().enumerate() {
        let task = shop.world.submitter.tasks().get(*id).await.unwrap().unwrap();
        assert_eq!(task.result, Some(json!(ids[at % 2].to_string())));
    }

    // A result whose tenant is unknown goes to nobody.
    let order = json!({ "order": 2 });
    Push::json(&order).attribute("task-id", "secret").send(&shop.worker).await;
    let task = shop.world.submitter.submit("charge", &order).tenant("b").send().await.unwrap().task;
    assert_eq!(shop.push_submitted().await.last(), Some(&Outcome::Conflict));
    assert_eq!(shop.state(task.task_id).await, (TaskState::Processing, None));
}

#[tokio::test]
async fn a_tenants_order_that_is_also_published_is_charged_once() {
    for published_first in [true, false] {
        let shop = Shop::new(json_pointer("/order"));
        shop.world.charge("k").tenant("a").send().await.unwrap();
        if published_first {
            shop.push_published().await;
        }
        assert_eq!(
            shop.push_submitted().await,
            [if published_first { Outcome::Duplicate } else { Outcome::Ran }]
        );
        assert_eq!((shop.push_published().await, shop.charged()), (Outcome::Duplicate, 1));
    }
}
