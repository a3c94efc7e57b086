//! The traits with which a store's crate adds its transactions to `Lease`. Only their types and examples differ.

/// The caller imports the names that the traits use.
#[doc(hidden)]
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
                W: Future<Output = Result<($tx, T), E>> + Send,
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
            fn commit_step<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, BoxError>> + Send
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: Into<BoxError>,
                W: Future<Output = Result<($tx, T), E>> + Send;
        }

        impl CommitExt for Lease {
            async fn commit$(<$db: $dialect>)?(&self, tx: $tx) -> Result<(), CommitError> {
                self.commit_to::<$store, _>(tx).await
            }

            async fn commit_step<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> Result<T, BoxError>
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: Into<BoxError>,
                W: Future<Output = Result<($tx, T), E>> + Send,
            {
                self.commit_step_to::<$store, _, _, _, _>(name, work).await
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
            fn try_commit_step<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, E>> + Send
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: From<StepError>,
                W: Future<Output = Result<($tx, T), E>> + Send;
        }

        impl TryCommitExt for Lease {
            async fn try_commit_step<$($db,)? T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> Result<T, E>
            where
                $($db: $dialect,)?
                T: Serialize + DeserializeOwned + Send + Sync,
                E: From<StepError>,
                W: Future<Output = Result<($tx, T), E>> + Send,
            {
                self.try_commit_step_to::<$store, _, _, _, _>(name, work).await
            }
        }
    };
}
