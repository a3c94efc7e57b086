//! `Client`: the stage of a rehearsal whose handler and fakes are in the parent process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use axum::extract::State;
use axum::{Extension, Router};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use pushonce::__private::RemoteHandler;
use pushonce_rehearsal::{Checked, Failed, Faults, History, Observed, Pair, Stage, check_reset};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tower_service::Service as _;

use super::Start;
use super::parent::Parent;
use super::routes::{NoRoute, Routes, build_parts};
use super::steps::Steps;
use crate::BoxError;
use crate::proxy::forward::{Call, Caller};
use crate::proxy::route::example_period;
use crate::proxy::steps::lock;

const PERIOD: &str = "pushonce-period";

const NEEDS_ROUTE: &str =
    "two events meet only on their real routes, but neither path has one: pass the proxy's file as `routes`";

pub(super) struct Client {
    parent: Parent,
    events: Arc<[Event]>,
    /// Those of all routes. Empty if the test has no route.
    consumers: Vec<(String, usize)>,
    /// The exception of the handler's last run.
    error: Arc<Mutex<Option<String>>>,
    after_first_reset: OnceLock<Vec<String>>,
}

struct Event {
    start: Start,
    routes: Routes,
    request: Request<Bytes>,
}

/// A request extension with the index of the event that it delivers.
#[derive(Clone)]
struct Index(usize);

#[derive(Deserialize)]
struct AfterReset {
    /// `None` if they can't be read before the handler has run.
    effects: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct AppResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
    error: Option<String>,
}

impl Client {
    pub(super) fn new(parent: Parent, starts: Vec<Start>) -> Result<Self, BoxError> {
        let read = |start| Routes::read(&start).map(|(routes, request)| Event { start, routes, request });
        let events: Arc<[Event]> = starts.into_iter().map(read).collect::<Result<_, _>>()?;
        let consumers: Vec<_> = events.iter().flat_map(|event| event.routes.consumers.clone()).collect();
        if events.len() > 1 && consumers.is_empty() {
            return Err(NoRoute(NEEDS_ROUTE.to_owned()).into());
        }
        Ok(Self { parent, events, consumers, error: Arc::default(), after_first_reset: OnceLock::new() })
    }

    /// Has the parent call its handler for each run.
    fn relay_calls(&self, faults: Faults) -> Caller {
        let (caller, mut calls) = mpsc::channel(1);
        let (parent, events, error) = (self.parent.clone(), self.events.clone(), self.error.clone());
        drop(tokio::spawn(async move {
            while let Some(Call { mut headers, response }) = calls.recv().await {
                let period = events[0]
                    .start
                    .period
                    .clone()
                    .or_else(|| headers.get(PERIOD).map(|real| fixed_period(real).into()));
                headers.extend(period.map(|period| (PERIOD, period)));
                let call = json!({ "ask": "call", "event": faults.last_event(), "headers": headers });
                if let Ok(mut reply) = parent.ask::<AppResponse>(call).await {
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
        let now = SystemTime::from(self.events[0].start.now);
        parts.store.advance(now.duration_since(SystemTime::now()).unwrap_or_default());
        let (caller, mut routers) = (self.relay_calls(faults.clone()), Vec::new());
        for Event { routes, request, .. } in self.events.iter() {
            // A path without a route is a page of the app, such as a form that sends a signal.
            let router = match routes.consumers.is_empty() && !self.consumers.is_empty() {
                true => Router::new().fallback(pass_through).with_state(caller.clone()),
                false => routes.rehearsed.endpoint(&parts).map_err(|error| error.to_string())?.router,
            };
            routers.push((request.uri().path().to_owned(), router));
        }
        let dispatch = move |request: axum::extract::Request| {
            let by_path =
                || routers.iter().position(|(path, _)| path == request.uri().path()).unwrap_or_default();
            let index = request.extensions().get().map_or_else(by_path, |Index(index)| *index);
            routers[index].1.clone().call(request)
        };
        let attributes = self.events.iter().map(|event| event.start.attributes.clone()).collect();
        let receivers = self.events.iter().filter(|_| self.events.len() > 1);
        let receivers =
            receivers.filter_map(|event| Some(event.routes.rehearsed.consumer().ok()?.to_owned()));
        self.parent.serve(Steps::new(&parts, faults, &self.consumers, receivers.collect(), attributes));
        *lock(&self.error) = None;
        let (step, call) = (faults.take_failing_step(), faults.take_failing_call());
        let reset = json!({ "ask": "reset", "failing_step": step, "failing_call": call });
        if let Some(effects) = self.parent.ask::<AfterReset>(reset).await?.effects {
            check_reset(self.after_first_reset.get_or_init(|| effects.clone()), &effects)?;
        }
        Ok(Router::new().fallback(dispatch).layer(Extension(caller)).layer(Extension(RemoteHandler)))
    }

    fn request(&self, event: usize, _: u32) -> axum::extract::Request {
        let mut request = self.events[event].request.clone().map(Into::into);
        request.extensions_mut().insert(Index(event));
        request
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

impl Pair for Client {
    async fn announce(&self, event: usize) -> Result<(), Failed> {
        self.parent.ask::<IgnoredAny>(json!({ "ask": "arrive", "event": event })).await.map(drop)
    }

    async fn check(&self, history: History) -> Result<Option<Checked>, Failed> {
        #[derive(Deserialize)]
        struct Reply {
            checked: Option<Checked>,
        }
        Ok(self.parent.ask::<Reply>(json!({ "ask": "check", "history": history })).await?.checked)
    }
}

async fn pass_through(State(Caller(caller)): State<Caller>) -> StatusCode {
    let (response, end) = oneshot::channel();
    let _ = caller.send(Call { headers: BTreeMap::new(), response }).await;
    end.await.map_or(StatusCode::BAD_GATEWAY, |response| response.status())
}

impl From<AppResponse> for Response<Bytes> {
    fn from(AppResponse { status, headers, body, .. }: AppResponse) -> Self {
        let mut response = Self::new(body.into());
        *response.status_mut() = status.try_into().unwrap_or(StatusCode::BAD_GATEWAY);
        let parse = |(name, value): (String, String)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value.into_bytes()).ok()?))
        };
        response.headers_mut().extend(headers.into_iter().filter_map(parse));
        response
    }
}

/// The same kind of period on a fixed day.
fn fixed_period(real: &str) -> &'static str {
    let unit = match real {
        _ if real.contains('T') => "hour",
        _ if real.contains('W') => "week",
        _ if real.len() == "2026-01".len() => "month",
        _ => "day",
    };
    example_period(unit).unwrap_or_default()
}
