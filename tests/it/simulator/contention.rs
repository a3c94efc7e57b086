//! Deliveries that compete for a key: slow handlers, crashed holders, and many messages for one entity.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::post;
use pushonce::key::attribute;
use pushonce::sizing::Sizing;
use pushonce::store::record::State;
use pushonce::{Ack, Delivery, History, IdempotentLayer, Lease, Outcome};
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::{Ending, Push, PushFault, PushSimulator};

use crate::fixture::{Diary, Runs, World, app, secs};
use crate::simulator::fixture::{endings, order, outcomes, sent_seconds};

#[tokio::test(start_paused = true)]
async fn a_slow_handler_never_runs_twice_at_once() {
    let (world, diary) = (World::paused(), Diary::default());
    let mut simulator = world.subscription(diary.noting(secs(25))).dead_letter_after(5);
    let report = simulator.publish(order("m-1", "po-1")).run().await;
    // At 10 s the ack deadline ends. At 20 s the handler still runs. It ends at 25 s. At 31 s the message is a
    // duplicate.
    assert_eq!(sent_seconds(&report, "m-1"), [0, 20, 31], "{report}");
    assert_eq!(endings(&report, "m-1"), [Ending::Deadline, Ending::Nacked, Ending::Acked], "{report}");
    assert_eq!(outcomes(&report, "m-1"), [None, Some(Outcome::InProgress), Some(Outcome::Duplicate)]);
    assert_eq!(diary.read(), ["m-1"], "one effect");
}

