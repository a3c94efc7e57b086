//! The extension traits of `Lease`, which are the same for both modes except for the type of the commit request.

/// Its doc comment says which requests the store accepts. The caller imports the names that the traits use.
macro_rules! commit_traits {
    ($store:ty, $request:ty, $(#[$request_doc:meta])*) => {
        /// Adds `lease.commit(request)`, which commits a handler's writes together with its key, and
        /// `lease.run_step_in_transaction(..)`, which does the same for one step. Both send the request through the store's client.
        pub trait CommitExt {
            /// Adds the completion of the key to the request, and commits it. The side effects in it and their record are
            /// committed together, or not at all.
            ///
            /// **It ends the work.** No step or sleep can follow it, and an error after it is not retried. If more follows, use
            /// [`run_step_in_transaction`](Self::run_step_in_transaction). It doesn't work under `mutex` or `at_most_once`.
            ///
            $(#[$request_doc])*
            ///
            /// # Errors
            /// [`CommitError`]: return it, or any error.
            fn commit(&self, request: $request) -> impl Future<Output = Result<(), CommitError>> + Send;

            /// Like [`Lease::run_step`], for a step that writes to the store's database. `work` returns its commit request and the
            /// step's value. Both are committed together, so a crash never repeats the side effect in the database.
            ///
            /// # Errors
            /// As [`Lease::run_step`]. Return it, and don't repeat the work.
            #[doc(alias("commit_step", "outbox"))]
            fn run_step_in_transaction<T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, StepError>> + Send
            where
                T: Serialize + DeserializeOwned + Send + Sync,
                E: WorkError,
                W: Future<Output = Result<($request, T), E>> + Send,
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
            fn commit_step<T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, BoxError>> + Send
            where
                T: Serialize + DeserializeOwned + Send + Sync,
                E: Into<BoxError>,
                W: Future<Output = Result<($request, T), E>> + Send;
        }

        impl CommitExt for Lease {
            async fn commit(&self, request: $request) -> Result<(), CommitError> {
                self.commit_to::<$store, _>(request).await
            }

            async fn commit_step<T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> Result<T, BoxError>
            where
                T: Serialize + DeserializeOwned + Send + Sync,
                E: Into<BoxError>,
                W: Future<Output = Result<($request, T), E>> + Send,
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
            fn try_commit_step<T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> impl Future<Output = Result<T, E>> + Send
            where
                T: Serialize + DeserializeOwned + Send + Sync,
                E: From<StepError>,
                W: Future<Output = Result<($request, T), E>> + Send;
        }

        impl TryCommitExt for Lease {
            async fn try_commit_step<T, E, W>(
                &self,
                name: impl Into<String> + Send,
                work: impl FnOnce(String) -> W + Send,
            ) -> Result<T, E>
            where
                T: Serialize + DeserializeOwned + Send + Sync,
                E: From<StepError>,
                W: Future<Output = Result<($request, T), E>> + Send,
            {
                self.try_commit_step_to::<$store, _, _, _, _>(name, work).await
            }
        }
    };
}

pub(crate) use commit_traits;
