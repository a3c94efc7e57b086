//! `serve`: the HTTP server for Cloud Run.

mod client_timeout;
pub(crate) mod front;
pub(crate) mod probes;
mod waiting;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::FutureExt as _;
use http::{Method, Request};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tower_service::Service as _;

use self::client_timeout::ClientTimeout;
use self::front::Front;
use self::waiting::{Waiting, Watched};
use crate::push_auth::{RemotePeer, has_only_local_routes};
use crate::timer::screen::screen_and_call;
use crate::timer::wake::is_wake;
use pushonce_core::__private::env::Env;
use pushonce_core::store::BoxFuture;
use pushonce_core::task::{self, Drained};

/// The most headers. An unwrapped push can have 100 attributes as headers, and hyper's default is 100 headers in all.
const MAX_HEADERS: usize = 256;
/// The size limit of headers: 100 attributes with names of 256 bytes and values of 1024, and room for the rest.
const MAX_HEADER_BYTES: usize = 256 * 1024;
/// Cloud Run kills the process ten seconds after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// `ENFILE` and `EMFILE`: no file descriptors are left. The numbers are the same on every Unix.
const NO_FILES: [i32; 2] = [23, 24];

/// Serves a router on `$PORT` (8080 if it is not set) until SIGTERM or Ctrl-C, then drains. It listens on the IP address
/// in `PUSHONCE_BIND`, or else on all interfaces. But if its routes accept only pushes from this machine, because
/// `PUSHONCE_PUSH_AUTH` is not set, it listens on 127.0.0.1.
///
/// ```no_run
/// # #[tokio::main] async fn main() -> std::io::Result<()> {
/// let app = axum::Router::new();
/// pushonce::serve(app).await?;
/// # Ok(()) }
/// ```
///
/// Unlike `axum::serve`, it accepts an unwrapped push with 100 attributes, and it limits its connections:
/// - If a client reads nothing of its response for 30 seconds, its connection is closed.
/// - At most 1000 connections may wait for their client, and fewer if the process runs out of file descriptors. Then
///   the connection that has waited longest is closed. Other idle connections stay open, because a proxy could send a
///   request into a connection that is being closed.
///
/// `GET /healthz` and `GET /health` return `ok` without asking the store, because an outage of the store must not
/// restart the service. `GET /healthz/startup` (or `/healthz?startup`) is the startup probe: it returns 503 until the store of each layer has
/// responded once. With the feature `prometheus` and `PUSHONCE_METRICS=prometheus`, `GET /metrics` shows the metrics.
/// A route of the router comes first, but an auth layer or a catch-all that rejects `/healthz` doesn't fail the probes.
///
/// It starts the in-process [timer](crate::timer) for the routes that need one. If the process has no log, it starts the one of [`telemetry`](crate::telemetry).
///
/// On the signal it accepts no more connections, and lets running requests end and record their results. After eight
/// seconds at most it cancels the rest. See [`drain`](crate::drain).
///
/// The startup probe covers the stores whose layers were built in this tokio runtime, so tests don't call each other's
/// stores. If no layer was built in this runtime, it covers every store of the process.
///
/// It speaks HTTP/1.1. Leave end-to-end HTTP/2 off in Cloud Run.
pub fn serve(router: Router) -> Serve {
    // Builds the layers of the handlers now, instead of for each request.
    let router = router.with_state(());
    Serve { router, front: None, is_public: true, listener: None, drain: DRAIN_TIMEOUT, signal: None }
}

/// A server that runs when it is awaited. Made by [`serve`].
#[must_use = "a server does nothing until it is awaited"]
pub struct Serve {
    router: Router,
    /// Replaces the router and the probes.
    front: Option<Arc<dyn Front>>,
    /// False for the proxy's port for steps.
    is_public: bool,
    listener: Option<TcpListener>,
    drain: Duration,
    signal: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl std::fmt::Debug for Serve {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serve")
            .field("listener", &self.listener)
            .field("drain", &self.drain)
            .finish_non_exhaustive()
    }
}

impl Serve {
    /// Uses this listener instead of `PUSHONCE_BIND` and `PORT`.
    pub fn listener(mut self, listener: TcpListener) -> Self {
        self.listener = Some(listener);
        self
    }

    /// How long to drain after the signal. Default eight seconds; keep it under Cloud Run's ten.
    pub fn drain(mut self, limit: Duration) -> Self {
        self.drain = limit;
        self
    }

    /// Stops when this future ends, instead of at SIGTERM or Ctrl-C. Then it doesn't start a log either.
    ///
    /// Stopping [drains](crate::drain) the whole process, for good: every layer then returns 503, even that of another
    /// test. So in a test, pass [`std::future::pending`], and let the server end with the test's runtime.
    pub fn until(mut self, signal: impl Future<Output = ()> + Send + 'static) -> Self {
        self.signal = Some(Box::pin(signal));
        self
    }

