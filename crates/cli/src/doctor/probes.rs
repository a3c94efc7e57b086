//! Tests a store's conditional writes and its clock, each on a random key of a reserved consumer.

use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use pushonce::store::record::{RunMode, State};
use pushonce::store::{Record, Status, Store, Stored, Swap, Version};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::random;
use pushonce_core::time::micros;
use tokio::time::{Instant, sleep};

use super::report::{Checked, Verdict};
use crate::store::retry;

/// How many clients race for a key. One client would batch its writes, and the server would see no race.
pub(super) const CLIENTS: usize = 4;
/// When the store may delete a probe's record.
const PROBE_RETENTION: Duration = Duration::from_secs(10 * 60);
const PROBE_LEASE: Duration = Duration::from_millis(300);
/// Buckets report a lease as expired up to 7 s late.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(15);
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);
const WRITE_ATTEMPTS: u32 = 4;
/// Cloud Storage accepts one write of an object per second.
const RETRY_DELAY: Duration = Duration::from_millis(1100);
const ROUND_TRIP_SAMPLES: usize = 5;
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(250);

const CONSISTENCY: &str = "connect to one primary that supports conditional writes, without a cache or replica in \
    between; a SQL table must match `pushonce_sql::schema` and have no triggers";
const CLOCKS: &str = "synchronize the clocks of the store's servers and of this machine";

/// No handler can have this consumer.
pub(super) fn consumer() -> Consumer {
    Space::Doctor.consumer()
}

pub(super) async fn check_create(store: &Store) -> Checked {
    let probe = Probe::new(store);
    let version = probe.write(None).await?;
    ensure(probe.read().await?.version == version, "a read doesn't return the version just written")?;
    Ok(Verdict::passed("a new record is written and read back"))
}

pub(super) async fn check_round_trip(store: &Store) -> Checked {
    let mut samples = [Duration::ZERO; ROUND_TRIP_SAMPLES];
    for sample in &mut samples {
        let start = Instant::now();
        Probe::new(store).write(None).await?;
        *sample = start.elapsed();
    }
    samples.sort_unstable();
    let median = samples[ROUND_TRIP_SAMPLES / 2];
    let detail =
        format!("a write takes {:.1} ms from here, and a message needs two", median.as_secs_f64() * 1e3);
    if median > SLOW_ROUND_TRIP {
        return Err(Verdict::warning(
            detail,
            "run the service in the store's region, and check the store's load",
        ));
    }
    Ok(Verdict::passed(detail))
}

pub(super) async fn check_conflict(store: &Store) -> Checked {
    let probe = Probe::new(store);
    let first = probe.write(None).await?;
    ensure(probe.swap(None).await?.is_none(), "a key was created twice, so duplicates would run")?;
    ensure(probe.read().await?.version == first, "a rejected create changed the record")?;
    Ok(Verdict::passed("a second create of a key is rejected"))
}

pub(super) async fn check_stale_write(store: &Store) -> Checked {
    let probe = Probe::new(store);
    let stale = probe.write(None).await?;
    let current = probe.write(Some(&stale)).await?;
    let is_rejected = probe.swap(Some(&stale)).await?.is_none();
    ensure(is_rejected, "a write on an old version succeeded, so a replaced holder could still write")?;
    ensure(probe.read().await?.version == current, "a read doesn't return the latest version")?;
    Ok(Verdict::passed("a write on an old version is rejected"))
}

