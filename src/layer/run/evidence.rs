//! Checks that a successful response really means that the handler has run and finished its steps.

use std::any::Any;

use axum::extract::{MatchedPath, NestedPath, OriginalUri};
use axum_core::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use http::{Request, Response, StatusCode, Uri};

use crate::form::media_type;
use crate::layer::config::{Config, Mode};
use pushonce_core::__private::{Handled, UnfinishedStep};
use pushonce_core::lease::Lease;
use pushonce_core::store::BoxError;

/// A compressed body can't be searched for HTML tags. Up to this size, it is assumed to be a short reply such as `OK`.
const MAX_COMPRESSED_WORD_BYTES: usize = 100;

#[derive(Debug, thiserror::Error)]
#[error(
    "the response is a whole HTML page, so the handler may not have run: check the route's path, and any catch-all page or \
     login middleware. If the page is the handler's own, set `lenient` (`strict = false` in the proxy)"
)]
struct HtmlPage;

/// Fails if the handler may not have done its work. If its transaction has completed the key, no retry would run, so this
/// returns its unfinished step instead.
pub(super) fn check_success(
    config: &Config,
    lease: Option<&Lease>,
    response: &Response<Bytes>,
    is_truncated: bool,
) -> Result<Option<UnfinishedStep>, BoxError> {
    // A message without a key has no lease, so the proxy reports its unfinished step in the response's extensions.
    let reported = || response.extensions().get().cloned();
    let unfinished = lease.and_then(|lease| lease.holder().unfinished_step()).or_else(reported);
    if lease.is_some_and(|lease| lease.holder().is_result_final()) {
        return Ok(unfinished);
    }
    match unfinished {
        Some(step) => Err(step.into()),
        None if config.is_strict && config.mode == Mode::Events && is_html_page(response, is_truncated) => {
            Err(HtmlPage.into())
        }
        None => Ok(None),
    }
}

/// Whether the response is a whole HTML page. The content type isn't enough, as Flask sends even `OK` as `text/html`.
fn is_html_page(response: &Response<Bytes>, is_truncated: bool) -> bool {
    let media = response.headers().get(CONTENT_TYPE).and_then(|media| media.to_str().ok());
    if media.is_none_or(|media| media_type(media) != "text/html") {
        return false;
    }
    let body = response.body();
    if response.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return is_truncated || body.len() > MAX_COMPRESSED_WORD_BYTES;
    }
    let has = |tag: &[u8]| body.windows(tag.len()).any(|window| window.eq_ignore_ascii_case(tag));
    is_truncated || has(b"<!doctype html") || has(b"<html")
}

/// Facts about a request that show later whether its response came from the router instead of a handler.
pub(super) struct Routing {
    /// Set if no route has matched. The layer still sees the request, because `Router::layer` also wraps the fallback.
    pub(super) fallback: Option<Handled>,
    /// The request's URI, used to detect a router's redirect so that it isn't stored. `Some` only with `Idempotency-Key`.
    uri: Option<Uri>,
}

impl Routing {
    pub(super) fn of<B: 'static>(config: &Config, request: &mut Request<B>) -> Self {
        let (extensions, original) = (request.extensions(), request.extensions().get::<OriginalUri>());
        let is_matched =
            extensions.get::<MatchedPath>().is_some() || extensions.get::<NestedPath>().is_some();
        let uri = original.map_or(request.uri(), |original| &original.0);
        let routing = Self {
            fallback: (original.is_some() && !is_matched).then(Handled::default),
            uri: (config.mode == Mode::Api).then(|| uri.clone()),
        };
        if let Some(handled) = routing.fallback.clone()
            && let Some(body) = (request.body_mut() as &mut dyn Any).downcast_mut::<Body>()
        {
            let mut data = std::mem::take(body).into_data_stream();
            *body = Body::from_stream(stream::poll_fn(move |context| {
                handled.set();
                data.poll_next_unpin(context)
            }));
        }
        routing
    }

    /// Returns the reason if the router has responded without calling a handler, and `None` otherwise.
    /// A success for an event then becomes 404, so that the sender retries.
    pub(super) fn explain(&self, response: &mut Response<Bytes>) -> Option<&'static str> {
        const NO_ROUTE: &str =
            "no route has this path: check the sender's URL, and add the layer with `route_layer`";
        match response.status() {
            StatusCode::NOT_FOUND if self.fallback.is_some() => Some(NO_ROUTE),
            status if status.is_success() && self.fallback.as_ref().is_some_and(|handled| !handled.get()) => {
                if self.uri.is_none() {
                    *response = Response::default();
                    *response.status_mut() = StatusCode::NOT_FOUND;
                }
                Some(NO_ROUTE)
            }
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => {
                let (from, to) = (self.uri.as_ref()?.path(), redirect_target(response)?);
                (from != to.path() && from.trim_end_matches('/') == to.path().trim_end_matches('/'))
                    .then_some("the service only redirects to add or remove a trailing slash")
            }
            _ => None,
        }
    }
}

pub(super) fn redirect_target(response: &Response<Bytes>) -> Option<Uri> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
    Uri::try_from(location.as_bytes()).ok()
}
