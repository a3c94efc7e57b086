//! How often a delivery calls the store. This store can't delete, so a deletion is one write, as on Redis.

use pushonce::IdempotentLayer;

use crate::fixture::{Runs, World, app, message, with_data};

type Options = fn(IdempotentLayer) -> IdempotentLayer;

/// The calls of the last delivery, which succeeds after the others have failed.
async fn calls(options: Options, ids: &[&str]) -> u64 {
    let (world, statuses) = (World::new(), [vec![500; ids.len() - 1], vec![200]].concat());
    let app = app(Runs::default().answering(&statuses), options(world.layer().key("/order")));
    for (id, status) in ids.iter().zip(statuses) {
        world.chaos.take();
        assert_eq!(message(&app, &with_data(id, r#"{"order":"po-1"}"#)).await.status, status);
    }
    let trips = world.chaos.take();
    assert_eq!((world.markers().await, world.stored_bytes().await), (0, 0));
    trips.reads + trips.swaps
}

#[tokio::test]
async fn a_success_on_a_plain_route() {
    for (ids, expected) in [(&["a"][..], 2), (&["a", "a"], 6), (&["a", "a", "a"], 6), (&["a", "b"], 7)] {
        assert_eq!(calls(|layer| layer, ids).await, expected, "{ids:?}");
    }
}

#[tokio::test]
async fn a_success_on_a_route_that_stores_no_request() {
    for (ids, expected) in [(&["a"][..], 2), (&["a", "a"], 4), (&["a", "a", "a"], 4), (&["a", "b"], 4)] {
        assert_eq!(calls(IdempotentLayer::deny_replay, ids).await, expected, "{ids:?}");
    }
}

#[tokio::test]
async fn a_success_with_kept_requests() {
    for (ids, expected) in [(&["a"][..], 4), (&["a", "a"], 6), (&["a", "a", "a"], 6), (&["a", "b"], 8)] {
        assert_eq!(calls(IdempotentLayer::keep_requests, ids).await, expected, "{ids:?}");
    }
}
