//! The cost of the layer on `Memory`, compared with bare axum, and the copies of a 10 MB body in memory (at most 3).
//! `make compare` has the bounds on throughput.
//!
//! Two server processes take turns, and this process makes the load. A busy machine can miss a target.
//!
//! `make instructions` counts the instructions of a message instead. Every machine counts nearly the same.

use pushonce::Store;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::{Router, routing::post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pushonce::IdempotentLayer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const ROUNDS: usize = 5;
const CONNECTIONS: usize = 16;
/// Comes down with each improvement.
const MOST_INSTRUCTIONS: [(&str, u64); 2] = [("layer", 36_900), ("business key", 191_300)];

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    match arguments.iter().position(|argument| argument == "--serve") {
        Some(at) => runtime.block_on(serve(&arguments[at + 1])),
        None if arguments.iter().any(|argument| argument == "--instructions") => {
            runtime.block_on(count_instructions());
        }
        None => runtime.block_on(compare()),
    }
}

/// Runs a server: prints its port, and serves until its standard input closes.
async fn serve(kind: &str) {
    let route = post(|body: Bytes| async move { assert!(!body.is_empty()) });
    let route = match kind {
        "bare" => route.layer(DefaultBodyLimit::disable()),
        "business key" => route.layer(IdempotentLayer::new("bench", Store::memory()).key("/id")),
        _ => route.layer(IdempotentLayer::new("bench", Store::memory())),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("{}", listener.local_addr().unwrap().port());
    let ended = async {
        let mut rest = Vec::new();
        let _ = tokio::io::stdin().read_to_end(&mut rest).await;
    };
    let app = Router::new().route("/", route);
    pushonce::serve(app).listener(listener).until(ended).await.unwrap();
}

struct Server {
    child: Child,
    port: u16,
}

impl Server {
    fn start(kind: &str) -> Self {
        Self::run(&mut Command::new(std::env::current_exe().unwrap()), kind)
    }

    fn run(program: &mut Command, kind: &str) -> Self {
        let mut child =
            program.args(["--serve", kind]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        let mut out = std::io::BufReader::new(child.stdout.take().unwrap());
        std::io::BufRead::read_line(&mut out, &mut line).unwrap();
        Self { child, port: line.trim().parse().unwrap() }
    }

    /// User and system time so far, in ticks of 10 ms.
    fn cpu(&self) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        // The name in brackets may contain spaces; the numbers follow it.
        let after = stat.rsplit_once(')').unwrap().1;
        after.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// The peak of the resident memory, in bytes.
    fn peak(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

async fn compare() {
    for (name, size, count) in [("1 KiB", 1024, 40_000), ("1 MiB", 1024 * 1024, 400)] {
        let (bare, layer) = (Server::start("bare"), Server::start("layer"));
        let data = STANDARD.encode(vec![b'z'; size * 3 / 4]);
        // Warm up.
        for server in [&bare, &layer] {
            load(server.port, &data, count / 10).await;
        }
        let (mut rates, mut costs) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let (bare_rate, bare_cost) = measured(&bare, &data, count).await;
            let (layer_rate, layer_cost) = measured(&layer, &data, count).await;
            println!(
                "{name}: bare {bare_rate:9.0}/s {bare_cost:8.1} us CPU each   layer {layer_rate:9.0}/s {layer_cost:8.1} us CPU each"
            );
            rates.push(layer_rate / bare_rate);
            costs.push(bare_cost / layer_cost);
        }
        println!(
            "{name}: of bare axum, median of {ROUNDS} rounds: requests per second {:.2}, requests per CPU second {:.2}",
            median(&mut rates),
            median(&mut costs)
        );
    }
    let server = Server::start("layer");
    load(server.port, &STANDARD.encode([0; 768]), 100).await;
    let (before, body) = (server.peak(), STANDARD.encode(vec![0; 10_000_000]));
    load_over(server.port, &body, 1, 1).await;
    let copies = server.peak().saturating_sub(before) as f64 / body.len() as f64;
    println!("a 10 MB message that is not decoded: {copies:.2} copies of its body at the peak (limit 3)");
    assert!(copies <= 3.0, "{copies:.2} copies of a body at the peak");
}

/// Fails if the layer adds more than [`MOST_INSTRUCTIONS`] to a message of 1 KiB.
///
/// The count varies by up to 2% between runs of one binary, so the median decides.
async fn count_instructions() {
    let (bare, mut is_slower) = (instructions("bare").await, false);
    for (kind, limit) in MOST_INSTRUCTIONS {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(instructions(kind).await.saturating_sub(bare));
        }
        rounds.sort_unstable();
        let added = rounds[ROUNDS / 2];
        println!("{kind}: adds {added} to {bare}, the median of {rounds:?} (limit {limit})");
        is_slower |= added > limit;
    }
    assert!(!is_slower, "the layer has become slower");
}

/// The instructions of one message, on one thread. The start of the server is in both counts.
async fn instructions(kind: &str) -> u64 {
    let (few, many) = (1_000, 5_000);
    let lines: Vec<_> = (0..12)
        .map(|line| format!(r#"{{"sku":"article-{line:04}","quantity":2,"cents":1250,"gift":false}}"#))
        .collect();
    let order = STANDARD.encode(format!(r#""lines":[{}]}}"#, lines.join(",")));
    let mut counts = Vec::new();
    for messages in [few, many] {
        let log = std::env::temp_dir().join(format!("instructions-{}", std::process::id()));
        let mut callgrind = Command::new("valgrind");
        callgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
        callgrind.arg(format!("--log-file={}", log.display())).arg(std::env::current_exe().unwrap());
        let server = Server::run(callgrind.env("TOKIO_WORKER_THREADS", "1"), kind);
        load_over(server.port, &order, messages, 1).await;
        drop(server);
        let text = std::fs::read_to_string(&log).unwrap();
        std::fs::remove_file(log).unwrap();
        let collected = text.split("Collected :").nth(1).expect("a count").split_whitespace().next().unwrap();
        counts.push(collected.parse::<u64>().unwrap());
    }
    (counts[1] - counts[0]) / (many - few)
}

async fn measured(server: &Server, data: &str, count: u64) -> (f64, f64) {
    let (cpu, began) = (server.cpu(), Instant::now());
    load(server.port, data, count).await;
    let seconds = began.elapsed().as_secs_f64();
    (count as f64 / seconds, (server.cpu() - cpu) as f64 * 10_000.0 / count as f64)
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

async fn load(port: u16, data: &str, count: u64) {
    load_over(port, data, count, CONNECTIONS).await;
}

/// Sends `count` pushes with different ids over a few connections. `data` is the rest of a JSON object after its id.
async fn load_over(port: u16, data: &str, count: u64, connections: usize) {
    static IDS: AtomicU64 = AtomicU64::new(1);
    let left = Arc::new(AtomicU64::new(count));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..connections {
        let (left, data) = (left.clone(), data.to_owned());
        tasks.spawn(async move {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            stream.set_nodelay(true).unwrap();
            let mut answer = [0; 4096];
            while left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
                let id = IDS.fetch_add(1, Ordering::Relaxed);
                // 21 bytes need no padding in base64.
                let start = STANDARD.encode(format!(r#"{{"id":"{id:012}","#));
                let body = format!(
                    r#"{{"message":{{"data":"{start}{data}","messageId":"{id}","message_id":"{id}","publishTime":"2026-01-04T00:00:00.1Z","publish_time":"2026-01-04T00:00:00.1Z"}},"subscription":"projects/p/subscriptions/s"}}"#
                );
                let head = format!(
                    "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                );
                stream.write_all(head.as_bytes()).await.unwrap();
                stream.write_all(body.as_bytes()).await.unwrap();
                let read = tokio::time::timeout(Duration::from_secs(30), stream.read(&mut answer)).await.unwrap().unwrap();
                assert!(answer[..read].starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&answer[..read]));
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.unwrap();
    }
}
