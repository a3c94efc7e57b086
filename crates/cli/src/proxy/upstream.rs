//! The connections to the service, and its health check.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::response::{IntoResponse as _, Response};
use http::HeaderValue;
use http::header::LOCATION;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, StatusCode, Uri, Version};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use pushonce::store::BoxFuture;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use crate::output::chain;

/// How long a service may be restarting before its messages fail.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
const DOWN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Shorter than any server keeps an idle connection. Otherwise a message could be sent into one that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Less than any server discards of an unread body before it gives up the connection.
const MAX_DRAINED_BYTES: u64 = 32 * 1024;
/// How long a healthy service may take to respond.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the result of a health check decides about wakes.
const HEALTH_TTL: Duration = Duration::from_secs(1);

/// Why a request has no response.
pub(super) struct Unanswered {
    pub(super) why: String,
    /// If not, the service has seen nothing of it.
    pub(super) has_connected: bool,
}

/// The service behind the proxy.
pub(super) struct Upstream {
    configured: Authority,
    discovered: OnceLock<Authority>,
    client: Client<RetryingConnector, Body>,
    health_path: Option<PathAndQuery>,
    /// When the last check for a wake ended, and whether it passed. Concurrent wakes share one.
    last_check: Mutex<Option<(Instant, bool)>>,
    /// Cancelled when the service has exited and won't restart.
    pub(super) exited: CancellationToken,
}

impl Upstream {
    /// `to` has been checked by [`service`](super::settings::service).
    pub(super) fn new(to: &Uri, health_path: Option<PathAndQuery>) -> Self {
        let exited = CancellationToken::new();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(RetryingConnector { exited: exited.clone() });
        let configured = to.authority().cloned().unwrap_or(Authority::from_static("localhost"));
        Self {
            configured,
            discovered: OnceLock::new(),
            client,
            health_path,
            last_check: Mutex::default(),
            exited,
        }
    }

    /// Sets where a child listens, which can be either loopback address.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only `run` calls it"))]
    pub(super) fn set_address(&self, address: SocketAddr) {
        if let Ok(authority) = address.to_string().parse() {
            let _ = self.discovered.set(authority);
        }
    }

    pub(super) async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, Unanswered> {
        *request.uri_mut() = self.uri(request.uri().path_and_query().cloned());
        *request.version_mut() = Version::HTTP_11;
        let connection = capture_connection(&mut request);
        let is_large = request.body().size_hint().upper().is_none_or(|bytes| bytes > MAX_DRAINED_BYTES);
        let mut response = self.client.request(request).await.map_err(|error| Unanswered {
            why: format!("the service at {} did not respond: {}", self.authority(), chain(&error)),
            has_connected: !error.is_connect(),
        })?;
        // A server may close the connection unannounced, which would fail the next request: uvicorn after an exception, and
        // gunicorn if the handler has left a large body unread, as our clients do.
        if (is_large || response.status().is_server_error())
            && let Some(connection) = &*connection.connection_metadata()
        {
            connection.poison();
        }
        *response.version_mut() = Version::HTTP_11;
        if let Some(path) = response.headers().get(LOCATION).and_then(|location| self.own_path(location)) {
            response.headers_mut().insert(LOCATION, path);
        }
        Ok(response)
    }

    /// The rest of a URL on the service's private port, which no client can reach. Next.js builds such URLs.
    fn own_path(&self, location: &HeaderValue) -> Option<HeaderValue> {
        let rest =
            location.to_str().ok()?.split_once("://").filter(|(scheme, _)| scheme.starts_with("http"))?.1;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (authority, own) = (Authority::try_from(authority).ok()?, self.authority());
        let is_local =
            ["localhost", "127.0.0.1", "[::1]", "0.0.0.0", "[::]", own.host()].contains(&authority.host());
        if !is_local || authority.port_u16()? != own.port_u16()? {
            return None;
        }
        // With two slashes it would name another host.
        HeaderValue::try_from(format!("/{}", path.trim_start_matches(['/', '\\']))).ok()
    }

