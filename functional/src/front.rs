//! A load balancer in front of service instances, like Cloud Run's, that records their answers to pushes.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http_body_util::BodyExt;
use tokio::sync::watch;

use crate::client;
use crate::local_server::LocalServer;
use crate::process::Instance;

/// The answer to one push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Path and query of the push.
    pub path: String,
    /// The status; 502 if no instance answered.
    pub status: u16,
    /// Header `pushonce-outcome`; empty if the answer does not have it.
    pub outcome: String,
}

impl Answer {
    /// Whether Pub/Sub counts this answer as an ack.
    pub fn acks(&self) -> bool {
        matches!(self.status, 200 | 204)
    }
}

/// Dropping it stops the server.
#[derive(Debug)]
pub struct Front {
    shared: Arc<Shared>,
    server: LocalServer,
}

#[derive(Debug, Default)]
struct Shared {
    instances: Mutex<Vec<u16>>,
    token: Mutex<Option<String>>,
    last: Mutex<Option<Request<bytes::Bytes>>>,
    turn: AtomicUsize,
    answers: watch::Sender<Vec<Answer>>,
}

impl Front {
    /// Starts in front of these instances, which take turns.
    pub async fn of<const N: usize>(instances: [&Instance; N]) -> Self {
        let shared = Arc::<Shared>::default();
        let router = Router::new().fallback(pass).with_state(shared.clone());
        let front = Self { shared, server: LocalServer::start(router).await };
        front.turn_to(instances);
        front
    }

    /// Sends all further pushes to these instances only.
    pub fn turn_to<const N: usize>(&self, instances: [&Instance; N]) {
        let ports = instances.map(|instance| instance.port).to_vec();
        *self.shared.instances.lock().unwrap_or_else(PoisonError::into_inner) = ports;
    }

    /// Adds this bearer token to all further pushes, because the Pub/Sub emulator sends none.
    pub fn add_token(&self, token: String) {
        *self.shared.token.lock().unwrap() = Some(token);
    }

    /// Delivers the last push again, as Pub/Sub does after a lost ack, and returns its status.
    pub async fn repeat_last(&self) -> u16 {
        let push = self.shared.last.lock().unwrap().clone().expect("a push has come");
        client::send(self.server.address, push).await.expect("the front responds").status().as_u16()
    }

    /// The URL of this path.
    pub fn url(&self, path: &str) -> String {
        self.server.url(path)
    }

    /// Waits until the answers meet a condition. Fails and lists them after the limit.
    pub async fn await_answers(
        &self,
        limit: Duration,
        mut wanted: impl FnMut(&[Answer]) -> bool,
    ) -> Vec<Answer> {
        let mut seen = self.shared.answers.subscribe();
        match tokio::time::timeout(limit, seen.wait_for(|answers| wanted(answers))).await {
            Ok(answers) => answers.expect("the sender lives as long as self").clone(),
            Err(_) => panic!("the condition was not met in {limit:?}; {self}"),
        }
    }
}

impl fmt::Display for Front {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answers = self.shared.answers.borrow();
        write!(f, "the front gave {} answers", answers.len())?;
        for Answer { path, status, outcome } in answers.iter() {
            write!(f, "\n  {path} {status} {outcome}")?;
        }
        Ok(())
    }
}

// When Pub/Sub hangs up, this future is dropped, which closes the connection to the instance.
async fn pass(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Some(token) = &*shared.token.lock().unwrap() {
        parts.headers.insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    let path = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
    let Ok(body) = body.collect().await else { return StatusCode::BAD_REQUEST.into_response() };
    let turn = shared.turn.fetch_add(1, Ordering::Relaxed);
    let port = {
        let instances = shared.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances[turn % instances.len()]
    };
    let request = Request::from_parts(parts, body.to_bytes());
    *shared.last.lock().unwrap() = Some(request.clone());
    let response = match client::send(client::local(port), request).await {
        Ok(response) => response.map(Body::from),
        Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    };
    let (status, outcome) = client::status_and_outcome(&response);
    shared.answers.send_modify(|answers| answers.push(Answer { path, status, outcome }));
    response
}
