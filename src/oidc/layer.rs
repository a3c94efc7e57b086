//! `PushAuthLayer` and its setters.

use std::fmt;
use std::sync::Arc;

use tower_layer::Layer;

use super::error::InvalidPushAuth;
use super::fetch::KeyServer;
use super::jwks::Keys;
use super::report::Reports;
use super::service::PushAuthService;
use super::token::{EVENT_GRID, Expected, Issuer};
use super::verifier::{Mode, Verifier};
use crate::sender::{EventGrid, Sender};
use pushonce_core::__private::env::{Env, MISNAMED_PUSH_AUTH, NotUnicode, clean};
use pushonce_core::disabled::reject_on_cloud_run;
use pushonce_core::meter;
use pushonce_core::time::{Clock, system_clock};

/// The `jwks_uri` of <https://accounts.google.com/.well-known/openid-configuration>.
const GOOGLE: &str = "https://www.googleapis.com/oauth2/v3/certs";

/// A [`tower_layer::Layer`] that accepts only the pushes of the expected service accounts.
/// See [the manual](crate::oidc).
///
/// Make one, and clone it for each route. The clones share their keys.
///
/// # Panics
/// `Router::layer` and `MethodRouter::layer` panic at startup if the settings are invalid. [`check`](Self::check) returns
/// the error instead.
#[derive(Clone)]
#[must_use = "a layer checks nothing until a router or a service is wrapped in it"]
pub struct PushAuthLayer {
    expected: Expected,
    mode: Mode,
    keys_url: String,
    clock: Arc<dyn Clock>,
    reports: Arc<Reports>,
    keys: Result<Arc<Keys>, InvalidPushAuth>,
    sender: Option<Arc<dyn Sender>>,
}

impl PushAuthLayer {
    /// Accepts only tokens with a valid signature. Safe on public and private services, on Cloud Run or elsewhere.
    ///
    /// An audience is the text of the subscription's setting `audience`, or its whole push endpoint if that is not set.
    /// A caller is the email of a push subscription's service account. Neither list may be empty.
    pub fn verify<A, C>(audiences: A, callers: C) -> Self
    where
        A: IntoIterator<Item: Into<String>>,
        C: IntoIterator<Item: Into<String>>,
    {
        Self::new(Mode::Verify, GOOGLE.to_owned(), Issuer::Google, audiences, callers)
    }

    /// Accepts the tokens that Azure Event Grid gets from Microsoft Entra, for this tenant. An audience is the
    /// application id URI that the event subscription names.
    pub fn entra<A>(tenant: &str, audiences: A) -> Self
    where
        A: IntoIterator<Item: Into<String>>,
    {
        let url = format!("https://login.microsoftonline.com/{tenant}/discovery/v2.0/keys");
        let layer = Self::new(Mode::Verify, url, Issuer::Entra(tenant.to_owned()), audiences, [EVENT_GRID]);
        layer.sender(EventGrid::new())
    }

    /// Rejects requests with a status that this sender understands. By default that is 401 or 403, after which Eventarc
    /// Advanced drops the event.
    pub fn sender(mut self, sender: impl Sender) -> Self {
        self.sender = Some(Arc::new(sender));
        self
    }

    /// Like [`verify`](Self::verify), but also accepts a token whose signature Cloud Run has checked and stripped.
    ///
    /// Use it only if the Cloud Run service requires authentication. On a public service anybody can forge a stripped
    /// token.
    ///
    /// `audiences` and `callers` are as for [`verify`](Self::verify).
    pub fn platform<A, C>(audiences: A, callers: C) -> Self
    where
        A: IntoIterator<Item: Into<String>>,
        C: IntoIterator<Item: Into<String>>,
    {
        Self::new(Mode::Platform, GOOGLE.to_owned(), Issuer::Google, audiences, callers)
    }

