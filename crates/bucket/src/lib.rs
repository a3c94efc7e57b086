//! Buckets of S3 and Google Cloud Storage as stores of pushonce.
//!
//! Choose it for keys that are written only a few times, such as submitted tasks, if a bucket is all that you have.
//! Each write takes tens of milliseconds and is billed.
//!
//! ```no_run
//! # #[cfg(feature = "s3")] {
//! use pushonce_bucket::Bucket;
//!
//! let store = Bucket::from_s3_url("s3://orders-ledger/pushonce?region=eu-central-1")?;
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - **Permissions**: `s3:GetObject`, `s3:PutObject` and `s3:ListBucket` on S3, the role `roles/storage.objectUser` on
//!   Google.
//! - **Settings**: the bucket must let objects be replaced, so it has no retention policy and no object lock. A
//!   lifecycle rule deletes expired records: see [`Bucket`]. Versioning would keep every write.
//! - **Limits**: Google Cloud Storage takes about one write per second of one object, so the store paces its writes
//!   after the first 429. A message then takes at least a second, and so does each step.
//! - Objects have times in whole seconds, so the key of a crashed holder is free up to 6 s late.
//! - A duplicate costs two round trips.
//! - All instances must use the same bucket, without a cache and without a replica in another region.
#![warn(clippy::disallowed_methods)]

#[cfg(not(any(feature = "gcs", feature = "s3")))]
compile_error!("enable the feature `gcs` or `s3` of pushonce-bucket");

mod client;
mod config;
mod document;
mod error;
mod list;
mod names;
mod open;
mod pace;
mod recorder;
mod url;
mod version;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
#[cfg(feature = "s3")]
use object_store::aws::AmazonS3Builder;
#[cfg(feature = "gcs")]
use object_store::gcp::GoogleCloudStorageBuilder;
use tokio::sync::OnceCell;

use self::client::{Client, Credentials, Object};
pub use self::config::BucketBuilder;
pub use self::error::InvalidBucket;
use self::names::Names;
use self::open::Provider;
use self::pace::Pace;
use pushonce_core::key::Key;
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Standing, StoreError, Stored, Swap, Version,
};
use pushonce_core::time::Clock;

/// The precision of the times that servers return.
const TIMESTAMP_PRECISION: Duration = Duration::from_secs(1);

/// A [`Backend`] in a bucket of S3 or Google Cloud Storage, through the crate `object_store`.
///
/// A swap is one PUT with a condition: there is no object yet, or it still has the ETag or generation that was read. A
/// read is one GET. Each call makes one attempt, without the library's retries.
///
/// # Objects
///
/// An object is a JSON document with the record, the full key and readable times.
///
/// | object | record |
/// |---|---|
/// | `{prefix}/{consumer}/{hash of the key}.json` | a key |
/// | `{prefix}/idempotency/{scope}/{hash of scope and key}.json` | an idempotency key of a submission |
/// | `{prefix}/tasks/{last digit of the id}/{id}.json` | a submitted task |
///
/// # Retention
///
/// This store deletes nothing. Add a lifecycle rule that deletes objects some days after their last write. **The days
/// must be more than your longest ttl plus the lease plus one day**, or a done key runs again. 33 suit the defaults,
/// and also keep dead letters and their keys. Add the ttl if you keep requests, and take at least 64 with `newest`. Use
/// one rule for the whole prefix, because S3 applies the shorter of two.
///
/// S3, for `aws s3api put-bucket-lifecycle-configuration`:
/// ```json
#[doc = include_str!("lifecycle-s3.json")]
/// ```
/// Google Cloud Storage, for `gcloud storage buckets update --lifecycle-file`:
/// ```json
#[doc = include_str!("lifecycle-gcs.json")]
/// ```
pub struct Bucket {
    client: Client,
    names: Names,
    pace: Pace,
    clock: Arc<dyn Clock>,
    clock_margin: Duration,
    /// Set once a store from [`Bucket::new`] has shown that it checks conditions.
    checked: OnceCell<()>,
}

