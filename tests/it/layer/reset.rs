//! Whatever has happened to a key, its next event runs after a reset.

use std::time::Duration;

use axum::routing::post;
use pushonce::key::IntoKey as _;
use pushonce::store::Force;
use pushonce::{Ack, DeadLetter, IdempotentLayer, Lease, PubSub};
use pushonce_testing::Push;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{DAY, Runs, World, app, started};

#[derive(Debug, Clone, Copy)]
enum Past {
    /// An event whose handler does this.
    Event(&'static str),
    Cancel,
    Erase,
    Reset,
}

const PASTS: [Past; 7] = [
    Past::Event("succeed"),
    Past::Event("fail"),
    Past::Event("reject"),
    Past::Event("sleep"),
    Past::Cancel,
    Past::Erase,
    Past::Reset,
];

/// Returns how often the event after the last reset has run. Its own runtime ends the case's timer.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn runs_after(history: &[Past], options: fn(IdempotentLayer) -> IdempotentLayer) -> u32 {
    let (world, runs) = (World::paused(), Runs::default());
    let counter = runs.clone();
    let handler = async move |lease: Lease, PubSub(event): PubSub<Value>| -> pushonce::Result {
        match event["do"].as_str().unwrap() {
            "fail" => return Err("failed".into()),
            "reject" => return Err(DeadLetter::new("rejected").into()),
            "sleep" => lease.sleep("day", DAY).await?,
            "count" => drop(counter.add()),
            _ => {}
        }
        Ok(Ack)
    };
    let app = started(app(post(handler), options(world.layer().key("/id"))));
    let (inbox, keys) = (world.inbox(), [("orders", "k").into_key().unwrap()]);
    for (number, past) in history.iter().chain(&[Past::Reset]).enumerate() {
        match past {
            Past::Event(work) => {
                Push::json(&json!({ "id": "k", "do": work })).id(format!("e{number}")).send(&app).await;
            }
            Past::Cancel => drop(inbox.cancel(&keys[0]).await.unwrap()),
            Past::Erase => drop(Box::pin(inbox.erase(&keys)).await.unwrap()),
            Past::Reset => drop(inbox.reset(&keys[0], Force::Yes).await.unwrap()),
        }
        sleep(Duration::from_millis(10)).await;
    }
    Push::json(&json!({ "id": "k", "do": "count" })).id("new").send(&app).await;
    sleep(Duration::from_secs(5)).await;
    runs.count()
}

#[test]
fn the_next_event_runs_after_any_history() {
    let routes: [(&str, fn(_) -> _); 4] = [
        ("plain", |layer| layer),
        ("keep_requests", IdempotentLayer::keep_requests),
        ("timers", IdempotentLayer::timers),
        ("deferred", IdempotentLayer::deferred),
    ];
    let mut lost = Vec::new();
    for history in PASTS.iter().flat_map(|first| PASTS.map(|second| [*first, second])) {
        for (route, options) in routes {
            if runs_after(&history, options) != 1 {
                lost.push(format!("{route}: {history:?}"));
            }
        }
    }
    assert!(lost.is_empty(), "{lost:#?}");
}
