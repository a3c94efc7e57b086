//! A memory store with one chosen flaw.

mod maintain;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce_core::key::Key;
use pushonce_core::store::record::{DATA_LIMIT, Ended, Record, RunMode, State};
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Memory, Page, Standing, StoreError, Stored, Swap, Version,
};
use pushonce_core::time::{Clock, micros};

/// A way in which a store can be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A read returns the record before the last.
    StaleReads,
    CreateOverwrites,
    /// An update overwrites any record, and creates a missing one.
    IgnoresVersion,
    /// A lost swap writes, but is reported as lost.
    WritesWhenLost,
    LostIsWritten,
    /// A lost swap says that there is no record.
    LiesAboutStanding,
    /// A lost swap doesn't return the current record, although the subject promises it.
    KeepsSilent,
    /// A write returns another version than a read does.
    OtherVersion,
    /// A record always has the same version.
    VersionStuck,
    /// Each new record counts its versions from one, so they repeat after a deletion.
    VersionRepeats,
    /// Compares the version, and then writes without a condition.
    ChecksThenActs,
    Loses(Field),
    CutsData,
    /// A record of a newer format is treated as missing.
    NewerIsAbsent,
    /// A new record is already a day old.
    AgesTooFast,
    NeverAges,
    /// Age is counted from the last read.
    YoungerByReading,
    AgeOfFirstWrite,
    AddsAged,
    /// Age is the reader's wall clock minus the writer's.
    AgesByClients,
    /// A key is cut to 1500 bytes.
    CutsKeys,
    FoldsCase,
    TrimsKeys,
    /// A key with a slash or a NUL byte is rejected.
    RefusesOddKeys,
    /// After its lease, a holder can't write any more.
    RefusesLapsed,
    /// A release deletes the record.
    ForgetsOnRelease,
    /// A release is stored as a claim.
    KeepsReleased,
    /// The check fails, although the store works.
    FailsCheck,
    PurgesAll,
    PurgesNothing,
    PurgesOverLimit,
    /// Chooses records, and then deletes them without a condition.
    PurgesBlindly,
    /// refuses to purge, and doesn't say what removes old records instead.
    RefusesToPurge,
    ListsTwice,
    LeavesOut,
    ListsForEver,
    IgnoresPrefix,
    IgnoresState,
    /// A list fails at a record of a newer format.
    StopsAtNewer,
    /// A list leaves out records of a newer format.
    HidesNewer,
}

/// A field that a store drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    RunMode,
    Fence,
    Holder,
    Lease,
    Ttl,
    Aged,
    Runs,
    Ended,
    Digest,
    Receipt,
    Data,
    Expires,
    Unknown,
}

impl Field {
    fn dropped_from(self, record: &mut Record) {
        match self {
            Self::RunMode => record.mode = RunMode::Lock,
            Self::Fence => record.fence = 0,
            Self::Holder => record.holder = None,
            Self::Lease => record.lease = Duration::ZERO,
            Self::Ttl => record.ttl = Duration::ZERO,
            Self::Aged => record.aged = Duration::ZERO,
            Self::Runs => record.runs = 0,
            Self::Ended => record.ended = Ended::Fresh,
            Self::Digest => record.digest = None,
            Self::Receipt => record.receipt = None,
            Self::Data => record.data.clear(),
            Self::Expires => record.expires = 0,
            Self::Unknown => record.unknown.clear(),
        }
    }
}

pub(super) fn paused() -> Arc<dyn Clock> {
    Arc::new(crate::TokioClock::new())
}

/// What a flawed store remembers about a key.
#[derive(Debug, Default)]
struct Notes {
    last: Option<Stored>,
    /// Maps a real version to the one that the store reports: the number of writes since the creation.
    reported: HashMap<Version, Version>,
    count: u64,
    first: Option<Duration>,
    looked: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Flawed {
    pub(super) memory: Arc<Memory>,
    flaw: Option<Flaw>,
    pub(super) clock: Arc<dyn Clock>,
    notes: Mutex<HashMap<Key, Notes>>,
}

impl Flawed {
    pub(super) fn new(flaw: Option<Flaw>) -> Self {
        let clock = paused();
        Self { memory: Arc::new(Memory::with_clock(clock.clone())), flaw, clock, notes: Mutex::default() }
    }

