//! `run_step_in_transaction` commits a step's effect and its value together.

use std::sync::Arc;

use pushonce::error::{CommitError, outcome_of};
use pushonce::guard::RunError;
use pushonce::store::record::DATA_LIMIT;
use pushonce::store::{BoxError, Force, Reset};
use pushonce::{Lease, Outcome};

use crate::fixture::secs;
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;

/// A step that writes its effect, and returns how many effects there were before.
async fn step(sql: &FakeSql, lease: &Lease, name: &str) -> Result<usize, BoxError> {
    let work = async |_| {
        let mut tx = sql.begin();
        tx.insert(name);
        Ok::<_, BoxError>((tx, sql.effects().len()))
    };
    Ok(lease.commit_step_to::<FakeSql, _, _, _, _>(name, work).await?)
}

/// Runs two steps, and fails after them if `fails`.
async fn run(world: &World, fails: bool) -> Result<(usize, usize), RunError> {
    let work = move |sql: Arc<FakeSql>, lease: Lease| async move {
        let counts = (step(&sql, &lease, "first").await?, step(&sql, &lease, "second").await?);
        if fails { Err("later".into()) } else { Ok(counts) }
    };
    world.run(work).await
}

#[tokio::test(start_paused = true)]
async fn a_rerun_gets_the_values_that_were_committed() {
    let world = World::new();
    run(&world, true).await.unwrap_err();
    assert_eq!(run(&world, false).await.unwrap(), (0, 1));
    assert_eq!(world.sql.effects(), ["first", "second"]);
}