impl Bucket {
    /// Uses any object store that can replace an object on a condition, such as `InMemory` in tests.
    ///
    /// The first write checks this, and fails if the object store can't, such as the local file system. Switch off the
    /// retries of the object store (`max_retries: 0`), because the retry of a write that has landed finds its condition
    /// false.
    ///
    /// # Errors
    /// [`InvalidBucket`]: correct the prefix.
    pub fn new(objects: Arc<dyn ObjectStore>, prefix: impl Into<String>) -> Result<Self, InvalidBucket> {
        Self::builder(objects).prefix(prefix).build()
    }

    /// As [`new`](Self::new), with more settings. [`list`](Backend::list) needs an object store that lists names in
    /// order.
    pub fn builder(objects: Arc<dyn ObjectStore>) -> BucketBuilder {
        BucketBuilder::new(Provider::Custom(objects))
    }

    /// Uses a bucket of S3, or of a server with the same protocol that checks conditions.
    ///
    /// Set the bucket, the region and the credentials. This store sets the retries, the timeouts and the HTTP client.
    #[cfg(feature = "s3")]
    pub fn s3(s3: AmazonS3Builder) -> BucketBuilder {
        BucketBuilder::new(Provider::S3(Box::new(s3)))
    }

    /// Uses a bucket of Google Cloud Storage, and logs a warning about its limit of one write per second of one object.
    ///
    /// Set the bucket, and credentials unless you use the Application Default Credentials. This store sets the retries,
    /// the timeouts and the HTTP client.
    #[cfg(feature = "gcs")]
    pub fn gcs(gcs: GoogleCloudStorageBuilder) -> BucketBuilder {
        BucketBuilder::new(Provider::Gcs(Box::new(gcs)))
    }

    /// The age of an object, rounded down. It is too high only if both clocks are wrong by more than the margin.
    fn age(&self, object: &Object) -> Duration {
        let local = self.clock.wall();
        // The server's time is rounded down to the second.
        let now = object.server_time.map_or(local, |server| local.min(server + TIMESTAMP_PRECISION));
        let since = now.duration_since(object.modified).unwrap_or_default();
        since.saturating_sub(TIMESTAMP_PRECISION + self.clock_margin)
    }
}

impl Backend for Bucket {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            let Some(object) = self.client.get(&self.names.of(key)).await? else { return Ok(None) };
            let record = document::decode(key, &object.body)?;
            let age = self.age(&object);
            Ok(Some(Stored { record, version: object.version, age }))
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let document = document::encode(key, next)?;
            if let Credentials::Hidden = self.client.credentials {
                // Check before the claim. Otherwise the object store could reject the completion after the work is
                // done.
                self.checked.get_or_try_init(|| self.check_conditional_writes()).await?;
            }
            let written = self.client.put(&self.names.of(key), document, seen, &self.pace).await?;
            // The response to a lost write doesn't have the existing record.
            Ok(written.map_or(Swap::Lost(Standing::Unknown), Swap::Written))
        })
    }

    /// Reads an object that doesn't exist, and writes it on a condition that is false.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.check_conditional_writes())
    }

    fn outlives_process(&self) -> bool {
        true
    }

    fn is_access_denied(&self, error: &StoreError) -> bool {
        error::is_access_denied(error)
    }

    /// Always fails. Object storage can't delete on a condition, so a purge could delete a key that was just claimed.
    fn purge_expired(&self, _limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        let what = "a bucket can't delete on a condition, so a purge could delete a key that was just claimed: use a \
            lifecycle rule, as the documentation of `Bucket` shows";
        Box::pin(std::future::ready(Err(self.refused(what))))
    }

    /// Reads each object. With a prefix `consumer:` it reads only the folder of that consumer. An object without a
    /// readable key always matches, and appears under its name.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.list_page(filter, page))
    }
}

impl fmt::Debug for Bucket {
    // Without the client's own `Debug`, which would print secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, names, pace: _, clock: _, clock_margin, checked: _ } = self;
        f.debug_struct("Bucket")
            .field("objects", &format_args!("{}", client.objects))
            .field("prefix", &format_args!("{}", names.all()))
            .field("clock_margin", clock_margin)
            .finish()
    }
}
