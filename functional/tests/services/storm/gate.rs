//! The load balancer in front of the instances, in the place of Cloud Run's. It also counts the answers.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use functional::local_server::LocalServer;
use http::StatusCode;
use http_body_util::BodyExt as _;
use serde_json::Value;

use crate::storm::client;

/// How long the emulator waits for an answer before it pushes again. Five seconds is its minimum.
pub(crate) const ACK_DEADLINE: Duration = Duration::from_secs(5);
/// A slower answer may come after the ack deadline; the emulator then pushes again.
const IN_TIME: Duration = Duration::from_secs(4);
/// The time until such a second push.
const AGAIN: Duration = Duration::from_secs(7);
/// The gate then gives up, as Cloud Run does. The emulator would wait on, and two pushes to a stopped instance would
/// block their whole subscription.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The path for pushes of the emulator. The test itself pushes to `BY_HAND`.
const PUSHES: &str = "/pushes";
const BY_HAND: &str = "/by-hand";

/// A load balancer on its own port. It ends on drop.
#[derive(Debug)]
pub(crate) struct Gate {
    shared: Arc<Mutex<Counted>>,
    server: LocalServer,
}

/// The counted pushes and answers.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    /// The port of each running instance.
    instances: BTreeMap<usize, u16>,
    turn: usize,
    /// The number of all pushes.
    pub(crate) delivered: usize,
    /// The answers by outcome, or by status if there is no outcome.
    pub(crate) answers: BTreeMap<String, usize>,
    /// The ids of the acked messages of the emulator.
    pub(crate) acked: HashSet<String>,
    /// Until then the emulator may push again because of a late answer.
    doubtful: Option<Instant>,
    open: usize,
}

impl Gate {
    pub(crate) async fn open() -> Self {
        let shared = Arc::<Mutex<Counted>>::default();
        let router = Router::new().fallback(pass).with_state(shared.clone());
        Self { shared, server: LocalServer::start(router).await }
    }

    /// The URL for the push subscriptions.
    pub(crate) fn url(&self) -> String {
        self.server.url(PUSHES)
    }

    /// Pushes a message directly, without the emulator.
    pub(crate) async fn push(&self, message: crate::storm::pubsub::Message, id: &str) {
        let request = message.request(BY_HAND, id, 1);
        // The result is counted in `pass`.
        let _ = client::send(self.server.address, request).await;
    }

    /// Sends pushes to the instance from now on; with `None` no more.
    pub(crate) fn turn(&self, instance: usize, port: Option<u16>) {
        let instances = &mut self.counted().instances;
        match port {
            Some(port) => instances.insert(instance, port),
            None => instances.remove(&instance),
        };
    }

    pub(crate) fn counted(&self) -> MutexGuard<'_, Counted> {
        self.shared.lock().unwrap()
    }
}

// If Pub/Sub hangs up, this future is dropped, and with it the connection to the instance.
async fn pass(State(shared): State<Arc<Mutex<Counted>>>, request: Request) -> Response {
    let began = Instant::now();
    let (mut parts, body) = request.into_parts();
    let Ok(body) = body.collect().await else { return StatusCode::BAD_REQUEST.into_response() };
    let body = body.to_bytes();
    let by_hand = parts.uri.path() == BY_HAND;
    let open = Open::begin(shared);
    let port = open.0.lock().unwrap().next();
    parts.uri = http::Uri::from_static("/");
    let Some(port) = port else { return StatusCode::SERVICE_UNAVAILABLE.into_response() };
    let answer = client::send(client::local(port), Request::from_parts(parts, body.clone()));
    let response = match tokio::time::timeout(REQUEST_TIMEOUT, answer).await {
        Ok(Ok(answer)) => answer.map(Body::from),
        Ok(Err(_)) | Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    };

    let outcome = response.headers().get("pushonce-outcome").and_then(|name| name.to_str().ok());
    let outcome = outcome.map_or_else(|| response.status().as_str().to_owned(), str::to_owned);
    let mut counted = open.0.lock().unwrap();
    *counted.answers.entry(outcome).or_default() += 1;
    let acks = matches!(response.status().as_u16(), 200 | 204);
    if acks && !by_hand {
        let push: Value = serde_json::from_slice(&body).unwrap();
        counted.acked.insert(push["message"]["messageId"].as_str().unwrap().to_owned());
    }
    if began.elapsed() > IN_TIME {
        counted.doubtful = Some(Instant::now() + AGAIN);
    }
    drop(counted);
    response
}

/// Counts an open push until it is answered or Pub/Sub hangs up.
struct Open(Arc<Mutex<Counted>>);

impl Open {
    fn begin(shared: Arc<Mutex<Counted>>) -> Self {
        shared.lock().unwrap().open += 1;
        Self(shared)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.lock().unwrap().open -= 1;
    }
}

impl Counted {
    /// Whether all these messages are acked and no other push is open or expected.
    pub(crate) fn acked_all<'a>(&self, mut messages: impl Iterator<Item = &'a String>) -> bool {
        self.open == 0
            && self.doubtful.is_none_or(|until| until < Instant::now())
            && messages.all(|message| self.acked.contains(message))
    }

    /// The port of the next instance.
    fn next(&mut self) -> Option<u16> {
        self.delivered += 1;
        self.turn += 1;
        let turn = self.turn.checked_rem(self.instances.len())?;
        self.instances.values().nth(turn).copied()
    }
}
