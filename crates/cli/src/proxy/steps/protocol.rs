//! The HTTP routes of steps, which `docs/step-protocol.md` specifies.

use std::sync::Arc;

use axum::body::HttpBody as _;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequest as _, Path, RawQuery, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use pushonce::error::StepError;
use pushonce_core::__private::{Holder, NamedError, VALUE_LIMIT};
use pushonce_core::lease::PermanentFailure;
use pushonce_core::random;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::oneshot;
use tracing::Instrument as _;

use super::error::{ErrorResponse, RUN_ENDED, reject, reject_failed, reject_late};
use super::execute::{Report, execute};
use super::run_protocol::{act_or_report, read_data};
use super::signals::signal_without_run;
use super::value::StepValue;
use super::waiting::{reject_if_waiting, sleep, wait_for};
use super::{OpenStep, Running, Runs, lock};
use crate::output::chain;

impl Runs {
    pub(in crate::proxy) fn router(&self) -> Router {
        let step = post(begin).put(complete).delete(abort);
        let unnamed = any(async || reject(StatusCode::BAD_REQUEST, "the name of a step must not be empty"));
        Router::new()
            .route("/runs/{token}/{step}", step)
            .route("/runs/{token}/", unnamed)
            .route("/runs/{token}", get(read_data).post(act_or_report))
            .with_state(self.clone())
    }

    /// For signals outside a run, which need no token.
    pub(in crate::proxy) fn signals_router(&self) -> Router {
        Router::new().route("/signals", post(signal_without_run)).with_state(self.clone())
    }

    pub(super) fn get(&self, token: &str, step: Option<&str>) -> Result<Arc<Running>, ErrorResponse> {
        let run = lock(&self.running).get(token).cloned();
        run.ok_or_else(|| {
            let key = lock(&self.ended).iter().rfind(|(ended, _)| ended == token).map(|(_, key)| key.clone());
            reject_late(key.as_ref(), step)
        })
    }
}

