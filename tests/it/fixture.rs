//! Shared by the tests: a store that can fail, handlers, and pushes with their answers.

use pushonce::Store;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::{MethodRouter, post};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt as _;
use pushonce::store::Backend;
use pushonce::store::record::{Ended, State};
use pushonce::store::{Memory, Record};
use pushonce::{Ack, Clock, IdempotentLayer, IntoKey, Lease};
use pushonce_testing::TokioClock;
use pushonce_testing::chaos::Chaos;
use pushonce_testing::own::log::Log;
use pushonce_testing::own::payload::Push;
use serde_json::{Value, json};
use tower::ServiceExt as _;

pub(crate) const TOPIC: &str = "projects/p/topics/orders-dead";

/// A memory store behind one that makes faults.
#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) memory: Arc<Memory>,
    pub(crate) chaos: Arc<Chaos>,
    pub(crate) store: Store,
}

impl World {
    pub(crate) fn new() -> Self {
        Self::of(Memory::new())
    }

    /// A world on tokio's clock, which its test pauses.
    pub(crate) fn paused() -> Self {
        Self::on(Arc::new(TokioClock::new()))
    }

    /// A world on this clock.
    pub(crate) fn on(clock: Arc<dyn Clock>) -> Self {
        let world = Self::of(Memory::with_clock(clock.clone()));
        Self { store: world.store.clone().with_clock(clock), ..world }
    }

    pub(crate) fn of(memory: Memory) -> Self {
        let memory = Arc::new(memory);
        let chaos = Chaos::new(memory.clone());
        Self { memory, store: chaos.clone().into(), chaos }
    }

    /// Another instance of the service, on the same records and without this one's faults.
    pub(crate) fn other_instance(&self) -> Self {
        let chaos = Chaos::new(self.memory.clone());
        Self {
            store: Store::from(&chaos).with_clock(self.store.clock().clone()),
            chaos,
            memory: self.memory.clone(),
        }
    }

    /// The layer of the consumer `orders`.
    pub(crate) fn layer(&self) -> IdempotentLayer {
        IdempotentLayer::new("orders", self.store.clone())
    }

    /// The record of a key, read without the faults.
    pub(crate) async fn record(&self, key: impl IntoKey) -> Option<Record> {
        let key = key.into_key().unwrap();
        self.memory.read(&key).await.unwrap().map(|stored| stored.record)
    }

    /// Deletes a key of the consumer `orders`, as an operator or a purge may.
    pub(crate) fn forget(&self, text: &str) {
        self.memory.forget(&("orders", text).into_key().unwrap());
    }

    /// The state and history of a key of the consumer `orders`.
    pub(crate) async fn state(&self, text: &str) -> Option<(State, Ended, u32)> {
        let record = self.record(("orders", text)).await?;
        Some((record.state, record.ended, record.runs))
    }
}

/// How often a handler ran.
#[derive(Clone, Default)]
pub(crate) struct Runs(Arc<AtomicU32>);

impl Runs {
    /// Counts a run, and returns the number of earlier ones.
    pub(crate) fn add(&self) -> usize {
        self.0.fetch_add(1, Ordering::SeqCst) as usize
    }

    pub(crate) fn count(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    /// A route that answers these statuses in turn, and then repeats the last.
    pub(crate) fn answering(&self, statuses: &[u16]) -> MethodRouter {
        let (runs, statuses) = (self.clone(), statuses.to_vec());
        post(async move || {
            let at = runs.add().min(statuses.len() - 1);
            StatusCode::from_u16(statuses[at]).unwrap()
        })
    }
}

/// A handler of two steps.
pub(crate) async fn two_steps(lease: Lease) -> pushonce::Result {
    for step in ["charge", "mail"] {
        lease.run_step(step, async |_| Ok::<_, Infallible>(())).await?;
    }
    Ok(Ack)
}

/// A handler that panics.
pub(crate) async fn panics() {
    panic!("no")
}

/// A route under a layer.
pub(crate) fn app(route: MethodRouter, layer: IdempotentLayer) -> Router {
    Router::new().route("/", route.layer(layer))
}

/// The answer to a request.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    /// The outcome in the answer, or an empty text.
    pub(crate) fn outcome(&self) -> &str {
        self.headers.get("pushonce-outcome").map_or("", |value| value.to_str().unwrap())
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// The status and the outcome.
    pub(crate) fn result(&self) -> (u16, &str) {
        (self.status, self.outcome())
    }
}

pub(crate) async fn send(app: &Router, request: Request<Body>) -> Answer {
    let (parts, body) = app.clone().oneshot(request).await.unwrap().into_parts();
    Answer {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: body.collect().await.unwrap().to_bytes(),
    }
}

/// Sends a wrapped push with this message id, without data.
pub(crate) async fn push(app: &Router, id: &str) -> Answer {
    send(app, wrapped(&json!({ "messageId": id }))).await
}

/// Sends a wrapped push of this message.
pub(crate) async fn message(app: &Router, message: &Value) -> Answer {
    send(app, wrapped(message)).await
}

/// A wrapped push of this message, in its third delivery.
pub(crate) fn wrapped(message: &Value) -> Request<Body> {
    let body =
        json!({ "message": message, "subscription": "projects/p/subscriptions/s", "deliveryAttempt": 3 });
    posted(body.to_string())
}

/// A POST of JSON.
pub(crate) fn posted(body: impl Into<Body>) -> Request<Body> {
    Request::post("/").header("content-type", "application/json").body(body.into()).unwrap()
}

/// A request from a line such as `POST /orders?page=1`.
pub(crate) fn http(line: &str, headers: &[(&str, &str)], body: &str) -> Request<Body> {
    let (method, uri) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(uri);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(body.to_owned().into()).unwrap()
}

/// How many lines of the log contain this.
pub(crate) fn mentions(log: &Log, text: &str) -> usize {
    log.lines().iter().filter(|line| line.field("message").contains(text)).count()
}

/// A message with this id and data.
pub(crate) fn with_data(id: &str, data: impl AsRef<[u8]>) -> Value {
    json!({ "messageId": id, "data": BASE64_STANDARD.encode(data) })
}

/// The push of a file in `tests/payloads`.
pub(crate) fn file(name: &str) -> Request<Body> {
    let Push { headers, body } = Push::file(name);
    let mut request = Request::post("/").body(body.into()).unwrap();
    *request.headers_mut() = headers;
    request
}
