//! The HTTP routes on which a function hands over an event.
//!
//! `POST URL` with a structured CloudEvent returns 200 with an [`outcome`], or 201 with the `headers` of a run and its `id`.
//! The function then calls its handler, and gets the outcome from `PUT URL/ID` after a success, or else `DELETE URL/ID`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{post, put};
use axum::{Json, Router};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode, Uri};
use pushonce::__private::RemoteHandler;
use pushonce_core::__private::OtherWork;
use pushonce_core::lease::Reason;
use pushonce_core::outcome::HEADER;
use pushonce_core::random;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tower_service::Service as _;

use crate::proxy::forward::{Call, Caller};
use crate::proxy::steps::lock;

const SHARED_CONSUMER: &str = "another function has used this key, so this one has not run. Give each function a consumer \
    of its own. If they share their keys on purpose, or this function was renamed, set the option `shared-consumer`";
const CONFLICT: &str = "an event with other data has used this key, so this one has not run. To run once for each event, \
    remove the option `key`. To skip such events on purpose, set `payload_check` (`payloadCheck` in Node.js) to \"off\"";

#[derive(Clone)]
pub(super) struct Handover {
    route: Router,
    path: Uri,
    /// After this time, the platform gives up on an event.
    timeout: Duration,
    running: Arc<Mutex<HashMap<String, Running>>>,
    /// Cancelled once an event has been admitted or skipped.
    pub(super) first_claim: CancellationToken,
}

struct Running {
    response: oneshot::Sender<Response<Bytes>>,
    delivery: JoinHandle<Response>,
}

impl Handover {
    pub(super) fn new(route: Router, path: Uri, timeout: Duration) -> Self {
        Self { route, path, timeout, running: Arc::default(), first_claim: CancellationToken::new() }
    }

    pub(super) fn router(self, path: &str) -> Router {
        Router::new()
            .route(path, post(begin))
            .route(&format!("{path}/{{id}}"), put(end).delete(end))
            .with_state(self)
    }
}

async fn begin(State(mut handover): State<Handover>, request: Request) -> Response {
    let _claim = handover.first_claim.drop_guard();
    let (caller, mut calls) = mpsc::channel(1);
    let mut request = Request::new(request.into_body());
    (*request.method_mut(), *request.uri_mut()) = (Method::POST, handover.path);
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/cloudevents+json"));
    request.extensions_mut().insert(Caller(caller));
    request.extensions_mut().insert(RemoteHandler);
    let delivery = handover.route.call(request);
    let mut delivery = tokio::spawn(warn_after(handover.timeout, async { delivery.await.into_response() }));
    let Call { headers, response } = tokio::select! {
        Some(call) = calls.recv() => call,
        response = &mut delivery => return outcome(response.ok()),
    };
    let id = random::id().to_string();
    lock(&handover.running).insert(id.clone(), Running { response, delivery });
    (StatusCode::CREATED, Json(json!({ "id": id, "headers": headers }))).into_response()
}

async fn warn_after(timeout: Duration, delivery: impl Future<Output = Response>) -> Response {
    static WARNING: Once = Once::new();
    let mut delivery = std::pin::pin!(delivery);
    if let Ok(response) = tokio::time::timeout(timeout, &mut delivery).await {
        return response;
    }
    WARNING.call_once(|| {
        tracing::warn!(
            "a run has taken over {timeout:?}. After its timeout, Google freezes a function and retries the event, so the \
             step in progress can run twice. Unless you have done so, raise `timeoutSeconds`, `timeout_sec` or `--timeout`"
        );
    });
    delivery.await
}

async fn end(State(handover): State<Handover>, Path(id): Path<String>, method: Method) -> Response {
    let Some(Running { response, delivery }) = lock(&handover.running).remove(&id) else {
        return outcome(None);
    };
    let mut ended = Response::default();
    *ended.status_mut() =
        if method == Method::PUT { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    let _ = response.send(ended);
    outcome(delivery.await.ok())
}

/// An object whose `retry` is null if the function may return, and otherwise says why it must fail.
fn outcome(response: Option<Response>) -> Response {
    let retry = match response {
        None => Some("the end of its run is unknown".to_owned()),
        // A function has no replay, so the platform's retry must run the event once the consumer is corrected.
        Some(response) if response.extensions().get() == Some(&OtherWork::Route) => {
            Some(SHARED_CONSUMER.to_owned())
        }
        Some(response) if response.extensions().get::<OtherWork>().is_some() => Some(CONFLICT.to_owned()),
        Some(response) if response.status().is_success() => None,
        Some(response) if response.headers().get(HEADER).is_some_and(|name| name == "conflict") => {
            Some(CONFLICT.to_owned())
        }
        Some(response) => {
            let name = response.headers().get(HEADER).and_then(|name| name.to_str().ok());
            let reason = response.extensions().get().map(|Reason(reason)| format!(": {reason}"));
            Some(format!("{}{}", name.unwrap_or(response.status().as_str()), reason.unwrap_or_default()))
        }
    };
    Json(json!({ "retry": retry })).into_response()
}
