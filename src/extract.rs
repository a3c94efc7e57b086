//! The extractors `PubSub<T>`, `Metadata` and `Delivery`, and the default body limit.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use axum_core::extract::{FromRequest, FromRequestParts, Request};
use axum_core::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;
use serde::de::DeserializeOwned;

use crate::body::{self, Limits, Unread};
use crate::delivery::{Delivery, PayloadError, Refused};
use pushonce_core::__private::Handled;
use pushonce_core::disabled::disabled;
use pushonce_core::lease::Cause;

/// The size limit of a push: a message of 10 MB in base64, and room for its attributes.
pub(crate) const BODY_LIMIT: usize = 16 * 1024 * 1024;

/// The message's data, parsed as JSON. Accepts a push of any shape and content type.
///
/// Works with and without the layer. If the data is not the JSON of a `T`, the response is 422. That is a nack, so a
/// corrected version of the service can still read the message.
///
/// ```
/// use pushonce::{Ack, Failure, PubSub};
///
/// #[derive(serde::Deserialize)]
/// struct Order { po_id: String }
///
/// async fn place(PubSub(order): PubSub<Order>) -> Result<Ack, Failure> {
///     if order.po_id.is_empty() {
///         return Err("an order without an id".into());
///     }
///     Ok(Ack)
/// }
/// # let _ = axum::routing::post::<_, _, ()>(place);
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PubSub<T>(pub T);

impl<T> Deref for PubSub<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for PubSub<T> {
    type Rejection = NotExtracted;

    async fn from_request(request: Request, state: &S) -> Result<Self, NotExtracted> {
        let delivery = Delivery::from_request(request, state).await?;
        delivery.json().map(PubSub).map_err(NotExtracted::Data)
    }
}

impl<S: Send + Sync> FromRequest<S> for Delivery {
    type Rejection = NotExtracted;

    async fn from_request(request: Request, _: &S) -> Result<Self, NotExtracted> {
        if let Some(delivery) = request.extensions().get::<Self>() {
            Handled::note();
            return Ok(delivery.clone());
        }
        report_idle_layer();
        read(request).await
    }
}

/// The message's attributes, id and publish time, beside an extractor of its data. It needs the layer. A CloudEvent's
/// attributes are among them, such as `ce-type`, as they are for a key rule.
///
/// ```
/// use pushonce::{Ack, Metadata, PubSub};
///
/// # #[derive(serde::Deserialize)] struct Object { name: String }
/// async fn uploaded(message: Metadata, PubSub(object): PubSub<Object>) -> Ack {
///     println!("{:?} of {}", message.attribute("eventType"), object.name);
///     Ack
/// }
/// # let _ = axum::routing::post::<_, _, ()>(uploaded);
/// ```
#[derive(Debug, Clone)]
#[doc(alias("attributes", "Message"))]
pub struct Metadata(Delivery);

impl Deref for Metadata {
    type Target = Delivery;
    fn deref(&self) -> &Delivery {
        &self.0
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Metadata {
    type Rejection = crate::Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Handled::note();
        let delivery = parts
            .extensions
            .get::<Delivery>()
            .map(|own| own.with_event_attributes().unwrap_or_else(|| own.clone()));
        Ok(Self(
            delivery.ok_or(
                "`Metadata` needs an `IdempotentLayer` on its route: without one, take a `Delivery`",
            )?,
        ))
    }
}

/// Reads a push on a route without the layer.
pub(crate) async fn read(request: Request) -> Result<Delivery, NotExtracted> {
    let (parts, body) = request.into_parts();
    let limits = Limits::of("the limit of a push", BODY_LIMIT);
    let (body, buffered) = body::read(body, limits).await?;
    Delivery::decode(&parts.headers, buffered.until_dropped(body)).map_err(NotExtracted::Refused)
}

/// Whether the layers of this process guard pushes.
static LAYERS: AtomicU8 = AtomicU8::new(NONE);
/// No layer was built.
const NONE: u8 = 0;
/// A layer was built, and has guarded nothing yet.
const IDLE: u8 = 1;
/// A layer has guarded a push, or the error about an idle layer was logged.
const KNOWN: u8 = 2;

/// Notes that a layer was built.
pub(crate) fn layer_built() {
    let _ = LAYERS.compare_exchange(NONE, IDLE, Ordering::Relaxed, Ordering::Relaxed);
}

/// Notes that a layer has guarded a push.
pub(crate) fn layer_guards() {
    LAYERS.store(KNOWN, Ordering::Relaxed);
}

/// Logs once that a push was not guarded although a layer exists. The usual cause is a layer that was added before its
/// routes.
fn report_idle_layer() {
    let is_idle = || LAYERS.compare_exchange(IDLE, KNOWN, Ordering::Relaxed, Ordering::Relaxed).is_ok();
    if !disabled().unwrap_or(false) && is_idle() {
        tracing::error!(
            target: "pushonce::__private::extract",
            "this push is not guarded: its route has no `IdempotentLayer`, although this process has built one. \
             `Router::layer` wraps only the routes that were added before it: add the layer after its routes, \
             or to the route itself, by `post(handler).layer(layer)`"
        );
    }
}

/// The push could not be extracted. Each of the responses is a nack.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotExtracted {
    /// The request is not a push: 400.
    #[error(transparent)]
    Refused(Refused),
    /// The data does not have the expected type: 422.
    #[error(transparent)]
    Data(PayloadError),
    /// The body was not read. It broke off (400), exceeds 16 MiB (413), or did not arrive within 30 seconds (408). Or this
    /// process buffers too many bytes of bodies (503): lower the number of requests that it handles at once.
    #[error(transparent)]
    Unread(#[from] Unread),
}

impl IntoResponse for NotExtracted {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Refused(_) | Self::Unread(Unread::Broken(_)) => StatusCode::BAD_REQUEST,
            Self::Data(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unread(Unread::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unread(Unread::Slow { .. }) => StatusCode::REQUEST_TIMEOUT,
            Self::Unread(Unread::OverBudget { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        };
        // None of the texts contains data of the request.
        let text = self.to_string();
        let mut response = (status, text).into_response();
        response.extensions_mut().insert(Cause(Arc::new(self.into())));
        response
    }
}
