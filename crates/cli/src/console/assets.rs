//! The files of the page, which are compiled into the CLI.

use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use serde_json::Value;

/// With Trusted Types and no policy, the browser rejects every string that would be parsed as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
    trusted-types 'none'";

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("page/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "actions.js",
    "body.js",
    "cache.js",
    "chart.css",
    "chart.js",
    "cli.js",
    "dialog.css",
    "dialog.js",
    "dom.js",
    "events.js",
    "findings.js",
    "format.js",
    "keyboard.js",
    "layout.css",
    "listing.js",
    "main.js",
    "replay-dialog.js",
    "replay.js",
    "request.js",
    "router.js",
    "scan.js",
    "screen.js",
    "selection.js",
    "settings.js",
    "status.js",
    "storage.js",
    "table.css",
    "table.js",
    "text.js",
    "theme.css",
    "theme.js",
    "timeline.css",
    "timeline.js",
    "views/event.js",
    "views/events.js",
    "views/overview.js",
    "views/search.js",
    "views/tasks.js",
    "widgets.css",
    "widgets.js",
];

pub(super) fn index(settings: &Value) -> Response {
    // A `<` could end the script element.
    let page =
        include_str!("page/index.html").replace("SETTINGS", &settings.to_string().replace('<', "\\u003c"));
    respond("text/html; charset=utf-8", page)
}

pub(super) async fn file(Path(name): Path<String>) -> Response {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let content_type = match name.rsplit_once('.') {
        Some((_, "css")) => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    respond(content_type, (*content).to_owned())
}

fn respond(content_type: &'static str, body: String) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, body).into_response()
}
