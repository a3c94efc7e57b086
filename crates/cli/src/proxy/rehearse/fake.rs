//! `Fake`: the message of a client's `FakeProxy`. It runs on a real route, and the test decides when it is delivered.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use axum::{Extension, Router};
use bytes::Bytes;
use chrono::Utc;
use futures_util::TryFutureExt as _;
use http::{Request, Response, StatusCode};
use pushonce::__private::RemoteHandler;
use pushonce::__private::timer::Manual;
use pushonce::inbox::{Inbox, Signalled};
use pushonce::key::{IntoKey as _, Key};
use pushonce_core::__private::effect_id;
use pushonce_rehearsal::{Fault, Faults, Reply};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};
use tower_service::Service as _;

use super::parent;
use super::routes::{build_parts, find_in_file};
use super::steps::{StepRequest, Steps};
use crate::BoxError;
use crate::proxy::forward::{Call, Caller};
use crate::proxy::route::{Route, TestMessage};

/// A long wait takes several timers.
const MAX_TIMERS: usize = 100;

/// One line from the test. Each gets one line in reply.
#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Op {
    New(Options),
    Deliver { fake: usize, replay: bool, tie: bool },
    Step { fake: usize, step: StepRequest },
    Crash { fake: usize, step: String, is_during: bool },
    Signal { fake: usize, name: String, value: Value },
    EffectId { fake: usize, step: String },
    State { fake: usize },
}

#[derive(Deserialize)]
struct Options {
    /// In base64.
    data: String,
    attributes: BTreeMap<String, String>,
    period: Option<String>,
    strict: Option<bool>,
    route: Option<String>,
    routes: PathBuf,
}

/// What a test can assert.
#[derive(Default, Serialize)]
struct State {
    outcome: Option<&'static str>,
    ran: Vec<String>,
    values: BTreeMap<String, Value>,
    published: Vec<Value>,
    signalled: Vec<Value>,
    cancelled: Vec<Value>,
    sleeping: Option<String>,
    sleeping_for: Option<f64>,
    retry_after: Option<f64>,
}

/// Takes the handler's response, and gives the layer's.
type Run = (oneshot::Sender<Response<Bytes>>, JoinHandle<Option<Reply>>);

struct Fake {
    key: Key,
    has_route: bool,
    period: Option<String>,
    push: Bytes,
    app: Router,
    timers: Manual,
    inbox: Inbox,
    steps: Steps,
    faults: Faults,
    calls: mpsc::Receiver<Call>,
    run: Option<Run>,
    /// The status that `once` has reported for this run.
    status: Option<StatusCode>,
    /// If so, only a timer runs the handler again.
    is_acked: bool,
    state: State,
}

pub(super) async fn serve() -> Result<(), BoxError> {
    let mut fakes = Vec::new();
    while let Some(line) = spawn_blocking(|| io::stdin().lines().next()).await? {
        let reply = Box::pin(respond(&mut fakes, &line?)).await;
        parent::write(&reply.unwrap_or_else(|error| json!({ "error": error.to_string() })));
    }
    Ok(())
}

async fn respond(fakes: &mut Vec<Fake>, line: &str) -> Result<Value, BoxError> {
    Ok(match serde_json::from_str(line)? {
        Op::New(options) => {
            fakes.push(Fake::new(options)?);
            json!({ "fake": fakes.len() - 1 })
        }
        Op::Deliver { fake, replay, tie } => {
            let mut headers = fakes[fake].deliver().await?;
            let flags = [("pushonce-replay", replay), ("pushonce-tie", tie)];
            headers
                .extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name, "true".into())));
            json!({ "headers": headers })
        }
        Op::Step { fake, step } => fakes[fake].send(step).await?,
        Op::Crash { fake, step, is_during } => {
            fakes[fake].faults.add(if is_during {
                Fault::CrashDuring(step)
            } else {
                Fault::CrashBefore(step)
            });
            json!({})
        }
        Op::Signal { fake, name, value } => {
            fakes[fake].end_run(false).await?;
            match fakes[fake].inbox.signal(&fakes[fake].key, &name, &value).await? {
                Signalled::Late => return Err(format!("the signal `{name}` is late").into()),
                _ => json!({}),
            }
        }
        Op::EffectId { fake, step } => json!({ "id": effect_id(&fakes[fake].key, &step) }),
        Op::State { fake } => {
            fakes[fake].end_run(false).await?;
            json!(fakes[fake].state)
        }
    })
}

impl Fake {
    fn new(
        Options { data, attributes, period, strict, route: path, routes }: Options,
    ) -> Result<Self, BoxError> {
        let route = path.as_ref().map(|path| find_in_file(&routes, path)).transpose()?;
        let route = route.unwrap_or_else(Route::permissive);
        let period = period.or_else(|| route.example_period().map(str::to_owned));
        // It looks like one of Pub/Sub's own ids.
        let id = Utc::now().timestamp_nanos_opt().unwrap_or_default().to_string();
        let route = route.faked(TestMessage { id: id.clone(), attributes: BTreeMap::new() }, strict);
        let (parts, faults) = (build_parts(), Faults::default());
        let consumer = route.consumer()?.to_owned();
        let message =
            json!({ "data": data, "messageId": id, "publishTime": Utc::now(), "attributes": attributes });
        let (caller, calls) = mpsc::channel(1);
        let app = route.endpoint(&parts)?.router.layer(Extension(Caller(caller)));
        let consumers: Vec<_> = path.iter().map(|_| (consumer.clone(), 1)).collect();
        Ok(Self {
            key: (&consumer, id).into_key()?,
            has_route: path.is_some(),
            period,
            push: json!({ "message": message }).to_string().into(),
            app: app.layer(Extension(RemoteHandler)).layer(Extension(faults.probe())).with_state(()),
            timers: Manual::of(|store| store.is(&parts.store)),
            inbox: Inbox::new(&parts.store),
            steps: Steps::new(&parts, &faults, &consumers, [consumer].into(), [BTreeMap::new()].into()),
            faults,
            calls,
            run: None,
            status: None,
            is_acked: false,
            state: State::default(),
        })
    }

