//! `PushAuth`: the check that `PUSHONCE_PUSH_AUTH` asks for, which each guarded route makes itself.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::header::{FORWARDED, HOST, VIA};
use http::request::Parts;
use http::uri::Authority;
use http::{Extensions, HeaderMap, HeaderValue, Response, StatusCode};

use crate::lookup_limit::LookupLimit;
#[cfg(feature = "oidc")]
use crate::oidc::{Caller, PushAuthLayer, Verifier};
use crate::sender::Sender;
use pushonce_core::__private::env::Env;
use pushonce_core::meter;
use pushonce_core::outcome::{HEADER, Outcome};

const NOT_LOCAL: &str = "`PUSHONCE_PUSH_AUTH` is not set, so only this machine may push, and not through a front end: set it \
    to `verify`, or to `none` if something else authenticates the sender";

/// Whether the process has a route that takes only local pushes, and whether it has any other.
static HAS_LOCAL_ROUTE: AtomicBool = AtomicBool::new(false);
static HAS_PUBLIC_ROUTE: AtomicBool = AtomicBool::new(false);

/// A request extension: the connection comes from another machine.
#[derive(Clone)]
pub(crate) struct RemotePeer;

/// Checks who sends a push.
#[derive(Debug, Clone)]
pub struct PushAuth(Check);

#[derive(Debug, Clone)]
enum Check {
    #[cfg(feature = "oidc")]
    Token(Arc<Verifier>),
    /// Has the status of a refusal.
    Local(StatusCode),
}

impl PushAuth {
    /// The check for a route that this sender calls; `None` is Pub/Sub. Returns `None` if every caller may push.
    ///
    /// # Errors
    /// What is wrong with the environment. The service must not start.
    pub fn from_env(sender: Option<Arc<dyn Sender>>) -> Result<Option<Self>, String> {
        let status = StatusCode::FORBIDDEN;
        let status = sender.as_ref().map_or(status, |sender| sender.status(Outcome::Unauthorized, status));
        let is_unset = Env::read().push_auth[0].as_deref().is_ok_and(str::is_empty);
        let check = check_token(sender)?.or(is_unset.then_some(Check::Local(status)));
        if is_unset { &HAS_LOCAL_ROUTE } else { &HAS_PUBLIC_ROUTE }.store(true, Ordering::Relaxed);
        Ok(check.map(Self))
    }

    /// Adds the caller of a token to the request, unless a `PushAuthLayer` has done that.
    ///
    /// # Errors
    /// The response, if this caller may not push.
    #[cfg_attr(
        not(feature = "oidc"),
        expect(clippy::unused_async, reason = "as in a build that checks tokens")
    )]
    pub async fn admit(&self, parts: &mut Parts) -> Result<(), Response<Bytes>> {
        match &self.0 {
            #[cfg(feature = "oidc")]
            _ if parts.extensions.get::<Caller>().is_some() => Ok(()),
            #[cfg(feature = "oidc")]
            Check::Token(verifier) => Box::pin(verifier.authenticate(parts)).await,
            Check::Local(_) if is_local(&parts.headers, &parts.extensions) => Ok(()),
            Check::Local(status) => Err(refuse(*status)),
        }
    }

    /// False if [`admit`](Self::admit) has nothing to check, so that any request may reach the handler.
    pub(crate) fn applies_to(&self, headers: &HeaderMap, extensions: &Extensions) -> bool {
        !matches!(self.0, Check::Local(_)) || !is_local(headers, extensions)
    }
}

/// Notes a route that other machines may call, because it authenticates them itself.
pub(crate) fn note_public_route() {
    HAS_PUBLIC_ROUTE.store(true, Ordering::Relaxed);
}

/// Whether no route would accept a push from another machine.
#[cfg(feature = "serve")]
pub(crate) fn has_only_local_routes() -> bool {
    HAS_LOCAL_ROUTE.load(Ordering::Relaxed) && !HAS_PUBLIC_ROUTE.load(Ordering::Relaxed)
}

#[cfg(feature = "oidc")]
fn check_token(sender: Option<Arc<dyn Sender>>) -> Result<Option<Check>, String> {
    use pushonce_core::chain::chain;
    use std::sync::OnceLock;

    // All routes share the keys of their clones.
    static LAYER: OnceLock<Result<Option<PushAuthLayer>, String>> = OnceLock::new();
    let configured = LAYER.get_or_init(|| PushAuthLayer::from_env().map_err(|error| chain(&error)));
    let Some(mut layer) = configured.clone()? else { return Ok(None) };
    if let Some(sender) = sender {
        layer = layer.sender(sender);
    }
    meter::announce_refusals();
    Ok(Some(Check::Token(Arc::new(layer.verifier().map_err(|error| chain(&error))?))))
}

#[cfg(not(feature = "oidc"))]
fn check_token(_: Option<Arc<dyn Sender>>) -> Result<Option<Check>, String> {
    let Env { push_auth: [mode, ..], has_misnamed_push_auth, is_cloud_run_service, .. } = Env::read();
    let why = match mode.as_deref() {
        _ if has_misnamed_push_auth => pushonce_core::__private::env::MISNAMED_PUSH_AUTH,
        Ok("") if is_cloud_run_service => {
            "this build can't check the tokens of pushes: enable the feature `oidc` of pushonce, and set \
             `PUSHONCE_PUSH_AUTH`. If only IAM is to protect the service, set that to `none`"
        }
        Ok("" | "none") => return Ok(None),
        _ => {
            "`PUSHONCE_PUSH_AUTH` is set, but this build can't check tokens: enable the feature `oidc` of pushonce"
        }
    };
    Err(why.to_owned())
}

/// A front end on this machine is a local peer too, but adds a header, or keeps the public host. Only `serve` knows
/// the peer.
fn is_local(headers: &HeaderMap, extensions: &Extensions) -> bool {
    extensions.get::<RemotePeer>().is_none()
        && headers.iter().all(|(name, value)| match name.as_str() {
            _ if name == HOST => is_local_host(value),
            "x-real-ip" | "x-envoy-external-address" => false,
            other => name != FORWARDED && name != VIA && !other.starts_with("x-forwarded-"),
        })
}

fn is_local_host(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost")
        || name.ends_with(".localhost")
        || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

fn refuse(status: StatusCode) -> Response<Bytes> {
    /// Anybody can cause a refusal, so few are logged.
    static LOGGED: std::sync::LazyLock<LookupLimit<1>> = std::sync::LazyLock::new(LookupLimit::default);
    meter::unauthorized("missing");
    if LOGGED.try_take() {
        tracing::error!(
            event = Outcome::Unauthorized.name(),
            status = status.as_u16(),
            reason = "not-local",
            error = NOT_LOCAL
        );
    }
    let mut response = Response::new(Bytes::from(format!("{NOT_LOCAL}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(HEADER, HeaderValue::from_static(Outcome::Unauthorized.name()));
    response
}
