//! Handlers with a transaction on the store's own SQLite file: their mistakes, and how a user tests them.

use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use functional::sql::TestDb;
use pushonce::inbox::{EventStatus, Inbox};
use pushonce::key::IntoKey as _;
use pushonce::store::Force;
use pushonce::{Ack, IdempotentLayer, Lease, Store};
use pushonce_sql::CommitExt as _;
use pushonce_testing::Push;
use sqlx::{Sqlite, SqlitePool, Transaction};
use tokio::sync::Notify;
use tokio::time::error::Elapsed;

use crate::support::wait_until;

async fn shop() -> (TestDb<Sqlite>, SqlitePool) {
    let db = TestDb::<Sqlite>::ready().await;
    db.run("CREATE TABLE orders (id INTEGER)").await;
    let pool = db.pool(2);
    (db, pool)
}

async fn save(pool: &SqlitePool) -> sqlx::Result<Transaction<'static, Sqlite>> {
    let mut tx = pool.begin().await?;
    sqlx::query("INSERT INTO orders VALUES (1)").execute(&mut *tx).await?;
    Ok(tx)
}

async fn count(pool: &SqlitePool) -> i64 {
    sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(pool).await.unwrap()
}

/// A timeout around a step, which counts from the end of the step's work.
async fn timeout_after<T>(
    worked: &Notify,
    limit: Duration,
    step: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut step = pin!(step);
    tokio::select! {
        ended = &mut step => Ok(ended),
        () = worked.notified() => tokio::time::timeout(limit, step).await,
    }
}

fn committing(pool: SqlitePool, layer: IdempotentLayer, ignores_step: bool) -> Router {
    let handler = async move |lease: Lease| -> pushonce::Result {
        if ignores_step {
            let _ = lease.run_step("mail", async |_| Err::<(), _>("no such template")).await;
        }
        lease.commit(save(&pool).await?).await?;
        Ok(Ack)
    };
    Router::new().route("/", post(handler).layer(layer))
}

#[tokio::test]
async fn a_crash_at_the_commit_leaves_one_row() {
    let (db, pool) = shop().await;
    let (app, push) = (
        committing(pool.clone(), IdempotentLayer::new("orders", Store::new(db.store())), false),
        Push::empty(),
    );
    assert_eq!((push.clone().crash_at_end().send(&app).await.status.as_u16(), count(&pool).await), (500, 0));
    assert_eq!((push.again().send(&app).await.status.as_u16(), count(&pool).await), (200, 1));
}

#[tokio::test]
async fn an_ignored_step_prevents_the_commit() {
    let (db, pool) = shop().await;
    let store = Store::new(db.store());
    let app = committing(pool.clone(), IdempotentLayer::new("orders", &store), true);
    assert_eq!((Push::empty().send(&app).await.status.as_u16(), count(&pool).await), (500, 0));
    let listed = Inbox::new(&store).failures().await.unwrap().found;
    assert!(
        listed[0].status == EventStatus::Failing && listed[0].detail.contains("a step has not finished"),
        "{listed:?}"
    );
}

#[tokio::test]
async fn a_strict_step_inside_an_open_transaction_is_never_skipped() {
    let (db, pool) = shop().await;
    let (store, app_pool) = (Store::new(db.store()), pool.clone());
    let handler = async move |lease: Lease| -> pushonce::Result {
        let mut open = None;
        lease.run_step("save", async |_| save(&app_pool).await.map(|tx| open = Some(tx))).await?;
        if let Some(tx) = open {
            tx.commit().await?;
        }
        Ok(Ack)
    };
    let layer = IdempotentLayer::new("orders", &store).strict();
    let (app, push) = (Router::new().route("/", post(handler).layer(layer.clone())), Push::empty().id("m"));
    for _ in 0..2 {
        let error = push.send(&app).await.error.unwrap();
        assert!(error.contains("open transaction") && !error.contains("not recorded"), "{error}");
    }
    let key = ("orders", "m").into_key().unwrap();
    let _ = Inbox::new(&store).rerun_step(&key, "save", Force::No).await.unwrap();
    assert_eq!(push.send(&committing(pool.clone(), layer, false)).await.status, 200);
    assert_eq!(count(&pool).await, 1);
}

