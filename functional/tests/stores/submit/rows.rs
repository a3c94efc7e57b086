//! The documented behaviour of submissions, on every store.

use std::time::Duration;

use pushonce::layer::{End, Follow as _, Wanted};
use pushonce::store::Record;
use pushonce_submit::{Cancelled, Overload, Scope, SubmitError, TaskState, Why};

use crate::submit::fixture::{CHARGE, World, eventually, in_progress, is_conflict, replayed};
use crate::submit::site::Site;
use crate::support::LONG_LEASE;
use functional::on_servers;

on_servers! {
    all {
        a_first_submission_publishes_its_task_once
        a_repeat_during_processing_names_the_task
        a_finished_key_replays_its_task
        another_input_is_always_a_conflict
        a_submission_without_a_key_is_always_a_new_task
        a_key_without_its_task_record_makes_a_new_task
        back_pressure_does_not_affect_replays
        an_expired_key_makes_a_new_task
        a_redrive_restarts_a_dead_lettered_task
        a_cancelled_task_is_skipped_and_replayed
        an_expired_task_is_skipped_and_replayed
        a_retried_task_stays_in_processing
    }
}

async fn a_first_submission_publishes_its_task_once(site: &Site) {
    let world = World::on(site.store());
    let submission = world.charge("k").attribute("shop", "7").ordering_key("order-1");
    let submitted = submission.send().await.unwrap();
    let task = submitted.task.clone();
    assert_eq!((submitted.duplicate, task.state), (false, TaskState::Processing));
    let messages = world.publisher.published();
    let [(topic, message)] = &messages[..] else { panic!("one message") };
    let attributes: Vec<_> = message.attributes.iter().map(|(name, value)| (&**name, &**value)).collect();
    let id = task.task_id.to_string();
    let expected = [
        ("idempotency-key", "k"),
        ("shop", "7"),
        ("task-id", &id),
        ("task-scope", "type:charge"),
        ("task-type", "charge"),
    ];
    assert_eq!(
        (&**topic, &attributes[..], message.ordering_key.as_deref()),
        ("tasks", &expected[..], Some("order-1"))
    );
    assert_eq!(message.data, r#"{"amount":12,"order":1}"#);
    assert_eq!(world.submitter.tasks().get(task.task_id).await.unwrap(), Some(task));
}

async fn a_repeat_during_processing_names_the_task(site: &Site) {
    let world = World::on(site.store());
    let task = world.submitted("k").await;
    for _ in 0..2 {
        let again = World::on(site.store()).charge("k").send().await;
        assert_eq!(in_progress(&again), Some(task), "{again:?}");
    }
    assert_eq!(world.tasks(), [task]);
}

async fn a_finished_key_replays_its_task(site: &Site) {
    let world = World::on(site.store());
    for (end, state, why) in [
        (End::Completed(None), TaskState::Completed, None),
        (End::DeadLettered, TaskState::Failed, Some(Why::DeadLettered)),
        (End::Lost, TaskState::Failed, Some(Why::Lost)),
    ] {
        let key = format!("{end:?}");
        let id = world.submitted(&key).await;
        // Twice, like a duplicate of the message.
        for _ in 0..2 {
            world.submitter.tasks().ended(&id.to_string(), end.clone()).await.unwrap();
        }
        for _ in 0..2 {
            let again = world.charge(&key).send().await.unwrap();
            let found = (again.duplicate, again.task.task_id, again.task.state, again.task.why);
            assert_eq!(found, (true, id, state, why), "{key}");
        }
    }
    assert_eq!(world.tasks().len(), 3);
}

async fn another_input_is_always_a_conflict(site: &Site) {
    let world = World::on(site.store()).with(|submitter| submitter.creating_lease(LONG_LEASE));
    // The first submission never finishes.
    *world.store.left.lock().unwrap() = Some(1);
    let mut creating = tokio::spawn(world.charge("k").send());
    tokio::select! {
        ended = &mut creating => panic!("the submission has ended before its second write: {ended:?}"),
        () = world.store.held.notified() => {}
    }
    let other = World::on(site.store());
    assert!(is_conflict(&other.other("k").send().await));
    assert!(in_progress(&other.charge("k").send().await).is_some());
    creating.abort();
    let id = other.submitted("l").await;
    assert!(is_conflict(&other.other("l").send().await));
    other.submitter.tasks().ended(&id.to_string(), End::Completed(None)).await.unwrap();
    let conflict = other.other("l").send().await;
    assert!(is_conflict(&conflict) && !format!("{conflict:?}").contains("amount"));
    // The same input for another task type is a conflict, too.
    let typed = |scoped: &World| scoped.charge("m").scope(Scope::Global);
    typed(&other).send().await.unwrap();
    let refund = other.submitter.submit_json("refund", r#"{"amount":12,"order":1}"#);
    assert!(is_conflict(&refund.idempotency_key("m").scope(Scope::Global).send().await));
    // Equal JSON is the same input, however it is written.
    let spelled = other.submitter.submit_json("charge", r#"{ "order": 1.0, "amount": 12 }"#);
    assert!(in_progress(&spelled.idempotency_key("m").scope(Scope::Global).send().await).is_some());
    assert_eq!(other.tasks().len(), 2);
}

async fn a_submission_without_a_key_is_always_a_new_task(site: &Site) {
    let world = World::on(site.store());
    let submit = || world.submitter.submit_bytes("charge", "any").send();
    let (one, other) = (submit().await.unwrap(), submit().await.unwrap());
    assert!(one.task.task_id < other.task.task_id, "ids sort by time");
    assert_eq!(
        (one.duplicate, one.task.idempotency_key.is_none(), one.task.scope.is_none()),
        (false, true, true)
    );
    assert_eq!(world.tasks(), [one.task.task_id, other.task.task_id]);
    world.submitter.tasks().ended(&one.task.task_id.to_string(), End::Completed(None)).await.unwrap();
    assert!(world.store.spaces().iter().all(|space| space == "pushonce-tasks"), "{:?}", world.store.spaces());
    let ended = world.submitter.tasks().get(one.task.task_id).await.unwrap().unwrap();
    assert_eq!(ended.state, TaskState::Completed);
}

async fn a_key_without_its_task_record_makes_a_new_task(site: &Site) {
    let world = World::on(site.store());
    let lost = world.submitted("k").await;
    let key = world.store.key("pushonce-tasks");
    let stored = world.store.inner.read(&key).await.unwrap().unwrap();
    let gone = Record { ttl: Duration::ZERO, ..stored.record };
    let _ = world.store.inner.swap(&key, Some(&stored.version), &gone).await.unwrap();
    assert_eq!(world.submitter.tasks().get(lost).await.unwrap(), None);
    let fresh = world.submitted("k").await;
    assert_ne!(fresh, lost);
    assert_eq!(in_progress(&world.charge("k").send().await), Some(fresh));
    assert_eq!(world.tasks(), [lost, fresh]);
    // A late report on the lost task does not affect the new one.
    world.submitter.tasks().ended(&lost.to_string(), End::Completed(None)).await.unwrap();
    assert_eq!(in_progress(&world.charge("k").send().await), Some(fresh));
}

async fn back_pressure_does_not_affect_replays(site: &Site) {
    let world = World::on(site.store());
    let (over, runs) = (world.submitted("over").await, world.submitted("runs").await);
    world.submitter.tasks().ended(&over.to_string(), End::Completed(None)).await.unwrap();
    let retry_after = Duration::from_secs(7);
    let full = World::on(site.store())
        .with(|submitter| submitter.backpressure(move |_| Some(Overload::Unavailable { retry_after })));
    assert_eq!(replayed(&full.charge("over").send().await), Some(over));
    assert_eq!(in_progress(&full.charge("runs").send().await), Some(runs));
    assert!(is_conflict(&full.other("over").send().await));
    let is_refused = |answer| matches!(answer, Err(SubmitError::Overloaded(Overload::Unavailable { retry_after: found })) if found == retry_after);
    assert!(is_refused(full.charge("new").send().await));
    assert!(is_refused(full.submitter.submit_bytes("charge", "any").send().await));
    assert_eq!(full.tasks(), []);
    // The refused submission has left no record.
    assert!(!World::on(site.store()).charge("new").send().await.unwrap().duplicate);
}

async fn an_expired_key_makes_a_new_task(site: &Site) {
    let world = World::on(site.store()).with(|submitter| submitter.idempotency_ttl(Duration::from_secs(1)));
    let first = world.submitted("k").await;
    let fresh = eventually("the key is free", async || world.charge("k").send().await.ok()).await;
    assert_eq!((fresh.duplicate, fresh.task.task_id == first), (false, false));
    assert_eq!(world.tasks(), [first, fresh.task.task_id]);
    // The first task is unchanged; only the key expired.
    let stored = world.submitter.tasks().get(first).await.unwrap().unwrap();
    assert_eq!(stored.state, TaskState::Processing);
}

async fn a_redrive_restarts_a_dead_lettered_task(site: &Site) {
    let world = World::on(site.store());
    let id = world.submitted("k").await;
    let tasks = world.submitter.tasks();
    tasks.ended(&id.to_string(), End::DeadLettered).await.unwrap();
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
    tasks.redriven(&id.to_string()).await.unwrap();
    assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
    assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::Yes);
    tasks.ended(&id.to_string(), End::Completed(None)).await.unwrap();
    // A completed task does not run again.
    tasks.redriven(&id.to_string()).await.unwrap();
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
    assert_eq!(world.tasks(), [id]);
}

async fn a_cancelled_task_is_skipped_and_replayed(site: &Site) {
    let world = World::on(site.store());
    let id = world.submitted("k").await;
    let tasks = world.submitter.tasks();
    for _ in 0..2 {
        let Cancelled::Cancelled(task) = tasks.cancel(id).await.unwrap() else { panic!("not cancelled") };
        assert_eq!((task.state, task.why), (TaskState::Failed, Some(Why::Cancelled)));
    }
    assert_eq!(tasks.wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::No { why: "cancelled" });
    let again = world.charge("k").send().await.unwrap();
    assert_eq!((again.duplicate, again.task.task_id, again.task.why), (true, id, Some(Why::Cancelled)));
    let over = world.submitted("over").await;
    tasks.ended(&over.to_string(), End::Completed(None)).await.unwrap();
    let Cancelled::Over(task) = tasks.cancel(over).await.unwrap() else { panic!("the task was not over") };
    assert_eq!(task.state, TaskState::Completed);
    let unknown = "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap();
    assert_eq!(tasks.cancel(unknown).await.unwrap(), Cancelled::Unknown);
}

async fn an_expired_task_is_skipped_and_replayed(site: &Site) {
    let world = World::on(site.store());
    let id = world.charge("k").run_within(Duration::from_secs(1)).send().await.unwrap().task.task_id;
    let tasks = world.submitter.tasks();
    let skipped = eventually("the task expires", async || {
        Some(tasks.wanted(&id.to_string(), CHARGE).await.unwrap()).filter(|wanted| *wanted != Wanted::Yes)
    });
    assert_eq!(skipped.await, Wanted::Late { why: "expired" });
    tasks.ended(&id.to_string(), End::Skipped).await.unwrap();
    let again = world.charge("k").send().await.unwrap();
    let found = (again.duplicate, again.task.task_id, again.task.state, again.task.why);
    assert_eq!(found, (true, id, TaskState::Failed, Some(Why::Expired)));
}

async fn a_retried_task_stays_in_processing(site: &Site) {
    let world = World::on(site.store());
    let id = world.submitted("k").await;
    // A failing delivery does not end the task.
    for _ in 0..3 {
        assert_eq!(world.submitter.tasks().wanted(&id.to_string(), CHARGE).await.unwrap(), Wanted::Yes);
        assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
    }
}
