//! An HTTP server that the handlers under test call. It counts their effects, and can fail or delay its answers.

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, watch};

use crate::local_server::LocalServer;

/// One request of a handler.
#[derive(Debug, Clone)]
pub struct Effect {
    /// Path and query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub at: Instant,
    /// How many other requests were open when it arrived.
    pub alongside: usize,
}

impl Effect {
    /// The header `idempotency-key`.
    pub fn id(&self) -> &str {
        self.header("idempotency-key").unwrap_or_default()
    }

    /// The fence of the lease: header `pushonce-fence`.
    pub fn fence(&self) -> u64 {
        let fence = self.header("pushonce-fence").expect("an effect carries the fence of its holder");
        fence.parse().expect("a fence is a number")
    }

    /// What the handler knew about earlier runs: header `pushonce-history`.
    pub fn history(&self) -> &str {
        self.header("pushonce-history").expect("an effect carries the history of its key")
    }

    /// The text of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// Dropping it stops the server.
#[derive(Debug)]
pub struct Supplier {
    shared: Arc<Shared>,
    server: LocalServer,
}

#[derive(Debug)]
struct Shared {
    effects: watch::Sender<Vec<Effect>>,
    // The next answers. When none are left, the answer is 200.
    scripted: Mutex<VecDeque<Answer>>,
    released: Semaphore,
    at_work: AtomicUsize,
}

#[derive(Debug, Clone, Copy)]
enum Answer {
    Status(StatusCode),
    After(Duration),
    Held(StatusCode),
}

impl Supplier {
    /// Starts a server that answers 200 to every request.
    pub async fn start() -> Self {
        let shared = Arc::new(Shared {
            effects: watch::Sender::new(Vec::new()),
            scripted: Mutex::default(),
            released: Semaphore::new(0),
            at_work: AtomicUsize::new(0),
        });
        let router = Router::new().fallback(take).with_state(shared.clone());
        Self { shared, server: LocalServer::start(router).await }
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// The URL of this path.
    pub fn url(&self, path: &str) -> String {
        self.server.url(path)
    }

    /// Answers `times` requests with this status, after those that are already scripted.
    pub fn answer(&self, status: u16, times: usize) {
        let status = StatusCode::from_u16(status).expect("a status");
        self.script(Answer::Status(status), times);
    }

    /// Answers `times` requests with 200 after this time.
    pub fn take_time(&self, time: Duration, times: usize) {
        self.script(Answer::After(time), times);
    }

    /// Holds a request until [`Supplier::release`], then answers 200.
    pub fn hold(&self) {
        self.hold_then(200);
    }

    /// Holds a request until [`Supplier::release`], then answers with this status.
    pub fn hold_then(&self, status: u16) {
        self.script(Answer::Held(StatusCode::from_u16(status).expect("a status")), 1);
    }

    /// Answers the request that was held first, or the next one to be held.
    pub fn release(&self) {
        self.shared.released.add_permits(1);
    }

    /// The requests so far, in the order of arrival.
    pub fn effects(&self) -> Vec<Effect> {
        self.shared.effects.borrow().clone()
    }

    /// How many requests had this id.
    pub fn count(&self, id: &str) -> usize {
        self.shared.effects.borrow().iter().filter(|effect| effect.id() == id).count()
    }

    /// Waits until the requests meet a condition. Fails and lists them after the limit.
    pub async fn await_effects(
        &self,
        limit: Duration,
        mut wanted: impl FnMut(&[Effect]) -> bool,
    ) -> Vec<Effect> {
        let mut seen = self.shared.effects.subscribe();
        let met = tokio::time::timeout(limit, seen.wait_for(|effects| wanted(effects))).await;
        match met {
            Ok(effects) => effects.expect("the sender lives as long as self").clone(),
            Err(_) => panic!("the condition was not met in {limit:?}; {self}"),
        }
    }

    fn script(&self, answer: Answer, times: usize) {
        let mut scripted = self.shared.scripted.lock().unwrap_or_else(PoisonError::into_inner);
        scripted.extend(std::iter::repeat_n(answer, times));
    }
}

impl fmt::Display for Supplier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effects = self.shared.effects.borrow();
        write!(f, "the supplier has {} effects", effects.len())?;
        let Some(first) = effects.first() else { return Ok(()) };
        for effect in effects.iter() {
            let after = effect.at.duration_since(first.at);
            write!(f, "\n  +{after:<12.1?} {} id={} {:?}", effect.path, effect.id(), effect.body)?;
        }
        Ok(())
    }
}

async fn take(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let Ok(body) = body.collect().await else { return StatusCode::BAD_REQUEST.into_response() };
    let path = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
    let (alongside, _at_work) = AtWork::begin(&shared.at_work);
    let effect =
        Effect { path, headers: parts.headers, body: body.to_bytes(), at: Instant::now(), alongside };
    // Take the answer first, so that a test that sees the effect can script the next answer.
    let answer = shared.scripted.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    shared.effects.send_modify(|effects| effects.push(effect));
    match answer {
        None => StatusCode::OK,
        Some(Answer::Status(status)) => status,
        Some(Answer::After(time)) => {
            tokio::time::sleep(time).await;
            StatusCode::OK
        }
        Some(Answer::Held(status)) => {
            shared.released.acquire().await.expect("the semaphore is never closed").forget();
            status
        }
    }
    .into_response()
}

/// Counts a handler until it ends or is cancelled.
#[derive(Debug)]
pub struct AtWork<'a>(&'a AtomicUsize);

impl<'a> AtWork<'a> {
    /// Also returns how many were counted before.
    pub fn begin(at_work: &'a AtomicUsize) -> (usize, Self) {
        (at_work.fetch_add(1, Ordering::SeqCst), Self(at_work))
    }
}

impl Drop for AtWork<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
