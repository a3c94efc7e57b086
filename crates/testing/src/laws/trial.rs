//! Helpers for the tests: new keys, clients, and waiting for a condition.

use std::sync::Arc;
use std::time::Duration;

use super::{Breach, Subject, must};
use pushonce_core::key::{Consumer, Key, join};
use pushonce_core::lease::Claim;
use pushonce_core::random;
use pushonce_core::store::record::{Ended, Progress, Receipt, Record, RunMode, State};
use pushonce_core::store::{Store, StoreError, Stored, Swap, Version};
use pushonce_core::time::{Clock, Stopwatch, micros};

/// A lease and a ttl that can't end while a test runs.
pub(super) const LONG: Duration = Duration::from_hours(1);
/// A lease and a ttl that end at once. No client asks for this lease, because a claim times out after a third of it.
pub(super) const MOMENT: Duration = Duration::from_millis(1);
/// How long to wait for a condition. Far shorter than [`LONG`], so no long lease ends meanwhile.
const POLL_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One run of a test, with its own keys.
#[derive(Debug)]
pub(crate) struct Trial {
    subject: Arc<dyn Subject>,
    store: Store,
    consumer: Consumer,
    /// Makes the keys unique in a key space that all runs share.
    scope: Option<String>,
}

impl std::fmt::Debug for dyn Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store().fmt(f)
    }
}

impl Trial {
    pub(super) fn new(subject: Arc<dyn Subject>, store: Store) -> Self {
        let run = format!("law-{}", random::id());
        let (consumer, scope) = match subject.space() {
            Some(space) => (space.consumer(), Some(run)),
            // This name is always valid.
            None => (Consumer::new(run).unwrap_or_default(), None),
        };
        Self { subject, store, consumer, scope }
    }

