//! One transaction on real databases: PostgreSQL, SQLite and MariaDB.

use pushonce::Store;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use pushonce::store::record::{Ended, Id, State};
use pushonce::store::{BoxError, Force, Record, Swap};
use pushonce::{IdempotentLayer, Lease, lock};
use pushonce_core::execution::DEFAULT_LEASE;
use pushonce_core::lease::Completion;
use pushonce_sql::{CommitExt as _, Sql};
use pushonce_testing::Push;
use pushonce_testing::chaos::Chaos;
use sqlx::{MySql, Pool, Postgres, Sqlite, Transaction};
use tokio::sync::{Barrier, oneshot};
use tokio::time::{Instant, sleep_until};

use super::sql_server::{Server, TestDb};
use crate::clock::skip;
use crate::support::{LONG_LEASE, WAIT_TIMEOUT, key};
use pushonce_testing::support::reported::{
    DUPLICATE, MISUSE, RAN, RAN_LOUDLY, ROLLED_BACK, UNAVAILABLE, push,
};

/// The differences between the databases.
pub(crate) trait Transactional: Server {
    /// Begins a transaction that will write.
    const BEGIN: &'static str = "BEGIN";
    /// A statement that fails and aborts the transaction. `None` if only a deadlock can do that.
    const ENDS: Option<&'static str>;
    /// Whether the database can check constraints at the commit.
    const DEFERS: bool;
}

impl Transactional for Postgres {
    const ENDS: Option<&'static str> = Some("SELECT 1/0");
    const DEFERS: bool = true;
}

impl Transactional for Sqlite {
    const BEGIN: &'static str = "BEGIN IMMEDIATE";
    const ENDS: Option<&'static str> = Some("INSERT OR ROLLBACK INTO {table}_parents VALUES (0)");
    const DEFERS: bool = true;
}

impl Transactional for MySql {
    const ENDS: Option<&'static str> = None;
    const DEFERS: bool = false;
}

/// A store, and the handler's own table in the same database.
pub(crate) struct Scene<DB: Transactional> {
    pub(crate) db: TestDb<DB>,
    pub(crate) pool: Pool<DB>,
    pub(crate) store: Store,
}

impl<DB: Transactional> Scene<DB> {
    pub(crate) async fn new() -> Arc<Self> {
        Self::of(TestDb::new(), 5, &[]).await
    }

