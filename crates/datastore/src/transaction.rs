//! Completes a key in the handler's own transaction.

use futures_util::TryFutureExt as _;
use gcloud_sdk::google::datastore::v1::commit_request::Mode;
use gcloud_sdk::google::datastore::v1::mutation::Operation;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::on_version;
use super::{Datastore, entity, pb};
use pushonce_core::key::Key;
use pushonce_core::lease::{CommitError, Lease, StepError, WorkError};
use pushonce_core::store::{BoxError, BoxFuture, Commits, Completes, Record, StoreError, Version};

/// Adds a mutation to the handler's commit request, which completes the record. If the lease has lost the key, the
/// whole commit fails.
///
/// The transaction must not read the record, because its lock would make other calls wait.
impl Completes<pb::CommitRequest> for Datastore {
    fn swap_in<'a>(
        &'a self,
        request: &'a mut pb::CommitRequest,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(std::future::ready(self.complete_in(request, key, seen, next).map(|()| true)))
    }
}

impl Commits<pb::CommitRequest> for Datastore {
    fn commit(&self, request: pb::CommitRequest) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async {
            let results = self.client.commit_transaction(&self.space, request).await?;
            // The record is the last mutation.
            Ok(results.last().and_then(|result| entity::version(result.version)))
        })
    }
}

/// Adds `lease.commit(request)`, which commits a handler's mutations together with its key, and
/// `lease.run_step_in_transaction(..)`, which does the same for one step. Both send the request through the store's client.
pub trait CommitExt {
    /// Adds the completion of the key to the request, and commits it. The side effects in it and their record are
    /// committed together, or not at all.
    ///
    /// **It ends the work.** No step or sleep can follow it, and an error after it is not retried. If more follows, use
    /// [`run_step_in_transaction`](Self::run_step_in_transaction). It doesn't work under `mutex` or `at_most_once`.
    ///
    /// The request must be `TRANSACTIONAL`, and for the store's project and database. If the commit fails, roll back a
    /// transaction that you began, or its locks stay until it expires.
    ///
    /// # Errors
    /// [`CommitError`]: return it, or any error.
    fn commit(&self, request: pb::CommitRequest) -> impl Future<Output = Result<(), CommitError>> + Send;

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
        W: Future<Output = Result<(pb::CommitRequest, T), E>> + Send,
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
        W: Future<Output = Result<(pb::CommitRequest, T), E>> + Send;
}

impl CommitExt for Lease {
    async fn commit(&self, request: pb::CommitRequest) -> Result<(), CommitError> {
        self.commit_to::<Datastore, _>(request).await
    }

    async fn commit_step<T, E, W>(
        &self,
        name: impl Into<String> + Send,
        work: impl FnOnce(String) -> W + Send,
    ) -> Result<T, BoxError>
    where
        T: Serialize + DeserializeOwned + Send + Sync,
        E: Into<BoxError>,
        W: Future<Output = Result<(pb::CommitRequest, T), E>> + Send,
    {
        self.commit_step_to::<Datastore, _, _, _, _>(name, work).await
    }
}

impl Datastore {
    fn complete_in(
        &self,
        request: &mut pb::CommitRequest,
        key: &Key,
        seen: &Version,
        next: &Record,
    ) -> Result<(), StoreError> {
        let refused = |what: &str| StoreError::Refused { what: what.to_owned(), source: None };
        // In any other mode some mutations may fail and others succeed.
        if request.mode() != Mode::Transactional {
            return Err(refused("the commit's mode is not TRANSACTIONAL: set it, and a transaction"));
        }
        if request.transaction_selector.is_none() {
            return Err(refused("the commit has no transaction: set its id, or `single_use_transaction`"));
        }
        if (&request.project_id, &request.database_id) != (&self.space.project, &self.space.database) {
            return Err(refused("the commit is for another project or database than the store's"));
        }
        let update = Operation::Update(self.space.entity(key, next)?);
        request.mutations.push(on_version(entity::base(seen)?, update));
        Ok(())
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
        W: Future<Output = Result<(pb::CommitRequest, T), E>> + Send;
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
        W: Future<Output = Result<(pb::CommitRequest, T), E>> + Send,
    {
        self.try_commit_step_to::<Datastore, _, _, _, _>(name, work).await
    }
}
