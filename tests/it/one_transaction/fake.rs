//! A fake SQL database with row locks, whose commits can fail.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pushonce::key::{IntoKey, Key};
use pushonce::store::{
    Backend, BoxFuture, Clock, Filter, Listing, Memory, Page, Record, Standing, StoreError, Stored, Swap,
    Version,
};
use pushonce_core::store::{Commits, Completes};
use tokio::sync::OwnedMutexGuard;

/// The faults of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Rolled back, but the answer is lost.
    LostBefore,
    /// Committed, but the answer is lost.
    LostAfter,
    /// The connection is lost, and the server commits after this time. The locks stay until then.
    Late(Duration),
    /// The connection is lost, and the server rolls back after this time. The locks stay until then.
    LateRollback(Duration),
    /// The server refuses the commit, for example because of a deferred constraint.
    Refused,
    /// Committed, but the driver reports a refusal.
    Mistaken,
    /// No answer. The transaction stays open until the client gives up.
    Silent,
}

#[derive(Clone)]
pub(crate) struct FakeSql(Arc<Inner>);

struct Inner {
    rows: Mutex<HashMap<Key, Arc<Row>>>,
    effects: Mutex<Vec<String>>,
    versions: AtomicU64,
    clock: Arc<dyn Clock>,
    faults: Mutex<VecDeque<Fault>>,
    down: AtomicBool,
    /// The delays of the answers to the next writes.
    delays: Mutex<VecDeque<Duration>>,
    chunk_time: Mutex<Duration>,
}

#[derive(Default)]
struct Row {
    /// Held by a writer until its transaction ends. Readers ignore it.
    lock: Arc<tokio::sync::Mutex<()>>,
    committed: Mutex<Option<Committed>>,
}

#[derive(Clone)]
struct Committed {
    record: Record,
    version: u64,
    at: Duration,
}

/// A transaction. Dropping it rolls it back.
pub(crate) struct FakeTx {
    effects: Vec<String>,
    swapped: Option<(Key, Record, OwnedMutexGuard<()>)>,
}

impl FakeTx {
    pub(crate) fn insert(&mut self, effect: impl Into<String>) {
        self.effects.push(effect.into());
    }
}

impl FakeSql {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self(Arc::new(Inner {
            rows: Mutex::default(),
            effects: Mutex::default(),
            versions: AtomicU64::new(0),
            clock,
            faults: Mutex::default(),
            down: AtomicBool::new(false),
            delays: Mutex::default(),
            chunk_time: Mutex::default(),
        })))
    }

    pub(crate) fn begin(&self) -> FakeTx {
        FakeTx { effects: Vec::new(), swapped: None }
    }

    pub(crate) fn clock(&self) -> &dyn Clock {
        &*self.0.clock
    }

    /// Commits without pushonce, like a handler with its own client.
    pub(crate) async fn commit_by_hand(&self, tx: FakeTx) -> Result<(), StoreError> {
        Commits::commit(self, tx).await.map(drop)
    }

    /// The committed effects, in order.
    pub(crate) fn effects(&self) -> Vec<String> {
        lock(&self.0.effects).clone()
    }

    /// Adds a fault to the next commit.
    pub(crate) fn next_commit(&self, fault: Fault) {
        lock(&self.0.faults).push_back(fault);
    }

    /// Starts or ends an outage, which does not affect open transactions.
    pub(crate) fn down(&self, down: bool) {
        self.0.down.store(down, Ordering::SeqCst);
    }

    /// Executes the next write of the store at once, but delays its answer.
    pub(crate) fn next_swap_stalls(&self, delay: Duration) {
        lock(&self.0.delays).push_back(delay);
    }

    /// Makes each write of a chunk take this long.
    pub(crate) fn chunks_take(&self, time: Duration) {
        *lock(&self.0.chunk_time) = time;
    }

    /// Removes all faults that have not happened yet.
    pub(crate) fn heal(&self) {
        lock(&self.0.faults).clear();
        lock(&self.0.delays).clear();
    }

    /// The current record, without faults.
    pub(crate) fn record(&self, key: impl IntoKey) -> Option<Record> {
        let key = key.into_key().unwrap();
        self.standing(&key).map(|stored| stored.record)
    }

    /// Deletes a record, as an operator would.
    pub(crate) fn forget(&self, key: impl IntoKey) {
        *lock(&self.row(&key.into_key().unwrap()).committed) = None;
    }

    fn row(&self, key: &Key) -> Arc<Row> {
        lock(&self.0.rows).entry(key.clone()).or_default().clone()
    }

    fn standing(&self, key: &Key) -> Option<Stored> {
        let committed = lock(&self.row(key).committed).clone()?;
        let age = self.0.clock.monotonic().saturating_sub(committed.at);
        Some(Stored { record: committed.record, version: Version::number(committed.version), age })
    }

    fn write(&self, key: &Key, record: Record) -> Version {
        let version = self.0.versions.fetch_add(1, Ordering::SeqCst) + 1;
        let at = self.0.clock.monotonic();
        *lock(&self.row(key).committed) = Some(Committed { record, version, at });
        Version::number(version)
    }

    fn apply(&self, tx: FakeTx) -> Option<Version> {
        lock(&self.0.effects).extend(tx.effects);
        tx.swapped.map(|(key, record, _guard)| self.write(&key, record))
    }

    fn is_down(&self) -> bool {
        self.0.down.load(Ordering::SeqCst)
    }
}

