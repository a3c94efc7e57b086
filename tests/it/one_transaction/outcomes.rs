//! The outcomes of pushes whose handlers commit their own transaction.

use axum::Router;
use pushonce::key::attribute;
use pushonce::store::Force;
use pushonce::store::record::{Ended, State};
use pushonce_testing::Push;

use crate::fixture::{key, secs};
use crate::one_transaction::fake::{FakeSql, Fault};
use crate::one_transaction::fixture::*;

/// Checks that the next delivery runs and commits, and that there is one effect.
async fn comes_again(world: &World, app: &Router) {
    assert_eq!(push(app, "m").await, RAN);
    is_done_once(world, app).await;
}

async fn is_done_once(world: &World, app: &Router) {
    assert_eq!(world.sql.effects(), ["m"]);
    assert_eq!(world.state_of("m").map(|(state, ..)| state), Some(State::Done));
    let before = world.sql.record(("orders", "m"));
    assert_eq!(push(app, "m").await, DUPLICATE);
    assert_eq!(world.sql.record(("orders", "m")), before);
    assert_eq!(world.sql.effects(), ["m"]);
}

#[tokio::test(start_paused = true)]
async fn an_effect_and_its_key_are_committed_together() {
    let world = World::new();
    let app = world.app(world.layer(), effect);
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.state_of("m"), DONE);
    let receipt = world.sql.record(("orders", "m")).unwrap().receipt.unwrap();
    assert_eq!(receipt.message.as_deref(), Some("m"));
    is_done_once(&world, &app).await;
}

