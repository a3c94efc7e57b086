//! Steps and `DeadLetter` with the error types that applications have, written with `?` alone.

mod matrix;
mod opaque;
mod own_response;

use axum::handler::Handler;
use axum::{Router, routing::post};
use pushonce::publish::Message;
use pushonce::{DeadLetter, IdempotentLayer, Outcome, Store};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;

const REASON: &str = "no such customer";

fn reject() -> Result<u32, DeadLetter> {
    Err(DeadLetter { reason: REASON.to_owned() })
}

fn time_out() -> std::io::Result<u32> {
    Err(std::io::ErrorKind::TimedOut.into())
}

/// Delivers a new message twice, and checks both outcomes and the dead letters.
async fn assert_outcomes<T: 'static>(
    case: &str,
    store: &Store,
    handler: impl Handler<T, ()>,
    expected: [Outcome; 2],
) {
    let topic = FakeTopic::new();
    let layer =
        IdempotentLayer::new("error-types", store).dead_letters(topic.clone(), "projects/p/topics/dead");
    let app = Router::new().route("/", post(handler).layer(layer));
    for outcome in expected {
        assert_eq!(Push::json(case).id(case).send(&app).await.outcome, Some(outcome), "{case}");
    }
    let letters = topic.messages();
    assert_eq!(letters.len(), usize::from(expected[0] == Outcome::DeadLettered), "{case}");
    for Message { attributes, .. } in &*letters {
        assert!(attributes.values().any(|value| value == REASON), "{case}: {attributes:?}");
    }
}
