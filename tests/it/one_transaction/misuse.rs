//! pushonce reports wrong uses of `lease.commit`. The handler's success alone then does not ack the push.

use std::sync::{Arc, Mutex};

use pushonce::error::{CommitError, Misuse};
use pushonce::guard::{RunError, at_most_once, mutex};
use pushonce::store::record::{Ended, State};
use pushonce::store::{BoxError, BoxFuture};
use pushonce::{IdempotentLayer, Lease, Store};
use tracing::Level;

use crate::fixture::key;
use crate::one_transaction::fake::FakeSql;
use crate::one_transaction::fixture::*;

#[tokio::test(start_paused = true)]
async fn a_lease_of_another_store_commits_nothing() {
    type Work = fn(Arc<FakeSql>, Lease) -> BoxFuture<'static, Result<(), BoxError>>;
    let works: [Work; 3] = [
        |sql, lease| Box::pin(effect(sql, lease)),
        |sql, lease| Box::pin(careless(sql, lease)),
        |sql, lease| Box::pin(by_hand(sql, lease)),
    ];
    for work in works {
        let world = World::new();
        let store = Store::memory();
        let app = world.app(IdempotentLayer::new("orders", &store), work);
        assert_eq!(push(&app, "m").await, MISUSE);
        let record = store.read(&key("m")).await.unwrap().unwrap().record;
        assert_eq!((record.state, record.ended, record.runs), (State::Released, Ended::Failed, 1));
        assert_eq!(world.sql.effects(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_can_commit_only_once() {
    let world = World::new();
    let second = Arc::new(Mutex::new(None));
    let results = second.clone();
    let app = world.app(world.layer(), move |sql, lease| {
        let results = results.clone();
        async move {
            effect(sql.clone(), lease.clone()).await?;
            let mut tx = sql.begin();
            tx.insert("twice");
            let again = lease.commit_to::<FakeSql, _>(tx).await;
            let completion = lease.completion::<FakeSql>().await;
            *results.lock().unwrap() = Some((again, completion.map(drop)));
            Ok(())
        }
    });
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.sql.effects(), ["m"]);
    let results = second.lock().unwrap().take().unwrap();
    for error in [results.0.unwrap_err(), results.1.unwrap_err()] {
        let CommitError::Misuse(Misuse::Transaction { why, .. }) = &error else { panic!("{error:?}") };
        assert!(why.contains("already called"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_commit_after_a_rollback_is_refused() {
    let world = World::with_commit_fault(crate::one_transaction::fake::Fault::Refused);
    let app = world.app(world.layer(), |sql, lease| async move {
        let _ = effect(sql.clone(), lease.clone()).await;
        effect(sql, lease).await
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!((world.state_of("m"), world.sql.effects().len()), (FAILED, 0));
}

#[tokio::test(start_paused = true)]
async fn a_mutex_cannot_commit() {
    let world = World::new();
    let sql = world.sql.clone();
    let guarded = mutex("k", &world.store);
    let ran = guarded.run_with(move |lease| careless(sql, lease)).await;
    assert!(matches!(&ran, Err(RunError::Misuse(Misuse::Transaction { .. }))), "{ran:?}");
    assert_eq!(world.sql.effects(), [""; 0]);
    assert_eq!(world.sql.record("k").map(|record| record.state), Some(State::Released));
}

#[tokio::test(start_paused = true)]
async fn at_most_once_cannot_commit_and_logs_the_loss() {
    let world = World::new();
    let sql = world.sql.clone();
    let guarded = at_most_once("k", &world.store);
    let ran = guarded.run_with(move |lease| careless(sql, lease)).await;
    assert!(matches!(&ran, Err(RunError::Misuse(Misuse::Transaction { .. }))), "{ran:?}");
    assert_eq!(world.sql.effects(), [""; 0]);
    let app = world.app(world.layer().at_most_once(), effect);
    assert_eq!(push(&app, "m").await, (500, "lost", Level::ERROR));
    assert_eq!(world.sql.effects(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lease_cannot_commit_after_its_run() {
    let world = World::new();
    let kept = Arc::new(Mutex::new(None));
    let keep = kept.clone();
    let ran = world.lock("k").run_with(|lease| async move {
        *keep.lock().unwrap() = Some(lease);
        Ok(())
    });
    ran.await.unwrap();
    let lease = kept.lock().unwrap().take().unwrap();
    let before = world.sql.record("k");
    let late = effect(world.sql.clone(), lease).await.unwrap_err();
    assert!(late.to_string().contains("nothing was committed"), "{late}");
    assert_eq!((world.sql.record("k"), world.sql.effects().len()), (before, 0));
    assert_eq!(world.sql.record("k").map(|record| record.ended), Some(Ended::Fresh));
}
