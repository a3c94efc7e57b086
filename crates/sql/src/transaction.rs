//! Completes a key in the handler's own transaction.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::Transaction;

use super::Sql;
use super::dialect::Dialect;
use super::row;
use pushonce_core::key::Key;
use pushonce_core::lease::{CommitError, Lease, StepError, WorkError};
use pushonce_core::store::shared::Put;
use pushonce_core::store::{BoxFuture, Commits, Completes, Record, StoreError, Version};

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

pushonce_core::commit_traits! {
    Sql<DB>,
    Transaction<'static, DB>,
    DB: Dialect,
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
    commit,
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
    step
}
