//! Followers and dead letters: a committed message is completed, and never becomes a dead letter.

use std::sync::{Arc, Mutex};

use axum::Router;
use pushonce::layer::{End, Follow, Wanted};
use pushonce::store::record::{Progress, State};
use pushonce::store::{BoxError, BoxFuture};
use pushonce::{DeadLetter, Lease};
use pushonce_testing::Push;
use pushonce_testing::own::fake_topic::FakeTopic;

use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;

/// A follower that records the ends of messages, and the topic of their dead letters.
#[derive(Debug, Clone, Default)]
struct Recorder(Arc<Mutex<Vec<End>>>, Arc<FakeTopic>);

impl Recorder {
    fn ends(&self) -> Vec<End> {
        self.0.lock().unwrap().clone()
    }

    fn published(&self) -> usize {
        self.1.count()
    }
}

impl Follow for Recorder {
    fn attribute(&self) -> &str {
        "task-id"
    }
    fn wanted<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Wanted, BoxError>> {
        Box::pin(async { Ok(Wanted::Yes) })
    }
    fn ended<'a>(&'a self, id: &'a str, end: End) -> BoxFuture<'a, Result<(), BoxError>> {
        assert_eq!(id, "m");
        self.0.lock().unwrap().push(end);
        Box::pin(async { Ok(()) })
    }
    fn redriven<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Ok(()) })
    }
}

/// A route with a follower and a dead-letter topic.
fn app<F, W>(world: &World, recorder: &Recorder, work: F) -> Router
where
    F: Fn(Arc<FakeSql>, Lease) -> W + Clone + Send + Sync + 'static,
    W: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let layer = world.layer().follow(recorder.clone());
    world.app(layer.dead_letters(recorder.1.clone(), "projects/p/topics/dead"), work)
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
    let (world, recorder) = (World::new(), Recorder::default());
    let app = app(&world, &recorder, effect);
    world.sql.next_commit(Fault::Refused);
    assert_eq!(push(&app).await, (500, "failed"));
    assert_eq!(recorder.ends(), []);
    // The answer to this commit is lost, but the record shows the commit.
    world.sql.next_commit(Fault::LostAfter);
    assert_eq!(push(&app).await, (200, "ran"));
    assert_eq!(recorder.ends(), [End::Completed(None)]);
    assert_eq!(push(&app).await, (204, "duplicate"));
    assert_eq!(recorder.ends(), vec![End::Completed(None); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_after_the_commit_makes_no_dead_letter() {
    let (world, recorder) = (World::new(), Recorder::default());
    let app = app(&world, &recorder, async |sql, lease| {
        effect(sql, lease).await?;
        rejected()
    });
    assert_eq!(push(&app).await, (200, "ran"));
    assert_eq!((recorder.ends(), recorder.published()), (vec![End::Completed(None)], 0));
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_before_the_commit_makes_a_dead_letter() {
    let (world, recorder) = (World::new(), Recorder::default());
    let open = Arc::new(Mutex::new(None));
    let kept = open.clone();
    let app = app(&world, &recorder, move |_sql, lease| {
        let kept = kept.clone();
        async move {
            // The handler takes the completion, but rejects the message before the commit.
            *kept.lock().unwrap() = Some(lease.completion::<FakeSql>().await?);
            rejected()
        }
    });
    assert_eq!(push(&app).await, (200, "dead-lettered"));
    assert_eq!((recorder.ends(), recorder.published()), (vec![End::DeadLettered], 1));
    let record = world.sql.record(("orders", "m")).unwrap();
    assert_eq!(record.receipt.unwrap().progress, Progress::Rejected);
    let completion = open.lock().unwrap().take().unwrap();
    let mut tx = world.sql.begin();
    tx.insert("m");
    assert!(completion.execute(&mut tx).await.is_err());
    assert_eq!((push(&app).await, recorder.published()), ((204, "duplicate"), 1));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_after_an_uncertain_commit_makes_no_dead_letter() {
    for fault in [Fault::LostAfter, Fault::Mistaken] {
        let (world, recorder) = (World::new(), Recorder::default());
        let app = app(&world, &recorder, async |sql, lease| {
            let _ = effect(sql, lease).await;
            rejected()
        });
        world.sql.next_commit(fault);
        // The effect was committed, so the push is acked.
        assert_eq!(push(&app).await, (200, "ran"), "{fault:?}");
        assert_eq!((recorder.ends(), recorder.published()), (vec![End::Completed(None)], 0), "{fault:?}");
        assert_eq!(push(&app).await, (204, "duplicate"), "{fault:?}");
        assert_eq!(world.state_of("m").map(|state| state.0), Some(State::Done));
    }
}
