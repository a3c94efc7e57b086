//! Many submissions of one key at once, on every store.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use pushonce_submit::Submitter;
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;

use crate::submit::fixture::{World, in_progress, is_conflict, tasks_of};
use crate::submit::site::Site;
use crate::support::LONG_LEASE;
use functional::aging::expire_lease;
use functional::on_servers;

const AT_ONCE: usize = 64;
/// Each store has its own connections, like an instance.
const STORES: usize = 4;

on_servers! {
    all {
        one_of_64_submissions_creates_the_task
        submissions_with_other_inputs_are_conflicts
        racing_retries_get_the_same_task
    }
}

/// Submitters with separate stores and one publisher.
fn submitters(site: &Site, publisher: &Arc<FakeTopic>) -> Vec<Submitter> {
    (0..STORES).map(|_| Submitter::new(site.store(), publisher.clone(), "tasks")).collect()
}

async fn one_of_64_submissions_creates_the_task(site: &Site) {
    let publisher = FakeTopic::new();
    let submitters = submitters(site, &publisher);
    let submit = |at: usize| submitters[at % STORES].submit("charge", &json!(1)).idempotency_key("k").send();
    let answers = join_all((0..AT_ONCE).map(submit)).await;
    let [made] = answers.iter().flatten().collect::<Vec<_>>()[..] else {
        panic!("expected one new task: {answers:?}")
    };
    assert!(!made.duplicate);
    let id = made.task.task_id;
    assert_eq!(answers.iter().filter(|answer| in_progress(answer) == Some(id)).count(), 63, "{answers:?}");
    assert_eq!(tasks_of(&publisher), [id]);
}

async fn submissions_with_other_inputs_are_conflicts(site: &Site) {
    let publisher = FakeTopic::new();
    let submitters = submitters(site, &publisher);
    let submit = |at: usize| submitters[at % STORES].submit("charge", &json!(at)).idempotency_key("k").send();
    let answers = join_all((0..AT_ONCE).map(submit)).await;
    let [made] = answers.iter().flatten().collect::<Vec<_>>()[..] else {
        panic!("expected one new task: {answers:?}")
    };
    assert_eq!(answers.iter().filter(|answer| is_conflict(answer)).count(), 63, "{answers:?}");
    assert_eq!(tasks_of(&publisher), [made.task.task_id]);
}

async fn racing_retries_get_the_same_task(site: &Site) {
    let crashed = World::on(site.store()).with(|submitter| submitter.creating_lease(LONG_LEASE));
    *crashed.store.left.lock().unwrap() = Some(1);
    let mut creating = tokio::spawn(crashed.charge("k").send());
    tokio::select! {
        ended = &mut creating => panic!("the submission has ended before its second write: {ended:?}"),
        () = crashed.store.held.notified() => {}
    }
    let publisher = FakeTopic::new();
    let submitters = submitters(site, &publisher);
    let race = async || {
        let submit = |at: &Submitter| {
            at.submit("charge", &json!({ "order": 1, "amount": 12 })).idempotency_key("k").send()
        };
        let answers = join_all(submitters.iter().map(submit)).await;
        let ids: BTreeSet<_> = answers
            .iter()
            .map(|answer| in_progress(answer).or(answer.as_ref().ok().map(|made| made.task.task_id)))
            .collect();
        assert!(ids.len() == 1 && !ids.contains(&None), "{answers:?}");
        let made = answers.iter().flatten().count();
        assert!(made <= 1, "{answers:?}");
        (made == 1).then(|| ids.into_iter().next().flatten().unwrap())
    };
    assert_eq!(race().await, None);
    expire_lease(&crashed.store.inner, &crashed.store.key("pushonce-idempotency")).await;
    let id = race().await.expect("one takes over");
    creating.abort();
    assert_eq!(tasks_of(&publisher), [id]);
}
