//! If a producer crashes during a submission, a retry continues with the same task.

use pushonce::layer::{End, Follow as _};
use pushonce_submit::{SubmitError, TaskId};
use pushonce_testing::support::fake_topic::PublishFault;

use crate::submit::fixture::{World, crash_after, in_progress, is_conflict, replayed};
use crate::submit::site::Site;
use crate::support::LONG_LEASE;
use functional::aging::expire_lease;
use functional::on_servers;

on_servers! {
    all {
        a_crash_after_the_key_record_keeps_the_task
        a_crash_after_the_task_record_keeps_the_task
        a_crash_after_the_publish_keeps_the_task
        a_task_completed_before_the_retry_is_replayed
    }
}

/// Where the producer crashes.
#[derive(Clone, Copy)]
enum Point {
    /// Before this write, counted from 0.
    Write(usize),
    /// After the publish, before its answer.
    Published,
}

/// Submits `k` from another runtime that crashes at this point. Returns the tasks that it has published.
async fn died(site: &Site, point: Point) -> Vec<TaskId> {
    let store = site.store();
    let world = crash_after(async move || {
        let world = World::on(store).with(|submitter| submitter.creating_lease(LONG_LEASE));
        let reached = match point {
            Point::Write(left) => {
                *world.store.left.lock().unwrap() = Some(left);
                world.store.held.clone()
            }
            Point::Published => {
                world.publisher.next(PublishFault::Hang);
                world.publisher.stalled.clone()
            }
        };
        tokio::select! {
            answer = world.charge("k").send() => panic!("it was not stopped: {answer:?}"),
            () = reached.notified() => {}
        }
        world
    });
    world.await.tasks()
}

/// Checks that retries keep the task, and that one takes over after the creating lease.
async fn heals(site: &Site, sent: Vec<TaskId>) {
    let world = World::on(site.store()).with(|submitter| submitter.creating_lease(LONG_LEASE));
    let blocked = world.charge("k").send().await;
    let Err(SubmitError::InProgress { task_id: id, retry_after }) = blocked else { panic!("{blocked:?}") };
    assert!(retry_after <= LONG_LEASE, "the key is blocked for {retry_after:?}");
    assert!(sent.iter().all(|sent| *sent == id), "{sent:?} {id}");
    expire_lease(&world.store.inner, &world.store.key("pushonce-idempotency")).await;
    assert_eq!(world.submitted("k").await, id);
    assert_eq!(world.tasks(), [id]);
    assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
    world.submitter.tasks().ended(&id.to_string(), End::Completed(None)).await.unwrap();
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
}

async fn a_crash_after_the_key_record_keeps_the_task(site: &Site) {
    let sent = died(site, Point::Write(1)).await;
    assert_eq!(sent, []);
    // Another input is a conflict, even while the first submission is unfinished.
    assert!(is_conflict(&World::on(site.store()).other("k").send().await));
    heals(site, sent).await;
}

async fn a_crash_after_the_task_record_keeps_the_task(site: &Site) {
    let sent = died(site, Point::Published).await;
    assert_eq!(sent.len(), 1);
    heals(site, sent).await;
}

async fn a_crash_after_the_publish_keeps_the_task(site: &Site) {
    let sent = died(site, Point::Write(2)).await;
    assert_eq!(sent.len(), 1);
    heals(site, sent).await;
}

async fn a_task_completed_before_the_retry_is_replayed(site: &Site) {
    let [id] = died(site, Point::Write(2)).await[..] else { panic!("one message") };
    let world = World::on(site.store());
    world.submitter.tasks().ended(&id.to_string(), End::Completed(None)).await.unwrap();
    assert_eq!(replayed(&world.charge("k").send().await), Some(id));
    assert_eq!(world.tasks(), []);
}
