//! Cases that need a real connection.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use pushonce::layer::End;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::fake_topic::PublishFault;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::fixture::World;

const LIMIT: Duration = Duration::from_secs(180);

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, work).await.expect("it ended in time")
}

async fn serve(app: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, app).await });
    address
}

/// A POST of `{"input":1}` with these header lines.
fn post(lines: &[&[u8]]) -> Vec<u8> {
    let mut request = b"POST /tasks/charge HTTP/1.1\r\nhost: h\r\nconnection: close\r\n".to_vec();
    for line in lines {
        request.extend_from_slice(line);
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"content-length: 11\r\n\r\n{\"input\":1}");
    request
}

async fn exchange(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut answer = String::new();
    within(stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test]
async fn a_key_header_is_read_as_it_was_sent() {
    for (lines, status, part) in [
        (&[&b"Idempotency-Key: abc"[..]][..], 202, "\"idempotency_key\":\"abc\""),
        (&[b"IDEMPOTENCY-KEY:\"abc\""], 202, "\"idempotency_key\":\"abc\""),
        (
            &[b"idempotency-key: abc", b"x: y", b"Idempotency-Key: \"abc\""],
            202,
            "\"idempotency_key\":\"abc\"",
        ),
        (&[b"Idempotency-Key:"], 400, "IDEMPOTENCY_KEY_INVALID"),
        (&[b"Idempotency-Key:    "], 400, "IDEMPOTENCY_KEY_INVALID"),
        (&["Idempotency-Key: clé".as_bytes()], 400, "IDEMPOTENCY_KEY_INVALID"),
        (&[b"Idempotency-Key: a", b"Idempotency-Key: b"], 400, "IDEMPOTENCY_KEY_INVALID"),
        (&[b"Idempotency-Key: a", b"Idempotency-Key:"], 400, "IDEMPOTENCY_KEY_INVALID"),
    ] {
        let world = World::new();
        let answer = exchange(serve(world.app.clone()).await, &post(lines)).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(part), "{answer}");
        assert_eq!(world.messages().len(), usize::from(status == 202), "{answer}");
    }
}

/// Adds a permit when a request is answered or dropped.
struct Ends(Arc<Semaphore>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.add_permits(1);
    }
}

/// The routes, and a permit for each request that has ended.
fn watched(app: Router) -> (Router, Arc<Semaphore>) {
    let ended = Arc::new(Semaphore::new(0));
    let ends = ended.clone();
    let app = app.layer(from_fn(move |request: Request, next: Next| {
        let ends = Ends(ends.clone());
        async move {
            let _ends = ends;
            next.run(request).await
        }
    }));
    (app, ended)
}

/// A retry finds the task at once.
#[tokio::test]
async fn a_submission_completes_after_its_caller_hangs_up() {
    let world = World::new();
    let (app, ended) = watched(world.app.clone());
    let address = serve(app).await;
    world.plan([PublishFault::Pause]);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&post(&[b"idempotency-key: k"])).await.unwrap();
    within(world.publisher.stalled.notified()).await;
    drop(stream);
    // The request is dropped during the publish.
    within(ended.acquire()).await.unwrap().forget();
    let creating = exchange(address, &post(&[b"idempotency-key: k"])).await;
    assert!(creating.starts_with("HTTP/1.1 409 "), "{creating}");
    world.publisher.resume();
    within(async {
        while world.messages().is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let id = world.attributes("task-id")[0].clone().unwrap();
    world.end(&id, End::Completed(None)).await;
    let replay = exchange(address, &post(&[b"idempotency-key: k"])).await;
    assert!(replay.starts_with("HTTP/1.1 200 ") && replay.contains(&id), "{replay}");
    assert_eq!(world.messages().len(), 1);
}

/// Otherwise the task could be cancelled while its key is still in progress.
#[tokio::test]
async fn a_cancellation_completes_after_its_caller_hangs_up() {
    let world = World::new();
    let (app, ended) = watched(world.app.clone());
    let address = serve(app).await;
    let id = world.keyed("k").await.id();
    world.chaos.next(On::Swap, Fault::Stall(Duration::from_millis(300)));
    let mut stream = TcpStream::connect(address).await.unwrap();
    let cancel = format!("POST /tasks/{id}/cancel HTTP/1.1\r\nhost: h\r\ncontent-length: 0\r\n\r\n");
    let before = world.chaos.trips().swaps;
    stream.write_all(cancel.as_bytes()).await.unwrap();
    within(async {
        while world.chaos.trips().swaps == before {
            tokio::task::yield_now().await;
        }
    })
    .await;
    drop(stream);
    within(ended.acquire()).await.unwrap().forget();
    // One write for the task, and one for its key.
    within(async {
        while world.chaos.trips().swaps < before + 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(world.get(&format!("/tasks/{id}")).await.text("why"), "cancelled");
}

/// With `Expect: 100-continue`, a client first asks whether to send the body.
#[tokio::test]
async fn a_too_large_body_is_refused_before_it_is_sent() {
    let world = World::new();
    let request =
        b"POST /tasks/charge HTTP/1.1\r\nhost: h\r\nexpect: 100-continue\r\ncontent-length: 10000001\r\n\r\n";
    let answer = exchange(serve(world.app.clone()).await, request).await;
    assert!(answer.starts_with("HTTP/1.1 413 ") && answer.contains("BODY_TOO_LARGE"), "{answer}");
}

#[tokio::test]
async fn several_requests_are_answered_on_one_connection() {
    let world = World::new();
    let address = serve(world.app.clone()).await;
    let chunked = b"POST /tasks/charge HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n5\r\n{\"inp\r\n6\r\nut\":1}\r\n0\r\n\r\n";
    let head = b"HEAD /tasks/x HTTP/1.1\r\nhost: h\r\n\r\n";
    let last = b"PUT /tasks/x HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n";
    let all = exchange(address, &[&chunked[..], head, last].concat()).await;
    let statuses: Vec<_> = all.match_indices("HTTP/1.1 ").map(|(at, _)| &all[at + 9..at + 12]).collect();
    assert_eq!(statuses, ["202", "404", "405"], "{all}");
    assert!(all.contains("allow: GET,HEAD,POST"), "{all}");
}
