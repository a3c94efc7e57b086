//! pushonce is axum middleware that stops duplicate Pub/Sub pushes from running your handler again.
//!
//! Pub/Sub may deliver a message more than once. Wrap an axum route in [`IdempotentLayer`], and point a push
//! subscription at it. Then a redelivery, a second publish of the same order and a simultaneous copy skip the
//! handler. A failure is retried, unless the message has been stored as a dead letter or for a timer. If an instance
//! crashes, its messages can run again after 30 seconds at most.
//!
//! ```
//! use axum::{Router, routing::post};
//! use pushonce::{Ack, IdempotentLayer, Lease, PubSub, Store};
//!
//! # #[derive(serde::Deserialize)] struct Order { id: String }
//! # async fn charge_card(_: &Order, _: String) -> std::io::Result<()> { Ok(()) }
//! async fn charge(lease: Lease, PubSub(order): PubSub<Order>) -> pushonce::Result {
//!     // Every rerun of this order has the same id, so the downstream service can drop a repeat.
//!     charge_card(&order, lease.effect_id("charge")).await?;
//!     Ok(Ack)
//! }
//!
//! let layer = IdempotentLayer::new("charge", Store::memory()).key("/id");
//! let app: Router = Router::new().route("/charge", post(charge).layer(layer));
//! // pushonce::serve(app).await
//! # let _ = app;
//! ```
//!
//! # Start here
//!
//! Each of these has an example.
//!
//! | to | use |
//! |---|---|
//! | deduplicate a route | [`IdempotentLayer`] |
//! | open your database | [`Store`], from [`store::from_env`] |
//! | read the message | [`PubSub`] for its JSON, [`Delivery`] for its id and attributes |
//! | end the handler | [`Ack`](struct@Ack) or [`Failure`] |
//! | let a downstream service drop a repeat | [`Lease`], for its [`effect_id`](Lease::effect_id) |
//! | resume a handler after a failure | [`Lease::run_step`] |
//! | give up on a message, or retry it later | [`DeadLetter`], [`RetryAfter`] |
//! | use `anyhow` or your own error type | [`error`] |
//! | wait for days, or for a signal | [`Lease::sleep`], [`Lease::wait_for`] |
//! | receive Stripe, GitHub or Cloud Tasks | [`sender`] |
//! | list and replay failures | [`Inbox`](inbox::Inbox) |
//! | run the server | `serve`, or your own with [`drain`] |
//! | deduplicate work outside HTTP | [`guard`] |
//!
//! The crate `pushonce_testing` tests a handler without Google Cloud, `pushonce_sql` commits a key in your transaction,
//! and `pushonce_submit` submits tasks.
//!
//! # Limits
//!
//! - A handler runs again after an error, a panic, a crash or a lost lease, even if its side effect has happened. Pass
//!   [`Lease::effect_id`] downstream as an idempotency key: it is the same in every run.
//! - A key is remembered for its TTL, 7 days by default, and only if the store keeps its writes.
#![warn(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used
)]

/// What a handler returns: `Ok(Ack)`, or any error through `?`. A `main` that returns `Result<()>` prints the
/// error's text.
pub type Result<T = Ack, E = Failure> = std::result::Result<T, E>;

// Other crates reach each hidden item through `__private`.
#[doc(hidden)]
pub mod __private;
mod ack;
#[doc(hidden)]
pub mod body;
#[doc(hidden)]
pub mod canonical;
mod delivery;
#[doc(hidden)]
pub mod document;
pub mod error;
mod extract;
mod follow;
mod form;
pub mod guard;
#[cfg(feature = "oidc")]
mod http_client;
pub mod inbox;
pub mod key;
mod key_rule;
pub mod layer;
mod listed;
mod lookup_limit;
#[cfg(feature = "oidc")]
pub mod oidc;
#[doc(hidden)]
pub mod problem;
pub mod publish;
pub mod pubsub;
mod push_auth;
pub mod sender;
#[cfg(feature = "serve")]
mod serve;
#[doc(hidden)]
pub mod setting;
pub mod sizing;
pub mod store;
pub mod timer;

#[doc(inline)]
pub use pushonce_core::{
    execution::{lock, unless_done},
    lease::{DeadLetter, History, Lease, RetryAfter},
    outcome::Outcome,
    store::Store,
    task::{Drained, drain},
};
#[cfg(feature = "telemetry")]
#[doc(inline)]
pub use pushonce_telemetry as telemetry;

pub use self::ack::{Ack, Failure};
pub use self::delivery::Delivery;
pub use self::extract::{Metadata, PubSub};
pub use self::layer::options::IdempotentLayer;
#[cfg(feature = "serve")]
pub use self::serve::{Serve, serve};
