//! `Profile`: what the layer must know about a built-in sender.

use std::time::Duration;

/// The properties of a sender that don't depend on a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Profile {
    /// How long an event can be resent by hand, if that is longer than its retries.
    pub resend_window: Duration,
    /// The size of its largest requests, if that is above the layer's default limit.
    pub body_limit: Option<usize>,
    /// The headers that identify its events, for the error if one is missing.
    pub id_headers: &'static [&'static str],
    /// Whether its requests have a token of a Google service account, like a push.
    pub has_google_token: bool,
    /// Whether the layer's [`slices`](crate::IdempotentLayer::slices) can come through this sender.
    pub takes_slices: bool,
    /// Whether it gives its commands an id, so that a deferred route defers them.
    pub defers_commands: bool,
}
