//! Tests holders that crash, stall, outlive the ack deadline, or whose caller hangs up.

use std::collections::HashMap;
use std::time::Duration;

use functional::aging::expire_lease;
use functional::wait::{self, DEADLINE};
use pushonce::store::record::{Ended, State};

use crate::scenarios::client;
use crate::scenarios::front::{Answer, Front};
use crate::scenarios::process::Instance;
use crate::scenarios::pubsub::Push;
use crate::scenarios::stage::{POLL, Stage, by_hand, finish, key, order, scenarios};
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

async fn a_killed_holder_is_taken_over_when_its_lease_lapses(stage: &Stage) {
    let (mut a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a]).await;
    stage.supplier.hold();
    let id = stage.publish_to(&front, Push::new()).await;
    stage.supplier.await_effects(DEADLINE, |effects| effects.len() == 1).await;
    let held = stage.record(&key("messages", &id)).await;
    assert_eq!(held.record.state, State::Claimed);
    front.turn_to([&b]);
    a.process.kill_9().await;

    // Pub/Sub delivers again until the lease has expired.
    let is_held = |answer: &Answer| answer.outcome == "in-progress";
    front.await_answers(DEADLINE, |answers| answers.iter().any(is_held)).await;
    assert_eq!(stage.supplier.effects().len(), 1, "another run began within the lease");
    expire_lease(&stage.store, &key("messages", &id)).await;
    let answers = front.await_answers(DEADLINE, |answers| answers.iter().any(Answer::acks)).await;
    let (last, before) = answers.split_last().expect("an answer");
    assert_eq!(last.outcome, "ran", "{front}");
    assert!(before.iter().all(|answer| answer.status == 502 || is_held(answer)), "{front}");
    let effects = stage.supplier.effects();
    assert_eq!(effects.len(), 2);
    assert_eq!((effects[0].history(), effects[1].history()), ("Fresh", "Unknown { runs: 1 }"));
    assert_eq!(effects[0].id(), effects[1].id());
    assert_eq!(effects[0].fence(), held.record.fence);
    assert!(effects[1].fence() > held.record.fence);

    let done = stage.record(&key("messages", &id)).await.record;
    assert_eq!((done.state, done.fence), (State::Done, effects[1].fence()));
    assert_ne!(done.holder, held.record.holder);
    assert_eq!(b.push(by_hand("/", &id)).await, (204, "duplicate".into()));
}

async fn a_holder_stopped_past_its_lease_is_fenced_out(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let zombie = stage.begin(&a, by_hand("/", "m-1")).await;
    a.process.stop().await;

    expire_lease(&stage.store, &key("messages", "m-1")).await;
    assert_eq!(b.push(by_hand("/", "m-1")).await, (200, "ran".into()));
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
            DEADLINE,
            "uncertain messages:m-1: done, but not recorded, so it may run again: another run took the key",
        )
        .await;
    let after = stage.record(&key("messages", "m-1")).await;
    assert_eq!((after.record, after.version), (recorded.record, recorded.version));
    assert_eq!(stage.supplier.effects().len(), 2);
}

/// The holder's own clock must see the lease expire too, so this lease is short instead of aged.
async fn a_late_success_is_recorded_unless_the_key_was_taken(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance_with_lease("a", Duration::from_secs(3)), stage.instance("b"));
    stage.supplier.hold();
    // A claim has a third of its lease. If it takes longer, the push gets 503, and Pub/Sub would deliver it again.
    let deliver = async || Some(a.push(by_hand("/", "m-1")).await).filter(|(status, _)| *status != 503);
    let has_expired = async || {
        let stored = stage.record(&key("messages", "m-1")).await;
        stored.age > stored.record.lease
    };
    let outlive_lease = async {
        stage.supplier.await_effects(DEADLINE, |effects| !effects.is_empty()).await;
        a.process.stop().await;
        assert!(wait::until(DEADLINE, POLL, has_expired).await, "the lease does not expire");
        a.process.cont();
        stage.supplier.release();
    };
    let (response, ()) = tokio::join!(wait::poll(DEADLINE, POLL, deliver), outlive_lease);
    assert_eq!(response, Some((200, "ran".into())));
    assert_eq!(b.push(by_hand("/", "m-1")).await, (204, "duplicate".into()));
    assert_eq!(stage.supplier.effects().len(), 1);
}

