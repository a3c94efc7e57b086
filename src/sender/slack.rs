//! Slack.

use aws_lc_rs::hmac::Key;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::secrets::{Keys, check_time, has_signed, signature, unsigned};
use super::{Content, NotAccepted, Profile, Request, RetryPolicy, Secrets, Sender, Signing};
use crate::delivery::{Delivery, Origin};
use crate::form::{find_urlencoded, media_type, starts_like_json};
use pushonce_core::key::hex;

/// The Events API of Slack. The key is `event_id`. It handles the handshake.
///
/// Slack waits three seconds, so use a [`deferred`](crate::IdempotentLayer::deferred) route.
///
/// Slash commands and interactions have no event id. Their signature is checked, and they run unguarded before their
/// response, unless you [defer them](Self::defer_replies).
#[derive(Debug, Clone)]
pub struct Slack {
    keys: Keys<Key>,
    defers_commands: bool,
    defers_only_replies: bool,
}

impl Slack {
    /// Takes the app's signing secret.
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        Self { keys: secret.into().into(), defers_commands: false, defers_only_replies: false }
    }

    /// Acks the slash commands, buttons and shortcuts that have a `response_url` with an empty 200, and runs them afterwards
    /// like events. The handler's response is dropped, so reply through that URL. A `trigger_id` may have expired by then.
    ///
    /// Global shortcuts, buttons in modals, modal submissions and option lookups still run before their response. It fails
    /// startup unless the route is [`deferred`](crate::IdempotentLayer::deferred).
    #[must_use]
    pub fn defer_replies(self) -> Self {
        Self { defers_commands: true, defers_only_replies: true, ..self }
    }

    /// Like [`defer_replies`](Self::defer_replies), but also defers global shortcuts and buttons in modals. Those have no
    /// `response_url`, and can't open or update a modal once their `trigger_id` has expired.
    #[must_use]
    pub fn defer_commands(self) -> Self {
        Self { defers_commands: true, defers_only_replies: false, ..self }
    }

    fn read_form(&self, body: &Bytes, time: &str) -> Delivery {
        let payload =
            find_urlencoded(body, "payload").and_then(|json| serde_json::from_str::<Value>(&json).ok());
        let is_command = match &payload {
            None => find_urlencoded(body, "command").is_some(),
            Some(payload) => match payload["type"].as_str() {
                Some("block_actions" | "shortcut" | "message_action") => true,
                // The option lookup of a legacy menu has this type too.
                Some("interactive_message") => payload["actions"].is_array(),
                _ => false,
            },
        };
        // Every slash command has a `response_url`.
        let needs_response =
            self.defers_only_replies && payload.is_some_and(|payload| !payload["response_url"].is_string());
        // Each invocation has its own `trigger_id`. That is a credential, and keys are logged.
        let id = (is_command && self.defers_commands && !needs_response).then(|| {
            let time = if memchr::memmem::find(body, b"trigger_id").is_some() { "" } else { time };
            format!("command-{}", hex(&Sha256::new_with_prefix(time).chain_update(body).finalize()[..16]))
        });
        Delivery::new(id, body.clone()).with_origin(if is_command && !needs_response {
            Origin::Command
        } else {
            Origin::Dialog
        })
    }
}

impl Sender for Slack {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let is_form = request
            .header("content-type")
            .is_some_and(|media| media_type(media) == "application/x-www-form-urlencoded")
            && !starts_like_json(request.body);
        // Slack's check of the certificate may be unsigned.
        if is_form && find_urlencoded(request.body, "ssl_check").is_some_and(|check| check == "1") {
            return Ok(Content::Answer(Response::default()));
        }
        let time = request.header("x-slack-request-timestamp").ok_or_else(unsigned)?;
        let given = request.header("x-slack-signature").and_then(|header| header.strip_prefix("v0="));
        let given = given.ok_or_else(unsigned)?;
        let parts: [&[u8]; 4] = [b"v0:", time.as_bytes(), b":", request.body];
        check_time(request.now, time)?;
        self.keys.prove(request, |key| has_signed(key, &parts, [given], hex))?;
        if is_form {
            return Ok(self.read_form(request.body, time).into());
        }
        match request.json("/type").as_deref() {
            Some("url_verification") => {
                let challenge = request.json("/challenge").unwrap_or_default();
                let mut response = Response::new(challenge.into());
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
                Ok(Content::Answer(response))
            }
            // It has no id, and there is nothing to do once.
            Some("app_rate_limited") => {
                tracing::warn!(
                    team_id = request.json("/team_id"),
                    "Slack sent `app_rate_limited`, and is dropping events: subscribe to fewer of them"
                );
                Ok(Content::Answer(Response::default()))
            }
            _ => {
                let retry = request.header("x-slack-retry-num").and_then(|number| number.parse().ok());
                let event = Delivery::new(request.json("/event_id"), request.body.clone());
                Ok(event.with_attempt(Some(retry.map_or(1, |retry: u32| retry.saturating_add(1)))).into())
            }
        }
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(3, 6 * 60)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let time = request.since_epoch().as_secs().to_string();
        let signature =
            signature(self.keys.signing_key(request.secret)?, &[b"v0:", time.as_bytes(), b":", request.body]);
        request.set_header("x-slack-request-timestamp", &time)?;
        request.set_header("x-slack-signature", &format!("v0={}", hex(signature.as_ref())))
    }

    fn profile(&self) -> Profile {
        Profile { defers_commands: self.defers_commands, ..Profile::default() }
    }

    fn check(&self) -> Result<(), &'static str> {
        self.keys.check()
    }
}