async fn begin(
    State(runs): State<Runs>,
    Path((token, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ErrorResponse> {
    #[derive(Deserialize)]
    struct Begin {
        outer: String,
    }
    // The body is optional, and one without `outer` is ignored.
    let body = body.unwrap_or_default();
    let outer = serde_json::from_slice(&body).ok().map(|Begin { outer }| outer);
    let run = runs.get(&token, Some(&name))?;
    let at_most_once = match query.as_deref() {
        None | Some("") => false,
        Some("at-most-once") => true,
        Some("sleep" | "sleep=") => return Ok(sleep(run, name, &body).await?.into_response()),
        Some("wait" | "wait=") => return wait_for(run, name, &body).await,
        Some(_) => {
            return Err(reject(
                StatusCode::BAD_REQUEST,
                "the options of a step are `at-most-once`, `sleep` and `wait`",
            ));
        }
    };
    reject_if_waiting(&run, outer.as_deref()).inspect_err(|_| {
        run.span.in_scope(|| run.lease.iter().for_each(|lease| lease.holder().warn_if_beside_sleep(&name)));
    })?;
    lock(&run.reported).outer_steps.extend(outer.clone().map(|outer| (name.clone(), outer)));
    let begun_with = |id: String| {
        let body = if run.is_strict { json!({ "id": id, "strict": true }) } else { json!({ "id": id }) };
        Ok((StatusCode::CREATED, Json(body)).into_response())
    };
    let Some(lease) = run.lease.clone() else {
        lock(&run.reported).failed_steps.remove(&name);
        return begun_with(random::id().to_string());
    };
    let (begun, is_begun) = oneshot::channel();
    let (sender, ending) = oneshot::channel();
    let active = run.activate(&name).ok_or_else(|| reject_late(run.key(), Some(&name)))?;
    let step = async move {
        let step =
            Box::pin(Holder::inside_step(outer, execute(&lease, &active.name, at_most_once, begun, ending)));
        active.run.ended.run_until_cancelled(step).await.unwrap_or_else(|| Err(RUN_ENDED.into()))
    };
    let task = tokio::spawn(step.instrument(run.span.clone()));
    if let Ok(id) = is_begun.await {
        lock(&run.steps).insert(name, OpenStep { sender, task, rejected: None });
        return begun_with(id);
    }
    Ok(match task.await.unwrap_or_else(|error| Err(error.into())) {
        Ok(Some(value)) => ([(CONTENT_TYPE, "application/json")], value.0?.get().to_owned()).into_response(),
        Ok(None) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => {
            let failure =
                error.downcast::<PermanentFailure>().map_err(|error| reject_failed(&run, &name, &error))?;
            let body = match failure.error_type {
                Some(class) => json!({ "message": failure.reason, "type": class }),
                None => json!({ "message": failure.reason }),
            };
            (StatusCode::UNPROCESSABLE_ENTITY, Json(body)).into_response()
        }
    })
}

async fn complete(
    State(runs): State<Runs>,
    Path((token, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    request: Request,
) -> Result<StatusCode, ErrorResponse> {
    let run = runs.get(&token, Some(&name))?;
    let receive = async {
        let size = request.body().size_hint().exact().and_then(|size| usize::try_from(size).ok());
        let reserved = match &run.lease {
            Some(lease) => lease.holder().reserve_value(size.unwrap_or(VALUE_LIMIT).min(VALUE_LIMIT)).await,
            None => None,
        };
        (reserved, Bytes::from_request(request, &()).await)
    };
    let received = run.ended.run_until_cancelled(receive).await;
    let (_reserved, body) = received.ok_or_else(|| reject_late(run.key(), Some(&name)))?;
    let unread = |error: BytesRejection| reject(error.status(), &error.body_text());
    let report = match query.as_deref().map(|query| query.trim_end_matches('=')) {
        Some("failed") => Report::Failed(parse_failure(&body.map_err(unread)?)?),
        Some("unserializable") => {
            let reason = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
            Report::Done(StepValue(Err((StatusCode::CONFLICT, reason))))
        }
        // The side effect has happened, so an unknown option must not keep it from being recorded.
        _ => return record_value(&run, &name, StepValue::parse(body).map_err(unread)?).await,
    };
    record(&run, &name, report).await
}

fn parse_failure(body: &[u8]) -> Result<NamedError, ErrorResponse> {
    let invalid =
        |_| reject(StatusCode::BAD_REQUEST, r#"expected JSON such as {"message": "card declined"}"#);
    serde_json::from_slice(body).map_err(invalid)
}

async fn record_value(run: &Running, name: &str, value: StepValue) -> Result<StatusCode, ErrorResponse> {
    let Err((status, why)) = &value.0 else { return record(run, name, Report::Done(value)).await };
    let invalid = reject(*status, &format!("step `{name}`: {why}"));
    if invalid.0 == StatusCode::BAD_REQUEST
        && let Some(step) = lock(&run.steps).get_mut(name)
        && !run.activity.borrow().has_responded
    {
        step.rejected = Some(value);
        return Err(invalid);
    }
    let _ = record(run, name, Report::Done(value)).await;
    Err(invalid)
}

async fn record(run: &Running, name: &str, report: Report) -> Result<StatusCode, ErrorResponse> {
    if run.lease.is_none() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let step = lock(&run.steps).remove(name);
    let step =
        step.ok_or_else(|| reject(StatusCode::CONFLICT, "this step was not begun: POST comes before PUT"))?;
    if lock(&run.reported).asking_steps.contains(name) {
        const WHY: &str = "it has asked for a later retry";
        step.abort(WHY.to_owned()).await;
        return Err(reject(StatusCode::TOO_EARLY, WHY));
    }
    let OpenStep { sender, task, .. } = step;
    // An error means that the run has ended, which `task` says too.
    let _ = sender.send(report);
    match task.await.unwrap_or_else(|error| Err(error.into())) {
        Err(error) if matches!(error.downcast_ref(), Some(StepError::Unwritable { .. })) => {
            tracing::warn!(parent: &run.span, step = name, error = chain(&*error), "a step failed");
        }
        Err(error) if !error.is::<PermanentFailure>() => return Err(reject_failed(run, name, &error)),
        _ => {}
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn abort(
    State(runs): State<Runs>,
    Path((token, name)): Path<(String, String)>,
    error: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ErrorResponse> {
    let run = runs.get(&token, Some(&name))?;
    let error = String::from_utf8_lossy(&error.unwrap_or_default()).trim().to_owned();
    let error = if error.is_empty() { "the step failed".to_owned() } else { error };
    let step = lock(&run.steps).remove(&name);
    match step {
        Some(step) => step.abort(error).await,
        None if run.lease.is_none() => run.note_failed_step(&name, &error),
        None => {}
    }
    Ok(StatusCode::NO_CONTENT)
}
