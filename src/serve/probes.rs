//! The routes that `serve` adds: health, the startup probe and metrics.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::{StatusCode, Uri};

use pushonce_core::__private::startup;

/// Below the one second that a probe waits by default.
const STARTUP_WAIT: Duration = Duration::from_millis(500);

/// The response to a GET, given that of the app's router.
pub async fn respond_to_probe(uri: &Uri, routed: Response) -> Response {
    // Google doesn't say whether a probe's path can have a query, or whether its `?` is escaped.
    let (path, query) = uri.path().split_once("%3F").unwrap_or((uri.path(), uri.query().unwrap_or_default()));
    let (path, query) = if path == "/healthz/startup" { ("/healthz", "startup") } else { (path, query) };
    let response = match (path, routed.status().as_u16()) {
        // A router-wide auth layer or a catch-all rejects a probe before it can get a 404. Google's front end keeps
        // `/healthz` to itself, so use `/health` from outside Cloud Run.
        ("/healthz", 400..=422) | ("/health", 404 | 405) => Response::new("ok".into()),
        ("/healthz" | "/health", 200..400) => routed,
        #[cfg(feature = "prometheus")]
        ("/metrics", 404) => {
            return pushonce_telemetry::Prometheus::installed()
                .cloned()
                .map_or(routed, IntoResponse::into_response);
        }
        _ => return routed,
    };
    if matches!(query, "startup" | "startup=") && !startup::probe(STARTUP_WAIT).await {
        return (StatusCode::SERVICE_UNAVAILABLE, "the store has not responded yet; the log says why\n")
            .into_response();
    }
    response
}
