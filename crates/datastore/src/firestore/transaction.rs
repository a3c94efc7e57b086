//! Completes a key in the handler's own commit.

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
use pushonce_core::store::{BoxFuture, Commits, Completes, Record, StoreError, Version};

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

pushonce_core::commit_traits! {
    Firestore,
    v1::CommitRequest,
    /// The request's `database` may be empty. It needs a `transaction` only if the handler has read in one. If the
    /// commit fails, roll that transaction back, or its locks stay until it expires.
    commit,
    /// `work` returns a commit request, as for [`commit`](Self::commit).
    step
}
