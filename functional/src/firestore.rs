//! The Firestore emulator in Native mode, with a store on it and raw reads and writes that bypass the store.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use gcloud_sdk::tonic::Request;
use gcloud_sdk::tonic::transport::Channel;
use pushonce::key::Key;
use pushonce_datastore::firestore::v1::document_transform::FieldTransform;
use pushonce_datastore::firestore::v1::document_transform::field_transform::TransformType;
use pushonce_datastore::firestore::v1::firestore_client::FirestoreClient;
use pushonce_datastore::firestore::v1::precondition::ConditionType;
use pushonce_datastore::firestore::v1::run_query_request::QueryType;
use pushonce_datastore::firestore::v1::structured_query::CollectionSelector;
use pushonce_datastore::firestore::v1::value::ValueType;
use pushonce_datastore::firestore::v1::write::Operation;
use pushonce_datastore::firestore::{Firestore, FirestoreBuilder, v1};

use crate::subject::{self, Bare};

pub const DATABASE: &str = "projects/p1/databases/(default)";
const DOCUMENTS: &str = "projects/p1/databases/(default)/documents";

/// The emulator, with a collection that no other test uses.
#[derive(Debug, Clone)]
pub struct Native {
    pub host: String,
    pub collection: String,
}

impl Native {
    pub fn start() -> Self {
        Self::at(&subject::variable("FIRESTORE_EMULATOR_HOST"))
    }

    pub fn at(host: &str) -> Self {
        Self { host: host.to_owned(), collection: format!("t-{:016x}", RandomState::new().hash_one(0)) }
    }

    pub fn url(&self) -> String {
        format!("firestore://p1/(default)?collection={}", self.collection)
    }

    pub fn builder(&self, host: &str) -> FirestoreBuilder {
        let builder = Firestore::builder("p1").collection(&self.collection).emulator(host);
        builder.request_timeout(Duration::from_secs(30))
    }

    pub fn store(&self) -> Firestore {
        self.builder(&self.host).build().unwrap()
    }

    /// A client that bypasses the store. The security rules apply to a request unless it is made with [`as_owner`].
    pub fn raw(&self) -> FirestoreClient<Channel> {
        FirestoreClient::new(Channel::from_shared(format!("http://{}", self.host)).unwrap().connect_lazy())
    }

    /// The name of a record's document.
    pub fn name(&self, id: &str) -> String {
        format!("{DOCUMENTS}/{}/{id}", self.collection)
    }

    /// The name of one of the handler's documents.
    pub fn own(&self, id: &str) -> String {
        format!("{DOCUMENTS}/app/{}/counters/{id}", self.collection)
    }

    pub async fn write(&self, operation: Operation) {
        let write = v1::Write { operation: Some(operation), ..Default::default() };
        self.raw().commit(as_owner(commit(write))).await.unwrap();
    }

    /// The store's documents.
    pub async fn records(&self) -> Vec<v1::Document> {
        self.all(DOCUMENTS.to_owned(), &self.collection).await
    }

    pub async fn delete(&self, key: &Key) {
        self.write(Operation::Delete(self.name(&key.stored_name(1500)))).await;
    }

    /// A commit that adds one to a counter, so that a repeat is visible.
    pub fn increment(&self, counter: &str) -> v1::CommitRequest {
        let one = v1::Value { value_type: Some(ValueType::IntegerValue(1)) };
        let document = v1::Document { name: self.own(counter), ..Default::default() };
        let add = FieldTransform {
            field_path: "count".into(),
            transform_type: Some(TransformType::Increment(one)),
        };
        commit(v1::Write {
            operation: Some(Operation::Update(document)),
            update_mask: Some(v1::DocumentMask::default()),
            update_transforms: vec![add],
            current_document: None,
        })
    }

    pub async fn counters(&self) -> BTreeMap<String, usize> {
        let counters = self.all(format!("{DOCUMENTS}/app/{}", self.collection), "counters").await;
        let count = |counter: v1::Document| {
            let Some(ValueType::IntegerValue(count)) = counter.fields["count"].value_type else {
                panic!("{counter:?} is no counter");
            };
            (counter.name.rsplit('/').next().unwrap().to_owned(), usize::try_from(count).unwrap())
        };
        counters.into_iter().map(count).collect()
    }

    async fn all(&self, parent: String, collection: &str) -> Vec<v1::Document> {
        let from = vec![CollectionSelector { collection_id: collection.to_owned(), all_descendants: false }];
        let query = QueryType::StructuredQuery(v1::StructuredQuery { from, ..Default::default() });
        let request = v1::RunQueryRequest { parent, query_type: Some(query), ..Default::default() };
        let responses = self.raw().run_query(as_owner(request)).await.unwrap().into_inner();
        responses.try_filter_map(async |response| Ok(response.document)).try_collect().await.unwrap()
    }
}

/// A request that skips the security rules, as a server's does.
pub fn as_owner<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", "Bearer owner".parse().unwrap());
    request
}

fn commit(write: v1::Write) -> v1::CommitRequest {
    v1::CommitRequest { database: DATABASE.to_owned(), writes: vec![write], ..Default::default() }
}

/// A create, and updates on the update time that the write before returned, of a document with a record's fields.
pub struct BareFirestore {
    client: FirestoreClient<Channel>,
    native: Native,
}

impl BareFirestore {
    pub fn open(host: &str) -> Self {
        let native = Native::at(host);
        Self { client: native.raw(), native }
    }
}

impl Bare for BareFirestore {
    fn names_no_op(&self) -> &'static str {
        "read of a missing document"
    }

    fn no_op(&self) -> BoxFuture<'static, ()> {
        let (mut client, documents) = (self.client.clone(), vec![self.native.name("nothing")]);
        let request =
            v1::BatchGetDocumentsRequest { database: DATABASE.into(), documents, ..Default::default() };
        Box::pin(async move {
            let responses = client.batch_get_documents(as_owner(request)).await.unwrap().into_inner();
            responses.try_collect::<Vec<_>>().await.unwrap();
        })
    }

    fn writes(&self, key: u64, updates: usize) -> BoxFuture<'static, ()> {
        let (mut client, name) = (self.client.clone(), self.native.name(&key.to_string()));
        Box::pin(async move {
            let mut condition = ConditionType::Exists(false);
            for write in 0..=updates {
                let text = ValueType::StringValue(format!("{}{write:032x}", subject::document()));
                let fields = [
                    ("record", text),
                    ("key", ValueType::StringValue(format!("bench:{key}"))),
                    ("expires_at", ValueType::TimestampValue(std::time::SystemTime::now().into())),
                ];
                let fields = fields
                    .map(|(name, value)| (name.to_owned(), v1::Value { value_type: Some(value) }))
                    .into();
                let request = commit(v1::Write {
                    operation: Some(Operation::Update(v1::Document {
                        name: name.clone(),
                        fields,
                        ..Default::default()
                    })),
                    current_document: Some(v1::Precondition { condition_type: Some(condition) }),
                    ..Default::default()
                });
                let response = client.commit(as_owner(request)).await.unwrap().into_inner();
                condition = ConditionType::UpdateTime(response.write_results[0].update_time.unwrap());
            }
        })
    }
}
