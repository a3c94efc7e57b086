//! The reasons to reject a request, and their responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use jsonwebtoken::Algorithm;

use super::fetch::FetchError;
use crate::inbox::change::replay::PUSH_TOKEN_REFUSED;
use pushonce_core::outcome::HEADER;
use pushonce_core::outcome::Outcome;

/// Why a request is rejected. The text is for the operator.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "the request has no bearer token: it is not a push, or the push subscription has no service account"
    )]
    Missing,
    #[error(
        "the request has a token in `X-Serverless-Authorization`, which Cloud Run checks in place of `Authorization`; \
         Pub/Sub does not send that header"
    )]
    Elsewhere,
    #[error("the token cannot be read: {what}")]
    Malformed { what: String },
    #[error("the token's algorithm is {found:?}, and Google uses RS256")]
    Algorithm { found: Algorithm },
    #[error(
        "the token has no signature to verify: either Cloud Run has removed it, or the token is forged. If these \
         are your pushes and the service requires authentication, choose `platform`; if it is public (`allUsers`), \
         keep `verify`"
    )]
    Stripped,
    #[error("the token is signed with a key that its issuer does not publish")]
    UnknownKey,
    #[error("the token's signature is wrong: the token is forged or was changed")]
    Signature,
    #[error("the token has no claim `{name}`")]
    Claim { name: &'static str },
    #[error("the token has another issuer")]
    Issuer,
    #[error(
        "the token was made for another audience: the subscription and the service must have the same audience"
    )]
    Audience,
    #[error("the token expired {seconds} s ago")]
    Expired { seconds: u64 },
    #[error("the token will be valid in {seconds} s: one of the clocks is wrong")]
    NotYetValid { seconds: u64 },
    #[error("the token does not say that its e-mail is verified")]
    Unverified,
    #[error("the token belongs to an account that is not expected")]
    Caller,
    #[error(
        "the token can't be checked, because there are no keys: allow outbound HTTPS to the issuer's key server \
         (Google's is www.googleapis.com; if all egress goes through a VPC, enable Private Google Access or Cloud NAT)"
    )]
    Keys { source: Arc<FetchError>, retry: Duration },
}

impl Refusal {
    /// The name of the reason, for the metric's label and the log. Names are part of the API.
    pub(super) const fn reason(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Elsewhere => "elsewhere",
            Self::Malformed { .. } => "malformed",
            Self::Algorithm { .. } => "algorithm",
            Self::Stripped => "signature-removed",
            Self::UnknownKey => "unknown-key",
            Self::Signature => "signature",
            Self::Claim { .. } => "claim-missing",
            Self::Issuer => "issuer",
            Self::Audience => "audience",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not-yet-valid",
            Self::Unverified => "email-unverified",
            Self::Caller => "caller",
            Self::Keys { .. } => "keys-unavailable",
        }
    }

    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Caller => StatusCode::FORBIDDEN,
            Self::Keys { .. } => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        }
    }

    /// The response. The reason is only in the log, because it could help to forge a token.
    pub(super) fn response(&self) -> Response<Bytes> {
        let mut response = Response::new(Bytes::from(format!("{PUSH_TOKEN_REFUSED}\n")));
        *response.status_mut() = self.status();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(HEADER, HeaderValue::from_static(Outcome::Unauthorized.name()));
        match self {
            Self::Caller => {}
            Self::Keys { retry, .. } => {
                headers.insert(RETRY_AFTER, retry.as_secs().saturating_add(1).into());
            }
            // RFC 6750, 3.1: without a token the response has no error code.
            Self::Missing | Self::Elsewhere => {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            _ => {
                let challenge = HeaderValue::from_static("Bearer error=\"invalid_token\"");
                headers.insert(WWW_AUTHENTICATE, challenge);
            }
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pushonce_core::measure::REASONS;

    /// The next rejection of the list. The match makes sure that a new variant is not forgotten.
    fn next(refusal: &Refusal) -> Option<Refusal> {
        Some(match refusal {
            Refusal::Missing => Refusal::Elsewhere,
            Refusal::Elsewhere => Refusal::Malformed { what: String::new() },
            Refusal::Malformed { .. } => Refusal::Algorithm { found: Algorithm::HS256 },
            Refusal::Algorithm { .. } => Refusal::Stripped,
            Refusal::Stripped => Refusal::UnknownKey,
            Refusal::UnknownKey => Refusal::Signature,
            Refusal::Signature => Refusal::Claim { name: "aud" },
            Refusal::Claim { .. } => Refusal::Issuer,
            Refusal::Issuer => Refusal::Audience,
            Refusal::Audience => Refusal::Expired { seconds: 1 },
            Refusal::Expired { .. } => Refusal::NotYetValid { seconds: 1 },
            Refusal::NotYetValid { .. } => Refusal::Unverified,
            Refusal::Unverified => Refusal::Caller,
            Refusal::Caller => {
                Refusal::Keys { source: Arc::new(FetchError::NoKey), retry: Duration::default() }
            }
            Refusal::Keys { .. } => return None,
        })
    }

    #[test]
    fn the_reasons_are_the_values_of_the_label() {
        let all = std::iter::successors(Some(Refusal::Missing), next);
        // No request has this reason, but dashboards may select the label.
        let in_use: Vec<_> =
            REASONS.iter().copied().filter(|reason| *reason != "signature-present").collect();
        assert_eq!(all.map(|refusal| refusal.reason()).collect::<Vec<_>>(), in_use);
    }
}
