//! `Sender`: finds the events in a request, checks who sent it, and chooses the status of the response.
//!
//! A route expects Pub/Sub or Eventarc. If another service calls it, name that sender:
//!
//! ```
//! use axum::{Router, routing::post};
//! use pushonce::sender::CloudTasks;
//! use pushonce::{Ack, Delivery, IdempotentLayer, Store};
//!
//! # #[derive(serde::Deserialize)] struct Order { id: String }
//! async fn charge(task: Delivery) -> pushonce::Result {
//!     let order: Order = task.json()?;
//!     println!("charging {}", order.id);
//!     Ok(Ack)
//! }
//!
//! let once = IdempotentLayer::new("charge", Store::memory()).sender(CloudTasks);
//! let app: Router = Router::new().route("/charge", post(charge).layer(once));
//! # let _ = app;
//! ```
//!
//! [`Sender`], [`Request`], [`Content`] and [`RetryPolicy`] are plumbing, which you need only for a sender of your own.
//!
//! `docs/senders.md` has the lines for each sender, and what to set on its side. The key of an event is its sender's
//! id, which each retry repeats. [`IdempotentLayer::key`](crate::IdempotentLayer::key) chooses another one.
//!
//! # Authentication
//!
//! - Webhooks are signed. Their senders here need the feature `webhooks`, and check the signature over the body as it
//!   was sent, before a key is claimed. While you replace a secret, give both: `Stripe::secret([new, old])`.
//! - Google's senders send a token, which the layer checks if `PUSHONCE_PUSH_AUTH` asks for it, as for Pub/Sub.
//!
//! `PUSHONCE_DISABLED` switches neither of them off.
//!
//! # A sender of your own
//!
//! If a header has the event's id, [`header`] is enough. `SignedWebhook` declares a sender that signs with an HMAC.
//! Otherwise implement [`Sender`]:
//!
//! ```
//! use http::StatusCode;
//! use pushonce::sender::{Content, NotAccepted, Request, Sender};
//! use pushonce::{Delivery, Outcome};
//!
//! /// Sends its id in the body, and stops permanently after a 404.
//! #[derive(Debug)]
//! struct Shipper;
//!
//! impl Sender for Shipper {
//!     fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
//!         let token = std::env::var("SHIPPER_TOKEN").unwrap_or_default();
//!         if !request.has_secret("x-shipper-token", &token) {
//!             return Err(NotAccepted::Unproven("the header `x-shipper-token` is wrong".into()));
//!         }
//!         Ok(Delivery::new(request.json("/parcel/event_id"), request.body.clone()).into())
//!     }
//!
//!     fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
//!         if status == StatusCode::NOT_FOUND { StatusCode::INTERNAL_SERVER_ERROR } else { status }
//!     }
//! }
//! ```

pub(crate) mod cloud_scheduler;
mod cloud_tasks;
mod enqueue;
mod event_bridge;
mod event_grid;
mod eventarc_advanced;
#[cfg(feature = "webhooks")]
mod github;
mod header;
mod idempotency_key;
#[doc(hidden)]
pub mod key_header;
pub(crate) mod profile;
mod request;
#[cfg(feature = "webhooks")]
mod secrets;
#[cfg(feature = "webhooks")]
mod send_grid;
#[cfg(feature = "webhooks")]
mod shopify;
#[cfg(feature = "webhooks")]
mod signed_webhook;
pub(crate) mod signing;
#[cfg(feature = "webhooks")]
mod slack;
#[cfg(feature = "sns")]
mod sns;
#[cfg(feature = "webhooks")]
mod standard_webhooks;
#[cfg(feature = "webhooks")]
mod stripe;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};

use crate::delivery::{Delivery, GZIP, Refused, is_gzip};
use pushonce_core::outcome::Outcome;
use pushonce_core::store::BoxFuture;

pub use self::cloud_scheduler::CloudScheduler;
pub use self::cloud_tasks::CloudTasks;
pub use self::enqueue::{enqueue, enqueue_with_attributes};
pub use self::event_bridge::EventBridge;
pub use self::event_grid::EventGrid;
pub use self::eventarc_advanced::EventarcAdvanced;
#[cfg(feature = "webhooks")]
pub use self::github::GitHub;
pub use self::header::{Header, header};
pub use self::idempotency_key::IdempotencyKey;
use self::profile::Profile;
pub(crate) use self::request::Credentials;
pub use self::request::Request;
#[cfg(feature = "webhooks")]
pub use self::secrets::Secrets;
#[cfg(feature = "webhooks")]
pub use self::send_grid::SendGrid;
#[cfg(feature = "webhooks")]
pub use self::shopify::Shopify;
#[cfg(feature = "webhooks")]
pub use self::signed_webhook::{Algorithm, Encoding, SignedWebhook};
pub(crate) use self::signing::Signing;
pub(crate) use self::signing::encode_parameter;
#[cfg(feature = "webhooks")]
pub use self::slack::Slack;
#[cfg(feature = "sns")]
pub use self::sns::Sns;
#[cfg(feature = "webhooks")]
pub use self::standard_webhooks::StandardWebhooks;
#[cfg(feature = "webhooks")]
pub use self::stripe::Stripe;

