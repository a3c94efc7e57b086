//! Lets the CLI's reverse proxy use the server without a router.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;

use super::{Serve, serve};
use crate::timer::wake::Target;
use pushonce_core::store::BoxFuture;

/// Handles every request, including the probes.
pub trait Front: Send + Sync {
    /// `peer` is the address of the client's connection.
    fn handle(&self, request: Request, peer: IpAddr) -> BoxFuture<'_, Response>;
}

/// Like [`serve`], with the same limits and drain.
pub fn serve_front(front: impl Front + 'static) -> Serve {
    Serve { front: Some(Arc::new(front)), ..serve(Router::new()) }
}

/// For the port that only the service calls. It never closes a connection to make room, because a step's value could be on
/// its way there, and the step would run again.
pub fn serve_steps(router: Router) -> Serve {
    Serve { is_public: false, ..serve(router) }
}

/// Sends the wakes of the in-process timer through the front.
pub(super) fn target_of(front: Arc<dyn Front>) -> Target {
    Arc::new(move |request| {
        let front = front.clone();
        Box::pin(async move { front.handle(request, Ipv4Addr::LOCALHOST.into()).await })
    })
}
