//! Followers and dead letters: a committed message is completed, and never becomes a dead letter.

use std::sync::{Arc, Mutex};

use axum::Router;
use pushonce::layer::End;
use pushonce::store::BoxError;
use pushonce::store::record::{Progress, State};
use pushonce::{DeadLetter, IdempotentLayer};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;

use crate::layer::follower::{Call, Follower};
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;

/// A layer with a follower and a dead-letter topic.
fn followed(world: &World) -> (IdempotentLayer, Follower, Arc<FakeTopic>) {
    let (follower, topic) = (Follower::default(), FakeTopic::new());
    let layer = world.layer().follow(follower.clone()).dead_letters(topic.clone(), "projects/p/topics/dead");
    (layer, follower, topic)
}

/// The ends since the last call, all of which must belong to the task `m`.
fn ends(follower: &Follower) -> Vec<End> {
    let ends = follower.calls().into_iter().filter_map(|call| {
        let Call::Ended(id, end) = call else { return None };
        assert_eq!(id, "m");
        Some(end)
    });
    ends.collect()
}

/// Sends the message of the task `m`.
async fn push(app: &Router) -> (u16, &'static str) {
    let answer = Push::empty().id("1").attribute("task-id", "m").send(app).await;
    (answer.status.as_u16(), answer.outcome.unwrap().name())
}

fn rejected() -> Result<(), BoxError> {
    Err(DeadLetter { reason: "no such order".into() }.into())
}

#[tokio::test(start_paused = true)]
async fn only_commits_complete_a_task() {
    let world = World::new();
    let (layer, follower, _) = followed(&world);
    let app = world.app(layer, effect);
    world.sql.next_commit(Fault::Refused);
    assert_eq!(push(&app).await, (500, "failed"));
    assert_eq!(ends(&follower), []);
    // The answer to this commit is lost, but the record shows the commit.
    world.sql.next_commit(Fault::LostAfter);
    assert_eq!(push(&app).await, (200, "ran"));
    assert_eq!(ends(&follower), [End::Completed(None)]);
    assert_eq!(push(&app).await, (204, "duplicate"));
    assert_eq!(ends(&follower), [End::Completed(None)], "the duplicate ends the task again");
}

#[tokio::test(start_paused = true)]
async fn a_rejection_after_the_commit_makes_no_dead_letter() {
    let world = World::new();
    let (layer, follower, topic) = followed(&world);
    let app = world.app(layer, async |sql, lease| {
        effect(sql, lease).await?;
        rejected()
    });
    assert_eq!(push(&app).await, (200, "ran"));
    assert_eq!((ends(&follower), topic.count()), (vec![End::Completed(None)], 0));
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_before_the_commit_makes_a_dead_letter() {
    let world = World::new();
    let (layer, follower, topic) = followed(&world);
    let open = Arc::new(Mutex::new(None));
    let kept = open.clone();
    let app = world.app(layer, move |_sql, lease| {
        let kept = kept.clone();
        async move {
            // The handler takes the completion, but rejects the message before the commit.
            *kept.lock().unwrap() = Some(lease.completion::<FakeSql>().await?);
            rejected()
        }
    });
    assert_eq!(push(&app).await, (200, "dead-lettered"));
    assert_eq!((ends(&follower), topic.count()), (vec![End::DeadLettered], 1));
    let record = world.sql.record(("orders", "m")).unwrap();
    assert_eq!(record.receipt.unwrap().progress, Progress::Rejected);
    let completion = open.lock().unwrap().take().unwrap();
    let mut tx = world.sql.begin();
    tx.insert("m");
    assert!(completion.execute(&mut tx).await.is_err());
    assert_eq!((push(&app).await, topic.count()), ((204, "duplicate"), 1));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_after_an_uncertain_commit_makes_no_dead_letter() {
    for fault in [Fault::LostAfter, Fault::Mistaken] {
        let world = World::new();
        let (layer, follower, topic) = followed(&world);
        let app = world.app(layer, async |sql, lease| {
            let _ = effect(sql, lease).await;
            rejected()
        });
        world.sql.next_commit(fault);
        // The effect was committed, so the push is acked.
        assert_eq!(push(&app).await, (200, "ran"), "{fault:?}");
        assert_eq!((ends(&follower), topic.count()), (vec![End::Completed(None)], 0), "{fault:?}");
        assert_eq!(push(&app).await, (204, "duplicate"), "{fault:?}");
        assert_eq!(world.state_of("m").map(|state| state.0), Some(State::Done));
    }
}
