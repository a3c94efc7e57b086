//! The requests to Datastore. Each is one attempt within one deadline.

use gcloud_sdk::google::datastore::v1::commit_request::Mode;
use gcloud_sdk::google::datastore::v1::datastore_client::DatastoreClient;
use gcloud_sdk::google::datastore::v1::mutation::{
    ConflictDetectionStrategy, ConflictResolutionStrategy, Operation,
};
use gcloud_sdk::google::datastore::v1::read_options::{ConsistencyType, ReadConsistency};
use gcloud_sdk::google::datastore::v1::run_query_request::QueryType;
use gcloud_sdk::tonic::{Code, Response};

use super::error;
use super::target::{Api, Call, DEFAULT_DATABASE, ErrorKind, Target};
use super::{Datastore, pb};
use pushonce_core::store::StoreError;

/// The emulator returns a whole page in one message, and a page of stored requests exceeds gRPC's default of 4 MiB.
const MAX_PAGE_BYTES: usize = 128 * 1024 * 1024;

pub(super) const API: Api = Api {
    name: "Datastore",
    emulator: "DATASTORE_EMULATOR_HOST",
    access: "enable the Cloud Datastore API in the project, and grant the service account the role roles/datastore.user",
    headers,
    emulator_authorization: None,
    classify,
    other_mode,
};

/// Only a project's colon needs an escape.
fn headers(target: &Target) -> Vec<(&'static str, String)> {
    let mut routing = format!("project_id={}", target.project.replace(':', "%3A"));
    if target.database != DEFAULT_DATABASE {
        routing = format!("{routing}&database_id={}", target.database);
    }
    vec![("x-goog-request-params", routing)]
}

fn classify(call: Call, code: Code, message: &str) -> Option<ErrorKind> {
    match (code, call) {
        (Code::AlreadyExists, Call::Insert) | (Code::NotFound, Call::Update | Call::Delete) => {
            Some(ErrorKind::Lost)
        }
        (Code::FailedPrecondition, _) if call.writes() && !error::is_about_mode(message) => {
            Some(ErrorKind::Lost)
        }
        (Code::FailedPrecondition, _) => Some(ErrorKind::OtherMode),
        _ => None,
    }
}

/// Only for a server that refuses. Google has also been seen to serve a database in Native mode through this API, so a
/// success says nothing about the mode.
fn other_mode(target: &Target) -> String {
    format!(
        "for this URL the database must be Firestore in Datastore mode. If it is in Native mode, use `{}`",
        target.url("firestore")
    )
}

/// A write and its condition.
pub(super) enum Write {
    Insert(pb::Entity),
    Update { entity: pb::Entity, base: i64 },
    Delete { key: pb::Key, base: i64 },
}

impl Datastore {
    /// Looks up one key, strongly consistent.
    pub(super) async fn lookup(&self, key: pb::Key) -> Result<pb::LookupResponse, StoreError> {
        self.lookup_some(vec![key]).await
    }

    /// The same for several keys. The server may defer some of them, but it is an error if it defers all.
    pub(super) async fn lookup_some(&self, keys: Vec<pb::Key>) -> Result<pb::LookupResponse, StoreError> {
        let (strong, count) = (ConsistencyType::ReadConsistency(ReadConsistency::Strong.into()), keys.len());
        let request = pb::LookupRequest {
            project_id: self.space.project.clone(),
            database_id: self.space.database.clone(),
            read_options: Some(pb::ReadOptions { consistency_type: Some(strong) }),
            keys,
            ..pb::LookupRequest::default()
        };
        let send = |channel, request| async move {
            let mut client = DatastoreClient::new(channel).max_decoding_message_size(MAX_PAGE_BYTES);
            client.lookup(request).await.map(Response::into_inner)
        };
        let response = self.connector.call(Call::Lookup, request, send).await?;
        let response = response
            .ok_or_else(|| StoreError::unavailable("the server responded to the lookup like a write"))?;
        if response.deferred.len() >= count {
            return Err(StoreError::unavailable("Datastore deferred the lookup for lack of resources"));
        }
        Ok(response)
    }