    async fn run(self) -> io::Result<()> {
        let mut announcement = if self.is_public { "listening on" } else { "the service's steps use" };
        let listener = match self.listener {
            Some(listener) => listener,
            None => {
                let Env { mut bind, is_bind_set, port, .. } = Env::read();
                if !is_bind_set && has_only_local_routes() {
                    bind = Ok(Ipv4Addr::LOCALHOST.into());
                    announcement =
                        "`PUSHONCE_PUSH_AUTH` is not set, so only this machine may push: listening on";
                }
                let invalid = |why| io::Error::new(io::ErrorKind::InvalidInput, why);
                let address = SocketAddr::new(bind.map_err(invalid)?, port.map_err(invalid)?);
                let named = |error: io::Error| {
                    io::Error::new(error.kind(), format!("{address} (set `PORT` for another port): {error}"))
                };
                TcpListener::bind(address).await.map_err(named)?
            }
        };
        let mut signal = match self.signal {
            Some(signal) => signal,
            None => {
                #[cfg(feature = "telemetry")]
                start_log()?;
                Box::pin(terminated()?)
            }
        };
        match &self.front {
            Some(front) => crate::timer::start_with(&front::target_of(front.clone()))?,
            None if self.is_public => crate::timer::start(&self.router)?,
            None => {}
        }
        if self.is_public {
            pushonce_core::__private::startup::register_consumers();
        }
        tracing::info!("{announcement} {}", listener.local_addr()?);
        let mut http = http1::Builder::new();
        // hyper's default closes an idle connection after 30 seconds, but Google's load balancers reuse one for ten minutes.
        http.timer(TokioTimer::new())
            .header_read_timeout(None)
            .max_headers(MAX_HEADERS)
            .max_header_size(MAX_HEADER_BYTES);
        let connections = watch::Sender::new(());
        let waiting = if self.is_public { Waiting::new() } else { Waiting::unlimited() };
        loop {
            tokio::select! {
                biased;
                () = &mut signal => break,
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => {
                        let (router, front) = (self.router.clone(), self.front.clone());
                        connect((stream, peer.ip()), &http, router, front, connections.subscribe(), &waiting);
                    }
                    // For example, the caller has disconnected already. No such error ends the service.
                    Err(error) => {
                        tracing::warn!(%error, "a connection was not accepted");
                        if error.raw_os_error().is_some_and(|code| NO_FILES.contains(&code)) {
                            waiting.make_room();
                        }
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        }
        drop(listener);
        tracing::info!(limit = ?self.drain, "stopping; running requests can finish");
        // Responses are still sent during the drain.
        connections.send_replace(());
        let answered = connections.closed();
        let (drained, _) = tokio::join!(task::drain(self.drain), tokio::time::timeout(self.drain, answered));
        let Drained { cancelled, left } = drained;
        tracing::info!(cancelled, left, "drained");
        Ok(())
    }
}

impl IntoFuture for Serve {
    type Output = io::Result<()>;
    type IntoFuture = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

fn connect(
    (stream, peer): (TcpStream, IpAddr),
    http: &http1::Builder,
    router: Router,
    front: Option<Arc<dyn Front>>,
    mut shutdown: watch::Receiver<()>,
    waiting: &Waiting,
) {
    // A response is one small write, which should not wait for more data.
    let _ = stream.set_nodelay(true);
    let connection = Arc::new(waiting.connection());
    let client = connection.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let (mut router, front, connection) = (router.clone(), front.clone(), client.clone());
        async move {
            connection.works();
            let asked = (front.is_none() && request.method() == Method::GET).then(|| request.uri().clone());
            let mut request = request.map(|body| Watched::request(body, connection.clone()));
            if !peer.to_canonical().is_loopback() {
                request.extensions_mut().insert(RemotePeer);
            }
            let is_wake = is_wake(request.headers());
            let routed = match front {
                Some(front) => {
                    let (request, handle) = (request.map(Body::new), |request| front.handle(request, peer));
                    let response: BoxFuture<'_, _> =
                        if is_wake { Box::pin(screen_and_call(request, handle)) } else { handle(request) };
                    Ok(response.await.map(|body| Body::new(Watched::response(body, connection.clone()))))
                }
                None if is_wake => {
                    let call = |request: Request<Body>| router.call(request).map(IntoResponse::into_response);
                    Ok(Box::pin(screen_and_call(request.map(Body::new), call)).await)
                }
                None => router.call(request).await,
            };
            let response = match (routed, asked) {
                (Ok(routed), Some(uri)) => Ok(Box::pin(probes::respond_to_probe(&uri, routed)).await),
                (routed, _) => routed,
            };
            connection.waits();
            response
        }
    });
    let serving = http.serve_connection(ClientTimeout::new(TokioIo::new(stream)), service).with_upgrades();
    // hyper-util's `GracefulShutdown` can't watch an HTTP/1 connection with upgrades.
    let watched = async move {
        let mut serving = pin!(serving);
        tokio::select! {
            biased;
            ended = &mut serving => return ended,
            _ = shutdown.changed() => serving.as_mut().graceful_shutdown(),
        }
        serving.await
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "a connection writes nothing; the work of its requests is tracked"
    )]
    drop(tokio::spawn(async move {
        tokio::select! {
            ended = watched => if let Err(error) = ended {
                tracing::debug!(error = &error as &dyn std::error::Error, "a connection ended with an error");
            },
            () = connection.closed() => tracing::debug!("an idle connection was closed to make room"),
        }
    }));
}

/// Starts the log, unless the process has one.
#[cfg(feature = "telemetry")]
fn start_log() -> io::Result<()> {
    use tracing::subscriber::NoSubscriber;
    if !tracing::dispatcher::get_default(|log| log.is::<NoSubscriber>()) {
        return Ok(());
    }
    pushonce_telemetry::init().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    for warning in crate::layer::warnings::UNLOGGED.lock().iter().flat_map(|unlogged| unlogged.iter()) {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// Ends at SIGTERM, which Cloud Run sends, or at Ctrl-C.
fn terminated() -> io::Result<impl Future<Output = ()> + Send> {
    #[cfg(unix)]
    let mut term = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    Ok(async move {
        #[cfg(unix)]
        let term = term.recv();
        #[cfg(not(unix))]
        let term = std::future::pending::<()>();
        tokio::select! {
            _ = term => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    })
}
