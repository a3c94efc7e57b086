//! The service that replays are sent to, and the credentials that reach it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use clap::Args;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Request, Response, StatusCode};
use pushonce::__private::setting::clean;
use pushonce::inbox::{Replay, ReplayError};
use pushonce::store::BoxFuture;
use reqwest::Url;
use tokio::process::Command;

use super::id_token::IdToken;
use crate::BoxError;
use crate::headers::parse_header;
use crate::store::StoreArgs;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest request that Cloud Run allows.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const FIRST_WINDOW: usize = 8;
/// After a 429, which leaves the replay's grant unused, the request is sent again after each of these pauses.
const PAUSES_MS: [u64; 4] = [100, 300, 900, 2700];

// Neither this nor `SuppliedArgs` has `Debug`, because both hold credentials.
#[derive(Clone, Default, Args)]
pub(crate) struct ServiceArgs {
    /// The service's base URL, to which each request's path is appended; by default the proxy in this folder
    #[arg(long, value_name = "URL", env = "PUSHONCE_SERVICE_URL", hide_env_values = true)]
    pub(crate) url: Option<String>,
    /// For a private service: the output of `gcloud auth print-identity-token`
    #[arg(long, value_name = "TOKEN", env = "PUSHONCE_ID_TOKEN", hide_env_values = true)]
    id_token: Option<String>,
    /// Instead of --id-token: gets and renews ID tokens for this audience, as the service account of the environment
    #[arg(long, value_name = "AUDIENCE", env = "PUSHONCE_SERVICE_AUDIENCE", hide_env_values = true)]
    audience: Option<String>,
    /// A header for a gateway in front of the service, as 'NAME: VALUE'; repeatable
    #[arg(
        long = "header",
        value_name = "HEADER",
        env = "PUSHONCE_SERVICE_HEADERS",
        hide_env_values = true,
        value_delimiter = '\n'
    )]
    headers: Vec<String>,
}

/// What the handler gets beside the stored request.
#[derive(Default, Args)]
pub(super) struct SuppliedArgs {
    /// A header for the handler, such as one that was not stored, as 'NAME: VALUE'; repeatable
    #[arg(long, value_name = "HEADER")]
    set_header: Vec<String>,
    /// A query parameter for the handler, as NAME=VALUE without percent-encoding; repeatable
    #[arg(long, value_name = "PARAMETER")]
    set_query: Vec<String>,
}

impl SuppliedArgs {
    pub(super) fn apply(&self, mut replay: Replay) -> Result<Replay, BoxError> {
        for header in &self.set_header {
            let (name, value) = parse_header(header).map_err(|_| "--set-header: expected 'NAME: VALUE'")?;
            replay = replay.set_header(&name, &value);
        }
        for parameter in &self.set_query {
            let parts = parameter.split_once('=').filter(|(name, _)| !name.trim().is_empty());
            let (name, value) = parts.ok_or("--set-query: expected NAME=VALUE")?;
            replay = replay.set_query(name.trim(), value);
        }
        Ok(replay)
    }
}

/// Sends the requests of replays to the service.
#[derive(Clone)]
pub(super) struct Client {
    base: Url,
    client: reqwest::Client,
    token: Arc<IdToken>,
    /// How many replays may be in flight. Each response adds one, and each 429 or 503 halves it.
    window: Arc<AtomicUsize>,
}

impl Client {
    pub(super) fn base(&self) -> &Url {
        &self.base
    }

    /// How many replays the service takes at once, up to `most`.
    pub(super) fn window(&self, most: usize) -> usize {
        self.window.fetch_min(most, Ordering::Relaxed).min(most)
    }

    /// Adds what the token says about a rejection.
    pub(super) fn explain(&self, error: ReplayError) -> BoxError {
        let advice = match &error {
            ReplayError::Forbidden(status) => self.token.explain(*status),
            ReplayError::PushAuth => self.token.describe_expiry(),
            _ => None,
        };
        advice.map_or_else(|| error.into(), Into::into)
    }
}

