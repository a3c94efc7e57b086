//! Values that don't fit into a record, stored as immutable chunk records.
//!
//! The chunks are written before the record that names them, so a crash leaves only unreferenced chunks, which expire.
//! Each value has an id of its own, so a replaced holder can't overwrite another's.

use std::mem::DropGuard;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use super::{Amend, Entry, First};
use crate::chain::chain;
use crate::key::spaces::Space;
use crate::key::spaces::hash;
use crate::key::{Key, hex};
use crate::random::{self, Id};
use crate::store::budget::Transfer;
use crate::store::record::{DATA_LIMIT, Record, RunMode, State};
use crate::store::{Completes, StoreError, Stored};
use crate::task;

/// The largest value of a step as JSON, and the largest body of a replayed response.
pub const VALUE_LIMIT: usize = 1024 * 1024;
/// How many chunks of one value are transferred at a time.
pub(crate) const PARALLEL_CHUNKS: usize = 16;
/// Added to each retention, so that a chunk is extended once a day at most.
const EXTENSION: Duration = Duration::from_secs(24 * 60 * 60);
/// How much of an id can name a key. The rest is random, and only has to differ among the values of one owner.
const TAG_BYTES: usize = 8;
/// The seconds between the tries of an erasure in the background.
const ERASE_PAUSES: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// Names a large value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    id: Id,
    pub(crate) bytes: usize,
}

/// A part of a [`Blob`] that has yet to be written.
#[derive(Debug, Clone)]
pub(crate) struct Chunk {
    blob: Blob,
    index: usize,
    data: Bytes,
    retention: Duration,
}

impl Blob {
    pub(crate) fn split(value: &Bytes, retention: Duration) -> (Self, Vec<Chunk>) {
        Self::split_as(random::id(), value, retention)
    }

    fn split_as(id: Id, value: &Bytes, retention: Duration) -> (Self, Vec<Chunk>) {
        let blob = Self { id, bytes: value.len() };
        let chunk = |(index, part)| Chunk { blob, index, data: value.slice_ref(part), retention };
        (blob, value.chunks(DATA_LIMIT).enumerate().map(chunk).collect())
    }

    /// Stores a value for at least `retention`.
    pub async fn write(owner: &Entry, value: &Bytes, retention: Duration) -> Result<Self, StoreError> {
        Self::write_for(None, owner, value, retention).await
    }

    /// The same for a value that belongs to another key than its owner. Its id begins with a hash of that key, by which
    /// an erasure finds its chunks even if no record names them.
    pub async fn write_for(
        key: Option<&Key>,
        owner: &Entry,
        value: &Bytes,
        retention: Duration,
    ) -> Result<Self, StoreError> {
        let mut id = random::id().to_bytes();
        if let Some(key) = key {
            id[..TAG_BYTES].copy_from_slice(&Sha256::digest(key.in_full())[..TAG_BYTES]);
        }
        let (blob, chunks) = Self::split_as(Id::from_bits(u128::from_be_bytes(id)), value, retention);
        // Erases the value if its write fails or is dropped.
        let unfinished = DropGuard::new(blob, |blob| blob.abandon(owner));
        write_chunks(owner, &chunks).await?;
        Ok(DropGuard::dismiss(unfinished))
    }

    /// Reads the value, and extends chunks that would expire within `retention`. A missing chunk is an error.
    pub async fn read(self, owner: &Entry, retention: Duration) -> Result<Bytes, StoreError> {
        let chunks = stream::iter(self.indexes()).map(|index| self.read_chunk(owner, index, retention));
        let append = async |mut value: Vec<u8>, chunk: Bytes| {
            value.extend_from_slice(&chunk);
            Ok(value)
        };
        Ok(chunks.buffered(PARALLEL_CHUNKS).try_fold(Vec::new(), append).await?.into())
    }

    async fn read_chunk(self, owner: &Entry, index: usize, retention: Duration) -> Result<Bytes, StoreError> {
        let length = DATA_LIMIT.min(self.bytes - index * DATA_LIMIT);
        let decide = |stored: Option<&Stored>, stamp| {
            let Some(Stored { record, age, .. }) = stored.filter(|stored| stored.record.data.len() == length)
            else {
                return Err(StoreError::Corrupt {
                    what: format!(
                        "chunk {index} of the large value {} is missing: to run without it, reset the key with `--drop-steps`",
                        self.id
                    ),
                });
            };
            let data = record.data.clone();
            if record.ttl.saturating_sub(*age) >= retention {
                return Ok(Amend::Leave(data));
            }
            let extended = Chunk { blob: self, index, data: data.clone(), retention }.record();
            Ok(Amend::Write(Box::new(extended.stamped(stamp)), data))
        };
        let entry = self.entry(owner, index)?;
        // An extension is an upload, so it waits for its turn among those.
        let only_read = |stored: Option<&Stored>, stamp| match decide(stored, stamp)? {
            Amend::Leave(data) => Ok(Amend::Leave(Some(data))),
            Amend::Write(..) => Ok(Amend::Leave(None)),
        };
        let budget = owner.store.budget();
        let read = budget.transfer(Transfer::Read, || entry.amend(First::Unread, only_read)).await?;
        if let Some(data) = read.value {
            return Ok(data);
        }
        let first = read.latest.map_or(First::Unread, First::Is);
        Ok(Box::pin(budget.transfer(Transfer::Write, || entry.amend(first, decide))).await?.value)
    }

