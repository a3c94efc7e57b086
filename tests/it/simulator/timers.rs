//! The test kit on routes with timers.

use std::convert::Infallible;

use axum::Router;
use axum::routing::post;
use pushonce::{Ack, IdempotentLayer, Lease, Outcome, PubSub, Store};
use pushonce_testing::{ManualTimer, Push, PushSimulator};

use crate::fixture::{Diary, HOUR};

/// Sleeps twice for the hours in its message. Each mail is a step, except the last.
fn reminders(layer: IdempotentLayer) -> (Router, Diary) {
    let sent = Diary::default();
    let mails = sent.clone();
    let handler = async move |lease: Lease, PubSub(hours): PubSub<u32>| -> pushonce::Result {
        let mail = |name: &str| {
            mails.note(format!("{name} {hours}"));
            Ok::<_, Infallible>(())
        };
        lease.sleep("a", HOUR * hours).await?;
        lease.run_step("first", async |_| mail("first")).await?;
        lease.sleep("b", HOUR * hours).await?;
        mail("second")?;
        Ok(Ack)
    };
    (Router::new().route("/", post(handler).layer(layer)), sent)
}

#[tokio::test]
async fn advancing_wakes_only_what_is_due_and_in_order() {
    let (app, sent) = reminders(IdempotentLayer::new("trials", Store::memory()).timers());
    let timer = ManualTimer::new(&app);
    for hours in [10, 3, 24 * 40] {
        Push::json(&hours).send(&app).await;
    }
    assert!(timer.advance(HOUR * 2).await.is_empty());
    // It counts from the new time.
    Push::json(&5).send(&app).await;
    for (hours, expected) in [
        (1, "first 3"),
        (8, "second 3, first 5, first 10"),
        (9, "second 5, second 10"),
        (24 * 39, ""),
        (24 * 41, "first 960, second 960"),
    ] {
        timer.advance(HOUR * hours).await;
        assert_eq!(sent.take().join(", "), expected, "after {hours} more");
    }
}

#[cfg(feature = "sns")]
#[tokio::test]
async fn advancing_expires_keys_but_no_signature() {
    let stripe = || pushonce::sender::Stripe::secret("whsec_1");
    let layer = IdempotentLayer::new("events", Store::memory()).sender(stripe()).timers();
    let app = Router::new().route("/", post(async || Ack).layer(layer));
    let (timer, event) =
        (ManualTimer::new(&app), Push::json(&serde_json::json!({ "id": "evt_1" })).webhook(stripe()));
    for (days, outcome) in [(0, Outcome::Ran), (29, Outcome::Duplicate), (2, Outcome::Ran)] {
        timer.advance(HOUR * 24 * days).await;
        assert_eq!(event.send(&app).await.outcome, Some(outcome), "after {days} more");
    }
}

#[tokio::test(start_paused = true)]
async fn the_simulator_runs_sleepers_to_their_end() {
    let (app, sent) = reminders(IdempotentLayer::new("trials", Store::memory()).timers());
    let mut pubsub = PushSimulator::new(app).delivery_limit(20);
    pubsub.publish(Push::json(&72)).publish(Push::json(&50));
    let report = pubsub.run().await;
    assert!(report.all_acked(), "{report}");
    assert_eq!(sent.take().join(", "), "first 50, first 72, second 50, second 72");
}

#[tokio::test(start_paused = true)]
async fn the_simulator_wakes_what_is_due_in_its_time() {
    let (app, sent) = reminders(IdempotentLayer::new("trials", Store::memory()).deferred());
    let mut pubsub = PushSimulator::new(app).delivery_limit(20);
    pubsub.publish(Push::json(&2));
    for (hours, expected) in [(1, ""), (2, "first 2"), (2, "second 2")] {
        pubsub.run_for(HOUR * hours).await;
        assert_eq!(sent.take().join(", "), expected);
    }
}