#[tokio::test(start_paused = true)]
async fn without_a_retry_policy_slow_work_is_dead_lettered() {
    let (world, diary) = (World::paused(), Diary::default());
    let simulator = || PushSimulator::new(app(diary.noting(secs(25)), world.impatient_layer()));
    let report = simulator().dead_letter_after(12).publish(order("m-1", "po-1")).run().await;
    assert_eq!(report.dead_letters.len(), 1, "although its handler succeeds: {report}");
    assert!(report.dead_letters[0].at < secs(11), "{report}");
    assert_eq!(diary.read(), ["m-1"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_sees_the_history_of_its_failures() {
    let (world, diary) = (World::paused(), Diary::default());
    let noted = diary.clone();
    let handler = post(async move |lease: Lease| {
        noted.note(format!("{:?}", lease.history()));
        if lease.history() == (History::Failed { runs: 2 }) {
            StatusCode::OK
        } else {
            StatusCode::BAD_GATEWAY
        }
    });
    let mut simulator = world.subscription(handler).dead_letter_after(5);
    let report = simulator.publish(order("m-1", "po-1")).run().await;
    let (failed, ran) = (Some(Outcome::Failed), Some(Outcome::Ran));
    assert_eq!(outcomes(&report, "m-1"), [failed, failed, ran], "{report}");
    assert_eq!(diary.read(), ["Fresh", "Failed { runs: 1 }", "Failed { runs: 2 }"]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_cannot_change_the_record() {
    let (world, diary) = (World::paused(), Diary::default());
    let noted = diary.clone();
    let handler = post(async move |lease: Lease| {
        let history = lease.history();
        noted.note(format!("begins {history:?} {}", lease.effect_id("charge")));
        // The first run takes longer than its lease.
        let work = if history == History::Fresh { secs(100) } else { secs(1) };
        tokio::time::sleep(work).await;
        noted.note(format!("ends {history:?}"));
        Ack
    });
    // No renewal reaches the store.
    let chaos = Chaos::new(world.store.clone());
    chaos.always(On::Renew, Fault::Fail);
    // Each delivery reaches another instance.
    let instances = world.clone();
    let balancer = tower::service_fn(move |request: axum::extract::Request| {
        let layer = IdempotentLayer::new("orders", instances.behind(&Chaos::new(&chaos))).lease(secs(60));
        tower::ServiceExt::oneshot(app(handler.clone(), layer.wait(Duration::ZERO)), request)
    });
    let mut simulator = PushSimulator::new(axum::Router::new().fallback_service(balancer))
        .retry_policy(secs(10), secs(600))
        .dead_letter_after(6);
    simulator.publish(order("m-1", "po-1"));
    let report = simulator.run().await;
    let busy = Some(Outcome::InProgress);
    assert_eq!(outcomes(&report, "m-1"), [None, busy, busy, busy, Some(Outcome::Ran)], "{report}");
    assert_eq!(sent_seconds(&report, "m-1"), [0, 20, 31, 45, 63]);
    let done = world.record(("orders", "m-1")).await.unwrap();
    assert_eq!((done.state, done.runs), (State::Done, 1), "one run before the one that is recorded");

    simulator.run_for(secs(60)).await;
    let diary = diary.read();
    assert_eq!(
        (diary[2].as_str(), diary[3].as_str()),
        ("ends Unknown { runs: 1 }", "ends Fresh"),
        "{diary:?}"
    );
    let ids: Vec<_> = diary[..2].iter().map(|line| line.rsplit(' ').next().unwrap()).collect();
    assert_eq!(ids[0], ids[1], "the vendor can drop the repeat");
    let after = world.record(("orders", "m-1")).await.unwrap();
    assert_eq!((after.state, after.fence, after.token), (State::Done, done.fence, done.token));
}

/// Publishes messages for one entity at once, with the delivery attempts of `pushonce new`.
async fn queue(messages: usize, work: Duration, backoff: RangeInclusive<f64>, seed: u64) {
    // Seeds the jitter of the layer's waits.
    pushonce_core::random::seed(seed);
    let world = World::paused();
    let busy = Arc::new(AtomicUsize::new(0));
    let (alone, ran) = (busy.clone(), Diary::default());
    let noted = ran.clone();
    let handler = post(async move |delivery: Delivery| {
        assert_eq!(alone.fetch_add(1, Ordering::SeqCst), 0, "two messages of one entity at once");
        tokio::time::sleep(work).await;
        alone.fetch_sub(1, Ordering::SeqCst);
        noted.note(delivery.message_id().unwrap());
    });
    let mut simulator =
        PushSimulator::new(app(handler, world.impatient_layer().wait(secs(5)).serialize(attribute("po_id"))))
            .sizing(&Sizing { max_delivery_attempts: 26, ..Sizing::default() })
            .backoff_factor(backoff)
            .seed(seed);
    for number in 0..messages {
        simulator.publish(order(&format!("m-{number}"), "po-1"));
    }
    let report = simulator.run().await;
    assert!(report.all_acked(), "seed {seed}: {report}");
    let mut ran = ran.read();
    ran.sort();
    ran.dedup();
    assert_eq!((ran.len(), busy.load(Ordering::SeqCst)), (messages, 0), "seed {seed}: {report}");
}

#[tokio::test(start_paused = true)]
async fn none_of_a_hundred_messages_for_one_entity_is_dead_lettered() {
    for (messages, work) in [(50, 5), (100, 20), (10, 60)] {
        // First all redeliveries come at the same time, which is the worst case. Then they are scattered, as by
        // Pub/Sub.
        queue(messages, secs(work), 1.0..=1.0, 0).await;
        for seed in 0..5 {
            queue(messages, secs(work), 0.5..=1.5, seed).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_without_a_key_runs_only_if_allowed() {
    let (world, diary) = (World::paused(), Diary::default());
    let bare = || Push::json(&serde_json::json!({ "po": "1" })).id("m-1").unwrapped_without_metadata();
    let allowed = app(diary.noting(Duration::ZERO), world.impatient_layer().allow_unguarded());
    let mut simulator = PushSimulator::new(allowed)
        .retry_policy(secs(10), secs(600))
        .faults(move |_, attempt| (attempt < 3).then_some(PushFault::LostAnswer));
    let report = simulator.publish(bare()).run().await;
    assert_eq!(outcomes(&report, "m-1"), [Some(Outcome::Unguarded); 3], "{report}");
    assert_eq!(diary.count("none"), 3, "nothing remembers that it ran");

    let strict = app(Runs::default().answering(&[200]), world.impatient_layer());
    let report = PushSimulator::new(strict).dead_letter_after(5).publish(bare()).run().await;
    assert_eq!(outcomes(&report, "m-1"), [Some(Outcome::Unkeyed); 5], "{report}");
    assert_eq!(report.dead_letters.len(), 1);
}
