//! Tests holders that crash, stall, outlive the ack deadline, or whose caller hangs up.

use std::collections::HashMap;
use std::time::Duration;

use functional::wait;
use pushonce::store::record::{Ended, State};

use crate::scenarios::client;
use crate::scenarios::front::{Answer, Front};
use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{SOON, Stage, by_hand, finish, key, order, push_until_acked, scenarios};
use crate::scenarios::supplier::Effect;

scenarios! {
    on every:
        a_killed_holder_is_taken_over_when_its_lease_lapses
        a_holder_stopped_past_its_lease_is_fenced_out
        a_late_success_is_recorded_unless_the_key_was_taken;
    on one:
        a_push_that_outlives_its_ack_deadline_runs_once
        work_whose_caller_hung_up_is_recorded
        a_fleet_whose_instances_are_killed_records_every_message_once
}

/// The lease for tests in which it lapses. A claim may take a third of it.
const LEASE: u32 = 3;

/// A busy emulator can take longer than the second that a claim has. The copy is then nacked as `unavailable`.
fn is_put_off(outcome: &str) -> bool {
    matches!(outcome, "in-progress" | "unavailable")
}

async fn a_killed_holder_is_taken_over_when_its_lease_lapses(stage: &Stage) {
    let (mut a, b) = tokio::join!(stage.instance("a", LEASE), stage.instance("b", LEASE));
    let front = Front::of([&a]).await;
    stage.supplier.hold();
    let id = stage.publish_to(&front, Push::new()).await;
    stage.supplier.await_effects(SOON, |effects| effects.len() == 1).await;
    let held = stage.record(&key("messages", &id)).await;
    assert_eq!(held.record.state, State::Claimed);
    front.turn_to([&b]);
    a.process.kill_9().await;

    // Pub/Sub delivers again until the lease has lapsed.
    let answers = front.await_answers(SOON, |answers| answers.iter().any(Answer::acks)).await;
    let (last, before) = answers.split_last().expect("an answer");
    assert_eq!(last.outcome, "ran", "{front}");
    assert!(before.iter().all(|answer| answer.status == 502 || is_put_off(&answer.outcome)), "{front}");
    let effects = stage.supplier.effects();
    assert_eq!(effects.len(), 2);
    assert_eq!((effects[0].history(), effects[1].history()), ("Fresh", "Unknown { runs: 1 }"));
    assert_eq!(effects[0].id(), effects[1].id());
    assert_eq!(effects[0].fence(), held.record.fence);
    assert!(effects[1].fence() > held.record.fence);
    // No other run began within the lease, which counts from the write before the effect.
    let between = effects[1].at - effects[0].at;
    assert!(between > Duration::from_secs(LEASE.into()) - Duration::from_secs(1), "{between:?}");

    let done = stage.record(&key("messages", &id)).await.record;
    assert_eq!((done.state, done.fence), (State::Done, effects[1].fence()));
    assert_ne!(done.holder, held.record.holder);
    assert_eq!(b.push(by_hand("/", &id)).await, (204, "duplicate".into()));
}

async fn a_holder_stopped_past_its_lease_is_fenced_out(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a", LEASE), stage.instance("b", LEASE));
    let zombie = stage.begin(&a, by_hand("/", "m-1")).await;
    a.process.stop().await;

    let answers = push_until_acked(&b).await;
    let (last, before) = answers.split_last().expect("an answer");
    assert_eq!(*last, (200, "ran".into()));
    assert!(before.iter().all(|(status, outcome)| *status == 503 && is_put_off(outcome)), "{before:?}");
    let effects = stage.supplier.effects();
    assert_eq!(effects[1].history(), "Unknown { runs: 1 }");
    assert!(effects[1].fence() > effects[0].fence());
    let recorded = stage.record(&key("messages", "m-1")).await;
    assert_eq!((recorded.record.state, recorded.record.fence), (State::Done, effects[1].fence()));

    // The stopped holder goes on and succeeds, but it was replaced.
    stage.supplier.release();
    a.process.cont();
    // Acked, because a nack would repeat finished work.
    assert_eq!(finish(zombie).await, (200, "uncertain".into()));
    a.process
        .await_log(
            SOON,
            "uncertain messages:m-1: done, but not recorded, so it may run again: another run took the key",
        )
        .await;
    let after = stage.record(&key("messages", "m-1")).await;
    assert_eq!((after.record, after.version), (recorded.record, recorded.version));
    assert_eq!(stage.supplier.effects().len(), 2);
}

async fn a_late_success_is_recorded_unless_the_key_was_taken(stage: &Stage) {
    let a = stage.instance("a", LEASE).await;
    let slow = stage.begin(&a, by_hand("/", "m-1")).await;
    // A stopped instance doesn't renew its lease.
    a.process.stop().await;
    let has_expired = async || {
        let stored = stage.record(&key("messages", "m-1")).await;
        stored.age > stored.record.lease
    };
    assert!(wait::until(SOON, Duration::from_millis(50), has_expired).await, "the lease does not expire");
    a.process.cont();
    stage.supplier.release();
    assert_eq!(finish(slow).await, (200, "ran".into()));
    assert_eq!(a.push(by_hand("/", "m-1")).await, (204, "duplicate".into()));
    assert_eq!(stage.supplier.effects().len(), 1);
}

