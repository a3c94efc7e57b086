//! How long an idempotency key names its task, also if records expire or disappear during a submission.

use pushonce::Store;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::layer::{End, Follow as _};
use pushonce::store::Backend;
use pushonce::store::{Memory, Standing, Swap};
use pushonce_submit::Submitter;
use pushonce_testing::ManualClock;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::faulty_store::FaultyStore;
use serde_json::{Value, json};

use crate::submit::fixture::{World, in_progress, replayed};

const HOUR: Duration = Duration::from_secs(60 * 60);

fn world() -> (World, ManualClock, Arc<Memory>) {
    let clock = ManualClock::new();
    let memory = Arc::new(Memory::with_clock(Arc::new(clock.clone())));
    let world = World::on(Store::from(&memory).with_clock(Arc::new(clock.clone())));
    (world, clock, memory)
}

#[tokio::test]
async fn a_workers_move_does_not_extend_the_expiry() {
    let (world, clock, memory) = world();
    let id = world.submitted("k").await;
    let expires = async || {
        let stored = memory.read(&world.store.key("pushonce-idempotency")).await.unwrap().unwrap();
        let data: Value = serde_json::from_slice(&stored.record.data).unwrap();
        data["expires_at"].clone()
    };
    let (tasks, original) = (world.submitter.tasks(), expires().await);
    for end in [None, Some(End::DeadLettered), None, Some(End::Lost), None, Some(End::Completed(None))] {
        clock.advance(3 * HOUR);
        match end {
            Some(end) => tasks.ended(&id.to_string(), end).await.unwrap(),
            None => tasks.redriven(&id.to_string()).await.unwrap(),
        }
        assert_eq!(expires().await, original);
    }
    clock.advance(6 * HOUR - Duration::from_millis(1));
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
    clock.advance(Duration::from_millis(1));
    assert_ne!(world.submitted("k").await, id);
}

#[tokio::test]
async fn a_submissions_own_ttl_applies_to_its_key_only() {
    let (world, clock, _) = world();
    let month = 30 * 24 * HOUR;
    let id = world.charge("k").idempotency_ttl(month).send().await.unwrap().task.task_id;
    let short = world.submitted("short").await;
    world.submitter.tasks().ended(&id.to_string(), End::Completed(None)).await.unwrap();
    clock.advance(24 * HOUR);
    assert_ne!(world.submitted("short").await, short);
    // A later submission does not change the ttl, and the task is kept as long as its key.
    clock.advance(29 * 24 * HOUR - Duration::from_millis(1));
    let again = world.charge("k").idempotency_ttl(HOUR).send().await;
    assert_eq!(replayed(&again), Some(id));
    assert!(world.submitter.tasks().get(id).await.unwrap().is_some());
    clock.advance(Duration::from_millis(1));
    assert_ne!(world.submitted("k").await, id);
}

#[tokio::test]
async fn one_of_many_submissions_replaces_an_expired_record() {
    let (world, clock, memory) = world();
    let first = world.submitted("k").await;
    let fence =
        async || memory.read(&world.store.key("pushonce-idempotency")).await.unwrap().unwrap().record.fence;
    let stored = fence().await;
    clock.advance(24 * HOUR);
    let answers = join_all((0..64).map(|_| world.charge("k").send())).await;
    let made: Vec<_> = answers.iter().flatten().collect();
    assert_eq!((made.len(), made[0].duplicate), (1, false), "{answers:?}");
    let id = made[0].task.task_id;
    assert_eq!(answers.iter().filter(|answer| in_progress(answer) == Some(id)).count(), 63);
    assert_eq!(world.tasks(), [first, id]);
    assert!(fence().await > stored, "the record was not overwritten");
}

#[tokio::test]
async fn a_clock_jump_during_a_submission_expires_nothing() {
    let clock = ManualClock::new();
    let (store, jumping) = (Arc::new(Memory::new()), clock.clone());
    let publisher = FakeTopic::calling(async move |_, _| {
        jumping.ahead(48 * HOUR);
        Ok("1".into())
    });
    let submitter = Submitter::new(Store::from(store).with_clock(Arc::new(clock)), publisher, "tasks");
    let submit = || submitter.submit("charge", &json!(1)).idempotency_key("k").send();
    let id = submit().await.unwrap().task.task_id;
    assert_eq!(in_progress(&submit().await), Some(id));
}

#[tokio::test]
async fn a_record_deleted_during_a_submission_is_created_again() {
    for returns_record in [false, true] {
        let clock = ManualClock::new();
        let memory = Arc::new(Memory::with_clock(Arc::new(clock.clone())));
        // It deletes a record just after a create has lost to it.
        let store = FaultyStore::over(&memory).on_swap(async move |write| {
            let swap = write.send().await?;
            if write.key.consumer().as_str() != "pushonce-idempotency" || matches!(swap, Swap::Written(_)) {
                return Ok(swap);
            }
            memory.forget(&write.key);
            Ok(if returns_record { swap } else { Swap::Lost(Standing::Unknown) })
        });
        let world = World::on(store.build());
        let first = world.submitted("k").await;
        // The old record has expired, and is gone when the submission replaces it.
        clock.advance(24 * HOUR);
        let fresh = world.submitted("k").await;
        assert_ne!(first, fresh);
        assert_eq!(world.tasks(), [first, fresh]);
    }
}
