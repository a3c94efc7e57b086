//! Tests `pushonce::serve` over real sockets: its limits, its timeouts and its shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use functional::process::Instance;
use functional::supplier::Supplier;
use functional::wait::DEADLINE;
use http::StatusCode;
use pushonce::store::Memory;
use pushonce::{Delivery, IdempotentLayer, PubSub, serve};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// A running server. It is aborted at the end, because a shutdown would drain the whole test process.
struct Running {
    address: SocketAddr,
    _serving: AbortOnDropHandle<()>,
}

impl Running {
    /// Serves a guarded route.
    async fn of(route: MethodRouter) -> Self {
        Self::start(guarded(route)).await
    }

    async fn start(app: Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = serve(app).listener(listener).until(std::future::pending());
        Self { address, _serving: AbortOnDropHandle::new(tokio::spawn(async { server.await.unwrap() })) }
    }
}

fn guarded(route: MethodRouter) -> Router {
    Router::new().route("/", route.layer(IdempotentLayer::new("orders", Arc::new(Memory::new()))))
}

/// Opens a connection and sends these bytes.
async fn open(address: SocketAddr, sent: impl AsRef<[u8]>) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent.as_ref()).await.unwrap();
    stream
}

/// The head of a POST request with `connection: close`.
fn head(headers: &str, length: usize) -> String {
    format!(
        "POST / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n"
    )
}

/// Reads until the connection is closed.
async fn answer(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    tokio::time::timeout(DEADLINE, stream.read_to_end(&mut text))
        .await
        .expect("the connection is closed")
        .unwrap();
    String::from_utf8(text).unwrap()
}

async fn send(server: &Running, headers: &str, body: &[u8]) -> String {
    let mut stream = open(server.address, head(headers, body.len())).await;
    stream.write_all(body).await.unwrap();
    answer(&mut stream).await
}

/// The status and outcome of an answer. The outcome is empty if it has none.
fn status_and_outcome(answer: &str) -> (u16, &str) {
    let status = answer.split(' ').nth(1).unwrap_or_else(|| panic!("no answer: {answer:?}")).parse().unwrap();
    let outcome = answer.lines().find_map(|line| line.strip_prefix("pushonce-outcome: "));
    (status, outcome.unwrap_or_default())
}

/// The attributes of an unwrapped push, with the longest values that Pub/Sub allows.
fn attributes(count: usize) -> String {
    let value = "v".repeat(1024);
    let attributes = (0..count).map(|at| format!("attribute-{at}: {value}\r\n")).collect::<String>();
    format!("x-goog-pubsub-message-id: m\r\n{attributes}")
}

#[tokio::test]
async fn healthz_answers_unless_the_app_has_that_route() {
    let asked = async |server: &Running, path: &str| {
        let head = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let answer = answer(&mut open(server.address, head).await).await;
        (status_and_outcome(&answer).0, answer.split("\r\n\r\n").nth(1).unwrap_or_default().to_owned())
    };
    let server = Running::of(post(async || ())).await;
    for path in ["/healthz", "/health"] {
        assert_eq!(asked(&server, path).await, (200, "ok".to_owned()));
    }
    assert_eq!(asked(&server, "/other").await.0, 404);
    let own = Router::new().route("/health", get(async || (StatusCode::SERVICE_UNAVAILABLE, "warming up")));
    let deny = axum::middleware::map_response(async |_: axum::response::Response| StatusCode::UNAUTHORIZED);
    for (app, path, status, body) in [
        (own.clone(), "/health", 503, "warming up"),
        (own.layer(deny), "/healthz", 200, "ok"),
        (Router::new().route("/{*all}", post(async || ())), "/healthz", 200, "ok"),
    ] {
        let server = Running::start(app).await;
        assert_eq!(asked(&server, path).await, (status, body.to_owned()));
    }
}

#[tokio::test]
async fn a_push_with_100_attributes_as_headers_passes() {
    let handler = post(async |delivery: Delivery| {
        let whole = delivery.attributes().filter(|(_, value)| value.len() == 1024).count();
        assert_eq!((whole, delivery.data().unwrap()), (100, Bytes::from("{}")));
    });
    let server = Running::of(handler).await;
    assert_eq!(status_and_outcome(&send(&server, &attributes(100), b"{}").await), (200, "ran"));
    assert_eq!(status_and_outcome(&send(&server, &attributes(100), b"{}").await), (204, "duplicate"));
}

#[tokio::test]
async fn too_many_headers_are_refused() {
    let server = Running::of(post(async || ())).await;
    let many = (0..300).map(|at| format!("a-{at}: b\r\n")).collect::<String>();
    assert_eq!(status_and_outcome(&send(&server, &many, b"").await).0, 431);
    let long = format!("a: {}\r\n", "v".repeat(300 * 1024));
    assert_eq!(status_and_outcome(&send(&server, &long, b"").await).0, 431);
}