impl ServiceArgs {
    pub(crate) fn or_local(mut self, store: &StoreArgs) -> Self {
        self.url = self.url.or_else(|| store.find_local_service());
        self
    }

    /// Fails as a replay with these arguments would.
    pub(crate) fn check(&self) -> Result<(), BoxError> {
        self.connect().map(drop)
    }

    pub(super) fn connect(&self) -> Result<Client, BoxError> {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let url = given(self.url.as_deref()).ok_or(
            "no service: use --url, such as https://shop-abc123.a.run.app, or set PUSHONCE_SERVICE_URL. A local \
             service is found only while it runs. A function has no replay: its platform retries a failure, and `pushonce redrive` publishes a dead letter again",
        )?;
        let base = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let base = base
            .ok_or("--url: expected a URL such as https://shop-abc123.a.run.app or http://localhost:8080")?;
        let headers = self.headers.iter().filter(|header| !header.trim().is_empty());
        let headers = headers.map(|header| parse_header(header)).collect::<Result<HeaderMap, _>>()?;
        let token = Arc::new(IdToken::new(given(self.id_token.as_deref()), given(self.audience.as_deref()))?);
        // A redirect would carry the credentials elsewhere.
        let client =
            reqwest::Client::builder().default_headers(headers).redirect(reqwest::redirect::Policy::none());
        Ok(Client {
            base,
            token,
            window: Arc::new(FIRST_WINDOW.into()),
            client: client.connect_timeout(CONNECT_TIMEOUT).timeout(RESPONSE_TIMEOUT).build()?,
        })
    }

    /// Makes the service's URL the default audience.
    pub(crate) fn use_own_tokens(&mut self) {
        if given(self.audience.as_deref()).is_none() {
            self.audience = given(self.url.as_deref()).map(str::to_owned);
        }
    }

    /// Gives another run of the CLI the same service, in variables, which other users can't see.
    pub(crate) fn pass_on(&self, command: &mut Command) {
        command.env("PUSHONCE_SERVICE_URL", self.url.as_deref().unwrap_or_default());
        command.env("PUSHONCE_ID_TOKEN", self.id_token.as_deref().unwrap_or_default());
        command.env("PUSHONCE_SERVICE_AUDIENCE", self.audience.as_deref().unwrap_or_default());
        command.env("PUSHONCE_SERVICE_HEADERS", self.headers.join("\n"));
    }
}

fn given(setting: Option<&str>) -> Option<&str> {
    setting.map(clean).filter(|setting| !setting.is_empty())
}

impl tower_service::Service<Request<Body>> for Client {
    type Response = Response<reqwest::Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (mut url, prefix) = (self.base.clone(), self.base.path().trim_end_matches('/'));
        let ((mut head, body), Self { client, token, window, .. }) = (request.into_parts(), self.clone());
        let path = head.uri.path();
        // People paste the route's own URL.
        url.set_path(&format!("{}{path}", prefix.strip_suffix(path.trim_end_matches('/')).unwrap_or(prefix)));
        Box::pin(async move {
            head.headers.extend(token.header().await?.map(|value| (AUTHORIZATION, value)));
            let (body, mut pauses) = (to_bytes(body, usize::MAX).await?, PAUSES_MS.into_iter());
            loop {
                let request = client.request(head.method.clone(), url.clone()).headers(head.headers.clone());
                let response =
                    request.body(body.clone()).send().await.map_err(reqwest::Error::without_url)?;
                let is_refused = matches!(response.status().as_u16(), 429 | 503);
                let resize = |size: usize| Some(if is_refused { size.div_ceil(2) } else { size + 1 });
                let _ = window.try_update(Ordering::Relaxed, Ordering::Relaxed, resize);
                match pauses.next().filter(|_| response.status() == StatusCode::TOO_MANY_REQUESTS) {
                    Some(pause) => tokio::time::sleep(Duration::from_millis(pause)).await,
                    None => return Ok(response.into()),
                }
            }
        })
    }
}
