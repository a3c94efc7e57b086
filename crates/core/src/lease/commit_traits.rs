//! The traits with which a store's crate adds its transactions to `Lease`. Only their types and examples differ.

/// The caller imports the names that the traits use.
#[macro_export]
macro_rules! commit_traits {
    ($store:ty, $tx:ty, $($db:ident: $dialect:path,)? $(#[$commit_doc:meta])* commit, $(#[$step_doc:meta])* step) => {
        /// Adds `lease.commit(tx)`, which commits a handler's writes together with its key, and
        /// `lease.run_step_in_transaction(..)`, which does the same for one step.
        pub trait CommitExt {
            /// Completes the key as the last write of `tx`, and commits it. The side effects in it and their record are
            /// committed together, or not at all.
            ///
            /// **It ends the work.** No step or sleep can follow it, and an error after it is not retried. If more follows, use
            /// [`run_step_in_transaction`](Self::run_step_in_transaction). It doesn't work under `mutex` or `at_most_once`.
            ///
            $(#[$commit_doc])*
            ///
            /// # Errors
            /// [`CommitError`]: return it, or any error.
            fn commit$(<$db: $dialect>)?(&self, tx: $tx) -> impl Future<Output = Result<(), CommitError>> + Send;

            /// Like [`Lease::run_step`], for a step that writes to the store's database. `work` returns its uncommitted writes
            /// and the step's value. Both are committed together, so a crash never repeats the side effect in the database.
            ///
            $(#[$step_doc])*
            ///
            /// # Errors
            /// As [`Lease::run_step`]. Return it, and don't repeat the work.
            #[doc(alias("commit_step", "outbox"))]
            fn run_step_in_transaction<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, StepError>> + Send
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: WorkError,
                W: Future<Output = Result<($tx, T), E>> + Send;
        }

        impl CommitExt for Lease {
            async fn commit$(<$db: $dialect>)?(&self, tx: $tx) -> Result<(), CommitError> {
                self.commit_to::<$store, _>(tx).await
            }

            async fn run_step_in_transaction<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> Result<T, StepError>
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: WorkError,
                W: Future<Output = Result<($tx, T), E>> + Send,
            {
                self.commit_step_to::<$store, _, _, _, _>(name, work).await
            }
        }
    };
}