    /// Runs the statements in `first` on each new connection.
    async fn of(db: TestDb<DB>, connections: u32, first: &'static [&'static str]) -> Arc<Self> {
        let pool = db.pool_with(connections, first);
        let builder = Sql::builder(pool.clone()).table(&db.table).purge_every(Duration::ZERO);
        let sql = Arc::new(builder.build().unwrap());
        sql.create_table().await.unwrap();
        // Without a primary key, so that a repeated effect is visible.
        db.run("CREATE TABLE {table}_effects (name VARCHAR(99) NOT NULL)").await;
        db.run("CREATE TABLE {table}_parents (id INT NOT NULL PRIMARY KEY)").await;
        db.run("INSERT INTO {table}_parents VALUES (0)").await;
        Arc::new(Self { store: Store::from(sql), pool, db })
    }

    pub(crate) fn layer(&self) -> IdempotentLayer {
        IdempotentLayer::new("orders", self.store.clone())
    }

    pub(crate) fn app<F, W>(self: &Arc<Self>, layer: IdempotentLayer, work: F) -> Router
    where
        F: FnOnce(Arc<Self>, Lease, u32) -> W + Clone + Send + Sync + 'static,
        W: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        super::router(self.clone(), layer, work)
    }

    async fn begin(&self) -> Result<Transaction<'static, DB>, BoxError> {
        Ok(self.pool.begin_with(DB::BEGIN).await?)
    }

    async fn run_in(&self, tx: &mut Transaction<'static, DB>, statement: &str) -> Result<(), BoxError> {
        DB::run(tx, &statement.replace("{table}", &self.db.table)).await?;
        Ok(())
    }

    pub(crate) async fn insert(
        &self,
        tx: &mut Transaction<'static, DB>,
        lease: &Lease,
    ) -> Result<(), BoxError> {
        let statement = format!("INSERT INTO {{table}}_effects VALUES ('{}')", lease.key().text());
        self.run_in(tx, &statement).await
    }

    /// Begins a transaction with the effect of a message.
    async fn begin_effect(&self, lease: &Lease) -> Result<Transaction<'static, DB>, BoxError> {
        let mut tx = self.begin().await?;
        self.insert(&mut tx, lease).await?;
        Ok(tx)
    }

    /// The same, with the key's completion. Keep the completion until the transaction has ended.
    async fn begin_completed(
        &self,
        lease: &Lease,
    ) -> Result<(Completion<Sql<DB>>, Transaction<'static, DB>), BoxError> {
        let completion = lease.completion::<Sql<DB>>().await?;
        let mut tx = self.begin_effect(lease).await?;
        completion.execute(&mut tx).await?;
        Ok((completion, tx))
    }

    /// How often the effect of a message was committed.
    pub(crate) async fn effects(&self, id: &str) -> u64 {
        self.db.run(&format!("UPDATE {{table}}_effects SET name = name WHERE name = '{id}'")).await
    }

    pub(crate) async fn state_of(&self, id: &str) -> Option<(State, Ended, u32)> {
        let stored = self.store.read(&key(id)).await.unwrap()?;
        Some((stored.record.state, stored.record.ended, stored.record.runs))
    }

    /// Checks that the first delivery is rolled back, and that the second commits the only effect.
    async fn assert_retry_commits(self: &Arc<Self>, app: &Router) {
        assert_eq!(push(app, "m").await, ROLLED_BACK);
        self.assert_commits(app).await;
    }

    /// Checks that the next delivery runs, and commits the only effect.
    async fn assert_commits(self: &Arc<Self>, app: &Router) {
        assert_eq!(push(app, "m").await, RAN);
        self.is_done_once(app).await;
    }

    async fn is_done_once(self: &Arc<Self>, app: &Router) {
        assert_eq!(
            (self.effects("m").await, self.state_of("m").await.map(|found| found.0)),
            (1, Some(State::Done))
        );
        assert_eq!(push(app, "m").await, DUPLICATE);
        assert_eq!(self.effects("m").await, 1);
    }

    /// Pushes a message, and gives its key to a new holder once the handler has begun. Checks that the handler
    /// commits nothing.
    async fn assert_fenced_out(&self, app: Router, has_begun: oneshot::Receiver<()>, case: &str) {
        let old_holder = tokio::spawn(async move { push(&app, "m").await });
        has_begun.await.unwrap();
        // The lease is renewed, so only an operator can free the key.
        assert!(self.store.reset(&key("m"), Force::Yes).await.is_ok());
        let (go, gone) = oneshot::channel::<()>();
        let (holds, held) = signal();
        let store = self.store.clone();
        let work = async move {
            holds();
            Ok(gone.await?)
        };
        let new_holder =
            tokio::spawn(async move { lock(key("m"), &store).wait(WAIT_TIMEOUT).run(work).await });
        assert_eq!(old_holder.await.unwrap(), UNAVAILABLE, "{case}");
        held.await.unwrap();
        // The record still belongs to the new holder.
        assert_eq!(self.state_of("m").await, Some((State::Claimed, Ended::Unknown, 1)));
        assert_eq!(self.effects("m").await, 0);
        go.send(()).unwrap();
        new_holder.await.unwrap().unwrap();
        assert_eq!(self.effects("m").await, 0);
    }

    /// Waits until another holder has the key.
    async fn until_taken(&self, lease: &Lease) {
        let taken = async {
            loop {
                let stored = self.store.read(lease.key()).await.unwrap().unwrap();
                // A reset raises the fence too, before another run has the key.
                if stored.record.fence > lease.fence() && stored.record.state != State::Released {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, taken).await.expect("another run takes the key over");
    }
}

impl<DB: Transactional> Drop for Scene<DB> {
    fn drop(&mut self) {
        // The tables stay on the server.
        let pool = self.pool.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { pool.close().await });
        }
    }
}

pub(crate) async fn effect<DB: Transactional>(scene: Arc<Scene<DB>>, lease: Lease) -> Result<(), BoxError> {
    let tx = scene.begin_effect(&lease).await?;
    Ok(lease.commit(tx).await?)
}

async fn by_hand<DB: Transactional>(scene: Arc<Scene<DB>>, lease: Lease) -> Result<(), BoxError> {
    let (_completion, tx) = scene.begin_completed(&lease).await?;
    Ok(tx.commit().await?)
}

