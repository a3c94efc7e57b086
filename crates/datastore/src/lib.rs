//! Firestore in Datastore mode as a store of pushonce. On Google Cloud it is the default choice.
//!
//! There is no server to run, Google replicates the records, and every read is strongly consistent. For a
//! database in Native mode, use the module `firestore`, behind the feature of that name.
//!
//! ```
//! use pushonce_datastore::Datastore;
//!
//! let store = Datastore::builder("my-project").build()?;
//! let other = Datastore::from_url("datastore://my-project/orders?namespace=blue&kind=claims")?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **Credentials**: Application Default Credentials with the role `roles/datastore.user`. If
//!   `DATASTORE_EMULATOR_HOST` is set, the store uses that emulator instead.
//! - **Settings**: the database must be in Datastore mode. Give the kind (`pushonce` by default) a TTL policy on
//!   `expires_at`, so that Datastore deletes expired records.
//! - **Limits**: a duplicate costs two round trips, because a rejected insert doesn't return the existing record. After
//!   a backup was restored, a done key may run again.
//! - Don't read these entities in your transactions. A lock on one makes its next write wait, for up to 60 s.
#![warn(clippy::disallowed_methods)]

mod client;
mod config;
mod connection;
mod entity;
mod error;
mod fields;
#[cfg(feature = "firestore")]
pub mod firestore;
mod maintain;
mod names;
mod settings;
mod target;
mod transaction;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gcloud_sdk::google::datastore::v1 as pb;
use gcloud_sdk::prost_types::Timestamp;
use gcloud_sdk::tonic::Code;

use self::client::Write;
pub use self::config::{DatastoreBuilder, InvalidDatastore};
use self::connection::Connector;
use self::entity::Space;
pub use self::transaction::CommitExt;
use pushonce_core::key::Key;
use pushonce_core::random;
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Found, Listing, Page, Record, Records, Standing, StoreError, Stored, Swap,
    Version,
};
use pushonce_core::time::{Clock, micros};

/// A [`Backend`] in Firestore in Datastore mode.
///
/// Each key is an entity without indexes. A swap is one commit with one mutation, outside any transaction: an `insert`,
/// or an `update` that fails unless the entity still has the version that was read. Each call is one request.
///
/// The age of a record is the server's read time minus its update time. The Datastore emulator returns no times, so
/// there the client's clock counts.
///
/// The first call connects, and all calls share the connection. It lives on the runtime of that call.
pub struct Datastore {
    space: Space,
    connector: Connector,
    // For an emulator that returns no times. `None` for Google Cloud.
    emulator_clock: Option<Arc<dyn Clock>>,
}

impl Datastore {
    /// Adds the version and the age of a record's entity.
    fn stored(
        &self,
        record: Record,
        found: &pb::EntityResult,
        read_time: Option<&Timestamp>,
    ) -> Result<Stored, StoreError> {
        let version = entity::version(found.version)
            .ok_or_else(|| StoreError::Corrupt { what: "an entity without a version".to_owned() })?;
        let age = match fields::age(read_time, found.update_time.as_ref()) {
            Some(age) => age,
            None => Duration::from_micros(self.emulator_now()?.saturating_sub(record.written)),
        };
        Ok(Stored { record, version, age })
    }

    /// Microseconds since the Unix epoch, for a response without the server's time.
    fn emulator_now(&self) -> Result<u64, StoreError> {
        let what = "the server returned no time, so the record's age is unknown: for an emulator set DATASTORE_EMULATOR_HOST";
        let clock = self.emulator_clock.as_ref().ok_or_else(|| StoreError::refused(what))?;
        Ok(micros(clock.wall()))
    }
}

impl Backend for Datastore {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            let response = self.lookup(self.space.key(entity::name(key))).await?;
            let Some(mut found) = response.found.into_iter().next() else { return Ok(None) };
            let record = entity::record(key, &found.entity.take().unwrap_or_default())?;
            self.stored(record, &found, response.read_time.as_ref()).map(Some)
        })
    }

    fn read_many<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Result<Records, StoreError>> {
        Box::pin(async move {
            let by_name: HashMap<_, _> = keys.iter().map(|key| (entity::name(key), key)).collect();
            let wanted = by_name.keys().map(|name| self.space.key(name.clone())).collect();
            let response = self.lookup_some(wanted).await?;
            let key_of = |it: &pb::EntityResult| by_name.get(&entity::own_name(it.entity.as_ref()?)).copied();
            let missing =
                response.missing.iter().filter_map(|missing| Some((key_of(missing)?.clone(), None)));
            let found = response.found.iter().filter_map(|found| {
                let key = key_of(found)?;
                let record = entity::record(key, found.entity.as_ref()?).ok()?;
                Some((key.clone(), Some(self.stored(record, found, response.read_time.as_ref()).ok()?)))
            });
            Ok(missing.chain(found).collect())
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let entity = self.space.entity(key, next)?;
            let write = match seen {
                None => Write::Insert(entity),
                Some(version) => Write::Update { entity, base: entity::base(version)? },
            };
            let Some(result) = self.write(write).await? else {
                return Ok(Swap::Lost(Standing::Unknown));
            };
            // The write landed, but the next write needs its version, so the caller must read.
            let no_version = || StoreError::unanswered("the response to the commit has no version");
            entity::version(result.version).map(Swap::Written).ok_or_else(no_version)
        })
    }

    /// Looks up an entity that doesn't exist, and updates it, which needs the permission to write but can't apply.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            // The name of a key has a `=` or a `#`. This one is random, so that starting instances don't contend.
            let key = self.space.key(format!("check-{}", random::id()));
            self.lookup(key.clone()).await?;
            let entity = pb::Entity { key: Some(key), ..pb::Entity::default() };
            match self.write(Write::Update { entity, base: 1 }).await {
                Err(error) if error::may_be_false_condition(&error) => Ok(()),
                written => written.map(drop),
            }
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
            let write = Write::Delete { key: self.space.key(entity::name(key)), base: entity::base(seen)? };
            Ok(self.write(write).await?.is_some())
        })
    }

    fn find_by_origin(&self, tag: i64) -> BoxFuture<'_, Result<Vec<Found>, StoreError>> {
        Box::pin(self.query_origin(tag))
    }

    fn is_access_denied(&self, error: &StoreError) -> bool {
        error::permanent_code(error) == Some(Code::PermissionDenied)
    }

    /// Reads every entity of the kind, and Google bills each read. Use a TTL policy on `expires_at` instead, unless
    /// there are only a few records.
    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(self.purge(limit))
    }

    /// Sorted by the entities' names, which begin with a hash. A page is a keys-only query, and lookups of what is no chunk.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.list_page(filter, page))
    }
}

impl fmt::Debug for Datastore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { space, connector, emulator_clock: _ } = self;
        f.debug_struct("Datastore").field("space", space).field("server", &connector.server).finish()
    }
}