    /// Blanks the chunks. It may be repeated.
    pub async fn erase(self, owner: &Entry) -> Result<(), StoreError> {
        let erasures = stream::iter(self.indexes()).map(|index| self.erase_chunk(owner, index));
        erasures.buffer_unordered(PARALLEL_CHUNKS).try_collect().await
    }

    async fn erase_chunk(self, owner: &Entry, index: usize) -> Result<(), StoreError> {
        let blank = |stored: Option<&Stored>, stamp| {
            let Some(Stored { record, .. }) = stored.filter(|stored| !stored.record.data.is_empty()) else {
                return Ok(Amend::Leave(()));
            };
            let blank = Record { data: Bytes::new(), ttl: Duration::ZERO, ..record.clone() };
            Ok(Amend::Write(Box::new(blank.stamped(stamp)), ()))
        };
        let entry = self.entry(owner, index)?;
        owner.store.budget().transfer(Transfer::Erase, || entry.amend(First::Unread, blank)).await.map(drop)
    }

    /// Blanks a value that no record names, in the background. If that fails, it expires.
    pub fn abandon(self, owner: &Entry) {
        erase_in_background(owner, vec![self]);
    }

    /// The start of the keys of all chunks, or of those of one owner.
    pub fn key_prefix(owner: Option<&Key>) -> String {
        let owner = owner.map(|owner| hash(&owner.in_full())).unwrap_or_default();
        format!("{}:{owner}", Space::Chunks.consumer())
    }

    /// What the name of a chunk contains if it was [written for](Self::write_for) this key.
    pub fn key_infix(key: &Key) -> String {
        format!("-{}", hex(&Sha256::digest(key.in_full())[..TAG_BYTES]))
    }

    /// Whether the chunk with this name is a part of the value.
    pub fn has_chunk(self, name: &str) -> bool {
        name.contains(&self.id.to_string())
    }

    fn indexes(self) -> std::ops::Range<usize> {
        0..self.bytes.div_ceil(DATA_LIMIT)
    }

    fn entry(self, owner: &Entry, index: usize) -> Result<Entry, StoreError> {
        let name = format!("{}-{}-{index}", hash(&owner.key.in_full()), self.id);
        Entry::in_space(&owner.store, Space::Chunks, name)
    }
}

/// Writes chunks in parallel.
pub(crate) async fn write_chunks(owner: &Entry, chunks: &[Chunk]) -> Result<(), StoreError> {
    let writes = stream::iter(0..chunks.len()).map(|index| chunks[index].clone().write(owner));
    writes.buffer_unordered(PARALLEL_CHUNKS).try_collect().await
}

/// Writes chunks in a transaction if the store can. Outside of it, SQLite would wait for the transaction's lock.
pub(crate) async fn write_chunks_in<B: Completes<Tx>, Tx>(
    owner: &Entry,
    chunks: Vec<Chunk>,
    backend: &B,
    tx: &mut Tx,
) -> Result<(), StoreError> {
    let mut outside = Vec::new();
    for chunk in chunks {
        let (key, record) = (chunk.entry(owner)?.key, chunk.record().stamped(owner.stamp()));
        match backend.create_in(tx, &key, &record) {
            Some(created) => created.await?,
            None => outside.push(chunk),
        }
    }
    write_chunks(owner, &outside).await
}

/// Blanks values that no record names, and tries again while the store is unavailable or their rows are locked.
pub(crate) fn erase_in_background(owner: &Entry, mut blobs: Vec<Blob>) {
    if blobs.is_empty() || tokio::runtime::Handle::try_current().is_err() {
        return;
    }
    let owner = owner.clone();
    task::go_on(async move {
        let erase = async {
            let mut pauses = ERASE_PAUSES.into_iter().map(Duration::from_secs);
            while let Some(blob) = blobs.last() {
                match blob.erase(&owner).await {
                    Ok(()) => drop(blobs.pop()),
                    Err(error) => match pauses.next().filter(|_| error.is_transient() && !task::draining()) {
                        Some(pause) => drop(timeout(pause, task::stopping()).await),
                        None => return Err(chain(&error)),
                    },
                }
            }
            Ok(())
        };
        let erased = tokio::select! {
            erased = erase => erased,
            () = task::cancelled() => Err("the process is shutting down".to_owned()),
        };
        if let Err(error) = erased {
            tracing::warn!(key = %owner.key, error, "large values that are no longer needed stay until they expire");
        }
    });
}

impl Chunk {
    pub(crate) fn is(&self, other: &Self) -> bool {
        (self.blob, self.index) == (other.blob, other.index)
    }

    fn entry(&self, owner: &Entry) -> Result<Entry, StoreError> {
        self.blob.entry(owner, self.index)
    }

    fn record(&self) -> Record {
        let blank = Record::blank(RunMode::Lock, Duration::ZERO, self.retention.saturating_add(EXTENSION));
        Record { state: State::Done, data: self.data.clone(), ..blank }
    }

    /// Creates the chunk. If it exists, an earlier call has written it.
    pub(super) async fn write(self, owner: &Entry) -> Result<(), StoreError> {
        let create = |stored: Option<&Stored>, stamp| match stored {
            Some(_) => Ok(Amend::Leave(())),
            None => Ok(Amend::Write(Box::new(self.record().stamped(stamp)), ())),
        };
        let entry = self.entry(owner)?;
        owner.store.budget().transfer(Transfer::Write, || entry.amend(First::Nothing, create)).await.map(drop)
    }
}
