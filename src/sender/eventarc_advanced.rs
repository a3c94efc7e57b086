//! Eventarc Advanced.

use std::time::Duration;

use http::StatusCode;

use super::{Content, NotAccepted, Profile, Request, RetryPolicy, Sender, retried};
use crate::delivery::Delivery;
use pushonce_core::outcome::Outcome;

/// Google Eventarc Advanced. Eventarc Standard needs no sender, because it is a Pub/Sub push.
///
/// The key is the source and id of the CloudEvent.
#[derive(Debug, Clone, Copy)]
pub struct EventarcAdvanced;

impl Sender for EventarcAdvanced {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        Ok(Delivery::decode(&request.head.headers, request.body.clone())?.into())
    }

    fn profile(&self) -> Profile {
        Profile { has_google_token: true, ..Profile::default() }
    }

    /// Eventarc Advanced tries again only after these codes.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        retried(status, |code| !matches!(code, 200..=299 | 408 | 409 | 429 | 500 | 502 | 503 | 504))
    }

    /// Five attempts, with pauses of 1, 2, 4 and 8 seconds.
    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy { timeout: Duration::MAX, window: Duration::from_secs(15) }
    }
}
