//! `AnyBody`: adapts `IdempotentLayer` to neighboring middleware that changes the body type.

use std::task::{Context, Poll};

use axum_core::body::Body;
use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::MapOk;
use http::{Request, Response};
use tower_layer::Layer;
use tower_service::Service;

use super::{IdempotentLayer, IdempotentService};
use pushonce_core::store::BoxError;

/// A body type that can be built from bytes. The layer buffers requests and responses, so it must rebuild their bodies.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "middleware beside `IdempotentLayer` has changed the type of a body",
    label = "write `.layer(once.any_body())` instead of `.layer(once)`",
    note = "`IdempotentLayer::any_body` accepts tower-http's layers on either side"
)]
pub trait FromBytes: From<Bytes> {}

#[diagnostic::do_not_recommend]
impl<B: From<Bytes>> FromBytes for B {}

/// An [`IdempotentLayer`] that converts every body into axum's. Made by [`IdempotentLayer::any_body`].
#[derive(Debug, Clone)]
#[must_use = "a layer guards nothing until a router or a service is wrapped in it"]
pub struct AnyBody(pub(super) IdempotentLayer);

impl<S> Layer<S> for AnyBody {
    type Service = BoxBodies<IdempotentService<BoxBodies<S>>>;

    fn layer(&self, inner: S) -> Self::Service {
        BoxBodies(self.0.layer(BoxBodies(inner)))
    }
}

/// Converts the bodies of a service's requests and responses into axum's.
#[derive(Debug, Clone)]
pub struct BoxBodies<S>(S);

impl<S, B, R> Service<Request<B>> for BoxBodies<S>
where
    S: Service<Request<Body>, Response = Response<R>>,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    R: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(Response<R>) -> Response<Body>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.0.call(request.map(Body::new)).map_ok(|response| response.map(Body::new))
    }
}