/// A signal that a handler can send once.
fn signal() -> (impl Fn() + Clone + Send + Sync + 'static, oneshot::Receiver<()>) {
    let (sender, receiver) = oneshot::channel();
    let sender = Arc::new(Mutex::new(Some(sender)));
    let say = move || {
        let _ = sender.lock().unwrap().take().map(|sender| sender.send(()));
    };
    (say, receiver)
}

async fn an_effect_and_its_key_are_committed_together<DB: Transactional>() {
    for hand in [false, true] {
        let scene = Scene::<DB>::new().await;
        let app = scene.app(scene.layer(), move |scene, lease, _| async move {
            if hand { by_hand(scene, lease).await } else { effect(scene, lease).await }
        });
        scene.assert_commits(&app).await;
    }
}

/// Each run fails after one more step, and the last one commits the key too.
async fn each_step_is_committed_once<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        for number in 0..3 {
            let work = async |_| scene.begin_effect(&lease).await.map(|tx| (tx, run));
            assert_eq!(lease.run_step_in_transaction(format!("step {number}"), work).await?, number);
            if run == number {
                return Err("later".into());
            }
        }
        // One run can commit several steps and the key.
        for name in ["last", "very last"] {
            let work = async |_| scene.begin_effect(&lease).await.map(|tx| (tx, ()));
            lease.run_step_in_transaction(name, work).await?;
        }
        effect(scene.clone(), lease.clone()).await
    });
    for effects in 1..=3 {
        assert_eq!(push(&app, "m").await, ROLLED_BACK);
        assert_eq!(scene.effects("m").await, effects);
    }
    assert_eq!((push(&app, "m").await, scene.effects("m").await), (RAN, 6));
}

/// With one connection, which the transaction has.
async fn a_large_value_is_committed_with_its_step<DB: Transactional>() {
    let scene = Scene::<DB>::of(TestDb::new(), 1, &[]).await;
    let app = scene.app(scene.layer().lease(LONG_LEASE), |scene, lease, run| async move {
        let work = async |_| scene.begin_effect(&lease).await.map(|tx| (tx, "€".repeat(100_000)));
        assert!(lease.run_step_in_transaction("large", work).await? == "€".repeat(100_000));
        if run == 0 { Err("later".into()) } else { effect(scene.clone(), lease.clone()).await }
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!((push(&app, "m").await, scene.effects("m").await), (RAN, 2));
}

async fn a_sql_rollback_is_nacked_despite_a_success<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        if run > 0 {
            return effect(scene, lease).await;
        }
        let (_completion, tx) = scene.begin_completed(&lease).await?;
        tx.rollback().await?;
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!(scene.state_of("m").await, Some((State::Released, Ended::Failed, 1)));
    assert_eq!(scene.effects("m").await, 0);
    scene.assert_commits(&app).await;
}

async fn a_dropped_transaction_is_nacked<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        if run > 0 {
            return by_hand(scene, lease).await;
        }
        let (_completion, _tx) = scene.begin_completed(&lease).await?;
        Ok(())
    });
    scene.assert_retry_commits(&app).await;
}

async fn a_constraint_violation_is_nacked<DB: Transactional>() {
    if !DB::DEFERS {
        return no_constraint_fails_at_the_commit::<DB>().await;
    }
    let scene = Scene::<DB>::new().await;
    scene
        .db
        .run(
            "CREATE TABLE {table}_children (parent INT NOT NULL REFERENCES {table}_parents (id) \
             DEFERRABLE INITIALLY DEFERRED)",
        )
        .await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let parent = if run == 0 { 9 } else { 0 };
        let mut tx = scene.begin_effect(&lease).await?;
        scene.run_in(&mut tx, &format!("INSERT INTO {{table}}_children VALUES ({parent})")).await?;
        let _ = lease.commit(tx).await;
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!((scene.effects("m").await, scene.state_of("m").await.map(|found| found.2)), (0, Some(1)));
    scene.assert_commits(&app).await;
}

/// In MariaDB, a constraint fails with its statement, not at the commit.
async fn no_constraint_fails_at_the_commit<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let parent = if run == 0 { 0 } else { 9 };
        let mut tx = scene.begin_effect(&lease).await?;
        scene.run_in(&mut tx, &format!("INSERT INTO {{table}}_parents VALUES ({parent})")).await?;
        Ok(lease.commit(tx).await?)
    });
    scene.assert_retry_commits(&app).await;
}

