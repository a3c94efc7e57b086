//! Workers change the state of a task, even before `publish` returns. If only one of its two records was changed, a
//! repeated report changes the other.

use pushonce::Store;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::layer::{End, Follow as _, Wanted};
use pushonce::store::Memory;
use pushonce_submit::{Cancelled, Submitter, TaskState, Tasks, Why};
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::fake_topic::PublishFault;
use pushonce_testing::support::faulty_store::FaultyStore;
use serde_json::{Value, json};

use crate::submit::fixture::{CHARGE, Watched, World, in_progress, replayed};
use crate::submit::site::Site;
use functional::on_servers;

on_servers! {
    all {
        a_fast_workers_result_is_not_overwritten
    }
}

async fn a_fast_workers_result_is_not_overwritten(site: &Site) {
    for (cancels, state, why) in
        [(false, TaskState::Completed, None), (true, TaskState::Failed, Some(Why::Cancelled))]
    {
        let tasks = Tasks::new(site.store());
        let publisher = FakeTopic::calling(async move |_, message| {
            let id = &message.attributes["task-id"];
            match cancels {
                true => drop(tasks.cancel(id.parse().unwrap()).await.unwrap()),
                false => tasks.ended(id, End::Completed(None)).await.unwrap(),
            }
            Ok("1".into())
        });
        let submitter = Submitter::new(site.store(), publisher, "tasks");
        let submit = || submitter.submit("charge", &json!(1)).idempotency_key(state.to_string()).send();
        let made = submit().await.unwrap();
        assert_eq!((made.duplicate, made.task.state, made.task.why), (false, state, why));
        let again = submit().await.unwrap();
        assert_eq!((again.duplicate, again.task.task_id, again.task.state), (true, made.task.task_id, state));
    }
}

/// The state and the reason in the key's record.
async fn key_state(store: &Watched) -> (String, Option<String>) {
    let stored = store.inner.read(&store.key("pushonce-idempotency")).await.unwrap().unwrap();
    let data: Value = serde_json::from_slice(&stored.record.data).unwrap();
    (data["state"].as_str().unwrap().to_owned(), data["why"].as_str().map(ToOwned::to_owned))
}