pub(super) async fn check_concurrent_claims(clients: &[Store]) -> Checked {
    let key = random_key();
    let probes: Vec<_> = clients.iter().map(|store| Probe { store, key: key.clone() }).collect();
    // Connects every client, so that the writes arrive together.
    try_join_all(probes.iter().map(Probe::find)).await?;
    let mut seen = None;
    for race in ["claims of a new key", "takeovers of a key"] {
        let results = try_join_all(probes.iter().map(|probe| probe.swap(seen.as_ref()))).await?;
        let mut winners: Vec<_> = results.into_iter().flatten().collect();
        ensure(winners.len() == 1, &format!("{} of {CLIENTS} concurrent {race} succeeded", winners.len()))?;
        seen = winners.pop();
        for stored in try_join_all(probes.iter().map(Probe::read)).await? {
            ensure(Some(stored.version) == seen, "a client doesn't see the winner's record")?;
        }
    }
    Ok(Verdict::passed(format!("one of {CLIENTS} clients wins a new key, and one wins its takeover")))
}

/// A lease and a ttl both expire by the age that the store reports.
pub(super) async fn check_expiry(store: &Store) -> Checked {
    let (probe, start) = (Probe::new(store), Instant::now());
    probe.write(None).await?;
    loop {
        let stored = probe.read().await?;
        if stored.age > start.elapsed() + CLOCK_TOLERANCE {
            let detail =
                format!("a new record is already {} s old, so leases expire early", stored.age.as_secs());
            return Err(Verdict::failed(detail, CLOCKS));
        }
        if Status::of(&stored).is_free() {
            probe.write(Some(&stored.version)).await?;
            return Ok(Verdict::passed("a lease expires, and its key can be taken over"));
        }
        if start.elapsed() > EXPIRY_TIMEOUT {
            return Err(Verdict::failed(
                format!("a lease of {PROBE_LEASE:?} is still held after {EXPIRY_TIMEOUT:?}"),
                CLOCKS,
            ));
        }
        sleep(PROBE_LEASE).await;
    }
}

/// One client's access to one throwaway key.
struct Probe<'a> {
    store: &'a Store,
    key: Key,
}

impl<'a> Probe<'a> {
    fn new(store: &'a Store) -> Self {
        Self { store, key: random_key() }
    }

    async fn find(&self) -> Result<Option<Stored>, Verdict> {
        Ok(retry(async || self.store.read(&self.key).await).await?)
    }

    async fn read(&self) -> Result<Stored, Verdict> {
        self.find()
            .await?
            .ok_or_else(|| Verdict::failed("a record that was just written is missing", CONSISTENCY))
    }

    /// A swap that must succeed.
    async fn write(&self, seen: Option<&Version>) -> Result<Version, Verdict> {
        self.swap(seen)
            .await?
            .ok_or_else(|| Verdict::failed("a write without a conflict was rejected", CONSISTENCY))
    }

    /// Writes a new claim, and returns its version unless it lost.
    async fn swap(&self, seen: Option<&Version>) -> Result<Option<Version>, Verdict> {
        let (record, mut attempt) = (new_claim(), 1);
        loop {
            match self.store.swap(&self.key, seen, &record).await {
                Ok(Swap::Written(version)) => return Ok(Some(version)),
                Ok(Swap::Lost(_)) if attempt == 1 => return Ok(None),
                // It may have lost to its own earlier attempt.
                Ok(Swap::Lost(_)) => {
                    let own = self.find().await?.filter(|stored| stored.record.token == record.token);
                    return Ok(own.map(|stored| stored.version));
                }
                Err(error) if error.is_transient() && attempt < WRITE_ATTEMPTS => sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.into()),
            }
            attempt += 1;
        }
    }
}

fn random_key() -> Key {
    Key::new(consumer(), random::id().to_string()).expect("an id is a valid key")
}

/// Not from the state machine, whose records are kept for at least a day.
fn new_claim() -> Record {
    let now = SystemTime::now();
    Record {
        state: State::Claimed,
        holder: Some(random::id()),
        token: random::id(),
        written: micros(now),
        expires: micros(now + PROBE_RETENTION),
        ..Record::blank(RunMode::Lock, PROBE_LEASE, PROBE_LEASE)
    }
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), Verdict> {
    if holds { Ok(()) } else { Err(Verdict::failed(otherwise, CONSISTENCY)) }
}
