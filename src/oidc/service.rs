//! The service: passes the requests of expected callers on, and rejects all others.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use tower_service::Service;

use super::verifier::Verifier;
use crate::timer::screen::{Screened, screen};
use crate::timer::wake::{Wake, ack_idle, is_wake};
use pushonce_core::store::BoxFuture;

/// A service that accepts only the expected callers. Made by [`PushAuthLayer`](super::PushAuthLayer).
#[derive(Clone, Debug)]
pub struct PushAuthService<S> {
    pub(super) inner: S,
    pub(super) verifier: Arc<Verifier>,
}

impl<S, B, R> Service<Request<B>> for PushAuthService<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send> + Clone + Send + 'static,
    B: Send + 'static,
    R: From<Bytes> + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<R>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // The instance that was polled ready is the one to be called; its clone stays behind.
        let clone = self.inner.clone();
        let mut ready = std::mem::replace(&mut self.inner, clone);
        let verifier = self.verifier.clone();
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            if is_wake(&parts.headers) && matches!(Box::pin(screen(&mut parts)).await, Screened::Idle) {
                return Ok(ack_idle().map(R::from));
            }
            let admitted = match parts.extensions.get::<Wake>() {
                Some(_) => {
                    Box::pin(verifier.identify_wake(&mut parts)).await;
                    Ok(())
                }
                None => verifier.authenticate(&mut parts).await,
            };
            match admitted {
                Ok(()) => ready.call(Request::from_parts(parts, body)).await,
                Err(response) => Ok(response.map(R::from)),
            }
        })
    }
}
