//! If the answer to a commit is lost, the record shows what happened. If the record can't be read, the push is nacked.

use std::time::Duration;

use axum::Router;
use pushonce::store::record::{Ended, State};
use tracing::Level;

use crate::fixture::secs;
use crate::one_transaction::fake::Fault;
use crate::one_transaction::fixture::*;

/// Checks that the first push commits one effect with this outcome, and that the second is a duplicate.
async fn assert_commits_once(world: &World, app: &Router, expected: (u16, &str, Level)) {
    assert_eq!(push(app, "m").await, expected);
    assert_eq!((world.state_of("m"), world.sql.effects().len()), (DONE, 1));
    assert_eq!(push(app, "m").await, DUPLICATE);
}

#[tokio::test(start_paused = true)]
async fn a_commit_with_a_lost_answer_is_acked() {
    let world = World::with_commit_fault(Fault::LostAfter);
    assert_commits_once(&world, &world.app(world.layer(), careless), RAN).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_after_a_lost_commit_answer_is_acked() {
    let world = World::with_commit_fault(Fault::LostAfter);
    assert_commits_once(&world, &world.app(world.layer(), effect), RAN_LOUDLY).await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_with_a_lost_answer_runs_again() {
    for careful in [false, true] {
        let world = World::with_commit_fault(Fault::LostBefore);
        let app = if careful { world.app(world.layer(), effect) } else { world.app(world.layer(), careless) };
        assert_eq!(push(&app, "m").await, ROLLED_BACK);
        assert_eq!((world.state_of("m"), world.sql.effects().len()), (FAILED, 0));
        assert_eq!(push(&app, "m").await, RAN);
        assert_eq!(world.sql.effects(), ["m"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_release_waits_for_the_row_lock_of_a_commit() {
    for (fault, expected, effects) in
        [(Fault::Late(secs(3)), RAN, 1), (Fault::LateRollback(secs(3)), ROLLED_BACK, 0)]
    {
        let world = World::with_commit_fault(fault);
        let app = world.app(world.layer(), careless);
        let began = tokio::time::Instant::now();
        assert_eq!(push(&app, "m").await, expected, "{fault:?}");
        assert!(began.elapsed() >= secs(3), "{fault:?}: answered before the commit was known");
        assert_eq!(world.sql.effects().len(), effects);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_commit_is_nacked_and_resolved_later() {
    for (fault, state, again) in [
        (Fault::LostAfter, State::Done, DUPLICATE),
        (Fault::LostBefore, State::Released, RAN),
        (Fault::Late(secs(8)), State::Done, DUPLICATE),
        (Fault::LateRollback(secs(8)), State::Released, RAN),
    ] {
        let world = World::with_commit_fault(fault);
        let app = world.app(world.layer(), |sql, lease| async move {
            let _ = effect(sql.clone(), lease).await;
            sql.down(true);
            Ok(())
        });
        let before = secs(5);
        let began = tokio::time::Instant::now();
        assert_eq!(push(&app, "m").await, UNAVAILABLE, "{fault:?}");
        assert!(began.elapsed() >= before, "{fault:?}: given up after {:?}", began.elapsed());
        // The key is still claimed, or done by the commit.
        assert_ne!(world.state_of("m").map(|(state, ..)| state), Some(State::Released));
        world.sql.down(false);
        world.until("m", state).await;
        let app = world.app(world.layer(), effect);
        assert_eq!(push(&app, "m").await, again, "{fault:?}");
        assert_eq!(world.sql.effects(), ["m"], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_commit_is_certain_during_an_outage() {
    let world = World::with_commit_fault(Fault::Refused);
    let app = world.app(world.layer(), |sql, lease| async move {
        let committed = effect(sql.clone(), lease).await;
        sql.down(true);
        committed
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    world.sql.down(false);
    world.until("m", State::Released).await;
    assert_eq!(push(&world.app(world.layer(), effect), "m").await, RAN);
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn the_record_wins_over_the_drivers_error() {
    let world = World::with_commit_fault(Fault::Mistaken);
    assert_commits_once(&world, &world.app(world.layer(), careless), RAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_without_an_answer_times_out_and_runs_again() {
    let world = World::with_commit_fault(Fault::Silent);
    let app = world.app(world.layer(), effect);
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!(world.state_of("m"), FAILED);
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn a_release_with_a_lost_answer_happens_once() {
    for fault in [Fault::LostAfter, Fault::LostBefore] {
        let world = World::with_commit_fault(fault);
        let app = world.app(world.layer(), move |sql, lease| async move {
            let _ = effect(sql.clone(), lease).await;
            // Longer than the timeout of a call, so the answer is lost.
            sql.next_swap_stalls(secs(6));
            Ok(())
        });
        let answer = push(&app, "m").await;
        // The first call times out after two seconds, so there is time for a read.
        assert_eq!(answer, if fault == Fault::LostAfter { RAN } else { ROLLED_BACK }, "{fault:?}");
        let state = if fault == Fault::LostAfter { State::Done } else { State::Released };
        world.until("m", state).await;
        tokio::time::sleep(secs(60)).await;
        let (_, ended, runs) = world.state_of("m").unwrap();
        let history = if fault == Fault::LostAfter { (Ended::Fresh, 0) } else { (Ended::Failed, 1) };
        assert_eq!((ended, runs), history, "{fault:?}: released twice");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_commit_holds_the_key() {
    let world = World::with_commit_fault(Fault::LateRollback(secs(20)));
    let app = world.app(world.layer(), |sql, lease| async move {
        let _ = effect(sql.clone(), lease).await;
        sql.down(true);
        Ok(())
    });
    assert_eq!(push(&app, "m").await, UNAVAILABLE);
    world.sql.down(false);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(push(&app, "m").await.1, "in-progress");
    world.until("m", State::Released).await;
}
