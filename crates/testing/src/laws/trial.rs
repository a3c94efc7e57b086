//! Helpers for the tests: new keys, clients, and waiting for a condition.

use std::sync::Arc;
use std::time::Duration;

use super::{Breach, Subject, must};
use pushonce_core::key::{Consumer, Key, join};
use pushonce_core::random;
use pushonce_core::store::record::{Ended, Progress, Receipt, Record, RunMode, State};
use pushonce_core::store::{Store, StoreError, Stored, Swap, Version};
use pushonce_core::time::{Clock, Stopwatch, micros};

/// A lease and a ttl that can't end while a test runs.
pub(super) const LONG: Duration = Duration::from_secs(600);
/// How long to wait for a condition. Far shorter than [`LONG`], so no long lease ends meanwhile.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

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

    /// A lease that a test can wait for.
    pub(super) fn short(&self) -> Duration {
        self.subject.short()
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

    /// Waits until a [short](Self::short) lease or ttl of the key has expired.
    pub(super) async fn wait_for_expiry(&self, key: &Key) -> Result<Stored, Breach> {
        self.wait_for_age(key, self.short() + self.subject.grain()).await
    }

    /// Waits until the key's record has this age.
    pub(super) async fn wait_for_age(&self, key: &Key, age: Duration) -> Result<Stored, Breach> {
        let mut poller = self.poller("the record is old enough");
        loop {
            let stored = self.current(key).await?;
            if stored.age >= age {
                return Ok(stored);
            }
            poller.wait().await?;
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
        must!(
            self.since.elapsed() < POLL_TIMEOUT,
            "waited {POLL_TIMEOUT:?}, but this did not happen: {}",
            self.what
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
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
