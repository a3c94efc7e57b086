//! If a caller hangs up, a running handler goes on, and a waiting one does not start.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::routing::post;
use pushonce::key::attribute;
use pushonce::store::record::{Ended, State};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::fixture::{Gate, Runs, World, app, message, push};
use pushonce_testing::support::log::Log;

/// A service on a real socket. It stops when this is dropped.
pub(crate) struct Served(std::net::SocketAddr, JoinHandle<()>);

impl Served {
    /// Serves the router. The second value is notified when the future of a request ends, also by a hang-up.
    async fn of(app: Router) -> (Self, Arc<Notify>) {
        let ended = Arc::new(Notify::new());
        let tell = ended.clone();
        let app = app.layer(from_fn(move |request: Request, next: Next| {
            let end = End(tell.clone());
            async move {
                let answer = next.run(request).await;
                drop(end);
                answer
            }
        }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        (Self(at, tokio::spawn(async move { axum::serve(listener, app).await.unwrap() })), ended)
    }

    /// Sends a push and does not wait for its answer.
    async fn send(&self, body: &serde_json::Value) -> TcpStream {
        let mut stream = TcpStream::connect(self.0).await.unwrap();
        let body = json!({ "message": body }).to_string();
        let head = format!("POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
        stream
    }
}

/// Serves the router, sends a push, and disconnects once the handler waits at the gate. Returns when the server has
/// dropped the future of the request.
pub(crate) async fn hang_up_at(gate: &Gate, app: Router, message: &serde_json::Value) -> Served {
    let (served, ended) = Served::of(app).await;
    let caller = served.send(message).await;
    gate.reached().await;
    drop(caller);
    ended.notified().await;
    served
}

/// Notifies when it is dropped.
struct End(Arc<Notify>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// Waits until a condition is met, for 30 seconds at most.
pub(crate) async fn until<F: Future<Output = bool>>(mut met: impl FnMut() -> F) {
    let wait = async {
        while !met().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.expect("the condition is met");
}

#[tokio::test]
async fn a_run_is_recorded_after_its_caller_hung_up() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let (gate, counted) = (Gate::default(), runs.clone());
    let app = app(gate.before(async move || _ = counted.add()), world.layer().wait(Duration::ZERO));
    let _served = hang_up_at(&gate, app.clone(), &json!({ "messageId": "m" })).await;
    // The future of the request is gone, but the handler still runs.
    assert_eq!(push(&app, "m").await.result(), (503, "in-progress"));
    log.outcome();
    gate.open();
    until(async || world.state("m").await == Some((State::Done, Ended::Fresh, 0))).await;
    until(async || !log.outcomes().is_empty()).await;
    assert_eq!(log.outcome().field("event"), "ran");
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn a_failure_after_a_hang_up_releases_the_key() {
    let (world, gate) = (World::new(), Gate::default());
    let app = app(gate.before(async || http::StatusCode::BAD_GATEWAY), world.layer());
    let _served = hang_up_at(&gate, app, &json!({ "messageId": "m" })).await;
    gate.open();
    until(async || world.state("m").await == Some((State::Released, Ended::Failed, 1))).await;
}

#[tokio::test]
async fn a_hang_up_while_waiting_starts_no_handler() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let gate = Gate::default();
    let (held, counted) = (gate.clone(), runs.clone());
    let handler = post(async move || {
        if counted.add() == 0 {
            held.pass().await;
        }
    });
    let layer = world.layer().serialize(attribute("po"));
    let app = app(handler, layer);
    let order = |id: &str| json!({ "messageId": id, "attributes": { "po": "1" } });
    let (served, _ended) = Served::of(app.clone()).await;
    let mut first = served.send(&order("m-1")).await;
    gate.reached().await;
    let second = served.send(&order("m-2")).await;
    // The message's own key is free while it waits.
    until(async || world.state("m-2").await == Some((State::Released, Ended::Fresh, 0))).await;
    drop(second);
    until(async || !log.outcomes().is_empty()).await;
    assert_eq!(log.outcome().field("event"), "in-progress");
    gate.open();
    let mut answer = [0; 12];
    first.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200");
    assert_eq!(runs.count(), 1);
    assert_eq!(message(&app, &order("m-2")).await.result(), (200, "ran"));
}
