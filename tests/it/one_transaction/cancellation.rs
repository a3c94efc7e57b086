//! If a handler ends during its own transaction, pushonce reads the record before it releases the key.

use std::time::Duration;

use pushonce::drain;
use pushonce::key::attribute;
use pushonce::store::record::{Ended, State};
use pushonce_core::__private::isolate_background;
use pushonce_testing::Push;
use tracing::Level;

use crate::fixture::secs;
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;
use crate::one_transaction::process::alone;

const TIMED_OUT: (u16, &str, Level) = (504, "failed", Level::ERROR);
const PANICKED: (u16, &str, Level) = (500, "failed", Level::ERROR);
const UNKNOWN: Option<(State, Ended, u32)> = Some((State::Released, Ended::Unknown, 1));

#[tokio::test(start_paused = true)]
async fn a_timeout_during_the_commit_trusts_the_record() {
    let world = World::with_commit_fault(Fault::Silent);
    let app = world.app(world.layer().time_limit(secs(2)), effect);
    assert_eq!(push(&app, "m").await, TIMED_OUT);
    assert_eq!(world.state_of("m"), UNKNOWN);
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_after_the_completion_trusts_the_record() {
    for committed in [false, true] {
        let world = World::new();
        let app = world.app(world.layer().time_limit(secs(2)), move |sql, lease| async move {
            let completion = lease.completion::<FakeSql>().await?;
            let mut tx = sql.begin();
            tx.insert(lease.key().text());
            completion.execute(&mut tx).await?;
            if committed {
                sql.commit_by_hand(tx).await?;
            }
            std::future::pending().await
        });
        let expected = if committed { RAN_LOUDLY } else { TIMED_OUT };
        assert_eq!(push(&app, "m").await, expected);
        assert_eq!(world.state_of("m"), if committed { DONE } else { UNKNOWN });
    }
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_handlers_entity_stays_locked() {
    let world = World::with_commit_fault(Fault::Silent);
    let layer = world.layer().serialize(attribute("po")).wait(Duration::ZERO);
    let app = world.app(layer.time_limit(secs(2)), effect);
    let sent = async |id| Push::empty().id(id).attribute("po", "1").send(&app).await.status.as_u16();
    assert_eq!(sent("m").await, 504);
    assert_eq!(world.state_of("m"), UNKNOWN);
    assert_eq!(sent("other").await, 503);
}

#[tokio::test(start_paused = true)]
async fn a_panic_after_the_completion_trusts_the_record() {
    for committed in [false, true] {
        let world = World::new();
        let app = world.app(world.layer(), move |sql, lease| async move {
            if committed {
                by_hand(sql, lease).await?;
            } else {
                drop(lease.completion::<FakeSql>().await?);
            }
            panic!("no")
        });
        assert_eq!(push(&app, "m").await, if committed { RAN_LOUDLY } else { PANICKED });
        assert_eq!(world.state_of("m"), if committed { DONE } else { UNKNOWN });
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_commit_trusts_the_record() {
    let world = World::with_commit_fault(Fault::Silent);
    let app = world.app(world.layer(), |sql, lease| async move {
        let _ = tokio::time::timeout(secs(1), effect(sql, lease)).await;
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!(world.state_of("m"), FAILED);
}

#[tokio::test(start_paused = true)]
async fn a_commit_after_the_handlers_end_trusts_the_record() {
    // An early completion locks the row, so the release waits. The condition of a late completion is false.
    for (late, expected, effects) in [(false, RAN, 1), (true, ROLLED_BACK, 0)] {
        let world = World::new();
        let app = world.app(world.layer(), move |sql, lease| async move {
            let completion = lease.completion::<FakeSql>().await?;
            let (executed, is_executed) = tokio::sync::oneshot::channel();
            tokio::spawn(async move {
                let mut tx = sql.begin();
                tx.insert(lease.key().text());
                if late {
                    let _ = executed.send(());
                    tokio::time::sleep(secs(3)).await;
                    return completion
                        .execute(&mut tx)
                        .await
                        .expect_err("its condition is false now")
                        .to_string();
                }
                completion.execute(&mut tx).await.unwrap();
                let _ = executed.send(());
                tokio::time::sleep(secs(3)).await;
                sql.commit_by_hand(tx).await.unwrap();
                String::new()
            });
            Ok(is_executed.await?)
        });
        assert_eq!(push(&app, "m").await, expected);
        tokio::time::sleep(secs(10)).await;
        assert_eq!(world.sql.effects().len(), effects);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_before_the_commit_is_not_trusted() {
    let world = World::with_commit_fault(Fault::Silent);
    let app = world.app(world.layer(), |sql, lease| async move {
        tokio::spawn(effect(sql, lease));
        tokio::time::sleep(secs(1)).await;
        Ok(())
    });
    // The commit times out while the release waits for the row lock.
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!((world.state_of("m"), world.sql.effects().len()), (FAILED, 0));
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_during_the_commit_changes_nothing() {
    let world = World::with_commit_fault(Fault::Late(secs(2)));
    let app = world.app(world.layer(), effect);
    let caller = tokio::spawn(async move { Push::empty().id("m").send(&app).await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    caller.abort();
    world.until("m", State::Done).await;
    tokio::time::sleep(secs(20)).await;
    assert_eq!((world.state_of("m"), world.sql.effects().len()), (DONE, 1));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_the_commit_trusts_the_record() {
    let _background = isolate_background();
    let world = World::with_commit_fault(Fault::Silent);
    let app = world.app(world.layer(), effect);
    let caller = tokio::spawn(async move { push(&app, "m").await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(drain(secs(4)).await.left == 0);
    assert_eq!(caller.await.unwrap(), (503, "unavailable", Level::WARN));
    assert_eq!(world.state_of("m"), UNKNOWN);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_after_the_commit_is_acked() {
    let _background = isolate_background();
    let world = World::new();
    let app = world.app(world.layer(), |sql, lease| async move {
        effect(sql, lease).await?;
        std::future::pending().await
    });
    let caller = tokio::spawn(async move { push(&app, "m").await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(drain(secs(4)).await.left == 0);
    assert_eq!(caller.await.unwrap(), RAN_LOUDLY);
    assert_eq!(world.state_of("m"), DONE);
}

#[test]
fn a_disabled_pushonce_commits_the_transaction_alone() {
    let name = "one_transaction::cancellation::a_disabled_pushonce_commits_the_transaction_alone";
    alone(name, &[("PUSHONCE_DISABLED", "1")], async {
        let world = World::new();
        for work in 0..2 {
            let ran = if work == 0 { world.run(effect).await } else { world.run(by_hand).await };
            ran.unwrap();
        }
        assert_eq!((world.sql.effects(), world.sql.record("k")), (vec!["k".into(), "k".into()], None));
    });
}
