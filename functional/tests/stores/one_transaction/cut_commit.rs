//! If a real server's connection breaks during the commit, the record shows what happened.

use pushonce_sql::{CommitExt as _, Sql};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use pushonce::Lease;
use pushonce::store::BoxError;
use pushonce::store::record::State;
use sqlx::{MySql, Pool, Postgres};

use super::sql::{Scene, Transactional};
use crate::cutting_proxy::{Cut, Proxy};
use crate::support::wait_until;
use pushonce_testing::support::reported::{DUPLICATE, RAN, RAN_LOUDLY, ROLLED_BACK, UNAVAILABLE, push};

/// A database that can be reached through a proxy.
trait Reached: Transactional {
    /// The bytes of a commit in its protocol.
    const COMMIT: &'static [u8];
}

impl Reached for Postgres {
    const COMMIT: &'static [u8] = b"COMMIT\0";
}

impl Reached for MySql {
    const COMMIT: &'static [u8] = b"\x03COMMIT";
}

/// A scene whose handlers use a proxy. The store connects directly.
struct Cutting<DB: Reached> {
    scene: Arc<Scene<DB>>,
    proxy: Proxy,
    pool: Pool<DB>,
}

impl<DB: Reached> Cutting<DB> {
    /// A service whose first commit meets the cut.
    async fn start(cut: Cut, hand: bool, careless: bool) -> (Arc<Scene<DB>>, Router) {
        let scene = Scene::<DB>::new().await;
        let (proxy, through) = Proxy::before(&scene.db).await;
        let cutting = Arc::new(Self { scene: scene.clone(), proxy, pool: through.pool(3) });
        let app = super::router(cutting, scene.layer(), move |cutting, lease, run| async move {
            cutting.work((run == 0).then_some(cut), hand, careless, lease).await
        });
        (scene, app)
    }

    /// Commits one effect. `careless` ignores the error of the commit.
    async fn work(&self, cut: Option<Cut>, hand: bool, careless: bool, lease: Lease) -> Result<(), BoxError> {
        cut.into_iter().for_each(|cut| self.proxy.cut_next(cut, DB::COMMIT));
        let completion = if hand { Some(lease.completion::<Sql<DB>>().await?) } else { None };
        let mut tx = self.pool.begin_with(DB::BEGIN).await?;
        self.scene.insert(&mut tx, &lease).await?;
        let committed: Result<(), BoxError> = match completion {
            Some(completion) => {
                completion.execute(&mut tx).await?;
                match tokio::time::timeout(Duration::from_secs(5), tx.commit()).await {
                    Ok(committed) => committed.map_err(Into::into),
                    Err(late) => Err(late.into()),
                }
            }
            None => lease.commit(tx).await.map_err(Into::into),
        };
        assert!(self.proxy.was_cut(), "the proxy did not see the commit");
        assert_eq!(committed.is_err(), cut.is_some(), "{committed:?}");
        if careless { Ok(()) } else { committed }
    }
}

async fn a_lost_commit_answer_trusts_the_record<DB: Reached>() {
    let second = Duration::from_secs(1);
    for (cut, committed) in [
        (Cut::Before, false),
        (Cut::After, true),
        (Cut::Silent, true),
        (Cut::Late(second), true),
        (Cut::LateRollback(second), false),
    ] {
        for (hand, careless) in [(false, false), (false, true), (true, false), (true, true)] {
            let (scene, app) = Cutting::<DB>::start(cut, hand, careless).await;
            let expected = match (committed, careless) {
                (true, true) => RAN,
                // The handler's error came after the commit.
                (true, false) => RAN_LOUDLY,
                (false, _) => ROLLED_BACK,
            };
            let what = format!("{cut:?}, by hand: {hand}, careless: {careless}");
            assert_eq!(push(&app, "m").await, expected, "{what}");
            assert_eq!(scene.effects("m").await, u64::from(committed), "{what}");
            assert_eq!(push(&app, "m").await, if committed { DUPLICATE } else { RAN }, "{what}");
            assert_eq!((scene.effects("m").await, scene.state_of("m").await.unwrap().0), (1, State::Done));
        }
    }
}

async fn a_very_late_commit_is_nacked_and_resolved_later<DB: Reached>() {
    let late = Duration::from_secs(8);
    for (cut, state, again) in
        [(Cut::Late(late), State::Done, DUPLICATE), (Cut::LateRollback(late), State::Released, RAN)]
    {
        let (scene, app) = Cutting::<DB>::start(cut, false, true).await;
        assert_eq!(push(&app, "m").await, UNAVAILABLE, "{cut:?}");
        let is_settled = async || scene.state_of("m").await.map(|found| found.0) == Some(state);
        wait_until("the record is settled in the background", 50, is_settled).await;
        assert_eq!(push(&app, "m").await, again, "{cut:?}");
        assert_eq!(scene.effects("m").await, 1, "{cut:?}");
    }
}

on_databases!([postgres: Postgres, mariadb: MySql] {
    a_lost_commit_answer_trusts_the_record
    a_very_late_commit_is_nacked_and_resolved_later
});
