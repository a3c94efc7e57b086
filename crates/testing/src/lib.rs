//! Test a handler without Google, and run the conformance tests on a store.
//!
//! ```
//! use axum::{Router, routing::post};
//! use pushonce::{Ack, IdempotentLayer, Outcome, PubSub, Store};
//! use pushonce_testing::Push;
//! use serde_json::{Value, json};
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! let handler = |PubSub(order): PubSub<Value>| async move { assert_eq!(order["po_id"], "1"); Ack };
//! let layer = IdempotentLayer::new("orders", Store::memory());
//! let app = Router::new().route("/", post(handler).layer(layer));
//!
//! let push = Push::json(&json!({ "po_id": "1" })).id("m-1");
//! assert_eq!(push.send(&app).await.outcome, Some(Outcome::Ran));
//! assert_eq!(push.again().send(&app).await.outcome, Some(Outcome::Duplicate));
//! # }
//! ```
//!
//! - [`rehearse`] plays duplicates, crashes, failures and signals against a handler, and compares its effects.
//! - [`rehearse_together`] plays two events for one entity against each other, and checks your rule.
//! - [`Push`] is one delivery, which can crash. [`PushSimulator`] is a whole subscription, with retries, faults and dead
//!   letters.
//! - [`Push::webhook`] signs a push as a webhook, and [`replay_all`] runs the stored requests again.
//! - [`ManualTimer`] lets days pass at once, and sends signals.
//! - [`Chaos`] is a store that fails on request.
//! - [`ManualClock`] and [`TokioClock`] let leases and ttls pass without waiting.
//! - [`laws!`](crate::laws!) tests your own store.
//! - `KeyServer` (feature `oidc`) signs push tokens.

mod clock;
#[cfg(feature = "oidc")]
mod key_server;
#[doc(alias = "conformance")]
pub mod laws;
mod push;
mod rehearsal;
mod replay;
mod response;
#[cfg(feature = "oidc")]
mod signing;
mod simulator;
mod spelling;
#[doc(hidden)]
pub mod support;
mod timer;

pub use pushonce_core::store::chaos::{self, Chaos};
#[doc(inline)]
pub use pushonce_rehearsal::{History, Moment};

pub use self::clock::{ManualClock, TokioClock};
#[cfg(feature = "oidc")]
pub use self::key_server::KeyServer;
pub use self::push::Push;
pub use self::rehearsal::{Effects, Rehearsal, RehearsalTogether, Rehearsed, rehearse, rehearse_together};
pub use self::replay::replay_all;
pub use self::response::Answer;
#[cfg(feature = "oidc")]
pub use self::signing::Claims;
pub use self::simulator::{Attempt, DeadLetter, Ending, PushFault, PushSimulator, Retries, SimulationReport};
pub use self::spelling::Spelling;
pub use self::timer::ManualTimer;

/// Fails the test because it uses this crate in an invalid way.
#[expect(clippy::panic, reason = "it ends a test, as an assertion does; documented where it may be called")]
fn fail_test(why: impl std::fmt::Display) -> ! {
    panic!("{why}")
}