    /// Returns the headers of the next run, or none if the layer doesn't call the handler.
    async fn deliver(&mut self) -> Result<BTreeMap<&'static str, String>, BoxError> {
        self.end_run(true).await?;
        self.state.outcome = None;
        (self.state.sleeping, self.state.sleeping_for, self.state.retry_after) = (None, None, None);
        for _ in 0..MAX_TIMERS {
            let due = if self.is_acked { self.timers.next_due().await? } else { None };
            let (app, timers) = (self.app.clone(), self.timers.clone());
            let push = Request::post("/")
                .header("content-type", "application/json")
                .body(self.push.clone().into())?;
            let mut delivery = tokio::spawn(async move {
                let call = |request: axum::extract::Request| {
                    app.clone().call(request).unwrap_or_else(|never| match never {})
                };
                let response = match due {
                    Some(due) => Box::pin(timers.advance(due, call)).await.ok()?.pop()?,
                    None => call(push).await,
                };
                Reply::read(&response.into_parts().0).ok()
            });
            tokio::select! {
                Some(Call { mut headers, response }) = self.calls.recv() => {
                    self.run = Some((response, delivery));
                    headers.extend(self.period.clone().map(|period| ("pushonce-period", period)));
                    return Ok(headers);
                }
                // A timer may only continue a long wait.
                reply = &mut delivery => if due.is_none() {
                    self.note_reply(reply?);
                    return Ok(BTreeMap::new());
                }
            }
        }
        Err("the message's timers don't reach its handler".into())
    }

    /// Responds for the handler if it has ended, or else if `is_forced`. A handler without `once` has then failed.
    async fn end_run(&mut self, is_forced: bool) -> Result<(), BoxError> {
        let waits = self.state.sleeping.is_some() || self.state.retry_after.is_some();
        let has_ended = self.status.is_some() || waits || self.faults.has_crashed();
        if let Some((handler, layer)) = self.run.take_if(|_| is_forced || has_ended) {
            let status = self.status.take().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            let _ = handler.send(Response::builder().status(status).body(Bytes::new())?);
            self.note_reply(layer.await?);
        }
        Ok(())
    }

    fn note_reply(&mut self, reply: Option<Reply>) {
        self.is_acked |= reply.as_ref().is_some_and(Reply::is_acked);
        self.state.outcome = reply.and_then(|reply| reply.outcome).map(pushonce::Outcome::name);
    }

    /// Passes a request to the step protocol, and notes it for the test.
    async fn send(&mut self, mut step: StepRequest) -> Result<Value, BoxError> {
        let mut body: Value = serde_json::from_str(&step.body).unwrap_or_default();
        if step.url == "/signals" && (!self.has_route || body["consumer"] == self.key.consumer().as_str()) {
            // The fake has no key rule, so its message gets each signal to its consumer.
            self.end_run(false).await?;
            let (mut own, member) =
                (body.clone(), if body["key"].is_null() { "existing_key" } else { "key" });
            (own["consumer"], own[member]) = (self.key.consumer().as_str().into(), self.key.text().into());
            step.body = own.to_string();
        }
        let (method, name, query) = (step.method.clone(), step.name.clone(), step.query.clone());
        let reply = self.steps.clone().respond(0, step).await;
        if reply["has_crashed"] == true {
            return Ok(json!({ "status": 410, "body": "this run has crashed, so it has no more steps" }));
        }
        let state = &mut self.state;
        match (&*method, &*query, reply["status"].as_u64().unwrap_or_default()) {
            ("POST", _, 201) => state.ran.push(name),
            ("PUT", "", 204) => drop(state.values.insert(name, body)),
            ("POST", "publish", 200) => state.published.push(body),
            ("POST", "signal" | "cancel", 200) if !reply["body"].to_string().contains("not-found") => {
                let members = body.as_object_mut().ok_or("the request is no object")?;
                members.remove("outer");
                members.remove("existing_key").map(|key| members.insert("key".to_owned(), key));
                let sent = if query == "signal" { &mut state.signalled } else { &mut state.cancelled };
                let is_new =
                    sent.iter().all(|it| ["consumer", "key", "name"].iter().any(|at| it[at] != body[at]));
                sent.extend(is_new.then_some(body));
            }
            ("POST", "sleep" | "wait", 425) if state.sleeping.is_none() && state.retry_after.is_none() => {
                let until = chrono::DateTime::<Utc>::deserialize(&body["until"]);
                let left = until.ok().map(|until| (until - Utc::now()).as_seconds_f64());
                (state.sleeping, state.sleeping_for) = (Some(name), body["seconds"].as_f64().or(left));
            }
            // The protocol refuses a report of only a status, which `once` sends in tests.
            ("POST", "", 204 | 400) if name.is_empty() && body["step"].is_null() && self.run.is_some() => {
                state.retry_after =
                    state.retry_after.into_iter().chain(body["retry_after"].as_f64()).reduce(f64::max);
                let failure = body["error"].is_string().then_some(StatusCode::INTERNAL_SERVER_ERROR);
                let status =
                    body["status"].as_u64().and_then(|status| u16::try_from(status).ok()?.try_into().ok());
                self.status = status.or(self.status).or(failure);
            }
            _ => {}
        }
        Ok(reply)
    }
}
