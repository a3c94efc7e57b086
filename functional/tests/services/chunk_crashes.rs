//! Kills a process before each store call of a handler with large values, and retries the request in this process.
//!
//! The calls write, read, extend and erase the chunks of steps, and write and read those of a response.

use std::os::unix::process::ExitStatusExt as _;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::body::{Body, to_bytes};
use axum::{Router, routing::post};
use bytes::Bytes;
use functional::process::{Process, rerun};
use functional::site::Site;
use functional::wait::DEADLINE;
use http::{Request, StatusCode};
use pushonce::sender::IdempotencyKey;
use pushonce::{IdempotentLayer, Lease, Store};
use pushonce_testing::support::faulty_store::FaultyStore;
use rustix::process::{Signal, getpid, kill_process};
use tower::ServiceExt as _;

use crate::leases::{LONG_LEASE, expire_claims};

/// Set in the child process: how many store calls it survives. This number is also its idempotency key.
const CALLS: &str = "PUSHONCE_TEST_SURVIVED_CALLS";
const TEST: &str = "chunk_crashes::no_finished_step_runs_again_after_a_kill_at_any_store_call";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Each step and the length of its value. The one without a value fails permanently.
const STEPS: [(&str, usize); 5] =
    [("charge", 10), ("invoice", 70_000), ("ship", 0), ("refund", 70_000), ("mail", 10)];
/// The character of which each process makes its values.
const CHILD: &str = "c";
const PARENT: &str = "p";

#[tokio::test]
async fn no_finished_step_runs_again_after_a_kill_at_any_store_call() {
    if let Ok(calls) = std::env::var(CALLS) {
        return run_child(calls.parse().unwrap()).await;
    }
    let mut sites = vec![Site::sqlite().await];
    if functional::by_suite(false, true) {
        sites.extend([Site::postgres().await, Site::mariadb().await, Site::redis().await]);
        sites.extend([Site::datastore_emulator().await, Site::s3().await]);
    }
    for site in sites {
        let (store, mut logs) = (site.store(), Vec::new());
        store.ready().await.unwrap();
        while let Some(log) = kill_child(&site, logs.len()).await {
            logs.push(log);
        }
        println!("{}: {} kills", site.name, logs.len());
        assert!(logs.len() >= 24, "the handler made only {} calls", logs.len());
        expire_claims(&store, "chunk-crashes:", SystemTime::now()).await;
        for (key, log) in logs.iter().enumerate() {
            check_retry(&store, key, log).await;
        }
        functional::report::test(site.name, "no_finished_step_runs_again_after_a_kill_at_any_store_call");
    }
}

/// Returns the child's log, or `None` if it needed no more than `calls`.
async fn kill_child(site: &Site, calls: usize) -> Option<String> {
    let mut command = rerun(TEST);
    command.envs(site.variables()).env(CALLS, calls.to_string());
    let mut child = Process::start("the child", command);
    let (status, log) = (child.ended(DEADLINE).await, child.last_words().await);
    assert!(status.success() || status.signal() == Some(Signal::KILL.as_raw()), "{status}");
    (!status.success()).then_some(log)
}

async fn check_retry(store: &Store, key: usize, child_log: &str) {
    let log = Arc::new(Mutex::new(Vec::new()));
    let written = log.clone();
    let app = app(store, PARENT, STEPS.len(), 7 * DAY, move |line| written.lock().unwrap().push(line));
    let body = send(&app, key, StatusCode::OK).await;
    assert!(send(&app, key, StatusCode::OK).await == body, "call {key}: the replay differs");

    let mut expected = String::new();
    for (name, length) in STEPS {
        let was_finished = child_log.contains(&format!("finished {name}"));
        let has_run = log.lock().unwrap().contains(&format!("began {name}"));
        assert!(!(was_finished && has_run), "call {key}: `{name}` ran again after:\n{child_log}");
        assert!(has_run || child_log.contains(&format!("began {name}")), "call {key}: `{name}` never ran");
        expected += &if has_run { PARENT } else { CHILD }.repeat(length);
    }
    assert!(body == expected, "call {key}: the response has other values than the steps returned");
}

async fn run_child(calls: usize) {
    let inner = pushonce::store::from_env().unwrap();
    inner.ready().await.unwrap();
    let left = &*Box::leak(Box::new(calls.into()));
    let store = FaultyStore::over(inner)
        .on_read(async move |read| pass(left, read.send()).await)
        .on_swap(async move |write| pass(left, write.send()).await)
        .build();
    let print = |line| println!("{line}");
    send(&app(&store, CHILD, 3, DAY, print), calls, StatusCode::BAD_GATEWAY).await;
    // The longer ttl makes the retry extend the chunks.
    let app = app(&store, CHILD, STEPS.len(), 7 * DAY, print);
    send(&app, calls, StatusCode::OK).await;
    send(&app, calls, StatusCode::OK).await;
    assert_eq!(pushonce::drain(DEADLINE).await.left, 0);
}

/// The handler responds with the values of its steps, and with 502 unless it runs them all.
fn app(
    store: &Store,
    fill: &'static str,
    steps: usize,
    ttl: Duration,
    log: impl Fn(String) + Clone + Send + Sync + 'static,
) -> Router {
    let handler = move |lease: Lease| async move {
        let mut body = String::new();
        for (name, length) in STEPS.into_iter().take(steps) {
            let work = |_| {
                log(format!("began {name}"));
                std::future::ready(if length == 0 { Err("out of stock") } else { Ok(fill.repeat(length)) })
            };
            body += &lease.fallible_step(name, work, |_| true).await?.unwrap_or_default();
            log(format!("finished {name}"));
        }
        Ok::<_, pushonce::Failure>((
            if steps == STEPS.len() { StatusCode::OK } else { StatusCode::BAD_GATEWAY },
            body,
        ))
    };
    let layer = IdempotentLayer::new("chunk-crashes", store).sender(IdempotencyKey::of_anyone());
    Router::new().route("/", post(handler).layer(layer.lease(LONG_LEASE).ttl(ttl)))
}

async fn send(app: &Router, key: usize, expected: StatusCode) -> Bytes {
    let request = Request::post("/").header("idempotency-key", key).body(Body::empty()).unwrap();
    let response = app.clone().oneshot(request).await.unwrap();
    assert_eq!(response.status(), expected, "call {key}: {response:?}");
    to_bytes(response.into_body(), usize::MAX).await.unwrap()
}

/// Passes one call at a time, so that a kill can fall between any two chunks.
async fn pass<T>(calls_left: &tokio::sync::Mutex<usize>, call: impl Future<Output = T>) -> T {
    let mut left = calls_left.lock().await;
    if *left == 0 {
        kill_process(getpid(), Signal::KILL).unwrap();
    }
    *left -= 1;
    call.await
}