    pub(super) fn subject(&self) -> &dyn Subject {
        &*self.subject
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// An age that the store can tell from zero.
    pub(super) fn noticeable(&self) -> Duration {
        self.subject.grain() + Duration::from_millis(100)
    }

    /// The start of every key of this run, as text.
    pub(super) fn prefix(&self) -> String {
        let scope = self.scope.iter().map(|scope| format!("{}.{scope}|", scope.len()));
        format!("{}:{}", self.consumer, scope.collect::<String>())
    }

    pub(super) fn key(&self, text: &str) -> Result<Key, Breach> {
        let text = self
            .scope
            .as_ref()
            .map_or_else(|| text.to_owned(), |scope| join(&[scope.clone(), text.to_owned()]));
        Key::new(self.consumer.clone(), text).map_err(|error| Breach::new(error.to_string()))
    }

    /// A record that was written now, with a new token and most fields set.
    pub(super) fn record(&self) -> Record {
        Record {
            state: State::Claimed,
            fence: 7,
            holder: Some(random::id()),
            token: random::id(),
            ended: Ended::Failed,
            runs: 3,
            written: micros(self.store.clock().wall()),
            // Far in the future, so that garbage collection doesn't remove it.
            expires: 4_000_000_000_000_000,
            ..Record::blank(RunMode::Lock, LONG, LONG)
        }
    }

    pub(super) fn stopwatch(&self) -> Stopwatch {
        Stopwatch::start(self.store.clock())
    }

    pub(super) fn poller(&self, what: &'static str) -> Poller {
        Poller::new(self.store.clock(), what)
    }

    /// Reads the key's record. Tries again if the store fails for a moment.
    pub(super) async fn read(&self, key: &Key) -> Result<Option<Stored>, Breach> {
        Ok(self.poller("a read gets a response").retry(|| self.store.read(key)).await??)
    }

    /// Reads the key's record, which must exist.
    pub(super) async fn current(&self, key: &Key) -> Result<Stored, Breach> {
        self.read(key).await?.ok_or_else(|| Breach::new("the key has no record"))
    }

    /// Swaps once. Tries again only if the store certainly didn't write.
    pub(super) async fn swap(
        &self,
        key: &Key,
        seen: Option<&Version>,
        next: &Record,
    ) -> Result<Swap, Breach> {
        let mut poller = self.poller("a write gets a response");
        loop {
            match self.store.swap(key, seen, next).await {
                Err(error) if error.is_transient() && !error.may_have_written() => poller.wait().await?,
                result => return Ok(result?),
            }
        }
    }

    /// A swap that must succeed.
    pub(super) async fn write(
        &self,
        key: &Key,
        seen: Option<&Version>,
        next: &Record,
    ) -> Result<Version, Breach> {
        match self.swap(key, seen, next).await? {
            Swap::Written(version) => Ok(version),
            Swap::Lost(_) => Err(Breach::new("a write with the right version was lost")),
        }
    }

    /// A swap that must be lost.
    pub(super) async fn lose(&self, key: &Key, seen: Option<&Version>, next: &Record) -> Result<(), Breach> {
        match self.swap(key, seen, next).await? {
            Swap::Written(_) => Err(Breach::new("a write with the wrong version succeeded")),
            Swap::Lost(_) => Ok(()),
        }
    }

    /// Changes a claim's record in the store, and lets its holder know the new version.
    pub(super) async fn rewrite(&self, claim: &mut Claim, change: fn(&mut Record)) -> Result<(), Breach> {
        let mut poller = self.poller("a claim is rewritten");
        loop {
            let Stored { mut record, version, .. } = self.current(&claim.entry.key).await?;
            change(&mut record);
            record.token = random::id();
            match self.store.swap(&claim.entry.key, Some(&version), &record).await {
                Ok(Swap::Written(version)) => {
                    *claim.record = record;
                    claim.version = version;
                    return Ok(());
                }
                Err(error) if !error.is_transient() => return Err(error.into()),
                Ok(Swap::Lost(_)) | Err(_) => poller.wait().await?,
            }
        }
    }

    /// Cuts a claim's lease to a [`MOMENT`].
    pub(super) async fn shorten(&self, claim: &mut Claim) -> Result<(), Breach> {
        self.rewrite(claim, |record| record.lease = MOMENT).await
    }

    /// Lets a claim's lease expire. The store's own clock must still end it, so a store that never ages is caught.
    pub(super) async fn expire(&self, claim: &mut Claim) -> Result<Stored, Breach> {
        self.shorten(claim).await?;
        self.wait_for_expiry(&claim.entry.key).await
    }

    /// Claims the key, and returns when the lease has expired.
    pub(super) async fn expired_claim(&self, key: &Key) -> Result<Claim, Breach> {
        let mut claim = self.client(key).wins().await?;
        self.expire(&mut claim).await?;
        Ok(claim)
    }

    /// Waits until a lease or ttl of a [`MOMENT`] has expired.
    pub(super) async fn wait_for_expiry(&self, key: &Key) -> Result<Stored, Breach> {
        self.wait_for_age(key, MOMENT + self.subject.grain()).await
    }

    /// Waits until the key's record has this age.
    pub(super) async fn wait_for_age(&self, key: &Key, age: Duration) -> Result<Stored, Breach> {
        let mut poller = self.poller("the record is old enough");
        loop {
            let stored = self.current(key).await?;
            if stored.age >= age {
                return Ok(stored);
            }
            poller.wait_for(age - stored.age).await?;
        }
    }
}

/// Waits for a condition in small steps, up to a limit.
#[derive(Debug)]
pub(super) struct Poller {
    since: Stopwatch,
    what: &'static str,
}

impl Poller {
    pub(super) fn new(clock: &Arc<dyn Clock>, what: &'static str) -> Self {
        Self { since: Stopwatch::start(clock), what }
    }

    /// Repeats a store call until it succeeds or fails permanently.
    pub(super) async fn retry<T, F>(mut self, call: impl Fn() -> F) -> Result<Result<T, StoreError>, Breach>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        loop {
            match call().await {
                Err(error) if error.is_transient() => self.wait().await?,
                result => return Ok(result),
            }
        }
    }

    pub(super) async fn wait(&mut self) -> Result<(), Breach> {
        self.wait_for(POLL_INTERVAL).await
    }

    async fn wait_for(&mut self, pause: Duration) -> Result<(), Breach> {
        // Some tests make the wall clock jump.
        must!(
            self.since.steady() < POLL_TIMEOUT,
            "waited {POLL_TIMEOUT:?}, but this did not happen: {}",
            self.what
        );
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// What a duplicate learns about the earlier run.
pub(super) fn progress(receipt: Option<&Receipt>) -> Option<Progress> {
    receipt.map(|receipt| receipt.progress)
}

pub(super) fn expect_progress(receipt: Option<&Receipt>, expected: Progress) -> Result<(), Breach> {
    must!(progress(receipt) == Some(expected), "a duplicate got the receipt {receipt:?}");
    Ok(())
}
