//! Wakes behind the proxy: its default limit, a service that is down, moved routes, and listings among many sleepers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse as _;
use axum::routing::post;
use functional::process::Instance;
use functional::site::Site;
use futures_util::{StreamExt as _, stream};
use pushonce::{Ack, IdempotentLayer, Lease, PubSub};
use pushonce_testing::{ManualTimer, Push};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{Pair, call, outcome, send, status, wait_until};
use crate::command::fixture::{Asked, column};

const DEFERRED: &str = "[[route]]\nconsumer = 'jobs'\nkey = '/id'\ndeferred = true\nmax-failures = 1";

functional::on_servers! {
    [sqlite postgres redis] { the_next_waiting_events_of_a_large_inbox_are_those_of_the_whole_list }
}

async fn defer(proxy: &Instance, path: &str, count: usize) {
    for id in 0..count {
        assert_eq!(outcome(&send(proxy, super::post(path, &json!({ "id": id }))).await), (202, "waiting"));
    }
}

#[tokio::test]
async fn the_proxy_runs_four_wakes_at_once_by_default() {
    let (gate, running, most) =
        (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let shared = (gate.clone(), running.clone(), most.clone());
    let service = move |_| {
        let (gate, running, most) = shared.clone();
        async move {
            most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            drop(gate.acquire().await);
            running.fetch_sub(1, SeqCst);
            status(200)
        }
    };
    let pair = Pair::start(&[("PUSHONCE_ROUTES", DEFERRED)], service).await;
    defer(&pair.proxy, "/", 30).await;
    wait_until("four run", async || running.load(SeqCst) >= 4).await;
    gate.add_permits(30);
    wait_until("all have run", async || pair.seen().len() == 30).await;
    assert_eq!(most.load(SeqCst), 4);
}

#[tokio::test]
async fn an_instance_whose_service_is_down_leaves_its_wakes_to_another() {
    let asked = Asked::sqlite().await;
    let variables = asked.env(&[("PUSHONCE_ROUTES", DEFERRED)]);
    let mut sick = Pair::start(&variables, async |_| [("connection", "close")].into_response()).await;
    // The health check of this wake still counts for the next ones, which then can't connect.
    defer(&sick.proxy, "/", 1).await;
    wait_until("it is done", async || asked.key("jobs:0").await["status"] == "done").await;
    sick.service.close_port().await;
    defer(&sick.proxy, "/", 10).await;
    sick.await_log("takes no wakes").await;
    let healthy = Pair::responding(200, &variables).await;
    wait_until("all have run", async || healthy.seen().len() == 9).await;
    assert_eq!(asked.lines(&["failures"]).await, [] as [Value; 0]);
    assert_eq!(sick.proxy.process.log().matches("takes no wakes").count(), 1);
}

#[tokio::test]
async fn a_replay_to_a_new_path_moves_all_sleepers() {
    let asked = Asked::sqlite().await;
    let sleeper = async |run| {
        call(&run, "POST", "trial?sleep", r#"{"seconds":86400}"#).await;
        status(200)
    };
    let start = async |path: &str| {
        let routes = format!("[[route]]\npath = '{path}'\nconsumer = 'trials'\nkey = '/id'\ntimers = true");
        Pair::start(&asked.env(&[("PUSHONCE_ROUTES", &routes)]), sleeper).await
    };
    defer(&start("/old").await.proxy, "/old", 3).await;
    let moved = start("/new").await;
    let replay = ["replay", "--all", "--path", "/new", "--url", &moved.url()];
    assert_eq!(column(&asked.lines(&replay).await, "outcome"), ["succeeded"; 3]);
    assert_eq!(
        (asked.lines(&replay).await.len(), asked.lines(&["list", "--status", "waiting"]).await.len()),
        (0, 3)
    );
}

#[tokio::test]
async fn an_event_without_its_entity_or_version_uses_the_fallbacks() {
    let routes = "[[route]]\nconsumer = 'sync'\nkey = '/id'\nserialize = '/chat'\nserialize-fallback = '/button/chat'\n\
                  newest = '/updated'\nnewest-fallback = '/deleted'";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", routes)]).await;
    for (event, expected) in [
        (json!({ "id": 1, "chat": 7, "updated": 5 }), (200, "ran")),
        (json!({ "id": 2, "button": { "chat": 7 }, "deleted": 9 }), (200, "ran")),
        (json!({ "id": 3, "chat": 7, "updated": 8 }), (204, "stale")),
        (json!({ "id": 4, "updated": 10 }), (422, "unkeyed")),
    ] {
        assert_eq!(outcome(&pair.send(super::post("/", &event)).await), expected, "{event}");
    }
}

/// One consumer's sleeps are longer than a timer, so its timers are in another order than its events.
async fn the_next_waiting_events_of_a_large_inbox_are_those_of_the_whole_list(site: &Site) {
    let asked = Asked::of(site);
    let handler = async |lease: Lease, PubSub(minutes): PubSub<u64>| -> pushonce::Result {
        lease.sleep("trial", Duration::from_secs(minutes * 60)).await?;
        Ok(Ack)
    };
    for (consumer, count, first) in [("hours", 15, 600), ("weeks", 1100, 30 * 24 * 60)] {
        let app = Router::new()
            .route("/", post(handler).layer(IdempotentLayer::new(consumer, &asked.store).timers()));
        ManualTimer::new(&app);
        let pushes = stream::iter((0..count).rev()).map(|index| Push::json(&(first + 10 * index)).send(&app));
        pushes
            .buffer_unordered(16)
            .for_each(async |answer| assert_eq!(answer.status, 202, "{answer:?}"))
            .await;
    }
    let first =
        asked.lines(&["list", "--status", "waiting", "--limit", "1", "--consumer", "hours"]).await.remove(0);
    assert_eq!(asked.run(&["cancel", first["display"].as_str().unwrap()]).await.code, 0);
    let all = asked.lines(&["list", "--status", "waiting"]).await;
    assert_eq!(all.len(), 1114);
    assert_eq!(asked.lines(&["list", "--status", "waiting", "--limit", "20"]).await, all[..20]);
    assert_eq!(
        asked.lines(&["list", "--status", "waiting", "--limit", "100", "--consumer", "weeks"]).await,
        all[14..114]
    );
}
