//! With one setting, a consumer drops repeated messages of a submission.

use pushonce::Store;

use axum::{Router, routing::post};
use pushonce::key::attribute;
use pushonce::{IdempotentLayer, Outcome};
use pushonce_submit::{SubmitError, Tasks};
use pushonce_testing::support::fake_topic::PublishFault;

use crate::submit::fixture::World;

/// Submits one task twice, because the first publish got no answer, and pushes both messages to the layer.
async fn two_copies(layer: impl FnOnce(IdempotentLayer, Store) -> IdempotentLayer) -> [Outcome; 2] {
    let store: Store = Store::memory();
    let world = World::on(store.clone());
    world.publisher.next(PublishFault::Unanswered);
    let unknown = world.charge("k").send().await;
    assert!(matches!(unknown, Err(SubmitError::Publish { keyed: true, .. })), "{unknown:?}");
    world.submitted("k").await;
    let layer = layer(IdempotentLayer::new("charge", store.clone()), store);
    let app: Router = Router::new().route("/", post(async || ()).layer(layer));
    world.push_to(&app).await.try_into().expect("two messages")
}

#[tokio::test]
async fn a_consumer_drops_duplicate_submissions_with_one_setting() {
    assert_eq!(two_copies(|layer, _| layer).await, [Outcome::Ran, Outcome::Ran], "by the message id");
    let once = [Outcome::Ran, Outcome::Duplicate];
    let by_key = |layer: IdempotentLayer, _| layer.key(attribute("idempotency-key"));
    assert_eq!(two_copies(by_key).await, once, "by the key");
    let by_task = |layer: IdempotentLayer, _| layer.key(attribute("task-id"));
    assert_eq!(two_copies(by_task).await, once, "by the task");
    let followed = |layer: IdempotentLayer, store| layer.follow(Tasks::new(store));
    assert_eq!(two_copies(followed).await, once, "followed");
}
