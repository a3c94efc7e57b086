//! An instance logs its counts once a minute, if there were any, and stores them for the console.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::routing::post;
use pushonce::key::Consumer;
use pushonce::{Outcome, Store};
use pushonce_testing::TokioClock;
use pushonce_testing::support::faulty_store::FaultyStore;
use serde_json::{Value, json};

use crate::logs::fixture::{World, app, message};
use crate::logs::lines::{Entry, Lines};

async fn counts_after(lines: &Lines, seconds: u64) -> Vec<Entry> {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    lines.entries().into_iter().filter(|entry| entry.text("event") == "counts").collect()
}

#[tokio::test(start_paused = true)]
async fn each_delivery_is_counted_in_one_line() {
    let (lines, _guard) = Lines::capture();
    let app = app(post(async || ()), World::new().layer());
    for id in ["1", "2", "1", "1", "1"] {
        message(id).send(&app).await;
    }
    assert!(counts_after(&lines, 59).await.is_empty());
    let [first] = counts_after(&lines, 600).await.try_into().unwrap();
    assert_eq!((first.text("severity"), first.text("message")), ("INFO", "orders: 2 ran, 3 duplicate"));
    assert_eq!(
        [first.get("ran"), first.get("duplicate"), first.get("failed")],
        [&json!(2), &json!(3), &Value::Null]
    );
    assert_eq!((first.text("consumer"), first.text("key")), ("orders", ""));

    message("2").send(&app).await;
    assert_eq!(counts_after(&lines, 61).await.pop().unwrap().text("message"), "orders: 1 duplicate");
}

#[tokio::test(start_paused = true)]
async fn each_outcome_has_its_field() {
    let ((lines, _guard), store) = (Lines::capture(), pushonce::Store::memory());
    // It is counted by its reason instead.
    let outcomes = || (1..).zip(Outcome::ALL).filter(|(_, outcome)| **outcome != Outcome::Unauthorized);
    for (count, outcome) in outcomes() {
        (0..count).for_each(|_| store.count(&pushonce::key::Consumer::default(), *outcome));
    }
    let entry = counts_after(&lines, 61).await.remove(0);
    for (count, outcome) in outcomes() {
        assert_eq!(entry.get(&outcome.name().replace('-', "_")), &json!(count), "{outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_activity_costs_a_write_a_minute_with_traffic_and_none_without() {
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = writes.clone();
    let store = FaultyStore::over(Store::memory()).durable().on_swap(async move |write| {
        counted.fetch_add(usize::from(write.key.consumer().as_str() == "pushonce-activity"), SeqCst);
        write.send().await
    });
    let store = store.build().with_clock(Arc::new(TokioClock::default()));
    let orders = Consumer::new("orders").unwrap();
    for second in 0..170 {
        assert_eq!(writes.load(SeqCst), second / 61);
        [Outcome::Ran, Outcome::Duplicate, Outcome::Duplicate]
            .iter()
            .for_each(|outcome| store.count(&orders, *outcome));
        tokio::time::sleep(Duration::from_millis(990)).await;
    }
    tokio::time::sleep(Duration::from_secs(1200)).await;
    let recent = store.activity().await.unwrap()["orders"];
    assert_eq!((recent.succeeded, recent.duplicates, writes.load(SeqCst)), (170, 340, 3));
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let old = store.activity().await.unwrap()["orders"];
    assert_eq!((old.succeeded, old.last_success_us, writes.load(SeqCst)), (0, recent.last_success_us, 3));
    assert!(old.last_success_us.is_some());
}
