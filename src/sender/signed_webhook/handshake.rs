//! Responds to the unsigned ping with which a provider checks a new endpoint.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response};

use super::place::Place;
use super::{IdPart, SignedWebhook};
use crate::sender::Request;

/// Anybody can have a value echoed, so it must be short.
const MAX_ECHO_BYTES: usize = 2048;

impl SignedWebhook {
    /// The place that only the provider's ping has, such as `form:webhook_id` for WooCommerce or
    /// `query:validationToken` for Microsoft Graph. Default: a request without a signature gets 401.
    ///
    /// A request with this value and without a signature gets 200 and the value as plain text, up to 2 KiB. It never
    /// reaches the handler. A body with a part of the [`id`](Self::id) is no ping.
    ///
    /// A signed request with this value, such as Zoom's with `/payload/plainToken`, goes to the handler. It runs before
    /// its response even on a deferred route, and without a key if the route's rules find none.
    pub fn handshake(self, place: &str) -> Self {
        match Place::parse(place) {
            Some(place) => Self { handshake: Some(place), ..self },
            None => self
                .reject("`handshake` is invalid: expected a place such as query:NAME, form:NAME or /pointer"),
        }
    }

    pub(super) fn check_handshake(&self) -> Result<(), &'static str> {
        let Some(place) = &self.handshake else { return Ok(()) };
        if place.is_secret(&self.signatures) {
            return Err("`handshake` can't be the signature or a credential, because it is echoed");
        }
        if self.id.contains(&IdPart::Value(place.clone())) {
            return Err(
                "`handshake` can't be a part of `id`, or an event that lacks its signature would be acked",
            );
        }
        Ok(())
    }

    pub(super) fn respond_to_handshake(&self, request: &Request<'_>) -> Option<Response<Bytes>> {
        let place = self.handshake.as_ref()?;
        if self.signatures.iter().any(|signature| signature.is_given(request)) {
            return None;
        }
        // It is an event whose signature is not where the declaration expects it.
        if self
            .id
            .iter()
            .any(|part| matches!(part, IdPart::Value(id) if id.is_in_body() && id.value(request).is_some()))
        {
            return None;
        }
        let value = place.value(request).filter(|value| value.len() <= MAX_ECHO_BYTES)?;
        tracing::warn!(target: "pushonce::sender", "responded to an unsigned handshake: if it was an event, correct `signature`");
        let mut response = Response::new(value.into());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        Some(response)
    }
}