    /// Without a path this only connects, because a catch-all handler would run for any request.
    pub(super) async fn check_health(&self) -> Result<(), String> {
        let path = self.health_path.as_ref();
        let check = async {
            if path.is_none() {
                let connected = HttpConnector::new().call(self.uri(None)).await;
                return connected.map(drop).map_err(|error| {
                    match error.source().and_then(|source| source.downcast_ref()).map(io::Error::kind) {
                        Some(io::ErrorKind::ConnectionRefused) => {
                            "does not respond: nothing listens there".to_owned()
                        }
                        _ => format!("does not respond: {}", chain(&error)),
                    }
                });
            }
            match self.client.get(self.uri(path.cloned())).await {
                Ok(response) if response.status().as_u16() < 400 => Ok(()),
                Ok(response) => Err(format!("returns {}", response.status())),
                Err(error) => Err(format!("does not respond: {}", chain(&error))),
            }
        };
        tokio::time::timeout(HEALTH_TIMEOUT, check)
            .await
            .unwrap_or_else(|_| Err(format!("does not respond within {HEALTH_TIMEOUT:?}")))
            .map_err(|why| format!("the service at {} {why}", self.authority()))
    }

    pub(super) fn health_path(&self) -> Option<&PathAndQuery> {
        self.health_path.as_ref()
    }

    /// Whether the service is healthy, as for `/healthz`. Logs each change.
    pub(super) async fn takes_wakes(&self) -> bool {
        let mut last = self.last_check.lock().await;
        if let Some((_, is_healthy)) = last.filter(|(at, _)| at.elapsed() < HEALTH_TTL) {
            return is_healthy;
        }
        let (checked, was_healthy) = (self.check_health().await, last.is_none_or(|(_, was)| was));
        match &checked {
            Err(why) if was_healthy => tracing::warn!("{why}, so this instance takes no wakes for now"),
            Ok(()) if !was_healthy => {
                tracing::info!("the service is back, so this instance takes wakes again");
            }
            _ => {}
        }
        last.insert((Instant::now(), checked.is_ok())).1
    }

    /// Whether the service takes connections, even after a restart.
    pub(super) async fn is_up(&self) -> bool {
        RetryingConnector { exited: self.exited.clone() }.call(self.uri(None)).await.is_ok()
    }

    /// Ends when the service no longer takes connections.
    pub(super) async fn wait_until_down(&self) {
        while HttpConnector::new().call(self.uri(None)).await.is_ok() {
            tokio::time::sleep(DOWN_POLL_INTERVAL).await;
        }
    }

    pub(super) fn authority(&self) -> &Authority {
        self.discovered.get().unwrap_or(&self.configured)
    }

    fn uri(&self, path: Option<PathAndQuery>) -> Uri {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(Scheme::HTTP);
        parts.authority = Some(self.authority().clone());
        parts.path_and_query = path.or_else(|| Some(PathAndQuery::from_static("/")));
        Uri::from_parts(parts).unwrap_or_default()
    }
}

pub(super) fn bad_gateway() -> Response {
    (StatusCode::BAD_GATEWAY, "the service behind the proxy did not respond\n").into_response()
}

/// Connects, and tries again while the service is restarting.
#[derive(Clone)]
struct RetryingConnector {
    exited: CancellationToken,
}

impl Service<Uri> for RetryingConnector {
    type Response = <HttpConnector as Service<Uri>>::Response;
    type Error = <HttpConnector as Service<Uri>>::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (mut connector, exited, since) = (HttpConnector::new(), self.exited.clone(), Instant::now());
        connector.set_nodelay(true);
        Box::pin(async move {
            loop {
                match connector.call(uri.clone()).await {
                    Err(_) if since.elapsed() < RESTART_TIMEOUT && !exited.is_cancelled() => {
                        tokio::time::sleep(RECONNECT_DELAY).await;
                    }
                    connected => return connected,
                }
            }
        })
    }
}