    /// Runs one query, strongly consistent.
    pub(super) async fn query(&self, query: pb::Query) -> Result<pb::QueryResultBatch, StoreError> {
        let strong = ConsistencyType::ReadConsistency(ReadConsistency::Strong.into());
        let request = pb::RunQueryRequest {
            project_id: self.space.project.clone(),
            database_id: self.space.database.clone(),
            partition_id: Some(self.space.partition()),
            read_options: Some(pb::ReadOptions { consistency_type: Some(strong) }),
            query_type: Some(QueryType::Query(query)),
            ..pb::RunQueryRequest::default()
        };
        let send = |channel, request| async move {
            DatastoreClient::new(channel)
                .max_decoding_message_size(MAX_PAGE_BYTES)
                .run_query(request)
                .await
                .map(Response::into_inner)
        };
        let response = self.connector.call(Call::Query, request, send).await?;
        let batch = response.and_then(|response| response.batch);
        batch.ok_or_else(|| StoreError::unavailable("the response to the query has no batch"))
    }

    /// Commits one mutation outside any transaction. Returns `None` if its condition is false; nothing was written
    /// then.
    pub(super) async fn write(&self, write: Write) -> Result<Option<pb::MutationResult>, StoreError> {
        let (call, mutation) = match write {
            Write::Insert(entity) => (Call::Insert, mutation(Operation::Insert(entity))),
            Write::Update { entity, base } => (Call::Update, on_version(base, Operation::Update(entity))),
            Write::Delete { key, base } => (Call::Delete, on_version(base, Operation::Delete(key))),
        };
        let request = pb::CommitRequest {
            project_id: self.space.project.clone(),
            database_id: self.space.database.clone(),
            mode: Mode::NonTransactional.into(),
            mutations: vec![mutation],
            ..pb::CommitRequest::default()
        };
        let Some(results) = self.send_commit(call, request).await? else { return Ok(None) };
        let result = results.into_iter().next().unwrap_or_default();
        // With FAIL a conflict is an error, but a server that reports it here has written nothing either.
        Ok((!result.conflict_detected).then_some(result))
    }

    /// Sends a commit whose last mutation is the record's. Returns `None` if its condition is false.
    ///
    /// Google doesn't document the status of a false condition, so a read decides before an error counts as permanent.
    pub(super) async fn send_commit(
        &self,
        call: Call,
        request: pb::CommitRequest,
    ) -> Result<Option<Vec<pb::MutationResult>>, StoreError> {
        let condition = request.mutations.last().and_then(condition);
        let send = |channel, request| async move {
            DatastoreClient::new(channel).commit(request).await.map(Response::into_inner)
        };
        let error = match self.connector.call(call, request, send).await {
            Ok(response) => return Ok(response.map(|response| response.mutation_results)),
            Err(error) => error,
        };
        let Some((key, expected)) = condition.filter(|_| error::is_unexpected(&error)) else {
            return Err(error);
        };
        match Box::pin(self.lookup(key)).await {
            Ok(current) if current.found.first().map(|found| found.version) != expected => Ok(None),
            Err(unread) if unread.is_transient() => Err(unread),
            _ => Err(error),
        }
    }
}

/// The entity of a mutation, and the version that it must have. `None` means that it must not exist.
fn condition(mutation: &pb::Mutation) -> Option<(pb::Key, Option<i64>)> {
    let key = match mutation.operation.as_ref()? {
        Operation::Insert(entity) | Operation::Update(entity) | Operation::Upsert(entity) => {
            entity.key.clone()?
        }
        Operation::Delete(key) => key.clone(),
    };
    match mutation.conflict_detection_strategy {
        Some(ConflictDetectionStrategy::BaseVersion(base)) => Some((key, Some(base))),
        _ => Some((key, None)),
    }
}

pub(super) fn on_version(base: i64, operation: Operation) -> pb::Mutation {
    pb::Mutation {
        conflict_detection_strategy: Some(ConflictDetectionStrategy::BaseVersion(base)),
        // Without FAIL, the Firestore emulator ignores the version.
        conflict_resolution_strategy: ConflictResolutionStrategy::Fail.into(),
        ..mutation(operation)
    }
}

fn mutation(operation: Operation) -> pb::Mutation {
    pb::Mutation { operation: Some(operation), ..pb::Mutation::default() }
}
