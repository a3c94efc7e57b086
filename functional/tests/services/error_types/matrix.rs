//! Each error type through each kind of step, with work that succeeds, fails or rejects its message.

use anyhow::Context as _;
use axum::response::{IntoResponse, Response};
use functional::site::Site;
use pushonce::error::StepError;
use pushonce::{Ack, DeadLetter, Failure, Lease, Outcome, Store};
use pushonce_sql::{CommitExt as _, Sql};
use sqlx::{Sqlite, SqlitePool, Transaction};

use super::{assert_outcomes, reject, time_out};

#[derive(Debug, Clone, Copy)]
enum Work {
    Succeeds,
    Fails,
    Rejects,
}

#[derive(Debug, thiserror::Error)]
enum Described {
    #[error("the order is invalid")]
    Invalid(#[from] DeadLetter),
    #[error("the network failed")]
    Io(#[from] std::io::Error),
    #[error("a step failed")]
    Step(#[from] StepError),
}

#[derive(Debug, thiserror::Error)]
enum Transparent {
    #[error(transparent)]
    Invalid(#[from] DeadLetter),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Other(#[from] anyhow::Error),
}

/// Passes its cause on to the layer.
struct AppError(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for AppError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl pushonce::error::WorkError for AppError {
    fn into_boxed(self) -> pushonce::error::BoxError {
        self.0.into()
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        Failure::new(self.0).into_response()
    }
}

async fn plain<E: From<DeadLetter> + From<std::io::Error>>(work: Work) -> Result<u32, E> {
    Ok(match work {
        Work::Succeeds => 7,
        Work::Fails => time_out()?,
        Work::Rejects => reject()?,
    })
}

async fn with_context(work: Work) -> anyhow::Result<u32> {
    plain::<anyhow::Error>(work).await.context("loading the customer").context("charging")
}

async fn around_anyhow(work: Work) -> Result<u32, Transparent> {
    Ok(plain::<anyhow::Error>(work).await?)
}

async fn in_transaction<E>(
    pool: &SqlitePool,
    work: impl Future<Output = Result<u32, E>>,
) -> Result<(Transaction<'static, Sqlite>, u32), E> {
    let tx = pool.begin().await.unwrap();
    Ok((tx, work.await?))
}

macro_rules! call {
    (directly, $lease:ident, $pool:ident, $work:expr) => {
        $work.await?
    };
    (fallible_step, $lease:ident, $pool:ident, $work:expr) => {
        $lease.fallible_step("charge", |_| $work, |_| false).await?.unwrap()
    };
    (run_step_in_transaction, $lease:ident, $pool:ident, $work:expr) => {
        $lease.run_step_in_transaction("charge", |_| in_transaction(&$pool, $work)).await?
    };
    ($method:ident, $lease:ident, $pool:ident, $work:expr) => {
        $lease.$method("charge", |_| $work).await?
    };
}

/// `test: work => the error of the function with the step => the error of the handler [kinds of steps]`
macro_rules! matrix {
    ($($test:ident: $work:expr => $inner:ty => $outer:ty [$($kind:ident)+])+) => {$(
        #[tokio::test]
        async fn $test() {
            async fn fulfil(lease: Lease, _pool: SqlitePool, kind: &str, work: Work) -> Result<(), $inner> {
                $(if kind == stringify!($kind) {
                    call!($kind, lease, _pool, $work(work));
                })+
                Ok(())
            }
            let (_site, pool, store) = open_database().await;
            for kind in [$(stringify!($kind)),+] {
                for (work, outcomes) in cases(kind) {
                    let pool = pool.clone();
                    let handler = move |lease: Lease| async move {
                        fulfil(lease, pool, kind, work).await?;
                        Ok::<_, $outer>(Ack)
                    };
                    assert_outcomes(&format!("{kind}-{work:?}"), &store, handler, outcomes).await;
                }
            }
        }
    )+};
}

fn cases(kind: &str) -> [(Work, [Outcome; 2]); 3] {
    let retried = if kind.ends_with("at_most_once") { Outcome::Ran } else { Outcome::Failed };
    [
        (Work::Succeeds, [Outcome::Ran, Outcome::Duplicate]),
        (Work::Fails, [Outcome::Failed, retried]),
        (Work::Rejects, [Outcome::DeadLettered, Outcome::Duplicate]),
    ]
}

async fn open_database() -> (Site, SqlitePool, Store) {
    let site = Site::sqlite().await;
    site.store().ready().await.unwrap();
    let (_, url) = site.variables().remove(0);
    let pool = SqlitePool::connect(&url).await.unwrap();
    let store = Store::new(Sql::builder(pool.clone()).build().unwrap());
    (site, pool, store)
}

matrix! {
    anyhow_passes_through_steps: plain::<anyhow::Error> => anyhow::Error => Failure
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    anyhow_with_context_passes_through_steps: with_context => anyhow::Error => AppError
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    thiserror_passes_through_steps: plain::<Described> => Described => Failure
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    a_transparent_error_passes_through_steps: plain::<Transparent> => Transparent => Failure
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    anyhow_in_a_transparent_error_passes_through_steps: around_anyhow => AppError => AppError
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    a_failure_passes_through_steps: plain::<Failure> => Failure => Failure
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
    an_app_error_passes_through_steps: plain::<AppError> => AppError => AppError
        [directly run_step run_step_at_most_once run_step_in_transaction fallible_step]
}
