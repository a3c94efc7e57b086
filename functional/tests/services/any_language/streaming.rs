//! Uploads, downloads, server-sent events and WebSockets with `--pass-through`.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use functional::client;
use functional::wait::DEADLINE;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{ORDERS, PASS_THROUGH, Pair};

async fn start(variables: &[(&str, &str)]) -> Pair {
    let events = async || {
        let events = stream::iter([Ok::<_, Infallible>("data: first\n\n")]).chain(stream::pending());
        ([("content-type", "text/event-stream")], Body::from_stream(events))
    };
    let router = Router::new().route("/echo", any(async |body: Body| body)).route("/events", any(events));
    Pair::with_router(variables, router.fallback(upgrade_and_echo)).await
}

/// Accepts any protocol.
async fn upgrade_and_echo(mut request: Request) -> Response {
    let Some(protocol) = request.headers().get("upgrade").cloned() else {
        return StatusCode::UPGRADE_REQUIRED.into_response();
    };
    let key = request.headers()["sec-websocket-key"].clone();
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async {
        let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
        tokio::io::copy(&mut reader, &mut writer).await
    });
    (StatusCode::SWITCHING_PROTOCOLS, [("upgrade", protocol), ("sec-websocket-accept", key)]).into_response()
}

struct Connection(TcpStream);

impl Connection {
    async fn open(pair: &Pair, target: &str, headers: &str) -> Self {
        let mut connection = Self(TcpStream::connect(client::local(pair.proxy.port)).await.unwrap());
        connection.write(&format!("{target} HTTP/1.1\r\nhost: shop.test\r\n{headers}\r\n")).await;
        connection
    }

    async fn upgrade(pair: &Pair, path: &str, protocol: &str) -> (Self, String) {
        let headers =
            format!("connection: keep-alive, Upgrade\r\nupgrade: {protocol}\r\nsec-websocket-key: k\r\n");
        let mut connection = Self::open(pair, &format!("GET {path}"), &headers).await;
        let head = connection.read_until("\r\n\r\n").await;
        (connection, head)
    }

    async fn write(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    async fn read_until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            let byte = tokio::time::timeout(DEADLINE, self.0.read_u8()).await.ok().and_then(Result::ok);
            text.push(byte.unwrap_or_else(|| panic!("no {end:?} after {text:?}")).into());
        }
        text
    }
}

#[tokio::test]
async fn both_bodies_stream_before_either_has_ended() {
    let pair = start(&[ORDERS, PASS_THROUGH]).await;
    for target in ["POST /echo", "GET /echo"] {
        let mut connection = Connection::open(&pair, target, "transfer-encoding: chunked\r\n").await;
        connection.write("5\r\nfirst\r\n").await;
        assert!(connection.read_until("first").await.starts_with("HTTP/1.1 200"));
        connection.write("6\r\nsecond\r\n0\r\n\r\n").await;
        assert!(connection.read_until("\r\n0\r\n\r\n").await.contains("second"));
    }
}

#[tokio::test]
async fn a_large_transfer_takes_little_memory() {
    const MIB: u64 = 1024 * 1024;
    const LENGTH: u64 = 256 * MIB;
    let pair = start(&[ORDERS, PASS_THROUGH]).await;
    let [_, before] = pair.proxy.process.memory();
    let headers = format!("content-length: {LENGTH}\r\nconnection: close\r\n");
    let mut connection = Connection::open(&pair, "PUT /echo", &headers).await;
    let (mut reader, mut writer) = connection.0.split();
    let (mut upload, mut download) = (tokio::io::repeat(7).take(LENGTH), tokio::io::sink());
    let transfer = async {
        tokio::try_join!(
            tokio::io::copy(&mut upload, &mut writer),
            tokio::io::copy(&mut reader, &mut download)
        )
    };
    let (_, received) = tokio::time::timeout(DEADLINE, transfer).await.unwrap().unwrap();
    let growth = pair.proxy.process.memory()[1].saturating_sub(before);
    assert!(received > LENGTH && growth < 32 * MIB, "received {received} bytes, grew by {growth}");
}

#[tokio::test]
async fn events_arrive_at_once_and_end_at_shutdown() {
    let mut pair = start(&[ORDERS, PASS_THROUGH]).await;
    let mut connection = Connection::open(&pair, "GET /events", "").await;
    assert!(connection.read_until("data: first\n\n").await.contains("text/event-stream"));
    pair.proxy.process.term();
    // A drain that gives up would close the connection without the last chunk.
    connection.read_until("0\r\n\r\n").await;
    assert!(pair.proxy.process.ended(DEADLINE).await.success());
}

#[tokio::test]
async fn a_websocket_carries_bytes_both_ways() {
    let pair = start(&[ORDERS, PASS_THROUGH]).await;
    let (mut socket, head) = Connection::upgrade(&pair, "/chat", "WebSocket").await;
    for part in ["HTTP/1.1 101", "connection: Upgrade", "upgrade: websocket", "sec-websocket-accept: k"] {
        assert!(head.contains(part), "{head}");
    }
    for frame in ["first", "second"] {
        socket.write(frame).await;
        assert_eq!(socket.read_until(frame).await, frame);
    }
}

#[tokio::test]
async fn no_other_upgrade_opens_a_tunnel() {
    for (variables, path, protocol, expected) in [
        (&[ORDERS, PASS_THROUGH][..], "/chat", "h2c", "HTTP/1.1 426"),
        (&[ORDERS, PASS_THROUGH], "/orders", "websocket", "HTTP/1.1 405"),
        (&[ORDERS], "/chat", "websocket", "HTTP/1.1 426"),
    ] {
        let (_, head) = Connection::upgrade(&start(variables).await, path, protocol).await;
        assert!(head.starts_with(expected), "{path} {protocol}: {head}");
    }
}
