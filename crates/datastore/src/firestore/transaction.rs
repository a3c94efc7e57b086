//! Completes a key in the handler's own commit.

use futures_util::TryFutureExt as _;
use gcloud_sdk::tonic::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::Write;
use super::v1::write::Operation;
use super::{Firestore, document, v1};
use crate::error;
use crate::target::Call;
use pushonce_core::key::Key;
use pushonce_core::lease::{CommitError, Lease, StepError, WorkError};
use pushonce_core::store::{BoxError, BoxFuture, Commits, Completes, Record, StoreError, Version};

/// Adds a write to the handler's commit request, which completes the record. A commit is atomic, so if the lease has
/// lost the key, none of its writes applies. Never send the writes with `BatchWrite`, which isn't atomic.
///
/// The transaction must not read the record, because its lock would make other calls wait.
impl Completes<v1::CommitRequest> for Firestore {
    fn swap_in<'a>(
        &'a self,
        request: &'a mut v1::CommitRequest,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(std::future::ready(self.complete_in(request, key, seen, next).map(|()| true)))
    }
}

impl Commits<v1::CommitRequest> for Firestore {
    fn commit(&self, request: v1::CommitRequest) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async {
            let lost = "another run has the key, or a precondition of the handler's writes is false";
            match self.send_commit(Call::Update, request).await {
                // The record is the last write.
                Ok(Some(result)) => Ok(document::version(result.update_time.as_ref())),
                Ok(None) => Err(StoreError::unavailable(lost)),
                Err(error) => Err(match (error::permanent_code(&error), error) {
                    // The claim has worked, so these are about the handler's request, not the store's settings.
                    (
                        Some(code @ (Code::AlreadyExists | Code::NotFound | Code::InvalidArgument)),
                        StoreError::Refused { source, .. },
                    ) => {
                        let what =
                            format!("{code:?}: Firestore rejects the handler's writes or its transaction");
                        StoreError::Unavailable { what, may_have_written: false, source }
                    }
                    (_, error) => error,
                }),
            }
        })
    }
}

impl Firestore {
    fn complete_in(
        &self,
        request: &mut v1::CommitRequest,
        key: &Key,
        seen: &Version,
        next: &Record,
    ) -> Result<(), StoreError> {
        let database = &self.collection.database;
        if !request.database.is_empty() && request.database != *database {
            return Err(StoreError::refused(format!("the commit is for another database than `{database}`")));
        }
        let (documents, records) = (self.document_name(""), self.collection.name(""));
        for (number, write) in request.writes.iter().enumerate() {
            let name = match &write.operation {
                Some(Operation::Update(document)) => &document.name,
                Some(Operation::Delete(name)) => name,
                Some(Operation::Transform(transform)) => &transform.document,
                None => return Err(StoreError::refused(format!("write {number} has no operation"))),
            };
            if !name.starts_with(&documents) {
                let what = format!("the document name of write {number} must begin with `{documents}`");
                return Err(StoreError::refused(what));
            }
            if name.starts_with(&records) {
                let what =
                    format!("write {number} is in the store's own collection `{}`", self.collection.id);
                return Err(StoreError::refused(what));
            }
        }
        let completion = Write::Update(self.collection.document(key, next)?, document::update_time(seen)?);
        request.database.clone_from(database);
        request.writes.push(completion.into());
        Ok(())
    }
}

/// Adds `lease.commit(request)`, which commits a handler's writes together with its key, and
/// `lease.run_step_in_transaction(..)`, which does the same for one step. Both send the request through the store's client.
pub trait CommitExt {
    /// Adds the completion of the key to the request, and commits it. The side effects in it and their record are
    /// committed together, or not at all.
    ///
    /// **It ends the work.** No step or sleep can follow it, and an error after it is not retried. If more follows, use
    /// [`run_step_in_transaction`](Self::run_step_in_transaction). It doesn't work under `mutex` or `at_most_once`.
    ///
    /// The request's `database` may be empty. It needs a `transaction` only if the handler has read in one. If the
    /// commit fails, roll that transaction back, or its locks stay until it expires.
    ///
    /// # Errors
    /// [`CommitError`]: return it, or any error.
    fn commit(&self, request: v1::CommitRequest) -> impl Future<Output = Result<(), CommitError>> + Send;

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
        W: Future<Output = Result<(v1::CommitRequest, T), E>> + Send,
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
        W: Future<Output = Result<(v1::CommitRequest, T), E>> + Send;
}

impl CommitExt for Lease {
    async fn commit(&self, request: v1::CommitRequest) -> Result<(), CommitError> {
        self.commit_to::<Firestore, _>(request).await
    }

    async fn commit_step<T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> Result<T, BoxError>
    where
        T: Serialize + DeserializeOwned + Send + Sync,
        E: Into<BoxError>,
        W: Future<Output = Result<(v1::CommitRequest, T), E>> + Send,
    {
        self.commit_step_to::<Firestore, _, _, _, _>(name, work).await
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
        W: Future<Output = Result<(v1::CommitRequest, T), E>> + Send;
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
        W: Future<Output = Result<(v1::CommitRequest, T), E>> + Send,
    {
        self.try_commit_step_to::<Firestore, _, _, _, _>(name, work).await
    }
}