async fn a_push_that_outlives_its_ack_deadline_runs_once(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    let front = Front::of([&a, &b]).await;
    stage.supplier.hold();
    let id = stage.publish_to(&front, Push::new().ack_deadline(5)).await;

    // The emulator pushes again while the first push is still open.
    let nacked = |answer: &Answer| (answer.status, answer.outcome.as_str()) == (503, "in-progress");
    front.await_answers(DEADLINE, |answers| answers.iter().any(nacked)).await;
    stage.supplier.release();
    // A 200 after the deadline doesn't count as an ack, so the message is pushed again.
    let is_duplicate = |answer: &Answer| answer.outcome == "duplicate";
    let answers = front.await_answers(DEADLINE, |answers| answers.iter().any(is_duplicate)).await;
    assert!(answers.iter().filter(|answer| answer.outcome == "ran").count() <= 1, "{front}");
    assert_eq!(stage.supplier.effects().len(), 1);
    assert_eq!(stage.record(&key("messages", &id)).await.record.state, State::Done);
}

async fn work_whose_caller_hung_up_is_recorded(stage: &Stage) {
    let (a, b) = tokio::join!(stage.instance("a"), stage.instance("b"));
    for (message, status, state) in [("m-1", 200, State::Done), ("m-2", 500, State::Released)] {
        let before = stage.supplier.effects().len();
        stage.supplier.hold_then(status);
        let pushed = client::send_in_background(a.address(), by_hand("/", message));
        stage.supplier.await_effects(DEADLINE, |effects| effects.len() == before + 1).await;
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

/// Publishes ten messages, kills the victim while they run, and waits until all are done. Returns their ids.
async fn kill_during_work<const N: usize>(
    stage: &Stage,
    front: &Front,
    victim: &mut Instance,
    survivors: [&Instance; N],
) -> Vec<String> {
    let before = stage.supplier.effects().len();
    stage.supplier.take_time(Duration::from_millis(200), 9);
    stage.supplier.hold();
    let mut ids = Vec::new();
    for _ in 0..9 {
        ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    }
    stage.supplier.await_effects(DEADLINE, |effects| effects.len() >= before + 9).await;

    // The victim may be idle by now, so the supplier holds one more run of it.
    front.turn_to([&*victim]);
    ids.push(stage.pubsub.publish("orders", order("po-1")).await);
    stage.supplier.await_effects(DEADLINE, |effects| effects.len() >= before + 10).await;
    front.turn_to(survivors);
    victim.process.kill_9().await;
    for id in &ids {
        // A survivor keeps an aged key, because Pub/Sub sends no copy while its push is open.
        let key = key("messages", id);
        if stage.record(&key).await.record.state == State::Claimed {
            expire_lease(&stage.store, &key).await;
        }
    }
    for id in &ids {
        stage.await_state(&key("messages", id), State::Done).await;
    }
    ids
}

async fn a_fleet_whose_instances_are_killed_records_every_message_once(stage: &Stage) {
    let (mut a, mut b, c) = tokio::join!(stage.instance("a"), stage.instance("b"), stage.instance("c"));
    let front = Front::of([&a, &b, &c]).await;
    stage.push_orders_to(&front.url("/"), Push::new()).await;
    let mut ids = kill_during_work(stage, &front, &mut a, [&b, &c]).await;
    ids.extend(kill_during_work(stage, &front, &mut b, [&c]).await);

    let effects = stage.supplier.effects();
    let mut runs: HashMap<&str, Vec<&Effect>> = HashMap::new();
    for effect in &effects {
        runs.entry(effect.id()).or_default().push(effect);
    }
    assert_eq!(runs.len(), ids.len(), "each message must have one effect id");
    assert!(effects.len() >= ids.len() + 2, "a kill interrupted no work");
    for runs in runs.values() {
        assert!(runs.len() <= 2, "more than one extra run for its kill: {}", stage.supplier);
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