    /// Returns the layer that the environment asks for, or `None` for a service that checks no token.
    ///
    /// `PUSHONCE_PUSH_AUTH` is [`verify`](Self::verify), [`platform`](Self::platform) or `none`, and must be set on Cloud Run.
    /// `PUSHONCE_PUSH_AUDIENCE` and `PUSHONCE_PUSH_SERVICE_ACCOUNT` are comma-separated lists. `PUSHONCE_PUSH_KEYS_URL` is for tests, and is
    /// rejected on Cloud Run.
    ///
    /// ```
    /// use axum::{Router, routing::post};
    /// use pushonce::oidc::PushAuthLayer;
    ///
    /// let mut app: Router = Router::new().route("/", post(async || "done"));
    /// if let Some(auth) = PushAuthLayer::from_env()? {
    ///     app = app.route_layer(auth);
    /// }
    /// # Ok::<(), pushonce::oidc::InvalidPushAuth>(())
    /// ```
    ///
    /// # Errors
    /// [`InvalidPushAuth`] names the variable to correct. Do not start the service.
    pub fn from_env() -> Result<Option<Self>, InvalidPushAuth> {
        let Env { push_auth, has_misnamed_push_auth, is_cloud_run_service: on_cloud_run, .. } = Env::read();
        if has_misnamed_push_auth {
            return Err(InvalidPushAuth::new(MISNAMED_PUSH_AUTH));
        }
        let [mode, audiences, callers, url] = push_auth.map(|variable| {
            variable.map_err(|NotUnicode(name)| InvalidPushAuth::new(format!("`{name}` is not UTF-8")))
        });
        let (mode, audiences, callers, url) = (mode?, split_list(&audiences?), split_list(&callers?), url?);
        if !url.is_empty() {
            reject_on_cloud_run("PUSHONCE_PUSH_KEYS_URL")
                .map_err(|error| InvalidPushAuth::new(error.to_string()))?;
        }
        // There is no default, because neither mode is right for every service.
        let mut layer = match &*mode {
            "" if on_cloud_run => {
                return Err(InvalidPushAuth::new(
                    "`PUSHONCE_PUSH_AUTH` is not set: on Cloud Run choose `verify`, `platform` (only if the service requires \
                     authentication) or `none`",
                ));
            }
            "" if !audiences.is_empty() || !callers.is_empty() => {
                return Err(InvalidPushAuth::new(
                    "`PUSHONCE_PUSH_AUTH` is not set, but a push audience or service account is: set it to `verify` or `platform`",
                ));
            }
            "" => return Ok(None),
            "none" => {
                if on_cloud_run {
                    tracing::warn!(
                        "`PUSHONCE_PUSH_AUTH` is `none`: unless the service's own code checks its callers, all of them can push, and mark keys as done"
                    );
                }
                return Ok(None);
            }
            "verify" => Self::verify(audiences, callers),
            "platform" => Self::platform(audiences, callers),
            _ => {
                return Err(InvalidPushAuth::new(format!(
                    "`PUSHONCE_PUSH_AUTH` is {mode:?}: expected `verify`, `platform` or `none`"
                )));
            }
        };
        if !url.is_empty() {
            layer = layer.keys_url(url);
        }
        layer.check().map_err(|error| error.in_mode(&mode))?;
        Ok(Some(layer))
    }

    fn new<A, C>(mode: Mode, keys_url: String, issuer: Issuer, audiences: A, callers: C) -> Self
    where
        A: IntoIterator<Item: Into<String>>,
        C: IntoIterator<Item: Into<String>>,
    {
        let expected = Expected {
            issuer,
            audiences: audiences.into_iter().map(Into::into).collect(),
            callers: callers.into_iter().map(Into::into).collect(),
        };
        let (clock, reports) = (system_clock(), Arc::default());
        let keys = open_keys(&keys_url, &clock);
        Self { expected, mode, keys_url, clock, reports, keys, sender: None }
    }

    /// Fetches the keys from this URL instead of Google's, for tests. It must be HTTPS, or HTTP to this machine. Any
    /// other URL is an error, except that [`platform`](Self::platform) logs a warning and keeps its key server.
    pub fn keys_url(mut self, url: impl Into<String>) -> Self {
        let url = url.into();
        match open_keys(&url, &self.clock) {
            Err(error) if self.mode == Mode::Platform => tracing::warn!("`keys_url` is ignored: {error}"),
            keys => (self.keys_url, self.keys) = (url, keys),
        }
        self
    }

    /// Uses another clock for the times of tokens and the age of keys, for tests.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.keys = open_keys(&self.keys_url, &clock);
        self.clock = clock;
        self
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`InvalidPushAuth`] says what to correct. Do not start the service.
    pub fn check(&self) -> Result<(), InvalidPushAuth> {
        self.verifier().map(drop)
    }

    pub(crate) fn verifier(&self) -> Result<Verifier, InvalidPushAuth> {
        self.expected.checked()?;
        let Self { expected, clock, reports, mode, keys, sender, .. } = self.clone();
        Ok(Verifier { mode, keys: keys?, expected, clock, reports, sender })
    }
}

impl fmt::Debug for PushAuthLayer {
    // Without the URL, because it may have a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushAuthLayer")
            .field("expected", &self.expected)
            .field("mode", &self.mode)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for PushAuthLayer {
    type Service = PushAuthService<S>;

    #[expect(clippy::panic, reason = "a configuration error at start, as documented")]
    fn layer(&self, inner: S) -> PushAuthService<S> {
        let verifier = self.verifier().unwrap_or_else(|error| panic!("invalid `PushAuthLayer`: {error}"));
        meter::announce_refusals();
        crate::push_auth::note_public_route();
        PushAuthService { inner, verifier: Arc::new(verifier) }
    }
}

fn open_keys(url: &str, clock: &Arc<dyn Clock>) -> Result<Arc<Keys>, InvalidPushAuth> {
    Ok(Arc::new(Keys::new(KeyServer::new(url)?, clock.clone())))
}

fn split_list(list: &str) -> Vec<String> {
    list.split(',').map(clean).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