/// Who sends the requests of a route. See [the manual](crate::sender).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a sender",
    label = "expected a sender of `pushonce::sender`, such as `Stripe::secret(..)` or `GitHub::secret(..)`",
    note = "a route for Pub/Sub needs no sender; add `?` if a constructor returns a `Result`"
)]
pub trait Sender: fmt::Debug + Send + Sync + 'static {
    /// Checks that a request comes from this sender, and returns its events. Nothing is claimed before that.
    ///
    /// # Errors
    /// [`NotAccepted`] says what is wrong with the request. It must not quote a secret or the body.
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted>;

    /// Chooses the status for an outcome. `status` is the one for Pub/Sub: 200 or 204 if the event is done,
    /// and any other if the sender must try again.
    ///
    /// Replace a status after which the sender drops the event, or switches your endpoint off.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        status
    }

    /// How long the sender waits for a response, and how long it keeps retrying. The layer shortens its `wait` and its
    /// `lease` so that they fit.
    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy { timeout: Duration::MAX, window: Duration::MAX }
    }

    /// What the layer must know about a built-in sender.
    #[doc(hidden)]
    fn profile(&self) -> Profile {
        Profile::default()
    }

    /// Checks the settings when the layer is built.
    ///
    /// # Errors
    /// What is wrong, for example an empty secret. The service must not start.
    fn check(&self) -> Result<(), &'static str> {
        Ok(())
    }

    /// Whether requests of this method are events. The others go to the handler unchanged, and without authentication.
    fn sends(&self, _: &Method) -> bool {
        true
    }

    /// Adds the headers with which [`read`](Self::read) accepts the request.
    #[doc(hidden)]
    fn sign(&self, _: &mut Signing<'_>) -> Result<(), &'static str> {
        Err(signing::NO_SHARED_SECRET)
    }

    /// Whether the sender needs the handler's response. Then that is kept with the key, duplicates get it again, and
    /// rejections are described in `application/problem+json`.
    #[doc(alias("replay_responses"))]
    fn wants_answers(&self) -> bool {
        false
    }
}

impl<S: Sender + ?Sized> Sender for Arc<S> {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        (**self).read(request)
    }

    fn status(&self, outcome: Outcome, status: StatusCode) -> StatusCode {
        (**self).status(outcome, status)
    }

    fn retry_policy(&self) -> RetryPolicy {
        (**self).retry_policy()
    }

    fn profile(&self) -> Profile {
        (**self).profile()
    }

    fn check(&self) -> Result<(), &'static str> {
        (**self).check()
    }

    fn sends(&self, method: &Method) -> bool {
        (**self).sends(method)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        (**self).sign(request)
    }

    fn wants_answers(&self) -> bool {
        (**self).wants_answers()
    }
}

/// What a sender found in a request.
#[non_exhaustive]
pub enum Content {
    /// One event, or several. Each has a record of its own, and runs the handler with its own body. One response stands
    /// for all of them, so it is a success only if all of them are done.
    Events(Vec<Delivery>),
    /// A handshake, which never reaches the handler.
    Answer(Response<Bytes>),
    /// Verification depends on another server.
    Pending(BoxFuture<'static, Result<Content, NotAccepted>>),
}

impl From<Delivery> for Content {
    fn from(event: Delivery) -> Self {
        Self::Events(vec![event])
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Events(events) => f.debug_tuple("Events").field(events).finish(),
            Self::Answer(answer) => f.debug_tuple("Answer").field(&answer.status()).finish(),
            Self::Pending(_) => f.write_str("Pending(..)"),
        }
    }
}

/// The events of a request, or the response to a handshake. Waits if verification depends on another server.
pub(crate) async fn events(
    sender: &dyn Sender,
    request: &Request<'_>,
) -> Result<Result<Vec<Delivery>, Response<Bytes>>, NotAccepted> {
    let mut content = sender.read(request).map_err(|error| match error {
        NotAccepted::Unproven(why) if is_gzip(request.body) => {
            NotAccepted::Unproven(format!("{why}; {GZIP}").into())
        }
        NotAccepted::Malformed(why) if is_gzip(request.body) => {
            NotAccepted::Malformed(format!("{why}; {GZIP}").into())
        }
        error => error,
    })?;
    loop {
        content = match content {
            Content::Events(events) => return Ok(Ok(events)),
            Content::Answer(answer) => return Ok(Err(answer)),
            Content::Pending(rest) => rest.await?,
        };
    }
}

/// Why a request is not accepted. Its text is in the log and in the response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotAccepted {
    /// The signature or secret is missing or wrong: 401.
    #[error("{0}")]
    #[doc(alias("InvalidSignature"))]
    Unproven(Cow<'static, str>),
    /// The request is not an event of this sender: 400.
    #[error("{0}")]
    Malformed(Cow<'static, str>),
    /// The request can't be checked now: 503.
    #[error("{0}")]
    Unavailable(Cow<'static, str>),
    /// The request is not a CloudEvent: 400.
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl NotAccepted {
    /// The outcome, and the status for Pub/Sub.
    pub(crate) fn outcome(&self) -> (Outcome, StatusCode) {
        match self {
            Self::Unproven(_) => (Outcome::Unauthorized, StatusCode::UNAUTHORIZED),
            Self::Malformed(_) | Self::Refused(_) => (Outcome::Refused, StatusCode::BAD_REQUEST),
            Self::Unavailable(_) => (Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE),
        }
    }
}

/// How long a sender waits and keeps retrying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// How long it waits for one response.
    pub timeout: Duration,
    /// The time between its first attempt and its last. Zero if it never tries again, and the layer then
    /// [keeps its requests](crate::IdempotentLayer::keep_requests).
    pub window: Duration,
}

impl RetryPolicy {
    /// `timeout` and `window` in seconds.
    const fn seconds(timeout: u64, window: u64) -> Self {
        Self { timeout: Duration::from_secs(timeout), window: Duration::from_secs(window) }
    }
}

/// `status` if the sender tries again after it, and 500 otherwise.
fn retried(status: StatusCode, lost: impl Fn(u16) -> bool) -> StatusCode {
    if lost(status.as_u16()) { StatusCode::INTERNAL_SERVER_ERROR } else { status }
}
