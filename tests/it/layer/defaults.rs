//! What a route without options does about a fallback, an outage of the store, an unread signal and an early cancel.

use axum::routing::post;
use axum::{Json, Router};
use pushonce::inbox::Signalled;
use pushonce::store::Backend as _;
use pushonce::{Ack, IdempotentLayer, Lease, Outcome, PubSub};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::{Effects, ManualTimer, Push, rehearse};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::fixture::{DAY, HOUR, Runs, World, app, key, push, secs};

#[tokio::test]
async fn a_fallback_completes_a_key_only_if_it_takes_the_message() {
    let routes = || Router::new().route("/orders", post(async || Ack));
    for (routes, statuses) in [
        (routes().fallback(async || "shop 1.0"), [404, 200]),
        (routes().fallback(async || Ack), [200, 204]),
        (routes().fallback(async |_: PubSub<Value>| "ok"), [200, 204]),
        (routes().fallback(async |_: Json<Value>| "ok"), [200, 204]),
        (routes().fallback(async |_: Lease| "ok"), [200, 204]),
    ] {
        let (app, order) = (routes.layer(World::new().layer()), Push::json(&json!({})));
        for (path, status) in ["/orders/", "/orders"].into_iter().zip(statuses) {
            assert_eq!(order.clone().path(path).send(&app).await.status, status, "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_waits_for_the_store_until_shortly_before_its_time_limit() {
    for (limit, outage, outcome, seconds) in
        [(Some(100), 30, "ran", 30..45), (Some(100), 200, "uncertain", 90..91), (None, 30, "uncertain", 5..6)]
    {
        let (world, began) = (World::paused(), Instant::now());
        let layer = limit.map(secs).into_iter().fold(world.layer(), IdempotentLayer::time_limit);
        let app = app(post(async || ()), layer);
        world.chaos.always(On::Complete, Fault::Fail);
        let sent = async { (push(&app, "m").await, began.elapsed().as_secs()) };
        let ((answer, took), ()) = tokio::join!(sent, async {
            sleep(secs(outage)).await;
            world.chaos.heal();
        });
        assert_eq!(answer.result(), (200, outcome));
        assert!(seconds.contains(&took), "{limit:?} {outage}: {took}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_that_the_handler_never_waits_for_is_listed() {
    let world = World::paused();
    let app = app(post(async || ()), world.layer().timers());
    let (_timer, inbox) = (ManualTimer::new(&app), world.inbox());
    assert_eq!(inbox.signal(&key("m"), "paid", "p-1").await.unwrap(), Signalled::Sent);
    assert_eq!(push(&app, "m").await.status, 200);
    assert_eq!(inbox.failures().await.unwrap().findings.len(), 1);
    for (payment, result) in [("p-1", Signalled::AlreadySent), ("p-2", Signalled::Late)] {
        assert_eq!(inbox.signal(&key("m"), "paid", payment).await.unwrap(), result);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancel_before_the_first_run_lasts_for_its_routes_ttl() {
    for is_deferred in [false, true] {
        for (days, expected) in [(8, 0), (39, 0), (41, 1)] {
            let (world, runs) = (World::paused(), Runs::default());
            let layer = world.layer().ttl(40 * DAY).timers();
            let app = app(runs.answering(&[200]), if is_deferred { layer.deferred() } else { layer });
            let timer = ManualTimer::new(&app);
            world.inbox().cancel(&key("m")).await.unwrap();
            sleep(days * DAY).await;
            world.memory.purge_expired(usize::MAX).await.unwrap();
            push(&app, "m").await;
            timer.skip().await;
            assert_eq!(
                (runs.count(), world.inbox().failures().await.unwrap().found.len()),
                (expected, 0),
                "{is_deferred} {days}"
            );
        }
    }
}

#[tokio::test]
async fn a_rehearsals_earlier_event_meets_no_fault_and_its_timer_fires() {
    let set_up = async |effects: Effects| {
        let (store, fake) = (pushonce::Store::memory(), effects.clone());
        let hold = async move |lease: Lease| -> pushonce::Result {
            lease.run_step("hold", async |_| fake.may_fail("busy")).await?;
            let paid = lease.wait_for::<()>("paid", HOUR).await?;
            fake.record(if paid.is_some() { "confirm" } else { "release" });
            Ok(Ack)
        };
        let inbox = pushonce::inbox::Inbox::new(&store);
        let pay = async move || -> pushonce::Result {
            effects.may_fail("busy")?;
            inbox.signal(&key("h-1"), "paid", &()).await?;
            Ok(Ack)
        };
        let app = Router::new()
            .route("/holds", post(hold).layer(IdempotentLayer::new("orders", &store).timers()))
            .route("/", post(pay).layer(IdempotentLayer::new("payments", &store)));
        let earlier = Push::json(&json!({})).id("h-1").path("/holds").send(&app).await;
        assert_eq!(earlier.outcome, Some(Outcome::Waiting));
        app
    };
    assert_eq!(rehearse(Push::json(&json!({})), set_up).await.effects, ["confirm"]);
}
