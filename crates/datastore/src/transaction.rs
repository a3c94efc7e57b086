//! Completes a key in the handler's own transaction.

use gcloud_sdk::google::datastore::v1::commit_request::Mode;
use gcloud_sdk::google::datastore::v1::mutation::Operation;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::on_version;
use super::target::Call;
use super::{Datastore, entity, pb};
use pushonce_core::key::Key;
use pushonce_core::lease::{CommitError, Lease, StepError, WorkError};
use pushonce_core::store::{BoxFuture, Commits, Completes, Record, StoreError, Version};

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
            let lost =
                || StoreError::unavailable("another run has the key, or an entity of the commit has changed");
            // The record is the last mutation.
            match self.send_commit(Call::Update, request).await?.ok_or_else(lost)?.pop() {
                Some(record) if record.conflict_detected => Err(StoreError::unanswered(
                    "another run has the key, but the server didn't fail the commit",
                )),
                record => Ok(record.and_then(|record| entity::version(record.version))),
            }
        })
    }
}

pushonce_core::commit_traits! {
    Datastore,
    pb::CommitRequest,
    /// The request must be `TRANSACTIONAL`, and for the store's project and database. If the commit fails, roll back a
    /// transaction that you began, or its locks stay until it expires.
    commit,
    /// `work` returns a commit request, as for [`commit`](Self::commit).
    step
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
