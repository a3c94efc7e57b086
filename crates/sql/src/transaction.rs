//! Completes a key in the handler's own transaction.

use futures_util::TryFutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::Transaction;

use super::Sql;
use super::dialect::Dialect;
use super::row;
use pushonce_core::key::Key;
use pushonce_core::lease::{CommitError, Lease, StepError, WorkError};
use pushonce_core::store::shared::Put;
use pushonce_core::store::{BoxError, BoxFuture, Commits, Completes, Record, StoreError, Version};

impl<DB: Dialect> Completes<Transaction<'static, DB>> for Sql<DB> {
    fn swap_in<'a>(
        &'a self,
        transaction: &'a mut Transaction<'static, DB>,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let put = Put::new(row::name(key), key, Some(seen), next)?;
            let statement = &self.session.statements().update_in_transaction;
            let output = self.session.execute_in(transaction, statement, &row::values(&put)).await?;
            Ok(output.updated())
        })
    }

    fn create_in<'a>(
        &'a self,
        transaction: &'a mut Transaction<'static, DB>,
        key: &'a Key,
        chunk: &'a Record,
    ) -> Option<BoxFuture<'a, Result<(), StoreError>>> {
        Some(Box::pin(async move {
            let put = Put::new(row::name(key), key, None, chunk)?;
            self.session
                .execute_in(transaction, &self.session.statements().create, &row::values(&put))
                .await
                .map(drop)
        }))
    }

    fn version_of(&self, next: &Record) -> Option<Version> {
        Some(Version::text(next.token.to_string()))
    }
}

impl<DB: Dialect> Commits<Transaction<'static, DB>> for Sql<DB> {
    fn commit(
        &self,
        transaction: Transaction<'static, DB>,
    ) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async { self.session.commit(transaction).await.map(|()| None) })
    }
}

/// Adds `lease.commit(tx)`, which commits a handler's transaction together with its key, and
/// `lease.run_step_in_transaction(..)`, which does the same for one step.
pub trait CommitExt {
    /// Completes the key as the last statement of `tx`, and commits it. The side effects in it and their record are
    /// committed together, or not at all.
    ///
    /// **It ends the work.** No step or sleep can follow it, and an error after it is not retried. If more follows, use
    /// [`run_step_in_transaction`](Self::run_step_in_transaction). It doesn't work under `mutex` or `at_most_once`.
    ///
    /// `tx` must be a transaction in the database of the store. With SQLite, begin it with `BEGIN IMMEDIATE`: otherwise
    /// it fails as busy if another connection writes between its first read and its first write.
    ///
    /// ```
    /// # #[cfg(feature = "postgres")]
    /// # async fn work(lease: pushonce::Lease, pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// use pushonce_sql::CommitExt as _;
    ///
    /// let mut tx = pool.begin().await?;
    /// sqlx::query("insert into orders ..").execute(&mut *tx).await?;
    /// lease.commit(tx).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`CommitError`]: return it, or any error.
    fn commit<DB: Dialect>(
        &self,
        tx: Transaction<'static, DB>,
    ) -> impl Future<Output = Result<(), CommitError>> + Send;

    /// Like [`Lease::run_step`], for a step that writes to the store's database. `work` returns its open transaction and
    /// the step's value. Both are committed together, so a crash never repeats the side effect in the database.
    ///
    /// ```
    /// # #[cfg(feature = "postgres")]
    /// # async fn work(lease: pushonce::Lease, pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    /// use pushonce_sql::CommitExt as _;
    ///
    /// let number: i64 = lease
    ///     .run_step_in_transaction("save", async |_| {
    ///         let mut tx = pool.begin().await?;
    ///         let insert = sqlx::query_scalar("insert into orders .. returning number");
    ///         let number = insert.fetch_one(&mut *tx).await?;
    ///         Ok::<_, sqlx::Error>((tx, number))
    ///     })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Lease::run_step`]. Return it, and don't repeat the work.
    #[doc(alias("commit_step", "outbox"))]
    fn run_step_in_transaction<DB, T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> impl Future<Output = Result<T, StepError>> + Send
    where
        DB: Dialect,
        T: Serialize + DeserializeOwned + Send + Sync,
        E: WorkError,
        W: Future<Output = Result<(Transaction<'static, DB>, T), E>> + Send,
    {
        let name = name.into();
        #[expect(deprecated, reason = "implementers have only that")]
        let step = self.commit_step(name.clone(), async |id| work(id).await.map_err(E::into_boxed));
        step.map_err(|error| StepError::typed(name, error))
    }

    /// [`run_step_in_transaction`](Self::run_step_in_transaction) with a boxed error.
    #[doc(hidden)]
    #[deprecated(
        note = "use `run_step_in_transaction`, whose error `?` also converts into `anyhow::Error` and your own type"
    )]
    fn commit_step<DB, T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> impl Future<Output = Result<T, BoxError>> + Send
    where
        DB: Dialect,
        T: Serialize + DeserializeOwned + Send + Sync,
        E: Into<BoxError>,
        W: Future<Output = Result<(Transaction<'static, DB>, T), E>> + Send;
}

impl CommitExt for Lease {
    async fn commit<DB: Dialect>(&self, tx: Transaction<'static, DB>) -> Result<(), CommitError> {
        self.commit_to::<Sql<DB>, _>(tx).await
    }

    async fn commit_step<DB, T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> Result<T, BoxError>
    where
        DB: Dialect,
        T: Serialize + DeserializeOwned + Send + Sync,
        E: Into<BoxError>,
        W: Future<Output = Result<(Transaction<'static, DB>, T), E>> + Send,
    {
        self.commit_step_to::<Sql<DB>, _, _, _, _>(name, work).await
    }
}

/// Adds `lease.try_commit_step(..)`.
#[doc(hidden)]
pub trait TryCommitExt {
    /// [`CommitExt::commit_step`] for work that fails with the handler's own error type, as in [`Lease::try_step`].
    ///
    /// # Errors
    /// The error of `work`, unchanged, or a converted [`StepError`].
    #[doc(hidden)]
    #[deprecated(note = "use `CommitExt::run_step_in_transaction`")]
    fn try_commit_step<DB, T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> impl Future<Output = Result<T, E>> + Send
    where
        DB: Dialect,
        T: Serialize + DeserializeOwned + Send + Sync,
        E: From<StepError>,
        W: Future<Output = Result<(Transaction<'static, DB>, T), E>> + Send;
}

impl TryCommitExt for Lease {
    async fn try_commit_step<DB, T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> Result<T, E>
    where
        DB: Dialect,
        T: Serialize + DeserializeOwned + Send + Sync,
        E: From<StepError>,
        W: Future<Output = Result<(Transaction<'static, DB>, T), E>> + Send,
    {
        self.try_commit_step_to::<Sql<DB>, _, _, _, _>(name, work).await
    }
}
