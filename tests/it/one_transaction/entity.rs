//! A run that has lost its `serialize` entity commits nothing, and says so.

use std::sync::Arc;

use pushonce::guard::mutex;
use pushonce::key::attribute;
use pushonce::store::BoxError;
use pushonce::{IdempotentLayer, Lease, Store};
use pushonce_testing::support::log::Log;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{message, secs};
use crate::one_transaction::fake::FakeSql;
use crate::one_transaction::fixture::*;

const COMMITS: [&str; 3] = ["commit", "completion", "step"];

fn serial(store: Store) -> IdempotentLayer {
    IdempotentLayer::new("orders", store).serialize(attribute("po"))
}

fn event(id: &str, version: &str) -> Value {
    json!({ "messageId": id, "attributes": { "po": "1", "v": version } })
}

async fn commit(how: &str, sql: Arc<FakeSql>, lease: Lease) -> Result<(), BoxError> {
    let step = async |_| {
        let mut tx = sql.begin();
        tx.insert("old");
        Ok::<_, BoxError>((tx, ()))
    };
    match how {
        "commit" => effect(sql, lease).await,
        "completion" => by_hand(sql, lease).await,
        "step" => Ok(lease.commit_step_to::<FakeSql, _, _, _, _>("save", step).await?),
        _ => Ok(()),
    }
}

/// The same store in another instance, which doesn't know that the holder is alive.
fn other_instance(world: &World) -> Store {
    Store::new((*world.sql).clone()).with_clock(world.clock.clone())
}

/// `old` can't renew its lease, so `new` takes the entity. `old` resumes after `pause`. Returns its outcome.
async fn overtake(
    world: &World,
    layer: fn(Store) -> IdempotentLayer,
    how: &'static str,
    pause: u64,
) -> String {
    let (resume, resumed) = tokio::sync::watch::channel(false);
    let slow = world.app(layer(world.store.clone()), move |sql, lease| {
        let mut resumed = resumed.clone();
        async move {
            sql.down(true);
            resumed.wait_for(|is_resumed| *is_resumed).await?;
            commit(how, sql, lease).await
        }
    });
    let running = tokio::spawn(async move { message(&slow, &event("old", "1")).await });
    sleep(secs(31)).await;
    // No time passes before the next claim, or a retried renewal could keep the entity.
    world.sql.down(false);
    let other = world.app(layer(other_instance(world)), effect);
    assert_eq!(message(&other, &event("new", "2")).await.result(), (200, "ran"));
    if pause > 0 {
        sleep(secs(pause)).await;
    }
    resume.send_replace(true);
    running.await.unwrap().outcome().to_owned()
}

fn losses(log: &Log) -> Vec<[String; 2]> {
    let lines = log.lines().into_iter().filter(|line| line.field("event") == "entity-lost");
    lines.map(|line| ["key", "entity"].map(|name| line.field(name).to_owned())).collect()
}

#[tokio::test(start_paused = true)]
async fn a_run_that_has_lost_its_versioned_entity_cannot_commit() {
    for how in COMMITS {
        let world = World::new();
        let outcome = overtake(&world, |store| serial(store).newest(attribute("v")), how, 20).await;
        assert_eq!((&*outcome, world.sql.effects()), ("dead-lettered", vec!["new".to_owned()]), "{how}");
    }
}

// After the pause, the heartbeat has found the loss before the commit does.
#[tokio::test(start_paused = true)]
async fn a_run_that_has_lost_its_entity_commits_nothing_until_its_retry() {
    for (how, pause) in COMMITS.into_iter().flat_map(|how| [(how, 0), (how, 20)]) {
        let (world, (log, _guard)) = (World::new(), Log::capture());
        assert_eq!(overtake(&world, serial, how, pause).await, "failed", "{how} {pause}");
        assert_eq!(world.sql.effects(), ["new"], "{how} {pause}");
        let [[key, entity]] = &losses(&log)[..] else { panic!("{how} {pause}: {log:#?}") };
        assert!(key == "orders:old" && entity.contains("orders") && entity.ends_with('1'), "{key} {entity}");

        let retry = world.app(serial(world.store.clone()), move |sql, lease| commit(how, sql, lease));
        assert_eq!(message(&retry, &event("old", "1")).await.result(), (200, "ran"));
        assert_eq!(world.sql.effects(), ["new", "old"], "{how} {pause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_transaction_is_acked_and_logs_the_loss() {
    for pause in [0, 20] {
        let (log, _guard) = Log::capture();
        assert_eq!(overtake(&World::new(), serial, "nothing", pause).await, "ran");
        assert_eq!(losses(&log).len(), 1, "{log:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_mutex_is_logged() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let (sql, other) = (world.sql.clone(), other_instance(&world));
    let frozen = tokio::spawn(mutex(("stock", "tea"), &world.store).run(async move {
        sql.down(true);
        sleep(secs(32)).await;
        Ok::<_, BoxError>(())
    }));
    sleep(secs(31)).await;
    world.sql.down(false);
    mutex(("stock", "tea"), &other).run(async { Ok::<_, BoxError>(()) }).await.unwrap();
    frozen.await.unwrap().unwrap();
    assert_eq!(losses(&log), [["stock:tea", ""]]);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_hangs_is_logged_and_the_run_commits() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let app = world.app(serial(world.store.clone()), async |sql, lease| {
        let completion = lease.completion::<FakeSql>().await?;
        sql.down(true);
        sleep(secs(25)).await;
        sql.down(false);
        sql.next_swap_stalls(secs(60));
        let mut tx = sql.begin();
        tx.insert("old");
        completion.execute(&mut tx).await?;
        Ok(sql.commit_by_hand(tx).await?)
    });
    assert_eq!(message(&app, &event("old", "1")).await.result(), (200, "ran"));
    assert_eq!(world.sql.effects(), ["old"]);
    let is_warning =
        |line: &pushonce_testing::support::log::Line| line.field("message").contains("commits without");
    assert!(log.lines().iter().any(is_warning) && losses(&log).is_empty(), "{log:#?}");
}