async fn an_error_after_the_commit_is_acked_and_logged<DB: Transactional>() {
    for hand in [false, true] {
        let scene = Scene::<DB>::new().await;
        let app = scene.app(scene.layer(), move |scene, lease, _| async move {
            let committed = if hand { by_hand(scene, lease).await } else { effect(scene, lease).await };
            committed?;
            Err("after the commit".into())
        });
        assert_eq!(push(&app, "m").await, RAN_LOUDLY);
        scene.is_done_once(&app).await;
    }
}

async fn a_replaced_holder_is_fenced_out_in_its_transaction<DB: Transactional>() {
    for (hand, careless) in [(false, false), (false, true), (true, false)] {
        let scene = Scene::<DB>::new().await;
        let (begun, has_begun) = signal();
        let app = scene.app(scene.layer(), move |scene, lease, _| async move {
            begun();
            scene.until_taken(&lease).await;
            let ended = if hand { by_hand(scene, lease).await } else { effect(scene, lease).await };
            if careless { Ok(()) } else { ended }
        });
        scene.assert_fenced_out(app, has_begun, &format!("{hand} {careless}")).await;
    }
}

async fn a_rival_waits_for_the_row_lock_of_the_commit<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer().lease(LONG_LEASE), |scene, lease, _| async move {
        // This expires the lease without changing the version, so only the row lock protects the key.
        scene.db.run(&format!("UPDATE {{table}} SET written_at = {}", DB::from_now(-86_400))).await;
        let (_completion, tx) = scene.begin_completed(&lease).await?;
        // Another instance, which doesn't know that the holder is alive.
        let store = Chaos::new(&scene.store);
        let rival = async move { lock(key("m"), &store).wait(Duration::ZERO).run(async { Ok(()) }).await };
        let rival = tokio::spawn(rival).await?;
        assert!(rival.is_err(), "the key was taken over during the transaction");
        Ok(tx.commit().await?)
    });
    scene.assert_commits(&app).await;
}

async fn a_lease_can_commit_only_once<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        effect(scene.clone(), lease.clone()).await?;
        effect(scene, lease).await.expect_err("the lease was committed before");
        Ok(())
    });
    scene.assert_commits(&app).await;
}

async fn a_transaction_of_another_store_is_rolled_back<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(IdempotentLayer::new("orders", Store::memory()), |scene, lease, _| async move {
        let tx = scene.begin_effect(&lease).await?;
        let _ = lease.commit(tx).await;
        Ok(())
    });
    assert_eq!(push(&app, "m").await, MISUSE);
    assert_eq!(scene.effects("m").await, 0);
}

async fn a_renewal_during_the_transaction_does_not_fence_out<DB: Transactional>() {
    let scene = Scene::<DB>::of(TestDb::new(), 20, &[]).await;
    let heartbeat = DEFAULT_LEASE / 3;
    let early = Duration::from_secs(1);
    // Each handler commits a little before or after a renewal, of which the first is due at a delay of `early`.
    let one = async |delay: u64, all_begun: Arc<Barrier>| {
        let app = scene.app(scene.layer(), move |scene, lease, _| async move {
            let commit_at = Instant::now() + heartbeat - early + Duration::from_millis(delay);
            let tx = scene.begin_effect(&lease).await?;
            if all_begun.wait().await.is_leader() {
                skip(heartbeat - early).await;
            }
            sleep_until(commit_at).await;
            Ok(lease.commit(tx).await?)
        });
        let id = delay.to_string();
        let answer = Push::empty().id(&id).send(&app).await;
        assert_eq!((answer.status.as_u16(), scene.effects(&id).await), (200, 1), "{delay}: {answer:?}");
        assert_eq!(scene.state_of(&id).await, Some((State::Done, Ended::Fresh, 0)));
    };
    if DB::SHORT == "sqlite" {
        // SQLite has one writer at a time, so run them one after another.
        for delay in [950, 1000, 1050] {
            one(delay, Arc::new(Barrier::new(1))).await;
        }
    } else {
        let delays = [950, 970, 980, 990, 995, 1000, 1005, 1010, 1020, 10_990, 11_000, 11_010];
        let all_begun = Arc::new(Barrier::new(delays.len()));
        futures_util::future::join_all(delays.map(|delay| one(delay, all_begun.clone()))).await;
    }
}

