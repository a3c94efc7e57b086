//! Decides whether a request is guarded, passed through, rejected, or a probe.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::header::{ALLOW, CONTENT_LENGTH, UPGRADE, USER_AGENT};
use http::{HeaderMap, Method, StatusCode};
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::__private::{Front, RemoteHandler, respond_to_probe};
use pushonce::store::BoxFuture;
use tower_service::Service as _;

use super::headers::{self, Peer};
use super::pass_through;
use super::path::{Match, PathTable};
use super::request_log::RequestLog;
use super::route::{Endpoint, Parts, Route};
use super::upstream::{Upstream, bad_gateway};
use crate::BoxError;

const NO_ROUTE: &str = "no route has this path and method: add one, or use --pass-through";
const ALIAS: &str =
    "no route has this path, and the service could take it for a guarded one: spell it as its route does";
const MOVED: &str = "no route has the path of this replay or wake: if it has moved, use `pushonce replay --all --consumer NAME --path NEW`";
const OTHER_METHOD: &str = "no route has this method on this path: see `guard-methods` and `allow-methods`";
const UNGUARDED_EVENT: &str =
    "this looks like a push or a webhook, but it has no route, so it is not deduplicated";

/// What happens to a request without a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unrouted {
    Reject,
    /// Forwards GET, HEAD and OPTIONS.
    ForwardReads,
    PassThrough,
}

pub(super) struct Dispatcher {
    paths: PathTable,
    endpoints: Vec<Endpoint>,
    unrouted: Unrouted,
    upstream: Arc<Upstream>,
    log: RequestLog,
}

impl Front for Dispatcher {
    fn handle(&self, request: Request, peer: IpAddr) -> BoxFuture<'_, Response> {
        let is_probe = matches!(
            request.uri().path(),
            "/livez" | "/healthz" | "/healthz/startup" | "/healthz%3Fstartup" | "/health" | "/metrics"
        );
        match is_probe && matches!(*request.method(), Method::GET | Method::HEAD) {
            true => Box::pin(self.probe(request, peer)),
            false => self.dispatch(request, peer),
        }
    }
}

impl Dispatcher {
    pub(super) fn new(routes: &[Route], parts: &Parts, unrouted: Unrouted) -> Result<Self, BoxError> {
        let paths = super::route::path_table(routes)?;
        let build = |route: &Route| {
            route.endpoint(parts).map_err(|error| format!("the route {}: {error}", route.path()))
        };
        let endpoints = routes.iter().map(build).collect::<Result<_, _>>()?;
        let (upstream, log) = (parts.upstream.clone(), RequestLog::new());
        let dispatcher = Self { paths, endpoints, unrouted, upstream, log };
        if dispatcher.upstream.health_path().is_some_and(|path| dispatcher.guards_get(path.path())) {
            return Err("--health-path is a guarded path, so each probe could run its handler: choose another, or add GET to the route's `allow-methods`".into());
        }
        Ok(dispatcher)
    }

    fn guards_get(&self, path: &str) -> bool {
        match self.paths.find(path) {
            Match::Route(index) => !self.endpoints[index].allowed.contains(&Method::GET),
            Match::Alias => true,
            Match::Unrouted => false,
        }
    }

