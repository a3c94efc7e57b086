//! Tests the parts of `make compare`: the hand-written handler and the load generator.

use functional::local_server::serve;
use functional::wait::DEADLINE;
use functional::{by_hand, load, report};

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Json, Router, routing::post};
use serde_json::Value;
use sqlx::PgPool;

use crate::compare::by_hand::Charge;
use crate::compare::load::{Connection, Load, new_id};

#[tokio::test]
async fn the_hand_written_handler_charges_each_message_once() {
    let pool = PgPool::connect(&std::env::var("PUSHONCE_TEST_POSTGRES").unwrap()).await.unwrap();
    by_hand::create_table(&pool).await.unwrap();
    let charged = Arc::new(AtomicUsize::new(0));
    let seen = charged.clone();
    let charge: Charge = Arc::new(move |message| {
        assert_eq!(message.data.len(), 1024);
        let is_first = seen.fetch_add(1, Ordering::SeqCst) == 0;
        Box::pin(async move { if is_first { Err("the vendor is away".into()) } else { Ok(()) } })
    });
    let mut connection = Connection::open(serve(by_hand::router(pool.clone(), charge)).await.port()).await;

    let id = new_id();
    let answers = [connection.push(id).await, connection.push(id).await, connection.push(id).await];

    assert_eq!(answers, [500, 200, 204]);
    assert_eq!(charged.load(Ordering::SeqCst), 2, "the duplicate must not be charged");
    let done = "SELECT done_at IS NOT NULL FROM processed_messages WHERE message_id = $1";
    let is_done: bool = sqlx::query_scalar(done).bind(id.to_string()).fetch_one(&pool).await.unwrap();
    assert!(is_done);
    report::test("postgres", "the_hand_written_handler_charges_each_message_once");
}

/// Refuses every fourth message and remembers the ids.
fn counting(ids: Arc<Mutex<Vec<String>>>) -> Router {
    let receive = move |Json(push): Json<Value>| async move {
        let mut ids = ids.lock().unwrap();
        ids.push(push["message"]["messageId"].as_str().unwrap().to_owned());
        match ids.len() % 4 {
            0 => (StatusCode::SERVICE_UNAVAILABLE, "later"),
            _ => (StatusCode::OK, ""),
        }
    };
    Router::new().route("/", post(receive))
}

#[tokio::test]
async fn the_load_sends_each_message_once_and_counts_refusals() {
    for in_flight in [1, 16] {
        let ids = Arc::new(Mutex::new(Vec::new()));
        let port = serve(counting(ids.clone())).await.port();

        let loaded = Load { port, in_flight, messages: 400, time: DEADLINE }.send().await;

        let ids = ids.lock().unwrap();
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 400, "an id was sent twice");
        assert_eq!((ids.len(), loaded.latencies.len(), loaded.refused), (400, 300, 100));
        assert!(loaded.latencies.is_sorted());
        assert_eq!(loaded.percentile(1.0), loaded.latencies[299]);
        assert_eq!(loaded.percentile(0.5), loaded.latencies[149]);
        assert!(loaded.took >= loaded.percentile(1.0) && loaded.rate() > 0.0);
    }
}

#[tokio::test]
async fn the_load_ends_when_its_time_is_over() {
    let port = serve(counting(Arc::default())).await.port();

    // On a busy machine, the time can be over before the first message.
    let has_sent = async || {
        let load = Load { port, in_flight: 2, messages: u64::MAX, time: Duration::from_millis(50) };
        !load.send().await.latencies.is_empty()
    };

    assert!(functional::wait::until(DEADLINE, Duration::ZERO, has_sent).await);
}

#[tokio::test]
async fn a_closed_connection_is_opened_again() {
    let closing = || async { ([("connection", "close")], "ok") };
    let mut connection = Connection::open(serve(Router::new().route("/", post(closing))).await.port()).await;

    assert_eq!([connection.push(new_id()).await, connection.push(new_id()).await], [200, 200]);
}

#[test]
fn the_page_has_markers_for_the_figures() {
    let summary = include_str!("../../../../docs/benchmarks.md");
    let others = include_str!("../../../benches/README.md");
    let summary = ["added", "throughput"].map(|name| (summary, name));
    let others = ["latency", "features", "compare", "start", "capacity", "steps"].map(|name| (others, name));
    let stall = include_str!("../../../benches/overload/stall.md");
    for (page, name) in summary.into_iter().chain(others).chain([(stall, "stall")]) {
        let places = ["begin", "end"].map(|edge| page.matches(&format!("<!-- {name}:{edge} -->")).count());
        assert_eq!(places, [1, 1], "{name}");
    }
}

#[test]
fn ratios_are_taken_round_by_round() {
    let ratios = load::Spread::of_ratios(&[10.0, 40.0, 30.0], &[5.0, 10.0, 30.0]);

    assert_eq!(format!("{ratios:.1}"), "2.0 (1.0–4.0)");
}
