//! The results of `run` without the layer.

use std::error::Error;
use std::sync::Arc;

use pushonce::error::{AfterCommit, CommitError, Misuse, Panicked, outcome_of};
use pushonce::guard::{RunError, Skip};
use pushonce::store::BoxError;
use pushonce::store::record::State;
use pushonce::{Lease, Store, lock};
use tracing::Level;

use crate::fixture::assert_outcome;
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;
use crate::one_transaction::log::Log;

fn verdict(error: RunError) -> (&'static str, u16) {
    // As a handler's `?` returns it.
    let boxed: Box<dyn Error + Send + Sync> = Box::new(error);
    let verdict = outcome_of(&*boxed);
    (verdict.outcome.name(), verdict.status.as_u16())
}

#[tokio::test(start_paused = true)]
async fn a_commit_returns_the_value() {
    let world = World::new();
    let ran = world.run(|sql, lease| async move {
        effect(sql, lease).await?;
        Ok(7)
    });
    assert_eq!(ran.await.unwrap(), 7);
    let again = world.lock("k").run(async { Ok(()) }).await;
    assert!(matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))), "{again:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_an_error_despite_a_success() {
    for fault in [Fault::Refused, Fault::LostBefore] {
        let world = World::with_commit_fault(fault);
        let error = world.run(careless).await.unwrap_err();
        assert!(
            matches!(error, RunError::Commit(CommitError::RolledBack { source: Some(_) })),
            "{fault:?}: {error:?}"
        );
        assert_eq!(verdict(error), ("failed", 500));
        assert_eq!(world.sql.record("k").unwrap().state, State::Released);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handlers_own_error_is_returned() {
    async fn panics(sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
        effect(sql, lease).await.expect_err("the commit is refused");
        panic!("no")
    }
    let world = World::new();
    let failed = world.lock("k").run_with(|lease| async move {
        drop(lease.completion::<FakeSql>().await?);
        Err::<(), _>("out of stock".into())
    });
    let error = failed.await.unwrap_err();
    assert!(matches!(&error, RunError::Work(own) if own.to_string() == "out of stock"), "{error:?}");

    world.sql.next_commit(Fault::Refused);
    let panicked = world.run(panics);
    let error = panicked.await.unwrap_err();
    assert!(matches!(&error, RunError::Work(own) if own.is::<Panicked>()), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_commit_is_an_error() {
    let world = World::with_commit_fault(Fault::LostAfter);
    let ran = world.run(|sql, lease| async move {
        let _ = effect(sql.clone(), lease).await;
        sql.down(true);
        Ok(())
    });
    let error = ran.await.unwrap_err();
    assert!(matches!(error, RunError::Commit(CommitError::Unknown { source: Some(_) })), "{error:?}");
    assert_eq!(verdict(error), ("unavailable", 503));
}

#[tokio::test(start_paused = true)]
async fn a_fenced_out_commit_is_an_error() {
    let world = World::new();
    let ran = world.run(|sql, lease| async move {
        sql.forget(lease.key());
        careless(sql, lease).await
    });
    let error = ran.await.unwrap_err();
    assert!(matches!(error, RunError::Commit(CommitError::FencedOut { .. })), "{error:?}");
    assert_eq!(verdict(error), ("unavailable", 503));
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_commit_means_an_ack() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let ran = world.run(|sql, lease| async move {
        effect(sql, lease).await?;
        Err::<(), _>("no".into())
    });
    let RunError::Work(error) = ran.await.unwrap_err() else { panic!("the handler failed") };
    let after: &AfterCommit = error.downcast_ref().unwrap();
    assert_eq!(after.source.to_string(), "no");
    assert_eq!(verdict(RunError::Work(error)), ("ran", 200));
    assert_eq!(world.sql.record("k").unwrap().state, State::Done);
    // The message is not delivered again, so an operator must see the error.
    let line = assert_outcome(&log, "ran", Level::ERROR);
    assert!(line.field("error").contains("no"), "{line:?}");
}

#[tokio::test(start_paused = true)]
async fn a_misuse_error_says_what_to_do() {
    let sql = FakeSql::new(World::new().clock);
    // The lease is in another store than the transaction.
    let error = lock("k", Store::memory()).run_with(|lease| careless(sql, lease)).await.unwrap_err();
    let RunError::Misuse(misuse @ Misuse::Transaction { .. }) = &error else { panic!("{error:?}") };
    assert!(misuse.to_string().contains("the database of the layer's or the verb's store"), "{misuse}");
    assert_eq!(verdict(error), ("misuse", 500));
}

#[tokio::test(start_paused = true)]
async fn a_completion_can_be_retried_in_a_new_transaction() {
    let world = World::new();
    let ran = world.run(|sql, lease| async move {
        let completion = lease.completion::<FakeSql>().await?;
        for fault in [Some(Fault::LostBefore), Some(Fault::LostAfter), None] {
            fault.into_iter().for_each(|fault| sql.next_commit(fault));
            let mut tx = sql.begin();
            tx.insert("k");
            completion.execute(&mut tx).await?;
            if sql.commit_by_hand(tx).await.is_ok() {
                break;
            }
        }
        Ok(())
    });
    // The third attempt finds the key completed, which is an error after the commit.
    let RunError::Work(error) = ran.await.unwrap_err() else { panic!("the handler failed") };
    assert!(error.is::<AfterCommit>(), "{error:?}");
    assert_eq!(world.sql.effects(), ["k"]);
}