#[tokio::test]
async fn a_message_of_10_mb_passes() {
    let text = format!("\"{}\"", "x".repeat(10_000_000 - 2));
    let body = format!(r#"{{"message":{{"messageId":"m","data":"{}"}}}}"#, BASE64_STANDARD.encode(text));
    let length = body.len();
    let handlers = [
        post(async move |body: Bytes| assert_eq!(body.len(), length)),
        post(async |Json(body): Json<Value>| assert_eq!(body["message"]["messageId"], "m")),
        post(async |PubSub(text): PubSub<String>| assert_eq!(text.len(), 10_000_000 - 2)),
        post(async |Extension(delivery): Extension<Delivery>| {
            assert_eq!(delivery.data().unwrap().len(), 10_000_000);
        }),
    ];
    for handler in handlers {
        let server = Running::of(handler).await;
        let headers = "content-type: application/json\r\n";
        assert_eq!(status_and_outcome(&send(&server, headers, body.as_bytes()).await), (200, "ran"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_stays_open() {
    let server = Running::of(post(async || ())).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let (request, mut answer) = (b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n", [0; 1024]);
    for _ in 0..2 {
        stream.write_all(request).await.unwrap();
        let length = stream.read(&mut answer).await.unwrap();
        assert!(answer[..length].starts_with(b"HTTP/1.1 405"));
        // Longer than any proxy of Google keeps a connection open.
        tokio::time::sleep(Duration::from_secs(3600)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_reads_no_answer_is_closed() {
    let large = vec![b'x'; 64 * 1024 * 1024];
    let length = large.len();
    let server = Running::of(get(async move || large.clone()).post(async || ())).await;
    let mut stream = open(server.address, b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let mut text = Vec::new();
    // The part in the buffers of the kernel still arrives.
    let _ = stream.read_to_end(&mut text).await;
    assert!(text.len() < length, "the whole answer arrived");
}

#[tokio::test]
async fn announced_bodies_take_nothing_from_the_budget() {
    let server = Running::of(post(async || ())).await;
    let mut silent = Vec::new();
    for _ in 0..32 {
        silent.push(open(server.address, head("", 16 * 1024 * 1024)).await);
    }
    assert_eq!(
        status_and_outcome(&send(&server, "", br#"{"message":{"messageId":"m"}}"#).await),
        (200, "ran")
    );
}

#[tokio::test]
async fn a_truncated_body_claims_no_key() {
    let memory = Arc::new(Memory::new());
    let route = post(async || ()).layer(IdempotentLayer::new("orders", memory.clone()));
    let server = Running::start(Router::new().route("/", route)).await;
    let mut stream = open(server.address, head("", 1000)).await;
    stream.write_all(br#"{"message":{"messageId":"m"}}"#).await.unwrap();
    stream.shutdown().await.unwrap();
    let text = answer(&mut stream).await;
    assert!(text.is_empty() || status_and_outcome(&text) == (400, "refused"), "{text}");
    assert!(memory.is_empty());
}

/// The example `orders`, and its supplier, which holds the first request.
async fn start_orders() -> (Instance, Supplier) {
    let supplier = Supplier::start().await;
    supplier.hold();
    (Instance::start("orders", "orders", &[("SUPPLIER_URL", &supplier.url("/"))]).await, supplier)
}

/// Pushes a message, and waits until its handler has called the supplier.
async fn begin_push(orders: &Instance, supplier: &Supplier) -> TcpStream {
    let body = r#"{"message":{"messageId":"m"}}"#;
    let stream = open(orders.address(), head("", body.len()) + body).await;
    supplier.await_effects(DEADLINE, |effects| !effects.is_empty()).await;
    stream
}

#[tokio::test]
async fn at_sigterm_running_work_ends_and_is_answered() {
    let (mut orders, supplier) = start_orders().await;
    let mut idle = TcpStream::connect(orders.address()).await.unwrap();
    let mut pushed = begin_push(&orders, &supplier).await;
    orders.process.term();
    orders.await_closed(DEADLINE, Duration::from_millis(5)).await;
    assert_eq!(answer(&mut idle).await, "");
    supplier.release();
    assert_eq!(status_and_outcome(&answer(&mut pushed).await), (200, "ran"));
    assert!(orders.process.ended(DEADLINE).await.success());
}

#[tokio::test]
async fn at_sigterm_endless_work_is_nacked_before_the_kill() {
    let (mut orders, supplier) = start_orders().await;
    let mut pushed = begin_push(&orders, &supplier).await;
    let began = Instant::now();
    orders.process.term();
    assert_eq!(status_and_outcome(&answer(&mut pushed).await), (503, "unavailable"));
    assert!(orders.process.ended(DEADLINE).await.success());
    let took = began.elapsed();
    assert!(took >= Duration::from_secs(6), "{took:?}");
    // Cloud Run kills the process after ten seconds. Tests on a paused clock show that a drain keeps to its limit.
    let log = orders.process.last_words().await;
    assert!(log.contains(r#""limit":"8s""#), "{log}");
}
