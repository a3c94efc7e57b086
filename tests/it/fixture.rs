//! Shared by the tests: a store that can fail, handlers, and pushes with their answers.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, post};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt as _;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox};
use pushonce::key::{IntoKey, Key};
use pushonce::store::record::{Ended, State};
use pushonce::store::{Backend, Clock, Memory, Record};
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Lease};
use pushonce_testing::chaos::Chaos;
use pushonce_testing::support::log::{Line, Log};
use pushonce_testing::support::payload::Push;
use pushonce_testing::{ManualClock, TokioClock};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tower::ServiceExt as _;
use tracing::Level;

pub(crate) const TOPIC: &str = "projects/p/topics/orders-dead";

pub(crate) const SECOND: Duration = secs(1);
pub(crate) const HOUR: Duration = secs(3600);
pub(crate) const DAY: Duration = secs(86_400);

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A key of the consumer `orders`.
pub(crate) fn key(text: &str) -> Key {
    ("orders", text).into_key().unwrap()
}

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

    /// A world on a clock that its test advances.
    pub(crate) fn manual() -> (Self, ManualClock) {
        let clock = ManualClock::new();
        (Self::on(Arc::new(clock.clone())), clock)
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

    pub(crate) fn inbox(&self) -> Inbox {
        Inbox::new(&self.store)
    }

    /// The open failures in the default listing, after which it tidies up like `pushonce failures`.
    pub(crate) async fn failures(&self) -> Vec<EventRow> {
        let listing = self.inbox().failures().await.unwrap();
        self.inbox().tidy(&listing).await;
        listing.found
    }

    /// The only open failure.
    pub(crate) async fn failure(&self) -> EventRow {
        let [failure] = self.failures().await.try_into().unwrap();
        failure
    }

    /// The record of a key, read without the faults.
    pub(crate) async fn record(&self, key: impl IntoKey) -> Option<Record> {
        let key = key.into_key().unwrap();
        self.memory.read(&key).await.unwrap().map(|stored| stored.record)
    }

    /// Deletes a key of the consumer `orders`, as an operator or a purge may.
    pub(crate) fn forget(&self, text: &str) {
        self.memory.forget(&key(text));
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

    /// A route that counts its run, and then runs `work`.
    pub(crate) fn before<F>(&self, work: impl FnOnce() -> F + Clone + Send + Sync + 'static) -> MethodRouter
    where
        F: Future<Output: IntoResponse> + Send + 'static,
    {
        let runs = self.clone();
        post(move || {
            runs.add();
            work()
        })
    }
}

/// Notes of the handlers, in order.
#[derive(Clone, Default)]
pub(crate) struct Diary(Arc<Mutex<Vec<String>>>);

impl Diary {
    pub(crate) fn note(&self, what: impl Into<String>) {
        self.0.lock().unwrap().push(what.into());
    }

    pub(crate) fn read(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Takes the notes out.
    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// How often a text was noted.
    pub(crate) fn count(&self, what: &str) -> usize {
        self.read().iter().filter(|noted| *noted == what).count()
    }

    /// A handler that notes the message's id and succeeds after `work`.
    pub(crate) fn noting(&self, work: Duration) -> MethodRouter {
        let diary = self.clone();
        post(async move |delivery: Delivery| {
            diary.note(delivery.message_id().unwrap_or("none"));
            tokio::time::sleep(work).await;
        })
    }
}

/// Holds handlers until the test opens it.
#[derive(Clone, Default)]
pub(crate) struct Gate {
    arrivals: Runs,
    reached: Arc<Notify>,
    opened: Arc<Notify>,
}

impl Gate {
    /// A service whose handler waits at the returned gate, and then succeeds.
    pub(crate) fn app(layer: IdempotentLayer) -> (Router, Self) {
        let gate = Self::default();
        (app(gate.before(async || ()), layer), gate)
    }

    /// A route that waits at this gate, and then runs `work`.
    pub(crate) fn before<F>(&self, work: impl FnOnce() -> F + Clone + Send + Sync + 'static) -> MethodRouter
    where
        F: Future<Output: IntoResponse> + Send + 'static,
    {
        let gate = self.clone();
        post(move || async move {
            gate.pass().await;
            work().await
        })
    }

    /// Waits until the test opens the gate.
    pub(crate) async fn pass(&self) {
        self.arrivals.add();
        self.reached.notify_one();
        self.opened.notified().await;
    }

    /// Waits until a handler has arrived.
    pub(crate) async fn reached(&self) {
        Deadline::until("a handler reaches the gate").wait(self.reached.notified()).await;
    }

    /// Lets one handler pass.
    pub(crate) fn open(&self) {
        self.opened.notify_one();
    }

    pub(crate) fn arrivals(&self) -> u32 {
        self.arrivals.count()
    }

    /// Sends a request in the background, and returns once its handler has arrived.
    pub(crate) async fn send(&self, app: &Router, request: Request<Body>) -> JoinHandle<Answer> {
        let app = app.clone();
        let sent = tokio::spawn(async move { send(&app, request).await });
        self.reached().await;
        sent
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

/// A handler that rejects every message.
pub(crate) async fn rejects() -> Failure {
    Failure::new(DeadLetter::new("no such order"))
}

/// Starts the in-process timer of a service.
pub(crate) fn started(app: Router) -> Router {
    pushonce::timer::start(&app).unwrap();
    app
}

/// Chooses a size: the second one under `make test-long`.
pub(crate) fn by_suite<T>(short: T, long: T) -> T {
    if std::env::var_os("PUSHONCE_TEST_LONG").is_some_and(|set| !set.is_empty()) { long } else { short }
}

/// Jumps ahead, so that a started timer doesn't poll all the way. Then gives it a minute to wake what is due.
pub(crate) async fn skip_time(time: Duration) {
    tokio::time::advance(time).await;
    tokio::time::sleep(secs(60)).await;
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
    /// The value of a header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The outcome in the answer, or an empty text.
    pub(crate) fn outcome(&self) -> &str {
        self.header("pushonce-outcome")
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

/// The log lines of this event.
pub(crate) fn events(log: &Log, event: &str) -> Vec<Line> {
    log.lines().into_iter().filter(|line| line.field("event") == event).collect()
}

/// The log lines at the default level, `INFO`, or above that contain this in any field.
pub(crate) fn lines_with(log: &Log, text: &str) -> Vec<Line> {
    let shown = log.lines().into_iter().filter(|line| line.level <= Level::INFO);
    shown.filter(|line| format!("{line:?}").contains(text)).collect()
}

/// Checks that exactly this outcome was logged since the last check, and returns its line.
#[track_caller]
pub(crate) fn assert_outcome(log: &Log, event: &str, level: Level) -> Line {
    let line = log.outcome();
    assert_eq!((line.field("event"), line.level), (event, level));
    line
}

/// Polls a condition every 10 ms, and returns whether it was met within ten minutes.
#[must_use]
pub(crate) async fn eventually(is_met: impl AsyncFn() -> bool) -> bool {
    let met = async {
        while !is_met().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(secs(600), met).await.is_ok()
}

/// Lets other tasks run until a condition holds. Paused time doesn't advance meanwhile.
pub(crate) async fn yield_until(what: &'static str, holds: impl Fn() -> bool) {
    let deadline = Deadline::until(what);
    while !holds() {
        deadline.check();
        tokio::task::yield_now().await;
    }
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

/// What pushonce's features have stored in the record, by name.
pub(crate) fn members(record: &pushonce::store::Record) -> serde_json::Map<String, serde_json::Value> {
    serde_json::to_value(&record.members).unwrap().as_object().cloned().unwrap_or_default()
}

/// The status of the key's most urgent stored event, or else of its last run.
pub(crate) async fn key_status(inbox: &Inbox, key: &Key) -> Option<EventStatus> {
    inbox.events_of(key, Depth::All).await.unwrap().row().map(|event| event.status)
}
