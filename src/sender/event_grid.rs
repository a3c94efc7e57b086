//! Azure Event Grid.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::json;

use super::request::{self, is_same};
use super::{Content, NotAccepted, Request, RetryPolicy, Sender, Signing, retried};
use crate::delivery::{Delivery, Field};
use crate::setting::clean;
use pushonce_core::key::join;
use pushonce_core::outcome::Outcome;

/// Azure Event Grid with a webhook, in its own schema or as CloudEvents. The key is the event's `topic` (or `source`)
/// and `id`. It handles the handshakes of both schemas.
///
/// [`new`](Self::new) authenticates nobody. If Event Grid sends tokens of Microsoft Entra, put a
/// [`PushAuthLayer::entra`](crate::oidc::PushAuthLayer::entra) in front.
#[derive(Clone, Default)]
pub struct EventGrid {
    secret: Option<(Place, &'static str, Arc<str>)>,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    Header,
    Query,
}

impl EventGrid {
    /// Accepts every request.
    pub fn new() -> Self {
        Self::default()
    }

    /// Expects this secret in a header, which is a delivery property of the subscription.
    pub fn header(name: &'static str, secret: impl Into<Arc<str>>) -> Self {
        Self { secret: Some((Place::Header, name, secret.into())) }
    }

    /// Expects this secret in the URL of the webhook: `?name=secret`. It must not need an escape.
    pub fn query(name: &'static str, secret: impl Into<Arc<str>>) -> Self {
        Self { secret: Some((Place::Query, name, secret.into())) }
    }

    fn checked(&self, request: &Request<'_>) -> Result<(), NotAccepted> {
        let Some((place, name, secret)) = &self.secret else { return Ok(()) };
        let query = request.head.uri.query().unwrap_or_default();
        let (what, is_right) = match place {
            Place::Header => ("header", request.has_secret(name, secret)),
            Place::Query => {
                request.mark_credential(Field::Query((*name).into()));
                let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                ("query parameter", pairs.any(|(key, value)| key == *name && is_same(value, secret)))
            }
        };
        if is_right {
            Ok(())
        } else {
            Err(NotAccepted::Unproven(format!("the {what} `{name}` is wrong").into()))
        }
    }
}

impl Sender for EventGrid {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        if request.head.method == Method::OPTIONS {
            return Ok(Content::Answer(allowed(request)));
        }
        self.checked(request)?;
        match request.header("aeg-event-type") {
            Some("SubscriptionValidation") => validated(request),
            Some("SubscriptionDeletion") => Ok(Content::Answer(Response::default())),
            _ => events(request),
        }
    }

    /// Event Grid never sends an event again after these codes; 404 and 414 end it for namespace topics.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        retried(status, |code| matches!(code, 400 | 401 | 403 | 404 | 413 | 414))
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(30, 24 * 60 * 60)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        request.default_header("aeg-event-type", "Notification")?;
        match &self.secret {
            Some((Place::Header, name, secret)) => request.set_header(name, clean(secret)),
            Some((Place::Query, name, secret)) => request.add_query(name, clean(secret)),
            None => Ok(()),
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        match &self.secret {
            Some((_, _, secret)) if clean(secret).is_empty() => Err("the secret of `EventGrid` is empty"),
            Some((Place::Header, name, secret)) => request::check_secret_header(name, secret),
            _ => Ok(()),
        }
    }
}

/// Handles the handshake of CloudEvents. Allows every origin to send events, at any rate.
fn allowed(request: &Request<'_>) -> Response<Bytes> {
    let mut response = Response::default();
    if let Some(origin) = request.head.headers.get("webhook-request-origin") {
        response.headers_mut().insert("webhook-allowed-origin", origin.clone());
        response.headers_mut().insert("webhook-allowed-rate", HeaderValue::from_static("*"));
    }
    response
}

/// The handshake of Event Grid's own schema.
fn validated(request: &Request<'_>) -> Result<Content, NotAccepted> {
    let code = request.json("/0/data/validationCode");
    let code = code.ok_or(NotAccepted::Malformed("the handshake has no `validationCode`".into()))?;
    let mut response = Response::new(json!({ "validationResponse": code }).to_string().into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(Content::Answer(response))
}

fn events(request: &Request<'_>) -> Result<Content, NotAccepted> {
    let count = request.header("aeg-delivery-count").and_then(|count| count.parse().ok());
    let attempt = count.map(|count: u32| count.saturating_add(1));
    let event = |event: Bytes| {
        let text = |pointer| request::json(&event, pointer);
        let id = text("/topic").or_else(|| text("/source")).zip(text("/id"));
        Delivery::new(id.map(|(source, id)| join(&[source, id])), event).with_attempt(attempt)
    };
    match request.elements() {
        Some(events) => Ok(Content::Events(events.into_iter().map(event).collect())),
        None if request.body.trim_ascii_start().starts_with(b"{") => Ok(event(request.body.clone()).into()),
        None => Err(request
            .too_many_elements()
            .unwrap_or(NotAccepted::Malformed("the body is neither an event nor an array of events".into()))),
    }
}

impl fmt::Debug for EventGrid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = self.secret.as_ref().map(|(place, name, _)| (place, name));
        f.debug_struct("EventGrid").field("secret", &secret).finish()
    }
}