#[tokio::test]
async fn a_timeout_around_a_blocked_step_does_not_hide_the_open_transaction() {
    let (db, pool) = shop().await;
    let app_pool = pool.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        let mut open = None;
        let worked = Notify::new();
        let step = lease.run_step("save", async |_| {
            save(&app_pool).await.map(|tx| open = Some(tx)).inspect(|()| worked.notify_one())
        });
        timeout_after(&worked, Duration::from_secs(2), step).await??;
        if let Some(tx) = open {
            tx.commit().await?;
        }
        Ok(Ack)
    };
    let layer = IdempotentLayer::new("orders", Store::new(db.store())).strict();
    let (app, push) = (Router::new().route("/", post(handler).layer(layer)), Push::empty().id("m"));
    assert_eq!(push.send(&app).await.status, 500);
    let error = push.send(&app).await.error.unwrap();
    assert!(error.contains("open transaction"), "{error}");
    assert_eq!(count(&pool).await, 0);
}

#[tokio::test]
async fn a_paused_clock_is_named_as_the_cause() {
    let (db, pool) = shop().await;
    let app = Router::new()
        .route("/", post(async || Ack).layer(IdempotentLayer::new("orders", Store::new(db.store()))));
    // Otherwise the database could respond before the clock has advanced.
    let _lock = save(&pool).await.unwrap();
    tokio::time::pause();
    let error = Push::empty().send(&app).await.error.unwrap();
    assert!(error.contains("clock is paused"), "{error}");
}

#[tokio::test]
async fn the_lock_of_another_writer_heals_by_itself() {
    // The handler waits for the first lock. The second outlasts its timeout.
    for timeout in [600, 1].map(Duration::from_secs) {
        let (db, pool) = shop().await;
        let (mails, lock) = (Arc::new(AtomicU32::new(0)), Arc::new(Mutex::new(None)));
        let (sent, taken) = (mails.clone(), lock.clone());
        let handler = async move |lease: Lease| -> pushonce::Result {
            let worked = Notify::new();
            let step = lease.run_step("mail", async |_| {
                sent.fetch_add(1, Ordering::SeqCst);
                save(&pool)
                    .await
                    .map(|tx| *taken.lock().unwrap() = Some(tx))
                    .inspect(|()| worked.notify_one())
            });
            timeout_after(&worked, timeout, step).await??;
            Ok(Ack)
        };
        let layer =
            IdempotentLayer::new("orders", Store::new(db.store())).lease(Duration::from_secs(3)).strict();
        let (app, push) = (Router::new().route("/", post(handler).layer(layer)), Push::empty().id("m"));
        let unlock = async {
            wait_until("the file is locked", 20, async || lock.lock().unwrap().is_some()).await;
            tokio::time::sleep(Duration::from_secs(8)).await;
            drop(lock.lock().unwrap().take());
        };
        let mut answers = Vec::new();
        // The lease must expire during the lock. It is so short that a slow machine may need several deliveries.
        let has_run = async || {
            answers.push(push.send(&app).await);
            mails.load(Ordering::SeqCst) > 0
        };
        tokio::join!(wait_until("the handler has run", 300, has_run), unlock);
        let is_acked = async || {
            answers.push(push.send(&app).await);
            answers.iter().any(|answer| answer.acked())
        };
        wait_until("the push is acked", 300, is_acked).await;
        assert!(!format!("{answers:?}").contains("reset"), "{answers:?}");
        assert_eq!(mails.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test]
async fn a_cancel_inside_an_open_transaction_names_that_as_the_cause() {
    let (db, pool) = shop().await;
    let inbox = Inbox::new(Store::new(db.store()));
    let _open = save(&pool).await.unwrap();
    let error = inbox.cancel(&("trials", "ada").into_key().unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("commit your transaction first"), "{error}");
}
