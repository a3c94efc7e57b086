//! `IdempotentLayer` runs the handler of a route once for each message.
//!
//! ```
//! use axum::{Router, routing::post};
//! use pushonce::{Ack, IdempotentLayer, PubSub, Store};
//!
//! # #[derive(serde::Deserialize)] struct Order { id: String }
//! async fn charge(PubSub(order): PubSub<Order>) -> pushonce::Result {
//!     println!("charging {}", order.id);
//!     Ok(Ack)
//! }
//!
//! let layer = IdempotentLayer::new("charge", Store::memory()).key("/id");
//! let app: Router = Router::new().route("/charge", post(charge).layer(layer));
//! # let _ = app;
//! ```
//!
//! # What it does with a request
//!
//! 1. It reads the body, of at most [`body_limit`](IdempotentLayer::body_limit) bytes, within 30 seconds. It decodes
//!    the body into a [`Delivery`](crate::Delivery), and finds the key.
//! 2. It claims the key. If the handler already runs for another copy of the message, this copy waits for up to
//!    [`wait`](IdempotentLayer::wait).
//! 3. It runs the handler with the same body, under a [`Lease`](crate::Lease) that is renewed for as long as
//!    the handler runs, up to the [`time_limit`](IdempotentLayer::time_limit). A push without a content type gets
//!    `application/json`, because axum's `Json` requires one.
//! 4. It reads the handler's response to its end, so that work in a streamed body is guarded too.
//! 5. It completes or releases the key, and then responds.
//!
//! If the caller disconnects, the handler moves to a new tokio task, where it finishes and its result is recorded.
//! Task-locals don't move with it, so the handler can't use those of outer middleware. Work that the handler spawns and does
//! not await is not guarded. A request that is not a POST goes to the handler unchanged, unless its method is in
//! [`guard_methods`](IdempotentLayer::guard_methods). With `PUSHONCE_PUSH_AUTH` set, only safe methods such as GET bypass
//! the layer.
//!
//! # Dead letters
//!
//! If a message can never succeed, the handler returns a [`DeadLetter`](crate::DeadLetter). The layer then stores the
//! message as a [dead letter](crate::inbox), or publishes it to the [`dead_letters`](IdempotentLayer::dead_letters) topic.
//! It then records the key as rejected and acks the message. `docs/limits.md` says what happens if any of this fails.
//!
//! # Messages that belong to a task
//!
//! A task is a submitted job with a status. [`follow`](IdempotentLayer::follow) keeps that status current: see [`Follow`].
//!
//! # What is logged
//!
//! The layer logs one line for each delivery, through [`tracing`]. A span named `delivery` adds the consumer, message id,
//! key and trace to every line logged during the delivery, including the handler's. `docs/telemetry.md` lists the fields.
//! [`key_in_logs`](IdempotentLayer::key_in_logs) can hash the keys.
//!
//! # Responses
//!
//! `docs/answers.md` has a table with the response for each [`Outcome`](crate::Outcome). The header `pushonce-outcome` names
//! the outcome. The layer turns any 2xx from the handler into 200, because Pub/Sub doesn't treat every 2xx as an ack.

mod admit;
mod any_body;
mod config;
mod finish;
#[cfg(feature = "opentelemetry")]
mod opentelemetry;
pub(crate) mod options;
mod pipeline;
mod read;
mod rejection;
mod report;
mod request;
mod respond;
mod run;
mod service;
mod span;
mod stored_response;
mod task_tracking;
pub(crate) mod warnings;

pub use self::any_body::AnyBody;
#[doc(hidden)]
pub use self::any_body::{BoxBodies, FromBytes};
pub use self::config::InvalidLayer;
pub use self::options::PayloadCheck;
pub use self::report::Report;
pub use self::service::IdempotentService;
#[doc(hidden)]
pub use self::service::ResponseFuture;
pub use self::stored_response::Retryable;
pub use crate::follow::{End, Follow, Wanted};

pub(crate) use self::options::IdempotentLayer;

/// Exported by `__private`.
pub(crate) mod plumbing {
    pub use super::admit::entity::RemoteHandler;
    pub use super::read::key::entity_key;
    pub use super::rejection::ServiceDown;
    pub use super::run::attempt::ServiceFailed;
}
