//! Looks at a wake of Cloud Tasks before the app's router does. It marks a genuine one for middleware, and acks one
//! whose timer has ended, which a login or a moved route would reject until the task expires.

use std::sync::Arc;

use axum_core::body::Body;
use http::request::Parts;
use http::{Request, Response};

use super::route::RouteTimers;
use super::wake::{Token, Wake, ack_idle};
use crate::inbox::storage::http::full_uri;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::timer::is_replaced;
use pushonce_core::disabled::disabled;
use pushonce_core::key::spaces::Space;
use pushonce_core::outcome::{HEADER, Outcome};

/// An extension with the request whose secret the wake has, which saves the layer a read.
#[derive(Debug, Clone)]
pub(crate) struct Verified(pub(crate) Arc<RequestRecord>);

pub(crate) enum Screened {
    /// It is no wake, or that can't be told now.
    Unknown,
    /// No store of this process has an event that waits for it.
    Idle,
    Genuine(Token, Arc<RequestRecord>),
}

/// Adds [`Wake`] to a genuine wake that is sent to its event's route.
pub(crate) async fn screen(head: &mut Parts) -> Screened {
    let token = Token::parse(&head.headers).filter(|_| head.extensions.get::<Wake>().is_none());
    let Some(token) = token.filter(|_| disabled() != Ok(true)) else { return Screened::Unknown };
    let (routes, mut screened) = (RouteTimers::all_remote(), Screened::Unknown);
    for (index, route) in routes.iter().enumerate() {
        if routes[..index].iter().any(|earlier| earlier.store.is(&route.store)) {
            continue;
        }
        if !route.lookups.try_take() {
            return Screened::Unknown;
        }
        let Ok(_permit) = route.store.admit().await else { return Screened::Unknown };
        let Ok(record) = records::read(&route.store, Space::Requests, &token.request).await else {
            return Screened::Unknown;
        };
        let Some(record) = record.filter(|record| token.is_of(record)).map(Arc::new) else {
            screened = Screened::Idle;
            continue;
        };
        if !token.has_secret_of(&record) {
            return Screened::Unknown;
        }
        route.lookups.refund();
        let is_at_route = record.http.as_ref().is_some_and(|http| {
            http.method == head.method.as_str() && http.target_path() == full_uri(head).path()
        });
        if is_at_route {
            head.extensions.insert(Wake);
            head.extensions.insert(Verified(record.clone()));
        }
        return Screened::Genuine(token, record);
    }
    screened
}

pub(crate) async fn screen_and_call<F: Future<Output = Response<Body>>>(
    request: Request<Body>,
    app: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    let (mut head, body) = request.into_parts();
    let screened = screen(&mut head).await;
    if matches!(screened, Screened::Idle) {
        return ack_idle().map(Body::from);
    }
    let response = app(Request::from_parts(head, body)).await;
    let has_missed = response.headers().get(HEADER).is_none_or(|outcome| outcome == Outcome::Refused.name());
    match screened {
        Screened::Genuine(token, record)
            if has_missed && matches!(is_replaced(&record, token.timer).await, Ok(true)) =>
        {
            ack_idle().map(Body::from)
        }
        _ => response,
    }
}
