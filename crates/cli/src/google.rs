//! `Google`: authenticated JSON calls to Google's APIs, or to an emulator.

use google_cloud_auth::credentials::{CacheableResource, Credentials, anonymous};
use http::{Extensions, Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::BoxError;
use crate::output::chain;

pub(crate) struct Google {
    /// Its `host:port`. If set, it gets the requests of every API, so that none leaves for Google.
    pub(crate) emulator: Option<String>,
    pub(crate) credentials: Credentials,
    http: reqwest::Client,
}

/// Why a call has failed.
#[derive(Debug)]
pub(crate) struct CallError {
    /// `None` if there was no response.
    pub(crate) status: Option<StatusCode>,
    /// The API says that the resource doesn't exist.
    pub(crate) not_found: bool,
    pub(crate) reason: String,
}

impl CallError {
    pub(crate) fn unanswered(reason: impl Into<String>) -> Self {
        Self { status: None, not_found: false, reason: reason.into() }
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.status.is_none_or(|status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS)
    }
}

impl Google {
    pub(crate) fn new(emulator: Option<String>) -> Result<Self, BoxError> {
        // An error means that the process has already chosen a provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let credentials = match emulator {
            Some(_) => anonymous::Builder::new().build(),
            None => pushonce_core::google::credentials()?,
        };
        Ok(Self { emulator, credentials, http: reqwest::Client::builder().build()? })
    }

    pub(crate) fn origin(&self, api: &str) -> String {
        match &self.emulator {
            Some(host) => format!("http://{host}"),
            None => format!("https://{api}.googleapis.com"),
        }
    }

    /// Posts the body, or without one gets the path.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        api: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CallError> {
        // Pub/Sub's names may contain a percent sign.
        let url = format!("{}/{}", self.origin(api), path.replace('%', "%25"));
        let mut request = match body {
            Some(body) => self.http.request(Method::POST, url).json(body),
            None => self.http.request(Method::GET, url),
        };
        let headers = self.credentials.headers(Extensions::new()).await;
        if let CacheableResource::New { data, .. } =
            headers.map_err(|error| CallError::unanswered(chain(&error)))?
        {
            request = request.headers(data);
        }
        let response = request.send().await.map_err(|error| CallError::unanswered(chain(&error)))?;
        let status = response.status();
        if status.is_success() {
            // The parser's message can quote a value of the response.
            return response.json().await.map_err(|_| CallError::unanswered("unexpected response"));
        }
        let body: Value = response.json().await.unwrap_or_default();
        let reason =
            body["error"]["message"].as_str().map_or_else(|| format!("HTTP {status}"), str::to_owned);
        Err(CallError { status: Some(status), not_found: body["error"]["status"] == "NOT_FOUND", reason })
    }
}