#[tokio::test(start_paused = true)]
async fn a_handler_can_commit_with_its_own_client() {
    let world = World::new();
    let app = world.app(world.layer(), by_hand);
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(world.state_of("m"), DONE);
    is_done_once(&world, &app).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_commit_is_nacked() {
    for handler in [Handler::Passes, Handler::Careless] {
        let world = World::with_commit_fault(Fault::Refused);
        let app = handler.app(&world);
        assert_eq!(push(&app, "m").await, ROLLED_BACK, "{handler:?}");
        assert_eq!(world.state_of("m"), FAILED);
        assert_eq!(world.sql.effects(), [""; 0]);
        comes_again(&world, &app).await;
    }
}

#[derive(Debug, Clone, Copy)]
enum Handler {
    /// Returns the commit's error.
    Passes,
    /// Ignores the commit's error and returns a success.
    Careless,
}

impl Handler {
    fn app(self, world: &World) -> Router {
        match self {
            Self::Passes => world.app(world.layer(), effect),
            Self::Careless => world.app(world.layer(), careless),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_nacked_despite_a_success() {
    let (world, runs) = (World::new(), Runs::default());
    let app = world.app(world.layer(), move |sql, lease| {
        let first = runs.add() == 0;
        async move {
            if !first {
                return by_hand(sql, lease).await;
            }
            let completion = lease.completion::<FakeSql>().await?;
            let mut tx = sql.begin();
            tx.insert("never");
            completion.execute(&mut tx).await?;
            drop(tx);
            Ok(())
        }
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!(world.state_of("m"), FAILED);
    comes_again(&world, &app).await;
}

#[tokio::test(start_paused = true)]
async fn an_unused_completion_is_nacked() {
    let (world, runs) = (World::new(), Runs::default());
    let app = world.app(world.layer(), move |sql, lease| {
        let first = runs.add() == 0;
        async move {
            if !first {
                return effect(sql, lease).await;
            }
            drop(lease.completion::<FakeSql>().await?);
            Ok(())
        }
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    comes_again(&world, &app).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_before_the_commit_runs_again() {
    for took in [false, true] {
        let (world, runs) = (World::new(), Runs::default());
        let app = world.app(world.layer(), move |sql, lease| {
            let first = runs.add() == 0;
            async move {
                if !first {
                    return effect(sql, lease).await;
                }
                let completion = if took { Some(lease.completion::<FakeSql>().await?) } else { None };
                drop(completion);
                Err("no".into())
            }
        });
        assert_eq!(push(&app, "m").await, ROLLED_BACK, "{took}");
        assert_eq!(world.state_of("m"), FAILED);
        comes_again(&world, &app).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_the_commit_is_acked_and_logged() {
    for panics in [false, true] {
        for hand in [false, true] {
            let world = World::new();
            let app = world.app(world.layer(), move |sql, lease| async move {
                let committed = if hand { by_hand(sql, lease).await } else { effect(sql, lease).await };
                committed?;
                if panics { panic!("no") } else { Err("no".into()) }
            });
            assert_eq!(push(&app, "m").await, RAN_LOUDLY, "{panics} {hand}");
            assert_eq!(world.state_of("m"), DONE);
            is_done_once(&world, &app).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_is_nacked_and_writes_nothing() {
    for (what, hand) in [("passes", false), ("careless", false), ("panics", false), ("passes", true)] {
        let world = World::new();
        let app = world.app(world.layer().lease(secs(9)), move |sql, lease| async move {
            lease.lost().await;
            tokio::time::sleep(secs(2)).await;
            let written = if hand { by_hand(sql, lease).await } else { effect(sql, lease).await };
            match what {
                "passes" => written,
                "careless" => Ok(()),
                _ => panic!("no"),
            }
        });
        let old_holder = tokio::spawn(async move { push(&app, "m").await });
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        // An operator frees the key during the run.
        let freed = world.store.reset(&key("m"), Force::Yes).await;
        assert!(freed.is_ok());
        let (go, gone) = tokio::sync::oneshot::channel::<()>();
        let new_holder = tokio::spawn(world.lock(("orders", "m")).run(async move { Ok(gone.await?) }));
        tokio::time::sleep(secs(1)).await;
        let before = world.sql.record(("orders", "m")).unwrap();
        assert_eq!((before.state, before.ended), (State::Claimed, Ended::Unknown));
        assert_eq!(old_holder.await.unwrap(), UNAVAILABLE, "{what} {hand}");
        assert_eq!(world.sql.record(("orders", "m")).unwrap(), before);
        assert_eq!(world.sql.effects(), [""; 0]);
        go.send(()).unwrap();
        new_holder.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_record_prevents_the_commit() {
    let world = World::new();
    let app = world.app(world.layer(), |sql, lease| async move {
        sql.forget(lease.key());
        effect(sql, lease).await
    });
    assert_eq!(push(&app, "m").await, UNAVAILABLE);
    assert_eq!(world.state_of("m"), None);
    assert_eq!(world.sql.effects(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_entity_is_released_after_every_transaction() {
    for fault in [None, Some(Fault::Refused), Some(Fault::LostBefore), Some(Fault::LostAfter)] {
        let world = World::new();
        let app = world.app(world.layer().serialize(attribute("po")), effect);
        fault.into_iter().for_each(|fault| world.sql.next_commit(fault));
        let answer = Push::empty().id("m").attribute("po", "1").send(&app).await;
        assert_eq!(answer.acked(), matches!(fault, None | Some(Fault::LostAfter)), "{fault:?}");
        // The next push gets the entity without waiting.
        let began = tokio::time::Instant::now();
        let next = Push::empty().id("other").attribute("po", "1").send(&app).await;
        assert_eq!((next.status.as_u16(), began.elapsed().as_millis()), (200, 0), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_entity_is_locked_until_the_commit_is_known() {
    // The commit is known before the answer, or long after it.
    for late in [3, 20] {
        let world = World::new();
        let layer = world.layer().serialize(attribute("po"));
        let (see, mut seen) = tokio::sync::mpsc::unbounded_channel();
        let app = world.app(layer, move |sql, lease| {
            see.send(sql.effects()).unwrap();
            effect(sql, lease)
        });
        let send = |id| Push::empty().id(id).attribute("po", "1");
        world.sql.next_commit(Fault::Late(secs(late)));
        let (first, app_of_first) = (send("m-1"), app.clone());
        let first = tokio::spawn(async move { first.send(&app_of_first).await });
        assert_eq!(seen.recv().await.unwrap(), [""; 0]);
        assert_eq!(send("m-2").send(&app).await.status, 200);
        assert_eq!(seen.recv().await.unwrap(), ["m-1"], "the second run began before the first had ended");
        assert_eq!(first.await.unwrap().acked(), late == 3);
    }
}
