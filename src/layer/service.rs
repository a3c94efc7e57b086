//! The tower layer and its service, which decides whether a request is guarded.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::Body;
use tower_layer::Layer;
use tower_service::Service;
use tracing::Instrument as _;

use super::any_body::FromBytes;
use super::config::{Config, Mode};
use super::options::IdempotentLayer;
use super::pipeline::{Pipeline, handle_request};
use super::span;
use crate::timer::wake::is_wake;
use pushonce_core::__private::startup;
use pushonce_core::meter;
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::task::{Outliving, box_in_place, outlive_caller};

/// A shorter lease logs a warning, because it may expire while a slow store is still renewing it.
const MIN_SAFE_LEASE: Duration = Duration::from_secs(3);

impl<S> Layer<S> for IdempotentLayer {
    type Service = IdempotentService<S>;

    #[expect(clippy::panic, reason = "a configuration error at start, as documented")]
    fn layer(&self, inner: S) -> IdempotentService<S> {
        let mut config = Config::validate(self.options.clone())
            .unwrap_or_else(|error| panic!("invalid `IdempotentLayer`: {error}"));
        if self.options.settings.lease < MIN_SAFE_LEASE {
            tracing::warn!(
                target: "pushonce::layer::idempotent",
                lease = ?self.options.settings.lease,
                "the lease is so short that it may end before the store responds; claims then fail with 503"
            );
        }
        meter::announce(&config.consumer);
        if self.options.sender.is_some() {
            meter::announce_refusals();
        }
        crate::extract::layer_built();
        if !config.is_disabled {
            let parts =
                config.key.count_parts().map_or(1, |parts| parts + usize::from(config.has_keys_per_route));
            startup::watch_layer(&config.store, &config.consumer, parts);
        }
        for finding in &config.sizing_warnings {
            tracing::warn!(target: "pushonce::layer::idempotent", consumer = %config.consumer, rule = finding.id, "{}", finding.text);
        }
        config.warn_about_attempts();
        if let Some(setter) = config.explicit.repeated {
            config.warn_once(&format!(
                "`.{setter}(..)` was called twice, and only the last rule counts: join them with `.{setter}(a.and(b))`"
            ));
        }
        if let Some((timers, limit)) = config.route_timers().zip(config.concurrency) {
            timers.slots.set_limit(limit);
        }
        config.fit_to_sender();
        config.fit_to_deadlines();
        IdempotentService { inner, config: Arc::new(config), has_parameters: Arc::default() }
    }
}

/// A service whose POSTs are guarded. Made by [`IdempotentLayer`].
#[derive(Clone)]
pub struct IdempotentService<S> {
    inner: S,
    config: Arc<Config>,
    has_parameters: Arc<OnceLock<bool>>,
}

impl<S> fmt::Debug for IdempotentService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotentService").field("config", &self.config).finish_non_exhaustive()
    }
}

impl<S, B, R> Service<Request<B>> for IdempotentService<S>
where
    S: Service<Request<B>, Response = Response<R>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + 'static,
    B: Body<Error: Into<BoxError>> + FromBytes + Send + 'static,
    B::Data: Send,
    R: Body<Error: Into<BoxError>> + FromBytes + Send + 'static,
    R::Data: Send,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = ResponseFuture<R, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // `poll_ready` was called on `self.inner`, and a clone may not be ready. So take `self.inner`, and leave the clone.
        let clone = self.inner.clone();
        let mut ready = std::mem::replace(&mut self.inner, clone);
        let config = self.config.clone();
        if !config.guards(&request) {
            return ResponseFuture(ResponseFutureKind::PassThrough(pass_through(
                config, &mut ready, request,
            )));
        }
        // A disabled layer skips the pipeline, except for wakes and a `sender`'s requests, which the pipeline authenticates.
        if config.is_disabled && config.sender.is_none() && !is_wake(request.headers()) {
            return ResponseFuture(ResponseFutureKind::PassThrough(Box::pin(handle_disabled(
                config, ready, request,
            ))));
        }
        let (has_parameters, span) = (self.has_parameters.clone(), span::open(&config, request.headers()));
        ResponseFuture(ResponseFutureKind::Guarded(outlive_caller(|caller| {
            let pipeline = Pipeline { config, has_parameters, span: span.clone() };
            box_in_place(|| handle_request(pipeline, ready, request, caller)).instrument(span)
        })))
    }
}

/// The response to one request. If it is dropped, work that has begun continues.
#[must_use = "the request is not handled before this is awaited"]
pub struct ResponseFuture<R, E>(ResponseFutureKind<R, E>);

enum ResponseFutureKind<R, E> {
    PassThrough(BoxFuture<'static, Result<Response<R>, E>>),
    Guarded(Outliving<Response<Bytes>>),
}

impl<R: From<Bytes>, E> Future for ResponseFuture<R, E> {
    type Output = Result<Response<R>, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            ResponseFutureKind::PassThrough(response) => response.as_mut().poll(context),
            ResponseFutureKind::Guarded(reply) => {
                Pin::new(reply).poll(context).map(|reply| Ok(reply.map(R::from)))
            }
        }
    }
}

impl<R, E> fmt::Debug for ResponseFuture<R, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseFuture").finish_non_exhaustive()
    }
}

/// Calls the handler for a method that is not guarded. Warns if the request may have had a side effect.
fn pass_through<S, B, R>(
    config: Arc<Config>,
    ready: &mut S,
    request: Request<B>,
) -> BoxFuture<'static, Result<Response<R>, S::Error>>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
{
    let method = request.method().clone();
    if method.is_safe() || (config.mode == Mode::Api && !request.headers().contains_key("idempotency-key")) {
        return Box::pin(ready.call(request));
    }
    let response = ready.call(request);
    Box::pin(async move {
        let response = response.await?;
        if !matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) {
            config.warn_once(&format!(
                "a {:.16} request ran without deduplication: add its method to `.guard_methods(..)`, or keep its handler \
                 outside the layer",
                method.as_str()
            ));
        }
        Ok(response)
    })
}

async fn handle_disabled<S, B, R>(
    config: Arc<Config>,
    mut ready: S,
    request: Request<B>,
) -> Result<Response<R>, S::Error>
where
    S: Service<Request<B>, Response = Response<R>>,
    R: From<Bytes>,
{
    let (mut parts, body) = request.into_parts();
    if let Some(auth) = &config.auth
        && let Err(reply) = auth.admit(&mut parts).await
    {
        return Ok(reply.map(R::from));
    }
    config.add_unguarded_lease(&mut parts.extensions);
    ready.call(Request::from_parts(parts, body)).await
}