async fn a_claim_rewritten_before_the_transaction_commits<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        rewrite(&scene, &lease).await?;
        effect(scene, lease).await
    });
    scene.assert_commits(&app).await;
}

/// Rewrites the claim, like the undo of a failed take-over.
async fn rewrite<DB: Transactional>(scene: &Scene<DB>, lease: &Lease) -> Result<(), BoxError> {
    let stored = scene.store.read(lease.key()).await?.unwrap();
    let next = Record { token: Id::from_bits(7), ..stored.record };
    let swapped = scene.store.swap(lease.key(), Some(&stored.version), &next).await?;
    assert!(matches!(swapped, Swap::Written(_)));
    Ok(())
}

/// The transaction stays open for longer than a third of the default lease.
async fn a_transaction_longer_than_a_renewal_commits<DB: Transactional>() {
    let scene = Scene::<DB>::of(TestDb::new(), 5, DB::REPEATABLE_READ).await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        let token = async || Ok::<_, BoxError>(scene.store.read(lease.key()).await?.unwrap().record.token);
        let claimed = token().await?;
        tokio::time::sleep(Duration::from_secs(4)).await;
        let completion = lease.completion::<Sql<DB>>().await?;
        let renewed = token().await?;
        assert_ne!(claimed, renewed);
        let mut tx = scene.begin().await?;
        scene.run_in(&mut tx, "SELECT name FROM {table}_effects").await?;
        // Without the completion, a renewal would happen now.
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(token().await?, renewed);
        scene.insert(&mut tx, &lease).await?;
        completion.execute(&mut tx).await?;
        Ok(tx.commit().await?)
    });
    scene.assert_commits(&app).await;
}

async fn a_claim_rewritten_outside_the_snapshot_is_nacked<DB: Transactional>() {
    if DB::SHORT == "sqlite" {
        // SQLite has one writer at a time.
        return a_claim_rewritten_before_the_transaction_commits::<DB>().await;
    }
    let scene = Scene::<DB>::of(TestDb::new(), 5, DB::REPEATABLE_READ).await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let mut tx = scene.begin_effect(&lease).await?;
        // This read creates the snapshot.
        scene.run_in(&mut tx, "SELECT name FROM {table}_effects").await?;
        if run == 0 {
            rewrite(&scene, &lease).await?;
        }
        Ok(lease.commit(tx).await?)
    });
    match push(&app, "m").await {
        // MySQL updates the current row, not that of the snapshot.
        RAN if DB::SHORT == "mariadb" => {}
        ROLLED_BACK => assert_eq!(push(&app, "m").await, RAN),
        other => panic!("{other:?}"),
    }
    scene.is_done_once(&app).await;
}

async fn a_holder_replaced_during_its_transaction_is_fenced_out<DB: Transactional>() {
    // If the snapshot hides the new holder, the database only reports a conflict.
    let levels: [&[&str]; 2] = match DB::SHORT {
        "postgres" => [&[], DB::REPEATABLE_READ],
        _ => [&["SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"], &[]],
    };
    for level in levels {
        let scene = Scene::<DB>::of(TestDb::new(), 5, level).await;
        let (begun, has_begun) = signal();
        let app = scene.app(scene.layer(), move |scene, lease, _| async move {
            let mut tx = scene.begin_effect(&lease).await?;
            scene.run_in(&mut tx, "SELECT name FROM {table}_effects").await?;
            begun();
            scene.until_taken(&lease).await;
            Ok(lease.commit(tx).await?)
        });
        scene.assert_fenced_out(app, has_begun, &format!("{level:?}")).await;
    }
}

async fn one_connection_is_enough<DB: Transactional>() {
    let scene = Scene::<DB>::of(TestDb::new(), 1, &[]).await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let (_completion, tx) = scene.begin_completed(&lease).await?;
        if run > 0 {
            tx.commit().await?;
        }
        Ok(())
    });
    scene.assert_retry_commits(&app).await;
}

