//! Decides which requests may pass, and checks the settings when the layer is built.

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Response};
use jsonwebtoken::Algorithm;

use super::bearer::{bearer, checked_elsewhere};
use super::error::InvalidPushAuth;
use super::jwks::Keys;
use super::refusal::Refusal;
use super::report::Reports;
use super::token::{Caller, Expected, Issuer, Token};
use crate::sender::Sender;
use pushonce_core::__private::env::Env;
use pushonce_core::outcome::Outcome;
use pushonce_core::time::Clock;

/// Which forms of token are accepted. A signature that is present is always verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Only signed tokens.
    Verify,
    /// Also tokens whose signature Cloud Run has checked and stripped.
    Platform,
}

/// The settings and state that the services of a layer share.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(super) mode: Mode,
    pub(super) keys: Arc<Keys>,
    pub(super) expected: Expected,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) reports: Arc<Reports>,
    pub(super) sender: Option<Arc<dyn Sender>>,
}

impl Verifier {
    /// Adds the caller to a request, or returns the response to an unauthenticated caller.
    pub(crate) async fn authenticate(&self, parts: &mut Parts) -> Result<(), Response<Bytes>> {
        let caller = self.admit(&parts.headers).await.map_err(|why| self.reject(&why))?;
        parts.extensions.insert(caller);
        Ok(())
    }

    /// Adds the caller to a genuine wake, if it has a valid token. Its audience may be the service's URL.
    pub(super) async fn identify_wake(&self, parts: &mut Parts) {
        let Ok(token) = bearer(&parts.headers).and_then(Token::read) else { return };
        let ([_, url, _], mut expected) = (Env::read().timer, self.expected.clone());
        expected.audiences.push(url.trim_end_matches('/').to_owned());
        if let Ok(caller) = self.check(&token, &parts.headers, &expected).await {
            parts.extensions.insert(caller);
        }
    }

    /// Returns the caller of a request. Logs and counts a rejection.
    async fn admit(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        let (why, claims) = match bearer(headers).and_then(Token::read) {
            Ok(token) => match self.check(&token, headers, &self.expected).await {
                Ok(caller) => return Ok(caller),
                Err(why) => (why, Some(token.claims)),
            },
            Err(why) => (why, None),
        };
        self.reports.report(&why, headers, claims.as_ref(), &self.expected, &self.clock);
        Err(why)
    }

    fn reject(&self, why: &Refusal) -> Response<Bytes> {
        let mut response = why.response();
        *response.status_mut() = self
            .sender
            .as_ref()
            .map_or(why.status(), |sender| sender.status(Outcome::Unauthorized, why.status()));
        response
    }

    async fn check(
        &self,
        token: &Token<'_>,
        headers: &HeaderMap,
        expected: &Expected,
    ) -> Result<Caller, Refusal> {
        token.check_header(Algorithm::RS256)?;
        if !token.is_stripped() {
            let key = self.keys.find(token.key_id().ok_or(Refusal::UnknownKey)?).await?;
            token.check_signature(&key, Algorithm::RS256)?;
            token.claims.check_times(self.clock.wall())?;
        } else if self.mode == Mode::Verify {
            return Err(Refusal::Stripped);
        } else if checked_elsewhere(headers) {
            return Err(Refusal::Elsewhere);
        } else {
            token.claims.check_times_if_any(self.clock.wall())?;
        }
        let caller = token.claims.checked(expected)?;
        if self.mode == Mode::Platform {
            self.reports.note_accepted(token, &self.clock);
        }
        Ok(caller)
    }
}

impl Expected {
    pub(super) fn checked(&self) -> Result<(), InvalidPushAuth> {
        const AUDIENCE: &str = "PUSHONCE_PUSH_AUDIENCE";
        const CALLER: &str = "PUSHONCE_PUSH_SERVICE_ACCOUNT";
        if self.audiences.is_empty() {
            return Err(InvalidPushAuth::of(
                AUDIENCE,
                "there is no audience: expected the audience of the push subscription",
            ));
        }
        // An audience alone proves nothing, because anybody can get a token for any audience.
        if self.callers.is_empty() {
            return Err(InvalidPushAuth::of(
                CALLER,
                "there is no caller: expected the e-mail of the push subscription's service account",
            ));
        }
        let blank = |text: &&String| text.is_empty() || text.trim() != *text;
        if let Some(value) = self.audiences.iter().find(blank) {
            return Err(InvalidPushAuth::of(
                AUDIENCE,
                format!("the audience {value:?} is blank or has whitespace around it"),
            ));
        }
        let is_email = |text: &str| {
            let parts = text.split_once('@');
            parts.is_some_and(|(name, domain)| !name.is_empty() && !domain.is_empty())
                && !text.contains(|c: char| c.is_whitespace() || c == ',')
        };
        let is_caller = |caller: &String| self.issuer != Issuer::Google || is_email(caller);
        match self.callers.iter().find(|caller| !is_caller(caller)) {
            Some(value) => Err(InvalidPushAuth::of(
                CALLER,
                format!("the caller {value:?} is not the e-mail of a service account"),
            )),
            None => Ok(()),
        }
    }
}
