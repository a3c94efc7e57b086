//! A wake: the request by which a timer calls the route of a stored event.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum_core::body::Body;
use axum_core::response::IntoResponse as _;
use http::{HeaderMap, Method, Request, Response};
use serde::de::{Deserialize as _, IntoDeserializer as _, value};
use tower_service::Service as _;

use crate::delivery::GRANT_HEADER;
use pushonce_core::random::Id;
use pushonce_core::store::BoxFuture;

/// Begins the value of [`GRANT_HEADER`]. Release 0.1.1 rejects that value, so it can't ack a wake.
const PREFIX: &str = "wake.";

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

    pub(crate) fn parse(headers: &HeaderMap) -> Option<Self> {
        let mut parts = headers.get(GRANT_HEADER)?.to_str().ok()?.strip_prefix(PREFIX)?.splitn(4, '.');
        let (request, received_us) = (parts.next()?.to_owned(), parts.next()?.parse().ok()?);
        let (timer, secret) = (parts.next()?, parts.next()?);
        let timer: Result<_, value::Error> = Id::deserialize(timer.into_deserializer());
        Some(Self { request, received_us, timer: timer.ok()?, secret: secret.to_owned() })
    }
}

/// Whether the request claims to be a wake.
pub(crate) fn is_wake(headers: &HeaderMap) -> bool {
    headers.get(GRANT_HEADER).is_some_and(|value| value.as_bytes().starts_with(PREFIX.as_bytes()))
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("request", &self.request)
            .field("timer", &self.timer)
            .finish_non_exhaustive()
    }
}
