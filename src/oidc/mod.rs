//! `PushAuthLayer` rejects requests that don't come from your push subscriptions.
//!
//! If a push subscription has a service account, each push has a token that Google has signed (OIDC). [`PushAuthLayer`]
//! accepts a push if its token is genuine, was made for this service, and names one of the expected service accounts.
//! It rejects all others before their body is read or a key is claimed.
//!
//! ```
//! use axum::{Extension, Router, routing::post};
//! use pushonce::oidc::{Caller, PushAuthLayer};
//! use pushonce::{Ack, IdempotentLayer, Store};
//!
//! async fn charge(Extension(caller): Extension<Caller>) -> Ack {
//!     println!("pushed by {}", caller.email);
//!     Ack
//! }
//!
//! # fn main() -> Result<(), pushonce::oidc::InvalidPushAuth> {
//! let auth = PushAuthLayer::verify(
//!     ["https://orders-7c1q9.a.run.app"],
//!     ["pusher@my-project.iam.gserviceaccount.com"],
//! );
//! auth.check()?;
//!
//! let store = Store::memory();
//! let once = IdempotentLayer::new("charge", store);
//! // `auth` comes first, so it is the outer layer: `once` sees only the requests that it accepts.
//! let app: Router = Router::new().route("/charge", post(charge).layer((auth, once)));
//! # let _ = app;
//! # Ok(()) }
//! ```
//!
//! If you add layers one by one, the *last* is the outer one. So
//! `router.route("/charge", post(charge).layer(once)).route_layer(auth)` has the same order, for all routes that the
//! router has by then. In the wrong order, `IdempotentLayer` claims keys for unauthenticated callers.
//!
//! **A guarded route needs none of this on Cloud Run.** If the environment has `PUSHONCE_PUSH_AUTH`, as the Terraform module sets
//! it, [`IdempotentLayer`](crate::IdempotentLayer) makes this check itself. Add a layer for other routes, and for
//! settings in code. In the second case, set `PUSHONCE_PUSH_AUTH=none` on Cloud Run.
//!
//! # Choose the mode
//!
//! - [`verify`](PushAuthLayer::verify) checks the signature with the keys that Google publishes. It is safe on public
//!   and private services.
//! - [`platform`](PushAuthLayer::platform) does the same, and also accepts a *stripped* token, in which Cloud Run has
//!   [replaced the signature][removed] with `SIGNATURE_REMOVED_BY_GOOGLE`. Use it only on a Cloud Run service that
//!   requires authentication, because anybody can write that string.
//!
//! `platform` logs once that signed tokens arrive, in which case `verify` is the safer choice. If it accepts both forms,
//! it logs an error with `event = "mixed-tokens"`.
//!
//! # What is checked
//!
//! | | signed token | stripped token (`platform` only) |
//! |---|---|---|
//! | one `Authorization: Bearer` header, of at most 8 KiB | yes | yes |
//! | `alg` is RS256; no `crit`; keys in the header (`jwk`, `jku`, `x5u`) are ignored | yes | yes |
//! | signature, with the key that Google publishes under `kid` | yes | Cloud Run |
//! | `exp`, and `nbf` if it is there, within 30 seconds | yes | yes |
//! | `iat`, within 30 seconds | yes | if it is there |
//! | `iss` is `https://accounts.google.com` or `accounts.google.com` | yes | yes |
//! | `aud` is one of the accepted audiences, or a list with one of them | yes | yes |
//! | `email_verified` is `true` (the text `"true"` is not), `email` is one of the expected callers | yes | yes |
//!
//! Audiences are compared as whole texts, and never with the request's `Host` or path, because the caller chooses
//! those. An audience alone proves nothing: anybody with a service account can get a token for any audience. So the
//! layer requires an expected caller.
//!
//! The layer checks requests of every method. Put it on the routes that receive pushes, and not on a health check.
//! `PUSHONCE_DISABLED` does not switch it off.
//!
//! A token in `X-Serverless-Authorization` is for Cloud Run alone. Cloud Run then checks that token, and passes
//! `Authorization` on unchecked ([service-to-service][s2s]). So a stripped token beside that header is
//! rejected. Pub/Sub does not send it.
//!
//! If a token leaks it can be used again until it expires, after an hour at most. `IdempotentLayer` still skips a
//! message that was handled before.
//!
//! # Responses
//!
//! Each rejection is a nack with the header `pushonce-outcome: unauthorized`, and costs a delivery attempt.
//!
//! | | status | `reason` |
//! |---|---|---|
//! | no token | 401, `WWW-Authenticate: Bearer` | `missing`, `elsewhere` |
//! | an invalid token | 401, and `error="invalid_token"` (RFC 6750) | `malformed`, `algorithm`, `signature-removed`, `unknown-key`, `signature`, `claim-missing`, `issuer`, `audience`, `expired`, `not-yet-valid`, `email-unverified` |
//! | a valid token of another account | 403 | `caller` |
//! | no keys to check the token with | 503, `Retry-After` | `keys-unavailable` |
//!
//! An error line (`event = "unauthorized"`) has the reason, and the expected and the received audience and email.
//! There is one line in ten seconds for each reason, with the number of lines that were left out. It never has the
//! token. The counter `pushonce_unauthorized_total` with the label `reason` counts every rejection.
//!
//! # The keys
//!
//! Google's keys are fetched at the first token, and are fresh as long as `Cache-Control` says, between a minute and a
//! day. An unknown key id causes another fetch, at most every 30 seconds.
//!
//! If the key server is down, the last keys are used for up to a day after their fetch, and a warning is logged. So a
//! key that Google withdraws is accepted for a day at most. The server is asked again after five seconds. If the key of
//! a token is missing meanwhile, the response is 503, because the token may be good.
//!
//! [removed]: https://cloud.google.com/run/docs/troubleshooting#signature-removed
//! [s2s]: https://cloud.google.com/run/docs/authenticating/service-to-service

mod bearer;
mod error;
mod fetch;
pub(crate) mod iap;
mod jwks;
mod layer;
mod refusal;
mod report;
mod service;
mod token;
mod verifier;

pub use self::error::InvalidPushAuth;
pub use self::layer::PushAuthLayer;
pub use self::service::PushAuthService;
pub use self::token::Caller;
pub(crate) use self::verifier::Verifier;
