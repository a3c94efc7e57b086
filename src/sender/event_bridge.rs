//! EventBridge API destinations.

use std::fmt;
use std::sync::Arc;

use http::StatusCode;

use super::request::check_secret_header;
use super::{Content, NotAccepted, Request, RetryPolicy, Sender, Signing, retried};
use crate::delivery::Delivery;
use crate::setting::clean;
use pushonce_core::outcome::Outcome;

/// Amazon EventBridge with an API destination. The key is the event's `id`, so an input transformer must keep it.
#[derive(Clone)]
pub struct EventBridge {
    header: &'static str,
    value: Arc<str>,
}

impl EventBridge {
    /// Expects the API key of the connection in this header. For a connection with Basic authorization that is the
    /// header `authorization`, with a value such as `Basic dXNlcjpwYXNz`.
    pub fn api_key(header: &'static str, value: impl Into<Arc<str>>) -> Self {
        Self { header, value: value.into() }
    }
}

impl Sender for EventBridge {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        if !request.has_secret(self.header, &self.value) {
            let why = format!("the header `{}` is not the API key of the connection", self.header);
            return Err(NotAccepted::Unproven(why.into()));
        }
        Ok(Delivery::new(request.json("/id"), request.body.clone()).into())
    }

    /// EventBridge tries again only after these codes.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        retried(status, |code| !matches!(code, 200..=299 | 401 | 407 | 409 | 429 | 500..=599))
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(5, 24 * 60 * 60)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        request.set_header(self.header, clean(&self.value))
    }

    fn check(&self) -> Result<(), &'static str> {
        if clean(&self.value).is_empty() {
            Err("the API key of `EventBridge` is empty")
        } else {
            check_secret_header(self.header, &self.value)
        }
    }
}

impl fmt::Debug for EventBridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventBridge").field("header", &self.header).finish_non_exhaustive()
    }
}
