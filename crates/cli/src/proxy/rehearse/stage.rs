//! `Client`: the stage of a rehearsal whose handler and fakes are in the parent process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use axum::{Extension, Router};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response};
use pushonce::__private::RemoteHandler;
use pushonce_rehearsal::{Failed, Faults, Observed, Stage};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::mpsc;

use super::Start;
use super::parent::Parent;
use super::routes::{Routes, build_parts};
use super::steps::Steps;
use crate::proxy::forward::{Call, Caller};
use crate::proxy::steps::lock;

const PERIOD: &str = "pushonce-period";

pub(super) struct Client {
    parent: Parent,
    start: Arc<Start>,
    routes: Routes,
    request: Request<Bytes>,
    /// The exception of the handler's last run.
    error: Arc<Mutex<Option<String>>>,
}

#[derive(Deserialize)]
struct AppResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
    error: Option<String>,
}

impl Client {
    pub(super) fn new(parent: Parent, start: Start, routes: Routes, request: Request<Bytes>) -> Self {
        Self { parent, start: Arc::new(start), routes, request, error: Arc::default() }
    }

    /// Has the parent call its handler for each run.
    fn relay_calls(&self) -> Caller {
        let (caller, mut calls) = mpsc::channel(1);
        let (parent, start, error) = (self.parent.clone(), self.start.clone(), self.error.clone());
        drop(tokio::spawn(async move {
            while let Some(Call { mut headers, response }) = calls.recv().await {
                let period = start
                    .period
                    .clone()
                    .or_else(|| headers.get(PERIOD).map(|real| fixed_period(real).into()));
                headers.extend(period.map(|period| (PERIOD, period)));
                if let Ok(mut reply) =
                    parent.ask::<AppResponse>(json!({ "ask": "call", "headers": headers })).await
                {
                    *lock(&error) = reply.error.take();
                    let _ = response.send(reply.into());
                }
            }
        }));
        Caller(caller)
    }
}

impl Stage for Client {
    async fn set_up(&self, faults: &Faults) -> Result<Router, Failed> {
        let parts = build_parts();
        parts
            .store
            .advance(SystemTime::from(self.start.now).duration_since(SystemTime::now()).unwrap_or_default());
        let route = self.routes.rehearsed.endpoint(&parts).map_err(|error| error.to_string())?.router;
        self.parent.serve(Steps::new(&parts, faults, &self.routes.consumers, &self.start.attributes));
        *lock(&self.error) = None;
        let (step, call) = (faults.take_failing_step(), faults.take_failing_call());
        self.parent
            .ask::<IgnoredAny>(json!({ "ask": "reset", "failing_step": step, "failing_call": call }))
            .await?;
        Ok(route.layer(Extension(self.relay_calls())).layer(Extension(RemoteHandler)))
    }

    fn request(&self, _: u32) -> axum::extract::Request {
        self.request.clone().map(Into::into)
    }

    async fn observe(&self) -> Result<Observed, Failed> {
        #[derive(Deserialize)]
        struct Seen {
            effects: Vec<String>,
            calls: Vec<Option<String>>,
            #[serde(default)]
            around_crashes: Vec<[Vec<String>; 2]>,
        }
        let sent = self.parent.steps().map(|steps| steps.sent());
        let Seen { effects, calls, around_crashes } =
            self.parent.ask(json!({ "ask": "effects", "sent": sent })).await?;
        Ok(Observed { effects, calls, around_crashes, error: lock(&self.error).take() })
    }
}

impl From<AppResponse> for Response<Bytes> {
    fn from(AppResponse { status, headers, body, .. }: AppResponse) -> Self {
        let mut response = Self::new(body.into());
        *response.status_mut() = status.try_into().unwrap_or(http::StatusCode::BAD_GATEWAY);
        let parse =
            |(name, value)| Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?));
        response.headers_mut().extend(headers.into_iter().filter_map(parse));
        response
    }
}

/// The same kind of period on 15 January 2026, so that a test's effects don't depend on the day on which it runs.
fn fixed_period(real: &str) -> &'static str {
    match real {
        _ if real.contains('T') => "2026-01-15T03+00:00",
        _ if real.contains('W') => "2026-W03",
        _ if real.len() == "2026-01".len() => "2026-01",
        _ => "2026-01-15",
    }
}