async fn an_aborted_transaction_commits_nothing<DB: Transactional>() {
    let scene = Scene::<DB>::new().await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let mut tx = scene.begin_effect(&lease).await?;
        if run == 0 {
            // The handler ignores the failed statement.
            match DB::ENDS {
                Some(statement) => drop(scene.run_in(&mut tx, statement).await.unwrap_err()),
                None => deadlock(&scene, &mut tx).await,
            }
        }
        let _ = lease.commit(tx).await;
        Ok(())
    });
    let answer = push(&app, "m").await;
    assert_eq!((answer, scene.effects("m").await), (ROLLED_BACK, 0));
    assert_eq!(scene.state_of("m").await, Some((State::Released, Ended::Failed, 1)));
    scene.assert_commits(&app).await;
}

/// Makes a deadlock. The database rolls back the handler's transaction, which has changed fewer rows.
async fn deadlock<DB: Transactional>(scene: &Arc<Scene<DB>>, tx: &mut Transaction<'static, DB>) {
    let lock = |id| format!("SELECT id FROM {{table}}_parents WHERE id = {id} FOR UPDATE");
    scene.db.run("INSERT INTO {table}_parents VALUES (1)").await;
    let mut other = scene.begin().await.unwrap();
    let many = vec!["('other')"; 100].join(", ");
    scene.run_in(&mut other, &format!("INSERT INTO {{table}}_effects VALUES {many}")).await.unwrap();
    scene.run_in(&mut other, &lock(1)).await.unwrap();
    scene.run_in(tx, &lock(0)).await.unwrap();
    let rest = scene.clone();
    let waits = tokio::spawn(async move {
        let waited = rest.run_in(&mut other, &lock(0)).await;
        other.rollback().await.unwrap();
        waited
    });
    let error = scene.run_in(tx, &lock(1)).await.unwrap_err();
    assert!(error.to_string().contains("Deadlock"), "{error}");
    waits.await.unwrap().unwrap();
}

async fn a_run_that_has_lost_its_entity_commits_nothing<DB: Transactional>() {
    for in_step in [false, true] {
        let scene = Scene::<DB>::new().await;
        let app = scene.app(super::serial(&scene.store), move |scene, lease, run| async move {
            let begin = async |_| {
                if run == 0 {
                    super::freeze(&scene.store, &lease, true).await?;
                }
                Ok::<_, BoxError>((scene.begin_effect(&lease).await?, ()))
            };
            if in_step {
                return Ok(lease.run_step_in_transaction("save", begin).await?);
            }
            Ok(lease.commit(begin(String::new()).await?.0).await?)
        });
        assert_eq!((super::outcome(&app, "m").await, scene.effects("m").await), ("failed", 0));
        scene.assert_commits(&app).await;
    }
}

/// With one connection, and on SQLite with any number, the transaction blocks the check of the entity.
async fn a_slow_run_that_still_has_its_entity_commits<DB: Transactional>() {
    for connections in [1, 5] {
        let scene = Scene::<DB>::of(TestDb::new(), connections, &[]).await;
        let app = scene.app(super::serial(&scene.store), |scene, lease, _| async move {
            super::freeze(&scene.store, &lease, false).await?;
            Ok(lease.commit(scene.begin_effect(&lease).await?).await?)
        });
        scene.assert_commits(&app).await;
    }
}

mod without_sqlite {
    use super::*;

    // SQLite has one writer at a time, so no other holder can write during the transaction.
    on_databases!([postgres: Postgres, mariadb: MySql] {
        a_holder_replaced_during_its_transaction_is_fenced_out
    });
}

on_databases!([postgres: Postgres, sqlite: Sqlite, mariadb: MySql] {
    an_effect_and_its_key_are_committed_together
    each_step_is_committed_once
    a_large_value_is_committed_with_its_step
    a_sql_rollback_is_nacked_despite_a_success
    a_dropped_transaction_is_nacked
    a_constraint_violation_is_nacked
    an_error_after_the_commit_is_acked_and_logged
    a_replaced_holder_is_fenced_out_in_its_transaction
    a_rival_waits_for_the_row_lock_of_the_commit
    a_lease_can_commit_only_once
    a_transaction_of_another_store_is_rolled_back
    a_renewal_during_the_transaction_does_not_fence_out
    a_claim_rewritten_before_the_transaction_commits
    a_claim_rewritten_outside_the_snapshot_is_nacked
    a_transaction_longer_than_a_renewal_commits
    one_connection_is_enough
    a_run_that_has_lost_its_entity_commits_nothing
    a_slow_run_that_still_has_its_entity_commits
    an_aborted_transaction_commits_nothing
});
