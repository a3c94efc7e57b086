//! A service's signals and cancels to other keys, which `docs/step-protocol.md` specifies.
//!
//! In a run each is a step, so that a wake doesn't repeat it for a later use of that key.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use http::header::ORIGIN;
use http::{HeaderMap, StatusCode};
use pushonce::error::StepError;
use pushonce::inbox::{Cancelled, Inbox, SignalError};
use pushonce::key::{IntoKey as _, Key};
use pushonce_core::__private::{Holder, event_name};
use pushonce_core::key::join;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tracing::Instrument as _;

use super::error::{ErrorResponse, reject, reject_failed, reject_late};
use super::waiting::reject_if_waiting;
use super::{Running, Runs, lock};
use crate::output::chain;

const EXPECTED: &str = r#"expected JSON such as {"consumer": "trials", "key": ["acme", 42], "name": "paid", "value": 7}, whose key is a string, an integer or a list of those. A cancel has no name"#;

#[derive(Deserialize)]
struct Body {
    consumer: String,
    key: Option<Value>,
    /// In place of `key`, if the signal is only for an event that has begun.
    existing_key: Option<Value>,
    name: Option<String>,
    value: Option<Box<RawValue>>,
    outer: Option<String>,
}

/// A signal, or a cancel.
struct Message {
    key: Key,
    needs_event: bool,
    signal: Option<(String, Option<Box<RawValue>>)>,
    outer: Option<String>,
}

impl Message {
    fn parse(body: &[u8], is_signal: bool) -> Result<Self, ErrorResponse> {
        let invalid = || reject(StatusCode::BAD_REQUEST, EXPECTED);
        let Body { consumer, key, existing_key, name, value, outer } =
            serde_json::from_slice(body).map_err(|_| invalid())?;
        let needs_event = existing_key.is_some();
        let key = key.xor(existing_key).filter(|_| is_signal || !needs_event).ok_or_else(invalid)?;
        let parts = key.as_array().map_or(std::slice::from_ref(&key), Vec::as_slice);
        let parts: Option<Vec<_>> = parts.iter().map(to_part).collect();
        let parts = parts.filter(|_| name.is_some() == is_signal).ok_or_else(invalid)?;
        let key = (consumer, join(&parts)).into_key();
        let key = key.map_err(|error| reject(StatusCode::BAD_REQUEST, &error.to_string()))?;
        Ok(Self { key, needs_event, signal: name.map(|name| (name, value)), outer })
    }

    /// Without the key's text, which its route may keep out of the logs.
    fn step_name(&self) -> String {
        let target = format!("{}:#{}", self.key.consumer(), event_name(self.key.text()));
        match &self.signal {
            Some((name, _)) => format!("signal/{name}/{target}"),
            None => format!("cancel/{target}"),
        }
    }

    async fn send(&self, inbox: &Inbox) -> Result<String, SignalError> {
        let result = match &self.signal {
            Some((name, value)) if self.needs_event => {
                inbox.signal_existing(&self.key, name, value).await?.name()
            }
            Some((name, value)) => inbox.signal(&self.key, name, value).await?.name(),
            None => {
                inbox.find_addressees(&self.key).await?;
                match inbox.cancel(&self.key).await? {
                    Cancelled::Running => "running",
                    Cancelled::NotBegun => "not-begun",
                    Cancelled::AlreadyDone => "already-done",
                    _ => "unfinished",
                }
            }
        };
        Ok(result.to_owned())
    }
}

fn to_part(part: &Value) -> Option<String> {
    match part {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        _ => None,
    }
}

/// A signal from outside any run. A browser's request is rejected, because any website can make one to a local port.
pub(super) async fn signal_without_run(
    State(runs): State<Runs>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Value>, ErrorResponse> {
    if !runs.at.ip().is_loopback() || headers.contains_key(ORIGIN) {
        let why =
            "outside a run, only the service can signal, and only if PUSHONCE_LOCAL is a loopback address";
        return Err(reject(StatusCode::FORBIDDEN, why));
    }
    let result =
        Message::parse(&body, true)?.send(&runs.inbox).await.map_err(|error| reject_unsent(&error))?;
    Ok(Json(json!({ "result": result })))
}

pub(super) async fn signal_or_cancel(
    inbox: Inbox,
    run: Arc<Running>,
    body: &[u8],
    is_signal: bool,
) -> Result<Json<Value>, ErrorResponse> {
    let kind = if is_signal { "signal" } else { "cancel" };
    let message =
        Message::parse(body, is_signal).inspect_err(|(_, why)| run.note_failed_step(kind, why.trim()))?;
    reject_if_waiting(&run, message.outer.as_deref())?;
    let mut name = message.step_name();
    if let Some((_, value)) = &message.signal {
        // A second value is no repeat of the first step.
        let value = event_name(value.as_ref().map_or("null", |value| value.get()));
        if *lock(&run.first_values).entry(name.clone()).or_insert_with(|| value.clone()) != value {
            name = format!("{name}/{value}");
        }
    }
    let active = run.activate(&name).ok_or_else(|| reject_late(run.key(), Some(&name)))?;
    // Unlike other steps, it may be asked for twice in a run.
    let sent = lock(&run.sent).entry(name.clone()).or_default().clone();
    let send = async move {
        let (run, name) = (&active.run, &active.name);
        let step = async || {
            let Some(lease) = &run.lease else {
                return message.send(&inbox).await.map_err(|error| reject_unsent(&error));
            };
            let step = Box::pin(lease.run_step(name, |_| message.send(&inbox)));
            Holder::inside_step(message.outer.clone(), step).await.map_err(|error: StepError| {
                let unsent = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
                unsent.map(reject_unsent).unwrap_or_else(|| reject_failed(run, name, &error.into()))
            })
        };
        sent.get_or_try_init(step).await.cloned()
    };
    // In a task, so that a client that disconnects doesn't drop it.
    let result = tokio::spawn(send.instrument(run.span.clone())).await;
    let result = result.map_err(|error| reject_failed(&run, &name, &error.into()))??;
    Ok(Json(json!({ "result": result })))
}

fn reject_unsent(error: &SignalError) -> ErrorResponse {
    let status = match error {
        SignalError::Store(_) | SignalError::NotWoken(_) => StatusCode::SERVICE_UNAVAILABLE,
        SignalError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::BAD_REQUEST,
    };
    reject(status, &chain(error))
}