    fn dispatch(&self, request: Request, peer: IpAddr) -> BoxFuture<'_, Response> {
        let (method, path) = (request.method(), request.uri().path());
        if method == Method::CONNECT || !path.starts_with('/') || headers::has_path_in_host(request.headers())
        {
            return ready(self.reject(
                &request,
                StatusCode::BAD_REQUEST,
                "the request's target or host is invalid",
            ));
        }
        match (self.paths.find(path), self.unrouted) {
            (Match::Route(index), _) => self.dispatch_method(&self.endpoints[index], request, peer),
            (Match::Alias, _) => ready(self.reject(&request, StatusCode::NOT_FOUND, ALIAS)),
            (Match::Unrouted, _) if request.headers().contains_key(GRANT_HEADER) => {
                ready(self.reject(&request, StatusCode::NOT_FOUND, MOVED))
            }
            (Match::Unrouted, Unrouted::PassThrough) => {
                if method == Method::POST && is_event(request.headers()) {
                    self.log.warn(method, path, UNGUARDED_EVENT);
                }
                self.pass(request, peer)
            }
            (Match::Unrouted, Unrouted::ForwardReads) if is_read(method) => self.pass_read(request, peer),
            (Match::Unrouted, _) => ready(self.reject(&request, StatusCode::NOT_FOUND, NO_ROUTE)),
        }
    }

    fn dispatch_method(
        &self,
        endpoint: &Endpoint,
        mut request: Request,
        peer: IpAddr,
    ) -> BoxFuture<'_, Response> {
        let method = request.method();
        if endpoint.guarded.contains(method) {
            request.extensions_mut().insert(Peer(peer));
            request.extensions_mut().insert(RemoteHandler);
            let response = endpoint.router.clone().call(request);
            return Box::pin(async { response.await.into_response() });
        }
        if endpoint.allowed.contains(method) && !headers::overrides_method(&request) {
            return if is_read(method) { self.pass_read(request, peer) } else { self.pass(request, peer) };
        }
        // As for any other write without a route.
        if self.unrouted == Unrouted::ForwardReads && !is_read(method) {
            return ready(self.reject(&request, StatusCode::NOT_FOUND, OTHER_METHOD));
        }
        let methods: Vec<_> = endpoint.guarded.iter().chain(&endpoint.allowed).map(Method::as_str).collect();
        let rejection = self.reject(&request, StatusCode::METHOD_NOT_ALLOWED, OTHER_METHOD);
        ready(([(ALLOW, methods.join(","))], rejection).into_response())
    }

    /// A handler may not look at the method, so the request loses its body, which could be a forged message.
    fn pass_read(&self, mut request: Request, peer: IpAddr) -> BoxFuture<'_, Response> {
        request.headers_mut().remove(CONTENT_LENGTH);
        if self.unrouted != Unrouted::PassThrough {
            request.headers_mut().remove(UPGRADE);
        }
        self.pass(request.map(|_| Body::empty()), peer)
    }

    fn pass(&self, request: Request, peer: IpAddr) -> BoxFuture<'_, Response> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        Box::pin(async move {
            pass_through::stream(&self.upstream, request, peer).await.unwrap_or_else(|why| {
                self.log.warn(&method, uri.path(), &why);
                bad_gateway()
            })
        })
    }

    fn reject(&self, request: &Request, status: StatusCode, why: &str) -> Response {
        self.log.warn(request.method(), request.uri().path(), why);
        (status, format!("{why}\n")).into_response()
    }

    async fn probe(&self, request: Request, peer: IpAddr) -> Response {
        let uri = request.uri().clone();
        let response = match uri.path() {
            // A busy service must not be restarted, so this doesn't ask it.
            "/livez" => "ok".into_response(),
            "/metrics" if self.unrouted == Unrouted::Reject || self.guards_get("/metrics") => {
                StatusCode::NOT_FOUND.into_response()
            }
            "/metrics" => self.dispatch(request, peer).await,
            "/health" if self.unrouted == Unrouted::PassThrough && !self.guards_get("/health") => {
                self.pass_health(request, peer).await
            }
            _ => self.health().await,
        };
        respond_to_probe(&uri, response).await
    }

    /// Shows the service's own `/health` if it has one. The check comes first, because a catch-all page would pass.
    async fn pass_health(&self, request: Request, peer: IpAddr) -> Response {
        if self.upstream.health_path().is_some_and(|path| path == "/health") {
            return self.dispatch(request, peer).await;
        }
        let checked = self.health().await;
        if !checked.status().is_success() {
            return checked;
        }
        let own = self.dispatch(request, peer).await;
        if matches!(own.status().as_u16(), 404 | 405) { checked } else { own }
    }

    async fn health(&self) -> Response {
        match self.upstream.check_health().await {
            Ok(()) => "ok".into_response(),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
        }
    }
}

fn ready(response: Response) -> BoxFuture<'static, Response> {
    Box::pin(std::future::ready(response))
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Whether a known sender seems to have sent this, which suggests a mistyped path.
fn is_event(headers: &HeaderMap) -> bool {
    const AGENTS: [&str; 3] = ["APIs-Google", "CloudPubSub", "Google-Cloud-"];
    const MARKS: [&str; 8] = [
        "aeg-event-type",
        "ce-id",
        "stripe-signature",
        "webhook-id",
        "x-amz-sns-message-id",
        "x-github-delivery",
        "x-shopify-hmac-sha256",
        "x-slack-signature",
    ];
    let agent = headers.get(USER_AGENT).map(|agent| agent.as_bytes()).unwrap_or_default();
    AGENTS.iter().any(|known| agent.starts_with(known.as_bytes()))
        || headers.keys().any(|name| MARKS.contains(&name.as_str()))
}
