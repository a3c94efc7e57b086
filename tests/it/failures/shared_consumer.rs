//! Two routes with one consumer name skip each other's events, which are then listed.

use axum::Router;
use axum::routing::post;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox};
use pushonce::{IdempotentLayer, Outcome, Store};
use pushonce_testing::support::log::Log;
use pushonce_testing::{ManualTimer, Push, replay_all};
use serde_json::json;

use crate::fixture::{Runs, events};

type Options = fn(IdempotentLayer) -> IdempotentLayer;

const KINDS: [(&str, Options); 5] = [
    ("plain", |layer| layer),
    ("replayable", IdempotentLayer::allow_replay),
    ("kept", IdempotentLayer::keep_requests),
    ("deferred", IdempotentLayer::deferred),
    ("serialized", |layer| layer.serialize(pushonce::key::json_pointer("/id").scope("order"))),
];

/// Each call is a new process.
fn shop(store: &Store, options: Options, [bill, mail]: &[Runs; 2]) -> Router {
    let routes = Router::new().route("/bill", bill.answering(&[200])).route("/mail", mail.answering(&[200]));
    routes.layer(options(IdempotentLayer::new("shop", store).key("/id")))
}

fn order(id: &str, path: &str) -> Push {
    Push::json(&json!({ "id": "po-1" })).id(id).path(path)
}

async fn failures(store: &Store) -> Vec<EventRow> {
    Inbox::new(store).failures().await.unwrap().found
}

#[tokio::test]
async fn the_skipped_event_is_logged_and_listed_once_even_after_a_restart() {
    for (kind, options) in KINDS {
        for (second_id, is_spaced) in [("m", true), ("n", true), ("m", false), ("n", false)] {
            let case = format!("{kind}, {second_id}, {is_spaced}");
            let ((log, _guard), store, runs) = (Log::capture(), Store::memory(), Default::default());
            let app = shop(&store, options, &runs);
            let timer = ManualTimer::new(&app);
            assert!(order("m", "/bill").send(&app).await.acked());
            if is_spaced {
                timer.skip().await;
            }
            let restarted = shop(&store, options, &runs);
            for _ in 0..2 {
                let status = order(second_id, "/mail").send(&restarted).await.status;
                assert_eq!(status, if kind == "deferred" && status == 202 { 202 } else { 204 }, "{case}");
                timer.skip().await;
            }
            assert_eq!(runs.each_ref().map(Runs::count), [1, 0], "{case}");
            let listed = failures(&store).await;
            let [skipped] = &listed[..] else { panic!("{case}: {listed:#?}") };
            let named =
                Inbox::new(&store).events_of(skipped.key.as_ref().unwrap(), Depth::Named).await.unwrap();
            // Only a key that is done already can name the event that it skips.
            if is_spaced {
                assert_eq!(named.row().unwrap().status, EventStatus::DeadLettered, "{case}");
            }
            assert_eq!(
                (skipped.status, skipped.needs_from_start),
                (EventStatus::DeadLettered, true),
                "{case}"
            );
            assert!(skipped.detail.contains("a consumer name of its own"), "{case}: {}", skipped.detail);
            let logged = events(&log, "shared-consumer");
            assert!(matches!(&logged[..], [line] if line.field("key") == "shop:po-1"), "{case}: {logged:?}");
        }
    }
}

#[tokio::test]
async fn a_duplicate_on_the_same_route_is_not_listed() {
    for (kind, options) in KINDS {
        let (store, runs) = (Store::memory(), Default::default());
        let app = shop(&store, options, &runs);
        let timer = ManualTimer::new(&app);
        for (id, path) in [("m", "/bill"), ("m", "/bill?try=2"), ("n", "/bill")] {
            order(id, path).send(&app).await;
            timer.skip().await;
        }
        assert_eq!((runs[0].count(), failures(&store).await.len()), (1, 0), "{kind}");
    }
}

#[tokio::test]
async fn tenants_in_the_path_that_share_a_key_are_listed() {
    let store = Store::memory();
    let route = post(async || ()).layer(IdempotentLayer::new("tenants", &store).key("/id"));
    let app = Router::new().route("/t/{tenant}", route);
    for (path, listed) in [("/t/a", 0), ("/t/%61", 0), ("/t/b", 1), ("/t/b", 1), ("/t/c", 2)] {
        assert!(order("m", path).send(&app).await.acked());
        assert_eq!(failures(&store).await.len(), listed, "{path}");
    }
}

#[tokio::test]
async fn a_replay_of_all_failures_does_not_run_the_key_twice() {
    let (store, runs) = (Store::memory(), Default::default());
    let app = shop(&store, IdempotentLayer::timers, &runs);
    order("m", "/bill").send(&app).await;
    assert_eq!(order("m", "/mail").send(&app).await.outcome, Some(Outcome::Duplicate));
    // Within the key's ttl, and after it.
    for days in [0, 10] {
        ManualTimer::new(&app).advance(std::time::Duration::from_secs(days * 86_400)).await;
        replay_all(&app, &store).await;
        assert_eq!((runs.each_ref().map(Runs::count), failures(&store).await.len()), ([1, 0], 1));
    }
    let id = failures(&store).await.remove(0).request.unwrap().id;
    for _ in 0..2 {
        let _ = Inbox::new(&store).replay(&id).from_start().send(app.clone()).await;
    }
    assert_eq!((runs.each_ref().map(Runs::count), failures(&store).await.len()), ([1, 1], 0));
}

