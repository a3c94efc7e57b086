//! Streams an unguarded request to the service, and its response back.

use std::net::IpAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::StreamExt as _;
use http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use pushonce_core::task;

use super::headers::{self, has_token};
use super::upstream::{Upstream, bad_gateway};
use crate::BoxError;

pub(super) async fn stream(
    upstream: &Upstream,
    mut request: Request,
    peer: IpAddr,
) -> Result<Response, String> {
    // Any other protocol, such as h2c, could carry requests past the guard.
    let wants_upgrade = request.method() == Method::GET
        && is_websocket(request.headers())
        && has_token(request.headers(), CONNECTION, "upgrade");
    let client = wants_upgrade.then(|| upgrade::on(&mut request));
    headers::prepare(&mut request, Some(peer));
    if wants_upgrade {
        add_upgrade(request.headers_mut());
    }
    let mut response = upstream.send(request).await.map_err(|error| error.why)?;
    let client = client.filter(|_| is_websocket(response.headers()));
    headers::remove_hop_by_hop(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let Some(client) = client else { return Ok(bad_gateway()) };
        add_upgrade(response.headers_mut());
        drop(tokio::spawn(tunnel(client, upgrade::on(&mut response))));
    }
    if response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|media| media.as_bytes().starts_with(b"text/event-stream"))
    {
        // It would use up the whole drain, and its client reconnects.
        return Ok(
            response.map(|events| Body::from_stream(events.into_data_stream().take_until(task::stopping())))
        );
    }
    Ok(response.map(Body::new))
}

fn is_websocket(headers: &HeaderMap) -> bool {
    has_token(headers, UPGRADE, "websocket")
}

fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// The drain doesn't wait for this, and leaves it open for the service's close frame.
async fn tunnel(client: OnUpgrade, service: OnUpgrade) -> Result<(), BoxError> {
    let (client, service) = tokio::try_join!(client, service)?;
    tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(service)).await?;
    Ok(())
}