impl Backend for FakeSql {
    /// Lists a copy in memory, whose versions and ages are its own.
    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(async move {
            let (copy, keys) = (Memory::new(), lock(&self.0.rows).keys().cloned().collect::<Vec<_>>());
            for (key, stored) in keys.iter().filter_map(|key| Some((key, self.standing(key)?))) {
                let _ = copy.swap(key, None, &stored.record).await?;
            }
            copy.list(filter, page).await
        })
    }

    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            if self.is_down() {
                return Err(StoreError::unavailable("down"));
            }
            Ok(self.standing(key))
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            if self.is_down() {
                return Err(StoreError::unavailable("down"));
            }
            let chunk_time = *lock(&self.0.chunk_time);
            if !chunk_time.is_zero() && key.consumer().as_str().ends_with("chunks") {
                tokio::time::sleep(chunk_time).await;
            }
            let _locked = self.row(key).lock.clone().lock_owned().await;
            let standing = self.standing(key);
            let answer = if standing.as_ref().map(|stored| &stored.version) == seen {
                Swap::Written(self.write(key, next.clone()))
            } else {
                let standing = standing.map_or(Standing::Absent, |stored| Standing::Is(Box::new(stored)));
                Swap::Lost(standing)
            };
            let delay = lock(&self.0.delays).pop_front();
            if let Some(delay) = delay {
                drop(_locked);
                tokio::time::sleep(delay).await;
            }
            Ok(answer)
        })
    }
}

impl Completes<FakeTx> for FakeSql {
    fn swap_in<'a>(
        &'a self,
        tx: &'a mut FakeTx,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let guard = self.row(key).lock.clone().lock_owned().await;
            if self.standing(key).as_ref().map(|stored| &stored.version) != Some(seen) {
                return Ok(false);
            }
            tx.swapped = Some((key.clone(), next.clone(), guard));
            Ok(true)
        })
    }
}

impl Commits<FakeTx> for FakeSql {
    fn commit(&self, tx: FakeTx) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async move {
            let fault = lock(&self.0.faults).pop_front();
            let lost = || Err(StoreError::unanswered("the connection was lost"));
            match fault {
                None => Ok(self.apply(tx)),
                Some(Fault::LostBefore) => lost(),
                Some(Fault::LostAfter) => {
                    self.apply(tx);
                    lost()
                }
                Some(Fault::Late(delay)) => {
                    let server = self.clone();
                    tokio::spawn(async move {
                        tokio::time::sleep(delay).await;
                        server.apply(tx);
                    });
                    lost()
                }
                Some(Fault::LateRollback(delay)) => {
                    tokio::spawn(async move {
                        tokio::time::sleep(delay).await;
                        drop(tx);
                    });
                    lost()
                }
                Some(fault @ (Fault::Refused | Fault::Mistaken)) => {
                    if fault == Fault::Mistaken {
                        self.apply(tx);
                    }
                    Err(StoreError::Refused { what: "a constraint".into(), source: None })
                }
                Some(Fault::Silent) => {
                    let _open = tx;
                    std::future::pending().await
                }
            }
        })
    }
}

impl fmt::Debug for FakeSql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeSql").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}
