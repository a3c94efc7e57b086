//! Makes [`Lease`] an extractor.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum_core::extract::{FromRequestParts, OptionalFromRequestParts};
use axum_core::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;

use super::Lease;
use crate::store::BoxError;

impl<S: Send + Sync> FromRequestParts<S> for Lease {
    type Rejection = NoLease;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, NoLease> {
        Handled::note();
        parts.extensions.get::<Self>().cloned().ok_or(NoLease)
    }
}

impl<S: Send + Sync> OptionalFromRequestParts<S> for Lease {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Infallible> {
        Handled::note();
        Ok(parts.extensions.get::<Self>().cloned())
    }
}

tokio::task_local! {
    static HANDLED: Handled;
}

/// Whether a router's fallback has taken its message, which a catch-all page doesn't.
#[derive(Debug, Clone, Default)]
pub struct Handled(Arc<AtomicBool>);

#[expect(missing_docs, reason = "internal to the pushonce crates")]
impl Handled {
    /// For extractors and responses. It does nothing outside [`watch`](Self::watch).
    pub fn note() {
        let _ = HANDLED.try_with(Self::set);
    }

    pub fn watch<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        HANDLED.scope(self.clone(), handler)
    }

    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A handler takes a [`Lease`], and its request has none. Returns 500.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the request has no `Lease`: wrap the route in `IdempotentLayer`, or ask for `Option<Lease>` if the layer allows \
     messages without a key"
)]
pub struct NoLease;

impl IntoResponse for NoLease {
    fn into_response(self) -> Response {
        let mut response = (StatusCode::INTERNAL_SERVER_ERROR, self.to_string()).into_response();
        response.extensions_mut().insert(Cause(Arc::new(self.into())));
        response
    }
}

/// The error behind a response, as an extension of the response. The layer logs it.
#[derive(Debug, Clone)]
pub struct Cause(pub Arc<BoxError>);

/// Why a message failed, as the log has it. An extension of the response, for `pushonce-testing`.
#[derive(Debug, Clone)]
pub struct Reason(pub String);
