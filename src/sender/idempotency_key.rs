//! Clients of an API that send an `Idempotency-Key`.

use std::fmt;
use std::sync::Arc;

use axum::extract::OriginalUri;
use http::request::Parts;
use http::{Method, StatusCode, Uri};

use super::{Content, NotAccepted, Request, Sender, key_header};
use crate::delivery::{Delivery, Field, Origin};
use crate::inbox::storage::credentials::looks_like_credential;
use pushonce_core::key::join;
use pushonce_core::outcome::Outcome;

/// The longest key, in bytes, as for Stripe.
const MAX_KEY_BYTES: usize = 255;

/// Clients of an API that repeat a request with the same header `Idempotency-Key`.
///
/// The first response of the handler is kept with the key, whatever its status, and each repeat gets it again, with the
/// header `idempotent-replayed: true`. The key is the header together with the caller, the method and the URI,
/// without the parameters whose names suggest a credential.
/// With a [key rule](crate::IdempotentLayer::key), it is the caller together with what the rule finds.
///
/// | request | response |
/// |---|---|
/// | without the header | 400, or an ordinary run under [`allow_unguarded`](crate::IdempotentLayer::allow_unguarded) |
/// | while the first one still runs | 409 with `Retry-After`, after the layer's `wait` |
/// | with another body, apart from JSON's member order and whitespace, or a multipart boundary | 422 |
///
/// If a retry should run the handler again, return a [`Failure`](crate::Failure) (any error by `?`), or add
/// [`Retryable`](crate::layer::Retryable) to the response. Neither is stored. Nor is a 5xx after a failed step, or a response that
/// rejects the request (400, 401, 403, 408, 415, 422, 425, 429) or reports an outage (502 to 504).
///
/// A body of more than 1 MiB is not replayed, and the header `pushonce-body-omitted: true` says so. After
/// `lease.commit(tx)` no response can be stored, and a retry gets 204. POST and PATCH are guarded, and
/// [`guard_methods`](crate::IdempotentLayer::guard_methods) adds others.
#[derive(Clone)]
pub struct IdempotencyKey {
    caller: Option<Arc<Caller>>,
}

/// Returns who sends a request.
type Caller = dyn Fn(&Parts) -> Option<String> + Send + Sync;

impl IdempotencyKey {
    /// `caller` returns who sends the request, for example the account that your own middleware has put into the
    /// extensions. `None` rejects it with 401.
    ///
    /// Don't use the token itself, because a client may get a new one between two tries.
    pub fn of(caller: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static) -> Self {
        Self { caller: Some(Arc::new(caller)) }
    }

    /// For an API with one caller. Two callers with the same key would get each other's responses.
    pub fn of_anyone() -> Self {
        Self { caller: None }
    }
}

impl Sender for IdempotencyKey {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let unknown = || NotAccepted::Unproven("the caller is unknown".into());
        let caller =
            self.caller.as_ref().map(|caller| caller(request.head).ok_or_else(unknown)).transpose()?;
        let invalid = |why| NotAccepted::Malformed(format!("the header `Idempotency-Key` {why}").into());
        let key =
            key_header::read(&request.head.headers).map_err(invalid)?.filter(|key| !key.trim().is_empty());
        if key.as_ref().is_some_and(|key| key.len() > MAX_KEY_BYTES) {
            return Err(invalid("has more than 255 bytes"));
        }
        let head = request.head;
        let id = |uri: &dyn fmt::Display| {
            Some(join(&[caller.clone().unwrap_or_default(), format!("{} {uri}", head.method), key.clone()?]))
        };
        // `Router::nest` cuts the path, which may name a tenant.
        let uri = head.extensions.get::<OriginalUri>().map_or(&head.uri, |original| &original.0);
        // Builds without `serve` have stored records under the cut path.
        let former_id = if cfg!(not(feature = "serve")) && *uri != head.uri { id(&head.uri) } else { None };
        let (id, id_with_credentials) = match without_credentials(uri) {
            Some(public) => (id(&public), id(uri).map(Into::into)),
            None => (id(uri), None),
        };
        let event = Delivery::new(id, request.body.clone());
        Ok(event.with_origin(Origin::Client { caller, former_id, id_with_credentials }).into())
    }

    fn status(&self, outcome: Outcome, status: StatusCode) -> StatusCode {
        match outcome {
            Outcome::Unkeyed => StatusCode::BAD_REQUEST,
            Outcome::InProgress | Outcome::Lost => StatusCode::CONFLICT,
            Outcome::Conflict => StatusCode::UNPROCESSABLE_ENTITY,
            _ => status,
        }
    }

    fn sends(&self, method: &Method) -> bool {
        *method == Method::POST || *method == Method::PATCH
    }

    fn wants_answers(&self) -> bool {
        true
    }
}

/// `None` if the query has none. A key is logged and stored, and a client may get a new token between two tries.
fn without_credentials(uri: &Uri) -> Option<String> {
    let is_credential = |pair: &&str| {
        pair.split('=').next().is_some_and(|name| looks_like_credential(&Field::Query(name.into())))
    };
    let (credentials, others): (Vec<_>, Vec<_>) = uri.query()?.split('&').partition(is_credential);
    let separator = if others.is_empty() { "" } else { "?" };
    (!credentials.is_empty()).then(|| format!("{}{separator}{}", uri.path(), others.join("&")))
}

impl fmt::Debug for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyKey").finish_non_exhaustive()
    }
}
