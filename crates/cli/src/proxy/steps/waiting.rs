//! A service's sleeps, waits for signals and later retries, which `docs/step-protocol.md` specifies.
//!
//! The proxy remembers each, so the run waits whatever the service responds.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use http::{HeaderValue, StatusCode};
use pushonce::error::StepError;
use pushonce::{Failure, Lease};
use pushonce_core::__private::{Holder, MAX_WAIT, WaitEnd};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tracing::Instrument as _;

use super::error::{ErrorResponse, reject, reject_failed, reject_late};
use super::{Running, lock};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sleep {
    seconds: Option<f64>,
    until: Option<DateTime<Utc>>,
    outer: Option<String>,
    #[serde(default)]
    interim: bool,
}

enum End {
    After(Duration),
    At(SystemTime),
}

/// `None` for a negative number. One beyond the limit stays so, without overflowing.
pub(super) fn to_duration(seconds: f64) -> Option<Duration> {
    (seconds >= 0.0).then(|| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX).min(MAX_WAIT * 2))
}

/// The failure that the response header `pushonce-retry-after` stands for.
pub(in crate::proxy) fn parse_retry_after(value: &HeaderValue) -> Failure {
    let wait = value.to_str().ok().and_then(|seconds| to_duration(seconds.trim().parse().ok()?));
    let invalid =
        || Failure::new("the header `pushonce-retry-after` is invalid: expected seconds, such as 3600");
    wait.map_or_else(invalid, |wait| pushonce::RetryAfter::new(wait).into())
}

/// The longest wait counts. The step that asks can't be recorded any more, nor can those around it, or the retry would
/// skip them.
pub(super) fn ask_for_retry(run: &Running, wait: Duration, mut step: Option<String>) {
    let mut reported = lock(&run.reported);
    reported.retry_after = reported.retry_after.max(Some(wait));
    while let Some(name) = step.filter(|name| reported.asking_steps.insert(name.clone())) {
        step = reported.outer_steps.get(&name).cloned();
    }
}

/// So no `catch` or `finally` undoes work that the wake continues. A step inside an open one may still begin, so that the
/// open one can finish.
pub(super) fn reject_if_waiting(run: &Running, outer: Option<&str>) -> Result<(), ErrorResponse> {
    let is_waiting = run.is_asleep() || lock(&run.reported).retry_after.is_some();
    if is_waiting && outer.is_none() { Err(too_early()) } else { Ok(()) }
}

fn too_early() -> ErrorResponse {
    reject(StatusCode::TOO_EARLY, "the run waits: end the handler, and a timer calls it again")
}

/// Succeeds only if the sleep is over.
pub(super) async fn sleep(run: Arc<Running>, name: String, body: &[u8]) -> Result<StatusCode, ErrorResponse> {
    let is_ahead = begin(&run, name, body, false, async |lease, name, end| match end {
        End::After(duration) => {
            lease.holder().begin_sleep(&name, lease.holder().now() + duration, false).await
        }
        End::At(time) => lease.holder().begin_sleep(&name, time, true).await,
    });
    if is_ahead.await? { Err(too_early()) } else { Ok(StatusCode::NO_CONTENT) }
}

/// Succeeds only if the signal has come, or the wait has timed out.
pub(super) async fn wait_for(
    run: Arc<Running>,
    name: String,
    body: &[u8],
) -> Result<Response, ErrorResponse> {
    #[derive(Serialize)]
    struct Signal {
        value: Box<RawValue>,
    }
    let is_interim = serde_json::from_slice(body).is_ok_and(|Sleep { interim, .. }| interim);
    let ended_by = begin(&run, name, body, true, async move |lease, name, end| {
        let timeout = match end {
            End::After(timeout) => timeout,
            End::At(time) => time.duration_since(lease.holder().now()).unwrap_or_default(),
        };
        lease.holder().begin_wait(&name, timeout, is_interim).await
    });
    Ok(match ended_by.await?.ok_or_else(too_early)? {
        WaitEnd::Signal(value) => Json(Signal { value }).into_response(),
        WaitEnd::Timeout => StatusCode::NO_CONTENT.into_response(),
    })
}

async fn begin<T: Send + 'static, F: Future<Output = Result<T, StepError>> + Send>(
    run: &Arc<Running>,
    name: String,
    body: &[u8],
    awaits_signal: bool,
    record: impl FnOnce(Lease, String, End) -> F + Send + 'static,
) -> Result<T, ErrorResponse> {
    let refuse = |status, why| {
        run.note_failed_step(&name, why);
        reject(status, why)
    };
    let Some(lease) = run.lease.clone() else {
        return Err(refuse(
            StatusCode::CONFLICT,
            "a message without a key can't sleep: check the route's key rule",
        ));
    };
    let (end, outer) = parse(body).ok_or_else(|| {
        refuse(
            StatusCode::BAD_REQUEST,
            r#"expected JSON such as {"seconds": 60} or {"until": "2030-01-31T12:00:00Z"}, whose time has a zone"#,
        )
    })?;
    // The lease refuses a wait for a signal beside another sleep.
    if lease.holder().sleeper().is_none_or(|other| !other.awaits_signal && !awaits_signal) {
        reject_if_waiting(run, outer.as_deref())?;
    }
    let active = run.activate(&name).ok_or_else(|| reject_late(run.key(), Some(&name)))?;
    // In a task, so that a client that disconnects doesn't drop it.
    let begin =
        async move { Box::pin(Holder::inside_step(outer, record(lease, active.name.clone(), end))).await };
    let begun = tokio::spawn(begin.instrument(run.span.clone())).await;
    begun.map_err(Into::into).and_then(|begun| Ok(begun?)).map_err(|error| reject_failed(run, &name, &error))
}

fn parse(body: &[u8]) -> Option<(End, Option<String>)> {
    match serde_json::from_slice(body).ok()? {
        Sleep { seconds: Some(seconds), until: None, outer, .. } => {
            Some((End::After(to_duration(seconds)?), outer))
        }
        Sleep { seconds: None, until: Some(until), outer, .. } => Some((End::At(until.into()), outer)),
        _ => None,
    }
}
