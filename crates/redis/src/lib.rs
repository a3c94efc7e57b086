//! Redis (5 or newer), Valkey and Memorystore as a store of pushonce, on one server or a cluster.
//!
//! Choose it if calls must be fast and a rare repeat after a failover is acceptable.
//!
//! ```
//! use pushonce_redis::Redis;
//!
//! let store = Redis::new("redis://app:secret@10.0.0.3:6379/0?prefix=orders")?;
//! let cluster = Redis::new("redis://10.0.0.4:6379,10.0.0.5:6379?cluster=true")?;
//! # Ok::<(), pushonce_redis::InvalidRedis>(())
//! ```
//!
//! - **Settings**: set `maxmemory-policy` to `noeviction`, because an evicted record lets a done key run again. The
//!   store rejects any other policy unless `maxmemory` is 0. Memorystore's default is `volatile-lru`.
//! - **Permissions**: `+evalsha +eval +time +exists +hmget +hset +hdel +pexpire +info +scan ~prefix:*`. Without `+info`
//!   the store can't check the settings. Add `+zadd +zrem +zrangebylex` for in-process timers, or each of their polls
//!   scans all keys.
//! - **Expired records**: the server deletes them.
//! - **Limits**: Redis responds before it replicates, so a failover or a restart without persistence may lose a claim
//!   or a done key. The work may then run again, but a replaced holder still can't write.
//! - A full server rejects most claims (503) but still recognizes duplicates.
#![warn(clippy::disallowed_methods)]

mod config;
mod connection;
mod diagnostics;
mod driver;
mod error;
mod list;
mod plaintext;
mod script;
mod server;
mod timers;
mod url;

use std::fmt;
use std::sync::Arc;

use self::connection::Client;
pub use self::error::InvalidRedis;
use self::script::Entry;
use self::timers::TimerIndex;
use pushonce_core::key::Key;
use pushonce_core::store::shared::{self, Done, Put};
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Standing, StoreError, Stored, Swap, Version, document,
};

/// The longest name of a record in bytes, without the prefix. The document has the full key.
const NAME_LIMIT: usize = 256;

/// A [`Backend`] in Redis or Valkey.
///
/// A record is a hash with the fields `document`, `token` and `written_us`. Every call, even a claim of a duplicate,
/// runs one script on the primary. The server's clock counts ages. Each write renews the hash's time to live.
///
/// The first call connects, and all calls share the connection. If it is lost or gives no response, the next call
/// replaces it. On a cluster, the driver follows slots that move and may send a request again. The condition of the
/// first request then stops the second.
pub struct Redis {
    /// The hosts of the URL.
    nodes: Vec<String>,
    prefix: String,
    client: Arc<Client>,
    timers: TimerIndex,
}

impl Redis {
    /// Returns the store for `redis://user:password@host:port/database`, or of `rediss://..` for TLS. Only the host is
    /// required. Write `%23` for a `#`.
    ///
    /// | parameter | meaning |
    /// |---|---|
    /// | `prefix` | the prefix of all names: 1 to 64 letters, digits, `-`, `_`, `.` or `:`; `pushonce` by default |
    /// | `cluster` | `true` for a cluster; the URL may then name several hosts, separated by commas |
    /// | `ca` | a PEM file with the root certificate, which Memorystore needs |
    ///
    /// # Errors
    /// [`InvalidRedis`] names the invalid part of the URL.
    pub fn new(url: impl Into<String>) -> Result<Self, InvalidRedis> {
        Self::with_timeout(&url.into(), config::REQUEST_TIMEOUT)
    }

    /// The name of the key's record. A cluster chooses the node by the text in the first braces. The digits of the hash
    /// are there, so braces in a key don't matter.
    fn name(&self, key: &Key) -> String {
        let name = key.stored_name(NAME_LIMIT);
        let (digits, rest) = name.split_at(4);
        format!("{}:{{{digits}}}{rest}", self.prefix)
    }

    async fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        script::entry(shared::read(&self.client, name.to_owned()).await?)
    }
}

fn stored(key: &Key, entry: Entry) -> Result<Stored, StoreError> {
    let Entry { document, version, age } = entry;
    Ok(Stored { record: document::decode(key, &document)?, version, age })
}

impl Backend for Redis {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(
            async move { self.entry(&self.name(key)).await?.map(|entry| stored(key, entry)).transpose() },
        )
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let put = Put::new(self.name(key), key, seen, next)?;
            let token = put.token.clone();
            Ok(match shared::write(&self.client, put).await? {
                Done::Written => Swap::Written(Version::text(token)),
                Done::Lost(found) => Swap::Lost(match script::entry(found)? {
                    Some(entry) => Standing::Is(Box::new(stored(key, entry)?)),
                    None => Standing::Absent,
                }),
            })
        })
    }

    /// Reads a key that doesn't exist, with the script of a claim, which needs permission to write. Then checks the
    /// version and the eviction policy of every connected primary.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            // The name of a key has braces, so no key has this name.
            self.entry(&format!("{}:check", self.prefix)).await?;
            self.client.check().await
        })
    }

    /// Does nothing, because the server deletes expired records.
    fn purge_expired(&self, _limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(std::future::ready(Ok(0)))
    }

    fn outlives_process(&self) -> bool {
        true
    }

    /// Scans node by node. Records of a node that is down are missing.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(async {
            match self.list_timers(filter, page).await? {
                Some(listing) => Ok(listing),
                None => self.list_page(filter, page).await,
            }
        })
    }

    fn lists_in_order(&self) -> bool {
        self.timers.is_usable()
    }

    fn index_timers(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.scan_for_timers())
    }
}

// Without the URL, which may contain a password.
impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, prefix, client, .. } = self;
        let cluster = client.is_cluster();
        f.debug_struct("Redis")
            .field("nodes", nodes)
            .field("prefix", prefix)
            .field("cluster", &cluster)
            .finish()
    }
}