    fn is(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn check_key(&self, key: &Key) -> Result<(), StoreError> {
        if self.is(Flaw::RefusesOddKeys) && key.text().contains(['/', '\0']) {
            return Err(StoreError::refused("an odd key"));
        }
        Ok(())
    }

    fn note<T>(&self, key: &Key, note: impl FnOnce(&mut Notes) -> T) -> T {
        note(self.notes.lock().unwrap().entry(key.clone()).or_default())
    }

    pub(super) fn named(&self, key: &Key) -> Key {
        let text = key.text();
        let text = match self.flaw {
            Some(Flaw::CutsKeys) => text.chars().take(1500).collect(),
            Some(Flaw::FoldsCase) => text.to_lowercase(),
            Some(Flaw::TrimsKeys) => text.trim_end().to_owned(),
            _ => return key.clone(),
        };
        Key::new(key.consumer().clone(), text).unwrap()
    }

    /// The record as the flawed store writes it.
    fn corrupted(&self, next: &Record) -> Record {
        let mut next = next.clone();
        match self.flaw {
            Some(Flaw::Loses(field)) => field.dropped_from(&mut next),
            Some(Flaw::CutsData) => next.data.truncate(DATA_LIMIT),
            Some(Flaw::KeepsReleased) if next.state == State::Released => next.state = State::Claimed,
            _ => {}
        }
        next
    }

    /// The version as the flawed store reports it.
    fn reported(&self, key: &Key, version: Version) -> Version {
        match self.flaw {
            Some(Flaw::VersionStuck) => Version::number(1),
            Some(Flaw::VersionRepeats) => {
                self.note(key, |notes| notes.reported.get(&version).cloned().unwrap_or(version))
            }
            _ => version,
        }
    }

    /// The real version that a reported one stands for.
    async fn real_version(&self, key: &Key, seen: Option<&Version>) -> Result<Option<Version>, StoreError> {
        let current = || async { Ok(self.memory.read(key).await?.map(|stored| stored.version)) };
        match (self.flaw, seen) {
            (Some(Flaw::IgnoresVersion), Some(_)) | (Some(Flaw::CreateOverwrites), None) => current().await,
            (Some(Flaw::VersionStuck | Flaw::VersionRepeats), Some(seen)) => {
                let version = current().await?;
                let same = version.clone().is_some_and(|version| self.reported(key, version) == *seen);
                // The memory never uses this version.
                Ok(if same { version } else { Some(Version::number(u64::MAX)) })
            }
            (Some(Flaw::ChecksThenActs), _) => {
                let before = current().await?;
                // Lets other writes happen in between.
                tokio::time::sleep(Duration::from_millis(1)).await;
                if before.as_ref() == seen { current().await } else { Ok(seen.cloned()) }
            }
            _ => Ok(seen.cloned()),
        }
    }

    fn aged(&self, key: &Key, mut stored: Stored) -> Stored {
        let now = self.clock.monotonic();
        stored.age = match self.flaw {
            Some(Flaw::NeverAges) => Duration::ZERO,
            Some(Flaw::AgesTooFast) => stored.age + Duration::from_secs(24 * 60 * 60),
            Some(Flaw::AddsAged) => stored.age + stored.record.aged,
            Some(Flaw::AgesByClients) => {
                Duration::from_micros(micros(self.clock.wall()).saturating_sub(stored.record.written))
            }
            Some(Flaw::AgeOfFirstWrite) => now - self.note(key, |notes| notes.first.unwrap_or(now)),
            Some(Flaw::YoungerByReading) => self.note(key, |notes| {
                let since = now - notes.looked.unwrap_or(now);
                notes.looked = Some(now);
                since.min(stored.age)
            }),
            _ => stored.age,
        };
        stored.version = self.reported(key, stored.version);
        stored
    }

    async fn read_now(&self, key: &Key) -> Result<Option<Stored>, StoreError> {
        let stored = match self.memory.read(key).await {
            Err(StoreError::NewerFormat { .. }) if self.is(Flaw::NewerIsAbsent) => None,
            result => result?,
        };
        if self.is(Flaw::StaleReads) {
            return Ok(self.note(key, |notes| std::mem::replace(&mut notes.last, stored)));
        }
        Ok(stored.map(|stored| self.aged(key, stored)))
    }

    async fn swap_now(&self, key: &Key, seen: Option<&Version>, next: &Record) -> Result<Swap, StoreError> {
        if self.is(Flaw::RefusesLapsed)
            && let Some(stored) = self.memory.read(key).await?
            && stored.record.holder == next.holder
            && stored.record.state == State::Claimed
            && stored.age >= stored.record.lease
        {
            return Ok(Swap::Lost(Standing::Absent));
        }
        let condition = self.real_version(key, seen).await?;
        let corrupted = self.corrupted(next);
        let result = self.memory.swap(key, condition.as_ref(), &corrupted).await?;
        Ok(match result {
            Swap::Written(version) => self.written(key, version, next, seen.is_none()),
            Swap::Lost(_) if self.is(Flaw::LostIsWritten) => Swap::Written(Version::number(u64::MAX)),
            Swap::Lost(_) if self.is(Flaw::LiesAboutStanding) => Swap::Lost(Standing::Absent),
            Swap::Lost(_) if self.is(Flaw::KeepsSilent) => Swap::Lost(Standing::Unknown),
            Swap::Lost(standing) => {
                if self.is(Flaw::WritesWhenLost) {
                    let version = self.memory.read(key).await?.map(|stored| stored.version);
                    let _ = self.memory.swap(key, version.as_ref(), next).await?;
                }
                Swap::Lost(match standing {
                    Standing::Is(stored) => Standing::Is(Box::new(self.aged(key, *stored))),
                    standing => standing,
                })
            }
        })
    }

    fn written(&self, key: &Key, version: Version, next: &Record, created: bool) -> Swap {
        let now = self.clock.monotonic();
        self.note(key, |notes| {
            notes.first = if created { Some(now) } else { notes.first };
            notes.count = if created { 1 } else { notes.count + 1 };
            notes.looked = Some(now);
            notes.reported.insert(version.clone(), Version::number(notes.count));
        });
        if self.is(Flaw::ForgetsOnRelease) && next.state == State::Released {
            self.memory.forget(key);
        }
        if self.is(Flaw::OtherVersion) {
            return Swap::Written(Version::text("another"));
        }
        Swap::Written(self.reported(key, version))
    }
}

impl Backend for Flawed {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            self.check_key(key)?;
            self.read_now(&self.named(key)).await
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            self.check_key(key)?;
            self.swap_now(&self.named(key), seen, next).await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            match self.flaw {
                Some(Flaw::FailsCheck) => Err(StoreError::unavailable("a planned failure")),
                _ => self.memory.check().await,
            }
        })
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(async move {
            match self.flaw {
                Some(Flaw::PurgesNothing) => Ok(0),
                Some(Flaw::PurgesOverLimit) => self.memory.purge_expired(usize::MAX).await,
                Some(Flaw::PurgesAll) => Ok(self.purge_of(self.keys(true).await?, limit).await),
                Some(Flaw::PurgesBlindly) => Ok(self.purge_of(self.keys(false).await?, limit).await),
                Some(Flaw::RefusesToPurge) => Err(StoreError::refused("not here")),
                _ => self.memory.purge_expired(limit).await,
            }
        })
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(async move {
            let mut filter = filter.clone();
            match self.flaw {
                Some(Flaw::IgnoresPrefix) => filter.prefix.clear(),
                Some(Flaw::IgnoresState) => filter.state = None,
                _ => {}
            }
            let mut listing = self.memory.list(&filter, page).await?;
            match self.flaw {
                Some(Flaw::ListsTwice) if listing.next.is_none() => {
                    listing.found.extend(self.memory.list(&filter, &Page::default()).await?.found.pop());
                }
                Some(Flaw::LeavesOut) => drop(listing.found.pop()),
                Some(Flaw::ListsForEver) => listing.next = Some("again".into()),
                Some(Flaw::HidesNewer) => listing.found.retain(|found| found.stored.is_ok()),
                Some(Flaw::StopsAtNewer) => {
                    let (found, mut broken): (Vec<_>, Vec<_>) =
                        listing.found.into_iter().partition(|found| found.stored.is_ok());
                    if let Some(broken) = broken.pop() {
                        broken.stored?;
                    }
                    listing.found = found;
                }
                _ => {}
            }
            Ok(listing)
        })
    }
}