#[tokio::test]
async fn routes_that_share_their_keys_on_purpose_list_and_log_nothing() {
    let kinds: [Options; 2] = [IdempotentLayer::shared_consumer, |layer| layer.deferred().shared_consumer()];
    for options in kinds {
        let ((log, _guard), store, runs) = (Log::capture(), Store::memory(), Default::default());
        let app = shop(&store, options, &runs);
        let timer = ManualTimer::new(&app);
        for (id, path) in [("m", "/bill"), ("m", "/mail"), ("n", "/mail")] {
            order(id, path).subscription(format!("projects/p/subscriptions{path}")).send(&app).await;
            timer.skip().await;
        }
        assert_eq!((runs.each_ref().map(Runs::count), failures(&store).await.len()), ([1, 0], 0));
        assert!(log.lines().iter().all(|line| line.field("event") != "shared-consumer"));
    }
}

#[tokio::test]
async fn following_the_advice_runs_the_skipped_event_once() {
    let (store, runs) = (Store::memory(), Default::default());
    let app = shop(&store, |layer| layer, &runs);
    for path in ["/bill", "/mail"] {
        order("m", path).send(&app).await;
    }
    let own = IdempotentLayer::new("mail", &store).key("/id");
    let fixed = Router::new().route("/mail", runs[1].answering(&[200]).layer(own));
    assert_eq!(order("m", "/mail").send(&fixed).await.outcome, Some(Outcome::Ran));
    let id = failures(&store).await.remove(0).request.unwrap().id;
    let _ = Inbox::new(&store).discard(&id).await.unwrap();
    // A late copy reaches an instance that still has the mistake.
    order("m", "/mail").send(&app).await;
    assert_eq!((runs.each_ref().map(Runs::count), failures(&store).await.len()), ([1, 1], 0));
}

#[tokio::test]
async fn a_replay_on_a_new_path_finishes_the_other_events_of_its_key() {
    let (store, runs) = (Store::memory(), Runs::default());
    let route = || {
        runs.answering(&[500, 500, 200])
            .layer(IdempotentLayer::new("shop", &store).key("/id").keep_requests())
    };
    for id in ["m", "n"] {
        order(id, "/old").send(&Router::new().route("/old", route())).await;
    }
    let id = failures(&store).await.remove(0).request.unwrap().id;
    let _ = Inbox::new(&store)
        .replay(id)
        .path("/new".parse().unwrap())
        .send(Router::new().route("/new", route()))
        .await
        .unwrap();
    assert_eq!((runs.count(), failures(&store).await.len()), (3, 0));
}

#[tokio::test]
async fn a_new_secret_in_the_path_is_no_other_route() {
    let store = Store::memory();
    let route = post(async || ()).layer(IdempotentLayer::new("hooks", &store).key("/id"));
    let app = Router::new().route("/hook/{token}", route);
    for (path, outcome) in [("/hook/old", Outcome::Ran), ("/hook/new", Outcome::Duplicate)] {
        assert_eq!(order("m", path).send(&app).await.outcome, Some(outcome));
    }
    assert!(failures(&store).await.is_empty());
}

#[tokio::test]
async fn resuming_the_steps_of_another_path_is_logged() {
    let ((log, _guard), store) = (Log::capture(), Store::memory());
    let handler = async |lease: pushonce::Lease| -> pushonce::Result {
        lease.run_step("note", async |_| Ok::<_, std::convert::Infallible>(())).await?;
        Err("down".into())
    };
    let routes = Router::new().route("/bill", post(handler)).route("/ship", post(handler));
    let app = routes.layer(IdempotentLayer::new("shop", &store).key("/id"));
    for (path, logged) in [("/bill", 0), ("/bill", 0), ("/ship", 1)] {
        order("m", path).send(&app).await;
        assert_eq!(events(&log, "shared-consumer").len(), logged);
    }
}

#[tokio::test]
async fn the_stored_hash_of_a_path_never_changes() {
    let world = crate::fixture::World::new();
    order("m", "/bill").send(&Router::new().route("/bill", post(async || ()).layer(world.layer()))).await;
    let holder = world.record(("orders", "m")).await.unwrap().holder.unwrap().to_string();
    // "path", and FNV-1a of "bill/".
    assert_eq!(&holder[..16], "7061746810102d49");
}

#[tokio::test]
async fn a_skipped_event_is_done_once_a_copy_has_run_after_the_ttl() {
    let (store, runs) = (Store::memory(), Default::default());
    let app = shop(&store, IdempotentLayer::timers, &runs);
    let timer = ManualTimer::new(&app);
    for (days, path, listed) in [(0, "/bill", 0), (0, "/mail", 1), (10, "/mail", 0)] {
        timer.advance(std::time::Duration::from_secs(days * 86_400)).await;
        order("m", path).send(&app).await;
        assert_eq!(failures(&store).await.len(), listed, "{days} {path}");
    }
    assert_eq!(runs.each_ref().map(Runs::count), [1, 1]);
}