#[tokio::test(start_paused = true)]
async fn each_effect_is_made_once_whatever_happens_to_a_commit() {
    for fault in [
        Fault::LostBefore,
        Fault::LostAfter,
        Fault::Late(secs(3)),
        Fault::LateRollback(secs(3)),
        Fault::Refused,
        Fault::Silent,
    ] {
        for before in [0, 1] {
            let world = World::new();
            for _ in 0..before {
                // A transaction without a fault comes first.
                let first = move |sql: Arc<FakeSql>, lease: Lease| async move {
                    step(&sql, &lease, "first").await?;
                    Err::<(), BoxError>("later".into())
                };
                world.run(first).await.unwrap_err();
            }
            world.sql.next_commit(fault);
            let ran = run(&world, false).await;
            // If only the answer was lost, the record shows it at once.
            assert_eq!(ran.is_ok(), matches!(fault, Fault::LostAfter | Fault::Late(_)), "{fault:?}");
            if ran.is_err() {
                run(&world, false).await.unwrap();
            }
            assert_eq!(world.sql.effects(), ["first", "second"], "{fault:?} after {before} steps");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_with_an_unknown_commit_is_found_when_the_store_is_back() {
    let world = World::new();
    for fails in [true, false] {
        let work = move |sql: Arc<FakeSql>, lease: Lease| async move {
            if fails {
                sql.next_commit(Fault::LostAfter);
                sql.down(true);
                let error = step(&sql, &lease, "first").await.unwrap_err();
                let cause = error.source().and_then(|source| source.downcast_ref());
                assert!(matches!(cause, Some(CommitError::Unknown { .. })), "{error:?}");
                // No step begins before the store has said whether it was committed.
                lease.run_step("early", async |_| Ok::<_, BoxError>(())).await.unwrap_err();
                sql.down(false);
            }
            for name in ["second", "third"] {
                lease.run_step(name, async |_| Ok::<_, BoxError>(())).await?;
            }
            let before = step(&sql, &lease, "first").await?;
            if fails { Err("later".into()) } else { Ok(before) }
        };
        assert_eq!(world.run(work).await.ok(), (!fails).then_some(0));
    }
    assert_eq!(world.sql.effects(), ["first"]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_ignores_an_unknown_commit_fails() {
    let world = World::with_commit_fault(Fault::LostBefore);
    let careless = move |sql: Arc<FakeSql>, lease: Lease| async move {
        sql.down(true);
        let _ = step(&sql, &lease, "first").await;
        sql.down(false);
        Ok(())
    };
    assert!(matches!(world.run(careless).await, Err(RunError::Work(_))));
    assert_eq!(world.sql.effects(), [""; 0]);
    run(&world, false).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_dropped_is_found_out_by_the_release() {
    let world = World::with_commit_fault(Fault::Silent);
    let hasty = move |sql: Arc<FakeSql>, lease: Lease| async move {
        tokio::time::timeout(secs(1), step(&sql, &lease, "first")).await??;
        Ok(())
    };
    world.run(hasty).await.unwrap_err();
    run(&world, false).await.unwrap();
    assert_eq!(world.sql.effects(), ["first", "second"]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_commits_no_step() {
    let world = Arc::new(World::new());
    let inner = world.clone();
    let work = move |lease: Lease| async move {
        let reset = inner.store.reset(lease.key(), Force::Yes).await?;
        assert!(matches!(reset, Reset::Freed));
        step(&inner.sql, &lease, "first").await
    };
    world.lock("k").run_with(work).await.unwrap_err();
    assert_eq!(world.sql.effects(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn other_steps_are_kept_beside_one_that_is_committed() {
    let world = World::new();
    for fails in [true, false] {
        let work = move |sql: Arc<FakeSql>, lease: Lease| async move {
            let plain = lease.run_step("plain", async |_| Ok::<_, BoxError>(sql.effects().len()));
            let (plain, committed) =
                tokio::try_join!(async { Ok(plain.await?) }, step(&sql, &lease, "committed"))?;
            if fails { Err("later".into()) } else { Ok((plain, committed)) }
        };
        let ran = world.run(work).await;
        assert_eq!(ran.is_err(), fails, "{ran:?}");
        assert!(fails || ran.unwrap() == (0, 0));
    }
    assert_eq!(world.sql.effects(), ["committed"]);
}

#[tokio::test(start_paused = true)]
async fn no_step_runs_after_the_key_is_committed() {
    let world = World::new();
    let work = move |sql: Arc<FakeSql>, lease: Lease| async move {
        let first = step(&sql, &lease, "first").await?;
        effect(sql.clone(), lease.clone()).await?;
        assert!(step(&sql, &lease, "second").await.is_err());
        Ok(first)
    };
    assert_eq!(world.run(work).await.unwrap(), 0);
    assert_eq!(world.sql.effects(), ["first", "k"]);
}

#[tokio::test(start_paused = true)]
async fn a_result_is_committed_with_the_key_or_refused() {
    let world = World::new();
    let (early, late) = (world.sql.clone(), world.sql.clone());
    let result = |name: &str| world.sql.record(name).unwrap().receipt.unwrap().result;
    let first = move |lease: Lease| async move {
        lease.set_result(7)?;
        effect(early, lease).await
    };
    world.lock("early").run_with(first).await.unwrap();
    assert_eq!(result("early"), Some(7.into()));
    let last = move |lease: Lease| async move {
        effect(late, lease.clone()).await?;
        lease.set_result(7)
    };
    let error = world.lock("late").run_with(last).await.unwrap_err();
    assert_eq!(outcome_of(&error).outcome, Outcome::Ran, "{error:?}");
    assert_eq!(result("late"), None);
}

#[tokio::test(start_paused = true)]
async fn a_committed_step_may_fill_the_record() {
    let world = World::new();
    // Returns whether the step was kept, and the bytes of the record.
    let kept = async |key: &'static str, size: usize| {
        let sql = world.sql.clone();
        let work = move |lease: Lease| async move {
            let work = async |_| Ok::<_, BoxError>((sql.begin(), "x".repeat(size)));
            let done = lease.commit_step_to::<FakeSql, _, _, _, _>("s", work).await;
            // Work that succeeded would drop its steps.
            Err::<(), BoxError>(if done.is_ok() { "kept" } else { "refused" }.into())
        };
        let error = world.lock(key).run_with(work).await.unwrap_err();
        let RunError::Work(error) = error else { panic!("{error:?}") };
        (error.to_string() == "kept", world.sql.record(key).unwrap().data.len())
    };
    let (_, empty) = kept("a", 0).await;
    assert_eq!(kept("b", DATA_LIMIT - empty).await, (true, DATA_LIMIT));
    assert!(kept("c", DATA_LIMIT - empty + 1).await.0);
    assert_eq!(kept("d", 1024 * 1024).await, (false, 0));
}

#[tokio::test(start_paused = true)]
async fn a_large_step_is_done_only_if_it_committed() {
    for fault in [Fault::LostBefore, Fault::LostAfter, Fault::Late(secs(3)), Fault::LateRollback(secs(3))] {
        let world = World::with_commit_fault(fault);
        for is_last in [false, false, true] {
            let work = move |sql: Arc<FakeSql>, lease: Lease| async move {
                let work = async |_| {
                    let mut tx = sql.begin();
                    tx.insert("large");
                    Ok::<_, BoxError>((tx, "x".repeat(100_000)))
                };
                let value = lease.commit_step_to::<FakeSql, _, _, _, _>("large", work).await?;
                if is_last { Ok(value.len()) } else { Err("later".into()) }
            };
            assert_eq!(world.run(work).await.ok(), is_last.then_some(100_000), "{fault:?}");
        }
        assert_eq!(world.sql.effects(), ["large"], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_renewed_while_the_chunks_of_a_committed_step_are_written() {
    let world = World::new();
    world.sql.chunks_take(secs(4));
    for is_last in [false, true] {
        let sql = world.sql.clone();
        let work = move |lease: Lease| async move {
            let work = async |_| {
                let mut tx = sql.begin();
                tx.insert("large");
                Ok::<_, BoxError>((tx, "x".repeat(1_000_000)))
            };
            let value = tokio::select! {
                value = lease.commit_step_to::<FakeSql, _, _, _, _>("large", work) => value?,
                () = lease.lost() => panic!("the lease has expired"),
            };
            if is_last { Ok(value.len()) } else { Err("later".into()) }
        };
        let ran = world.lock("k").lease(secs(6)).run_with(work).await;
        assert!(
            matches!((is_last, &ran), (true, Ok(1_000_000)) | (false, Err(RunError::Work(_)))),
            "{ran:?}"
        );
    }
    assert_eq!(world.sql.effects(), ["large"]);
}