#[tokio::test(start_paused = true)]
async fn repeating_a_move_repairs_a_half_written_end() {
    for (end, state, why) in [
        (Some(End::Completed(None)), "completed", None),
        (Some(End::DeadLettered), "failed", Some("dead-lettered")),
        (Some(End::Lost), "failed", Some("lost")),
        (None, "failed", Some("cancelled")),
    ] {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let world = World::on(chaos.clone().into());
        let id = world.submitted("k").await;
        let tasks = world.submitter.tasks();
        let report_end = async || match &end {
            Some(end) => tasks.ended(&id.to_string(), end.clone()).await.is_ok(),
            None => tasks.cancel(id).await.is_ok(),
        };
        // The task's record changes, but the key's doesn't.
        chaos.next(On::Complete, Fault::Stall(Duration::ZERO));
        chaos.next(On::Complete, Fault::Refuse);
        assert!(!report_end().await);
        assert_eq!(key_state(&world.store).await.0, "processing");
        // The task's record decides.
        assert_eq!(replayed(&world.charge("k").send().await), Some(id));
        if end.is_none() {
            assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::No { why: "cancelled" });
            tasks.ended(&id.to_string(), End::Skipped).await.unwrap();
        } else {
            assert!(report_end().await);
        }
        assert_eq!(key_state(&world.store).await, (state.to_owned(), why.map(ToOwned::to_owned)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_delivery_repairs_a_half_expired_task() {
    let clock = Arc::new(pushonce_testing::TokioClock::new());
    let chaos = Chaos::new(Arc::new(Memory::with_clock(clock.clone())));
    let world = World::on(Store::from(&chaos).with_clock(clock.clone()));
    let id = world.charge("k").run_within(Duration::from_secs(9)).send().await.unwrap().task.task_id;
    let tasks = world.submitter.tasks();
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::Yes);
    tokio::time::sleep(Duration::from_secs(1)).await;
    chaos.next(On::Complete, Fault::Stall(Duration::ZERO));
    chaos.next(On::Complete, Fault::Refuse);
    assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::Late { why: "expired" });
    assert!(tasks.ended(&id.to_string(), End::Skipped).await.is_err());
    assert_eq!(key_state(&world.store).await.0, "processing");
    assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::No { why: "expired" });
    tasks.ended(&id.to_string(), End::Skipped).await.unwrap();
    assert_eq!(key_state(&world.store).await, ("failed".to_owned(), Some("expired".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_retry_restarts_the_run_within_limit() {
    let clock = Arc::new(pushonce_testing::TokioClock::new());
    let world = World::on(Store::new(Memory::with_clock(clock.clone())).with_clock(clock.clone()));
    let submit = || world.charge("k").run_within(Duration::from_secs(60)).send();
    world.publisher.next(PublishFault::Unavailable);
    assert!(submit().await.is_err());
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let task = submit().await.unwrap().task;
    let tasks = world.submitter.tasks();
    tokio::time::sleep(Duration::from_secs(59)).await;
    assert_eq!(tasks.wanted(&task.task_id.to_string(), CHARGE).await.unwrap(), Wanted::Yes);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        tasks.wanted(&task.task_id.to_string(), CHARGE).await.unwrap(),
        Wanted::Late { why: "expired" }
    );
}

#[tokio::test]
async fn a_worker_that_completes_beats_a_cancellation() {
    // A worker completes this task just before the next write of its key.
    let task = Arc::new(Mutex::new(None::<String>));
    let completed = task.clone();
    let store = FaultyStore::over(pushonce::Store::memory()).on_swap(async move |write| {
        let task =
            completed.lock().unwrap().take_if(|_| write.key.consumer().as_str() == "pushonce-idempotency");
        if let Some(task) = task {
            Tasks::new(&write.store).ended(&task, End::Completed(None)).await.unwrap();
        }
        write.send().await
    });
    let world = World::on(store.build());
    let id = world.submitted("k").await;
    *task.lock().unwrap() = Some(id.to_string());
    // The cancellation has written the task's record, but is late with the key's.
    let cancelled = world.submitter.tasks().cancel(id).await.unwrap();
    assert!(matches!(cancelled, Cancelled::Cancelled(_)), "{cancelled:?}");
    assert_eq!(*task.lock().unwrap(), None, "the worker did not complete the task");
    assert_eq!(world.submitter.tasks().get(id).await.unwrap().unwrap().state, TaskState::Completed);
    assert_eq!(key_state(&world.store).await, ("completed".to_owned(), None));
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
}

#[tokio::test]
async fn a_redrive_restarts_failed_but_not_cancelled_tasks() {
    for why in [Why::Cancelled, Why::DeadLettered, Why::Lost] {
        let world = World::in_memory();
        let (id, tasks) = (world.submitted("k").await, world.submitter.tasks());
        match why {
            Why::Cancelled => assert!(matches!(tasks.cancel(id).await.unwrap(), Cancelled::Cancelled(_))),
            Why::Lost => tasks.ended(&id.to_string(), End::Lost).await.unwrap(),
            _ => tasks.ended(&id.to_string(), End::DeadLettered).await.unwrap(),
        }
        tasks.redriven(&id.to_string()).await.unwrap();
        let task = tasks.get(id).await.unwrap().unwrap();
        let (state, wanted, key) = if why == Why::Cancelled {
            ((TaskState::Failed, Some(why)), Wanted::No { why: "cancelled" }, "failed")
        } else {
            ((TaskState::Processing, None), Wanted::Yes, "processing")
        };
        assert_eq!((task.state, task.why), state);
        assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), wanted, "{why:?}");
        assert_eq!(key_state(&world.store).await.0, key, "{why:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_retry_keeps_the_task_as_long_as_its_key() {
    const KEY: Duration = Duration::from_secs(1000);
    let clock = Arc::new(pushonce_testing::TokioClock::new());
    let world = World::on(Store::new(Memory::with_clock(clock.clone())).with_clock(clock.clone()))
        .with(|submitter| submitter.idempotency_ttl(KEY).task_ttl(KEY));
    // The task is recorded, but its message is not published.
    world.publisher.next(PublishFault::Unavailable);
    assert!(world.charge("k").send().await.is_err());
    tokio::time::sleep(KEY * 3 / 4).await;
    let id = world.submitted("k").await;
    let tasks = world.submitter.tasks();
    // Just before the key expires.
    tokio::time::sleep(KEY - Duration::from_secs(1)).await;
    assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
    assert!(tasks.get(id).await.unwrap().is_some());
    assert_eq!(world.tasks(), [id]);
    tasks.ended(&id.to_string(), End::Completed(None)).await.unwrap();
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
}

#[tokio::test]
async fn only_task_ids_are_followed() {
    let world = World::in_memory();
    let (id, tasks) = (world.submitted("k").await.to_string(), world.submitter.tasks());
    assert!(tasks.is_id(&id));
    for other in ["", " ", "t", "somebody else's", "01890a5d-ac96-774b-bcce", &format!("{id} ")] {
        assert!(!tasks.is_id(other), "{other:?}");
    }
}

#[tokio::test]
async fn a_move_creates_no_missing_record() {
    let memory = Arc::new(Memory::new());
    let world = World::on(memory.clone().into());
    let tasks = world.submitter.tasks();
    for id in ["01890a5d-ac96-774b-bcce-b302099a8057", "no id of a task"] {
        for end in [End::Completed(None), End::DeadLettered, End::Lost] {
            tasks.ended(id, end).await.unwrap();
        }
        tasks.redriven(id).await.unwrap();
        assert_eq!(tasks.wanted(id, CHARGE).await.unwrap(), Wanted::Yes);
    }
    assert_eq!(memory.len(), 0);
    // A deleted key record is not created again.
    let id = world.submitted("k").await;
    memory.forget(&world.store.key("pushonce-idempotency"));
    tasks.ended(&id.to_string(), End::Completed(None)).await.unwrap();
    assert_eq!(memory.len(), 1);
    assert_eq!(tasks.get(id).await.unwrap().unwrap().state, TaskState::Completed);
}
