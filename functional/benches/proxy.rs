//! What `pushonce proxy` costs in front of a service that does nothing: the latency and throughput of a message beside
//! those of a request that it only passes through, the copies of a 10 MB message in memory (less than two), and the
//! growth over a million messages (none).
//!
//! The service, the load and the proxy share this machine. A busy machine can miss a target.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use functional::load::{Connection, Load, Loaded};
use functional::process::Instance;
use functional::{client, subject};

const ROUNDS: usize = 7;
const MILLION: u64 = 1_000_000;
/// How many times a message may take as long as a request that is passed through, with a margin for noise.
const MAX_LATENCY: f64 = 3.0;
/// The smallest allowed part of the throughput of such requests.
const MIN_THROUGHPUT: f64 = 0.35;

#[tokio::main]
async fn main() {
    let listener = tokio::net::TcpListener::bind(client::local(0)).await.unwrap();
    let service = listener.local_addr().unwrap().port();
    let handler = post(async |body: Bytes| assert!(!body.is_empty())).layer(DefaultBodyLimit::disable());
    tokio::spawn(async { axum::serve(listener, Router::new().route("/", handler)).await });

    let (memory, passing) = (proxy(service, "memory:", "/").await, proxy(service, "memory:", "/other").await);
    let (mut latencies, mut throughputs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (guarded, passed) = (load(memory.port, 1).await, load(passing.port, 1).await);
        let (guarded, passed) = (guarded.percentile(0.5), passed.percentile(0.5));
        latencies.push((guarded.div_duration_f64(passed), guarded));
        let (guarded, passed) = (load(memory.port, 64).await.rate(), load(passing.port, 64).await.rate());
        throughputs.push((guarded / passed, guarded));
    }
    drop(passing);
    let ((latency, p50), (throughput, rate)) = (median(latencies), median(throughputs));
    println!(
        "p50 with one message at a time: {p50:?}, {latency:.2} times pass-through (at most {MAX_LATENCY})"
    );
    println!(
        "with 64 in flight: {rate:.0} messages/s, {throughput:.2} of pass-through (at least {MIN_THROUGHPUT})"
    );
    assert!(latency <= MAX_LATENCY && throughput >= MIN_THROUGHPUT, "the proxy is too slow");

    let before = memory.process.memory()[0];
    let body = STANDARD.encode(vec![b'z'; 10_000_000]);
    let push = format!(r#"{{"message":{{"data":"{body}","messageId":"large"}}}}"#);
    assert_eq!(Connection::open(memory.port).await.post("/", &push).await.0, 200);
    let copies = memory.process.memory()[1].saturating_sub(before) as f64 / push.len() as f64;
    println!("a 10 MB message: {copies:.2} copies at the peak");
    assert!(copies < 2.0, "a second copy");
    drop(memory);

    // Records in the memory store would hide the proxy's own growth.
    let sqlite = proxy(service, &format!("sqlite://{}", subject::file("proxy")), "/").await;
    let mut sizes = Vec::new();
    for _ in 0..10 {
        let part = Load { port: sqlite.port, in_flight: 64, messages: MILLION / 10, time: Duration::MAX };
        assert_eq!(part.send().await.refused, 0);
        sizes.push(sqlite.process.memory()[0] / 1_000_000);
    }
    println!("memory after each 100,000 messages on SQLite, in MB: {sizes:?}");
    assert!(sizes[9] <= sizes[0] + sizes[0] / 4, "the memory grows");
    std::fs::remove_dir_all(subject::folder()).unwrap();
}

/// Guards `path`, and passes other requests through.
async fn proxy(service: u16, store: &str, path: &str) -> Instance {
    let to = format!("http://127.0.0.1:{service}");
    let routes = format!("[[route]]\nconsumer = 'bench'\npath = '{path}'");
    let variables = [
        ("PUSHONCE_TO", &*to),
        ("PUSHONCE_STORE", store),
        ("PUSHONCE_ROUTES", &routes),
        ("PUSHONCE_PASS_THROUGH", "true"),
        ("RUST_LOG", "warn"),
    ];
    Instance::start("pushonce proxy", "the proxy", &variables).await
}

async fn load(port: u16, in_flight: usize) -> Loaded {
    let loaded = Load { port, in_flight, messages: u64::MAX, time: Duration::from_secs(1) }.send().await;
    assert_eq!(loaded.refused, 0);
    loaded
}

fn median<T: PartialOrd + Copy>(mut values: Vec<T>) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).unwrap());
    values[values.len() / 2]
}
