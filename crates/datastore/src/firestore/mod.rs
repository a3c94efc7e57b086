//! Firestore in Native mode as a store of pushonce.
//!
//! ```
//! use pushonce_datastore::firestore::Firestore;
//!
//! let store = Firestore::builder("my-project").build()?;
//! let other = Firestore::from_url("firestore://my-project/shop?collection=claims")?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **Credentials**: Application Default Credentials with the role `roles/datastore.user`. If
//!   `FIRESTORE_EMULATOR_HOST` is set, the store uses that emulator instead.
//! - **Settings**: give the collection (`pushonce` by default) a TTL policy on `expires_at`, and exempt its fields from
//!   indexing. Your security rules must keep client apps out of it.
//! - **Limits**: a duplicate costs two round trips, because a rejected create doesn't return the existing record. After
//!   a backup was restored, a done key may run again.
//! - Don't read these documents in your transactions. A lock on one makes its next write wait.

mod client;
mod config;
mod document;
mod maintain;
mod status;
mod transaction;

use std::fmt;

/// The messages and the client of Firestore's API, in the version that this store uses.
pub use gcloud_sdk::google::firestore::v1;
use gcloud_sdk::tonic::Code;

use self::client::Write;
pub use self::config::{FirestoreBuilder, InvalidFirestore};
use self::document::Collection;
pub use self::transaction::CommitExt;
use crate::connection::Connector;
use crate::error;
use pushonce_core::key::Key;
use pushonce_core::random;
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Records, Standing, StoreError, Stored, Swap, Version,
};

/// A [`Backend`] in Firestore in Native mode.
///
/// Each key is a document, and its version is the document's update time. A swap is one commit with one write, outside
/// any transaction, whose precondition is that the document doesn't exist or still has that time. The age of a record
/// is the server's read time minus its update time.
///
/// The first call connects, and all calls share the connection. It lives on the runtime of that call.
pub struct Firestore {
    collection: Collection,
    connector: Connector,
}

impl Firestore {
    /// The full name of a document in the store's database, for a path such as `orders/1042`.
    pub fn document_name(&self, path: &str) -> String {
        format!("{}/{path}", self.collection.parent())
    }
}

impl Backend for Firestore {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            let (found, read_time) = self.get(self.collection.name_of(key)).await?;
            found.map(|found| document::stored_for(key, &found, &read_time)).transpose()
        })
    }

    fn read_many<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Result<Records, StoreError>> {
        Box::pin(async move {
            let names: Vec<_> = keys.iter().map(|key| self.collection.name_of(key)).collect();
            let all = self.get_all(names.clone()).await?;
            let records = keys.iter().zip(names).filter_map(|(key, name)| {
                let found = all.iter().find(|(found, _)| found.name == name);
                let stored = found.map(|(found, read_time)| document::stored_for(key, found, read_time));
                Some((key.clone(), stored.transpose().ok()?))
            });
            Ok(records.collect())
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let document = self.collection.document(key, next)?;
            let write = match seen {
                None => Write::Create(document),
                Some(version) => Write::Update(document, document::update_time(version)?),
            };
            let Some(result) = self.write(write).await? else { return Ok(Swap::Lost(Standing::Unknown)) };
            // The write landed, but the next write needs its version, so the caller must read.
            let no_version = || StoreError::unanswered("the response to the commit has no update time");
            document::version(result.update_time.as_ref()).map(Swap::Written).ok_or_else(no_version)
        })
    }

    /// Reads a document that doesn't exist, and updates it, which needs the permission to write but can't apply.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            // The id of a key has a `=` or a `#`. This one is random, so that starting instances don't contend.
            let name = self.collection.name(&format!("check-{}", random::id()));
            let (_, read_time) = self.get(name.clone()).await?;
            let document = v1::Document { name, ..v1::Document::default() };
            let whole_seconds = gcloud_sdk::prost_types::Timestamp { nanos: 0, ..read_time };
            self.write(Write::Update(document, whole_seconds)).await.map(drop)
        })
    }

    fn outlives_process(&self) -> bool {
        true
    }

    fn lists_in_order(&self) -> bool {
        true
    }

    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let write = Write::Delete(self.collection.name_of(key), document::update_time(seen)?);
            Ok(self.write(write).await?.is_some())
        })
    }

    fn is_access_denied(&self, error: &StoreError) -> bool {
        error::permanent_code(error) == Some(Code::PermissionDenied)
    }

    /// Reads every document of the collection, and Google bills each read. Use a TTL policy on `expires_at` instead,
    /// unless there are only a few records.
    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(self.purge(limit))
    }

    /// Sorted by the documents' ids, which begin with a hash. Each page is one query.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.list_page(filter, page))
    }
}

impl fmt::Debug for Firestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { collection, connector } = self;
        f.debug_struct("Firestore")
            .field("collection", collection)
            .field("server", &connector.server)
            .finish()
    }
}
