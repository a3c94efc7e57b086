//! The ID token with which a replay reaches a private service.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chrono::{DateTime, Utc};
use google_cloud_auth::credentials::idtoken::{Builder, IDTokenCredentials};
use http::{HeaderValue, StatusCode};
use serde_json::Value;

use crate::BoxError;
use crate::output::{chain, format_time};

pub(super) enum IdToken {
    None,
    Given(HeaderValue),
    /// They are renewed before they expire.
    Own(IDTokenCredentials),
}

impl IdToken {
    /// A given token goes first.
    pub(super) fn new(token: Option<&str>, audience: Option<&str>) -> Result<Self, BoxError> {
        Ok(match (token, audience) {
            (Some(token), _) => Self::Given(bearer(token).ok_or("--id-token: expected a JWT on one line")?),
            (None, Some(audience)) => {
                let credentials = Builder::new(audience).with_include_email().build();
                Self::Own(credentials.map_err(|error| no_token(&error))?)
            }
            (None, None) => Self::None,
        })
    }

    pub(super) async fn header(&self) -> Result<Option<HeaderValue>, BoxError> {
        Ok(match self {
            Self::None => None,
            Self::Given(value) => Some(value.clone()),
            Self::Own(credentials) => {
                bearer(&credentials.id_token().await.map_err(|error| no_token(&error))?)
            }
        })
    }

    /// Why Cloud Run returns this status to a request with a token.
    pub(super) fn explain(&self, status: StatusCode) -> Option<String> {
        let cause = match self {
            Self::None => return None,
            _ if status == StatusCode::FORBIDDEN => "grant its account roles/run.invoker on the service",
            _ => "its audience must be the service's URL, or one of its custom audiences",
        };
        self.describe_expiry()
            .or_else(|| Some(format!("the service returns {status} for the ID token: {cause}")))
    }

    pub(super) fn describe_expiry(&self) -> Option<String> {
        let Self::Given(value) = self else { return None };
        let claims = BASE64_URL_SAFE_NO_PAD.decode(value.to_str().ok()?.split('.').nth(1)?).ok()?;
        let expires = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_i64()?;
        let expired = DateTime::from_timestamp(expires, 0).filter(|at| *at <= Utc::now())?;
        Some(format!(
            "the ID token expired at {}: give --id-token a new one, or use --audience, which renews its own",
            format_time(Some(expired))
        ))
    }
}

fn bearer(token: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(format!("Bearer {}", token.trim_start_matches("Bearer "))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn no_token(error: &(dyn std::error::Error + 'static)) -> String {
    format!(
        "--audience needs a service account, such as that of `gcloud auth application-default login \
         --impersonate-service-account`: {}",
        chain(error)
    )
}
