//! A wake: the request by which a timer calls the route of a stored event.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum_core::body::Body;
use axum_core::response::IntoResponse as _;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use serde::de::{Deserialize as _, IntoDeserializer as _, value};
use tower_service::Service as _;

use crate::delivery::GRANT_HEADER;
use crate::inbox::storage::request::StoredRequest;
use crate::inbox::storage::timer::{Place, TimerRecord};
use pushonce_core::outcome::{HEADER, Outcome};
use pushonce_core::random::Id;
use pushonce_core::store::BoxFuture;

/// Begins the value of [`GRANT_HEADER`]. It tells a wake from a replay.
const PREFIX: &str = "wake.";

/// A request extension that marks a timer's wake, which has none of its sender's credentials. Only pushonce can create
/// it, and it does so only for a genuine wake of an event that the route has accepted before.
///
/// ```
/// use axum::{extract::Request, http::StatusCode, middleware::Next, response::Response};
/// use pushonce::timer::Wake;
///
/// # fn is_logged_in(_: &Request) -> bool { false }
/// async fn login(request: Request, next: Next) -> Result<Response, StatusCode> {
///     if request.extensions().get::<Wake>().is_none() && !is_logged_in(&request) {
///         return Err(StatusCode::UNAUTHORIZED);
///     }
///     Ok(next.run(request).await)
/// }
/// ```
///
/// With Cloud Tasks and a server other than `pushonce::serve`, this needs [`mark_wakes`](super::mark_wakes).
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Wake;

/// What the in-process timer sends its wakes to.
pub(crate) type Target = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

pub(crate) fn target_of(app: &Router) -> Target {
    // Builds the layers of the handlers now, instead of for each wake.
    let app: Router = app.clone().with_state(());
    Arc::new(move |request| {
        let response = app.clone().call(request);
        Box::pin(async { response.await.into_response() })
    })
}

/// The wake of an in-process timer.
pub(super) fn request_for(timer: &TimerRecord) -> http::Result<Request<Body>> {
    let ((method, path), request) = (timer.route(), timer.request_id().to_owned());
    let token = Token { request, received_us: 0, timer: timer.id(), secret: String::new() };
    let wake = Request::builder().method(method).uri(path).header(CONTENT_LENGTH, 0).extension(Wake);
    // Extractors fail without it. The address is no loopback, which middleware might trust.
    #[cfg(feature = "serve")]
    let wake = wake.extension(axum::extract::ConnectInfo(std::net::SocketAddr::from(([0; 4], 0))));
    wake.header(GRANT_HEADER, token.to_header()).body(Body::empty())
}

/// Acks a wake that has nothing to do. It is neither counted nor logged, because no event has come twice.
pub(crate) fn ack_idle() -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(HEADER, HeaderValue::from_static(Outcome::Skipped.name()));
    response
}

/// A timer that is about to be created.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Timer {
    /// When it fires, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The method of the stored request.
    pub method: Method,
    /// Its path, without the query.
    pub path: String,
    /// What the wake carries.
    pub token: Token,
    pub(crate) place: Place,
}

/// Names the event and the timer of a wake.
#[derive(Clone)]
pub struct Token {
    pub(crate) request: String,
    /// Tells that request from a later one with its id. Zero for the in-process timer.
    pub(crate) received_us: i64,
    pub(crate) timer: Id,
    /// The stored request has its hash. Empty for the in-process timer, whose wakes have an extension instead.
    pub(crate) secret: String,
}

impl Token {
    /// The value of [`GRANT_HEADER`].
    pub fn to_header(&self) -> String {
        format!("{PREFIX}{}.{}.{}.{}", self.request, self.received_us, self.timer, self.secret)
    }

    /// Whether this is the request that a task was created for, and it still needs a wake.
    pub(crate) fn is_of(&self, request: &StoredRequest) -> bool {
        request.is_pending() && request.waiter().received_us == self.received_us
    }

    pub(crate) fn has_secret_of(&self, request: &StoredRequest) -> bool {
        request.meta.wait.as_ref().is_some_and(|wait| wait.accepts(&self.secret))
    }

    pub(crate) fn parse(headers: &HeaderMap) -> Option<Self> {
        let mut parts = headers.get(GRANT_HEADER)?.to_str().ok()?.strip_prefix(PREFIX)?.splitn(4, '.');
        let (request, received_us) = (parts.next()?.to_owned(), parts.next()?.parse().ok()?);
        let (timer, secret) = (parts.next()?, parts.next()?);
        let timer: Result<_, value::Error> = Id::deserialize(timer.into_deserializer());
        Some(Self { request, received_us, timer: timer.ok()?, secret: secret.to_owned() })
    }
}

/// Whether the request claims to be a wake.
pub fn is_wake(headers: &HeaderMap) -> bool {
    // Every request pays for this. Comparing its few names is cheaper than parsing and hashing this one.
    let grant = headers.iter().find(|(name, _)| name.as_str() == GRANT_HEADER);
    grant.is_some_and(|(_, value)| value.as_bytes().starts_with(PREFIX.as_bytes()))
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("request", &self.request)
            .field("timer", &self.timer)
            .finish_non_exhaustive()
    }
}