async fn a_push_that_outlives_its_ack_deadline_runs_once(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a", 60), stage.instance("b", 60));
    let front = Front::of([&a, &b]).await;
    stage.supplier.hold();
    let id = stage.publish_to(&front, Push::new().ack_deadline(5)).await;

    // The emulator pushes again while the first push is still open.
    let nacked = |answer: &Answer| (answer.status, answer.outcome.as_str()) == (503, "in-progress");
    front.await_answers(SOON, |answers| answers.iter().any(nacked)).await;
    stage.supplier.release();
    // A 200 after the deadline doesn't count as an ack, so the message is pushed again.
    let is_duplicate = |answer: &Answer| answer.outcome == "duplicate";
    let answers = front.await_answers(SOON, |answers| answers.iter().any(is_duplicate)).await;
    assert!(answers.iter().filter(|answer| answer.outcome == "ran").count() <= 1, "{front}");
    assert_eq!(stage.supplier.effects().len(), 1);
    assert_eq!(stage.record(&key("messages", &id)).await.record.state, State::Done);
}

async fn work_whose_caller_hung_up_is_recorded(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a", 30), stage.instance("b", 30));
    for (message, status, state) in [("m-1", 200, State::Done), ("m-2", 500, State::Released)] {
        let before = stage.supplier.effects().len();
        stage.supplier.hold_then(status);
        let pushed = client::send_in_background(a.address(), by_hand("/", message));
        stage.supplier.await_effects(SOON, |effects| effects.len() == before + 1).await;
        pushed.hang_up().await;
        assert_eq!(b.push(by_hand("/", message)).await, (503, "in-progress".into()), "the work must go on");
        stage.supplier.release();
        stage.await_state(&key("messages", message), state).await;
    }
    assert_eq!(b.push(by_hand("/", "m-1")).await, (204, "duplicate".into()));
    assert_eq!(stage.record(&key("messages", "m-2")).await.record.ended, Ended::Failed);
    assert_eq!(b.push(by_hand("/", "m-2")).await, (200, "ran".into()));
    assert_eq!(stage.supplier.effects().len(), 3);
}

async fn a_fleet_whose_instances_are_killed_records_every_message_once(stage: &Stage) {
    const MESSAGES: usize = 20;
    const WORK: Duration = Duration::from_millis(700);
    let (mut a, mut b, c) =
        tokio::join!(stage.instance("a", LEASE), stage.instance("b", LEASE), stage.instance("c", LEASE));
    let front = Front::of([&a, &b, &c]).await;
    stage.supplier.take_time(WORK, MESSAGES / 2);
    stage.supplier.hold();
    stage.supplier.take_time(WORK, 3 * MESSAGES);
    stage.push_orders_to(&front.url("/"), Push::new()).await;
    let mut ids = Vec::new();
    for _ in 0..MESSAGES / 2 {
        ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    }
    stage.supplier.await_effects(SOON, |effects| effects.len() >= MESSAGES / 2).await;

    // The emulator may push as few as two messages at a time, which can leave one of three instances idle. So the
    // supplier holds a run of the first victim.
    front.turn_to([&a]);
    ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    stage.supplier.await_effects(SOON, |effects| effects.len() > MESSAGES / 2).await;
    front.turn_to([&b, &c]);
    while ids.len() < MESSAGES {
        ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    }
    a.process.kill_9().await;
    stage.supplier.await_effects(SOON, |effects| effects.len() > MESSAGES).await;
    front.turn_to([&c]);
    b.process.kill_9().await;

    for id in &ids {
        stage.await_state(&key("messages", id), State::Done).await;
    }
    let effects = stage.supplier.effects();
    let mut runs: HashMap<&str, Vec<&Effect>> = HashMap::new();
    for effect in &effects {
        runs.entry(effect.id()).or_default().push(effect);
    }
    assert_eq!(runs.len(), MESSAGES, "each message must have one effect id");
    assert!(effects.len() > MESSAGES, "the kills interrupted no work");
    for runs in runs.values() {
        assert!(runs.len() <= 3, "more than one extra run for each kill: {}", stage.supplier);
        for (before, run) in runs.iter().enumerate() {
            let expected =
                if before == 0 { "Fresh".to_owned() } else { format!("Unknown {{ runs: {before} }}") };
            assert_eq!(run.history(), expected);
        }
        assert!(runs.is_sorted_by(|one, next| one.fence() < next.fence()));
    }
    for id in &ids {
        assert_eq!(c.push(by_hand("/", id)).await, (204, "duplicate".into()));
    }
}
