//! Claims a key, by creating its record or by taking over one that is free.
//!
//! `machine.rs` decides what to write. This file sends that write, and recovers from a lost response: it reads the record,
//! and the holder id there shows whether this run's write was applied.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::machine::{self, ClaimDenied, ClaimRequest, HolderWrite, Op};
use super::parked::unpark;
use super::tracking::{OpenAttempt, Tracking};
use super::{Contender, Entry, MAX_ATTEMPTS, Terms, claim_timeout, pause, undo};
use crate::steps::Journal;
use crate::store::record::{Id, Receipt, Record, RunMode, State};
use crate::store::{Standing, StoreError, Stored, Swap, Version};
use crate::time::{Stopwatch, micros, within};
use crate::timeouts::UNDO_TIMEOUT;

/// A key that this run holds, with its last known record and version.
///
/// Dropping it before the work has begun frees the key in the background. After that, the work may still be running, so
/// dropping it leaves the lease to expire.
#[derive(Debug)]
#[must_use = "a claim that is dropped is given back"]
pub struct Claim {
    /// The key and its store.
    pub entry: Arc<Entry>,
    /// The random id of this claim. The run holds the key for as long as the record names this holder.
    pub holder: Id,
    /// The last known record.
    pub record: Box<Record>,
    /// The last known version. The next write succeeds only if the store still has it.
    pub version: Version,
    /// The receipt that the key had before this claim. It is restored if the work never begins.
    pub found: Option<Receipt>,
    /// Started before the claim or its last renewal was sent, so the holder sees its lease expire before other runs do.
    pub since: Stopwatch,
    /// True until the work begins.
    pub(super) idle: bool,
    /// True if another route with the same consumer name recorded the key's steps.
    pub(crate) has_foreign_steps: bool,
    /// The key's recorded steps. They are decoded when the work calls its first step.
    pub(crate) journal: Option<Box<Journal>>,
    /// The time limit of the work. Large step values are stored in separate records, which must not expire before it.
    pub(crate) time_limit: Duration,
    /// Set if the run adds its time and error to the list of attempts that `pushonce show` prints.
    pub(crate) attempt: Option<OpenAttempt>,
}

impl Claim {
    /// Creates a claim that doesn't free the key when it is dropped.
    pub(super) fn new(
        entry: Arc<Entry>,
        holder: Id,
        record: Box<Record>,
        version: Version,
        since: Stopwatch,
    ) -> Self {
        let (found, idle, has_foreign_steps, journal, attempt, time_limit) = Default::default();
        Self {
            entry,
            holder,
            record,
            version,
            found,
            since,
            idle,
            has_foreign_steps,
            journal,
            time_limit,
            attempt,
        }
    }

    /// What is left of the lease, by this process's clock.
    pub fn left(&self) -> Duration {
        self.record.lease.saturating_sub(self.since.elapsed())
    }

    /// Whether more than half of the lease is left, so that work may begin. At-most-once work may always begin, because no
    /// other run can take its key.
    pub fn is_fresh(&self) -> bool {
        self.record.mode == RunMode::AtMostOnce || self.left() > self.record.lease / 2
    }

    /// Call it when the work begins. Dropping the claim then no longer frees the key, because the side effect may be under way.
    pub fn begin(&mut self) {
        self.idle = false;
    }

    pub(crate) fn track(&mut self, tracking: Tracking) {
        let began = micros(self.since.wall());
        let (failure, request, parked, steps, forgets_failures) = Default::default();
        let attempt = OpenAttempt { tracking, began, failure, request, parked, steps, forgets_failures };
        self.attempt = Some(attempt);
    }

    /// Frees a key whose work never began. If the store takes over two seconds, this continues in the background.
    pub async fn give_back(mut self) {
        let op = Op::Undo(self.found.clone());
        if matches!(within(UNDO_TIMEOUT, pin!(self.write(&op))).await, Some(Ok(_))) {
            self.idle = false;
        }
    }

    /// Copies the claim, so that a background task or a transaction can complete or release the key.
    pub fn twin(&self) -> Self {
        let (record, version, since) = (self.record.clone(), self.version.clone(), self.since.clone());
        let mut twin = Self::new(self.entry.clone(), self.holder, record, version, since);
        (twin.found, twin.time_limit) = (self.found.clone(), self.time_limit);
        (twin.journal, twin.attempt) = (self.journal.clone(), self.attempt.clone());
        twin
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.idle {
            undo::give_back(self);
        }
    }
}

/// Claims the key. It tries to create the record without reading first, so a new message costs one round trip. A mutex
/// reads first, because its key usually has a record. [`ClaimDenied`] says why the claim was denied.
///
/// # Errors
/// [`StoreError`] if the store is overloaded, failed, or took longer than a third of the lease or ten seconds. Don't
/// start the work. A write that the store may still apply is undone in the background.
pub async fn claim(
    entry: Arc<Entry>,
    request: ClaimRequest,
) -> Result<Result<Claim, ClaimDenied>, StoreError> {
    claim_as(&mut Contender::default(), &entry, request).await
}

/// Like [`claim`], for a run that waits for a busy key. `contender` keeps its state between the tries.
pub(crate) async fn claim_as(
    contender: &mut Contender,
    entry: &Arc<Entry>,
    request: ClaimRequest,
) -> Result<Result<Claim, ClaimDenied>, StoreError> {
    let limit = claim_timeout(request.lease);
    let store = &entry.store;
    let (permit, waited) = match store.try_admit() {
        Some(permit) => (permit, Duration::ZERO),
        None if contender.is_admitted => (store.admission().bypass(), Duration::ZERO),
        None => {
            let began = Instant::now();
            (Box::pin(store.admit_within(limit)).await?, began.elapsed().min(limit / 2))
        }
    };
    let entry = entry.clone();
    let mut attempt =
        Attempt { entry, request, standing: None, found: None, since: None, sent: false, failed: None };
    let claimed = within(limit - waited, pin!(permit.run(pin!(attempt.run(contender))))).await;
    match claimed.unwrap_or_else(|| {
        let what = format!("the claim was not confirmed within {limit:?}");
        let source = attempt.failed.take().map(Into::into);
        Err(StoreError::Unavailable { what, may_have_written: true, source })
    }) {
        Ok(Ok(claim)) if claim.is_fresh() => Ok(Ok(claim)),
        Ok(Ok(claim)) => Box::pin(attempt.ensure_fresh(claim)).await,
        // This run won't start its work. If the store applied its timed-out write later, the key would be held by nobody
        // until the lease expired, so undo that write.
        answer => {
            attempt.abandon();
            answer
        }
    }
}

struct Attempt {
    entry: Arc<Entry>,
    request: ClaimRequest,
    /// The last known record. The next write is conditional on its version.
    standing: Option<Box<Stored>>,
    /// The receipt that the record had before the last write. An at-most-once claim overwrites it, and an undo restores it.
    found: Option<Receipt>,
    /// Started just before the first write that may have claimed the key.
    since: Option<Stopwatch>,
    /// Whether a write got no response, so that the store may still apply it to `standing`.
    sent: bool,
    /// Why the last write failed.
    failed: Option<StoreError>,
}

impl Attempt {
    async fn run(&mut self, contender: &mut Contender) -> Result<Result<Claim, ClaimDenied>, StoreError> {
        if self.request.mode == RunMode::Mutex {
            Box::pin(self.read_with_retry(0)).await?;
        } else {
            self.standing = contender.take_seen();
        }
        let mut tries = 0;
        loop {
            if let Some(claim) = self.find_own_claim() {
                return Ok(Ok(claim));
            }
            let terms = match self.standing.as_ref().map(|stored| contender.examine(&self.entry, stored)) {
                Some(Err(left)) => return Ok(Err(ClaimDenied::Held { left })),
                Some(Ok(terms)) => terms,
                None => Terms::default(),
            };
            let since = Stopwatch::start(self.entry.store.clock());
            let stamp = Entry::stamp_at(since.wall());
            let unparked = self.standing.as_ref().and_then(|stored| unpark(stored, terms.unparks));
            let standing = unparked.as_deref().or(self.standing.as_deref());
            let canonical = contender.options.canonical_digest.as_deref();
            let mut next = match machine::claim(&self.request, canonical, standing, stamp) {
                Ok(next) => next,
                Err(taken) => return Ok(Err(taken)),
            };
            if let Some(tracking) =
                contender.options.tracking.as_ref().filter(|_| self.request.mode != RunMode::Mutex)
            {
                tracking.amend_claim(&mut next, standing, terms.resumes, &self.request, stamp);
            }
            if let Some(versioned) =
                contender.options.versioned.as_ref().filter(|_| self.request.mode == RunMode::Mutex)
                && let Err(stale) = versioned.raise(&mut next, contender.has_steps, stamp)
            {
                contender.stale = Some(Box::new(stale));
                return Ok(Err(ClaimDenied::Held { left: Duration::ZERO }));
            }
            if let Some(versioned) =
                contender.options.versioned.as_ref().filter(|_| self.request.mode != RunMode::Mutex)
            {
                versioned.mark_key(&mut next);
            }
            if tries >= MAX_ATTEMPTS {
                return Err(StoreError::unanswered(format!(
                    "the claim was not decided in {MAX_ATTEMPTS} tries"
                )));
            }
            let earlier = self.sent;
            if !earlier {
                self.since = Some(since);
            }
            self.sent = true;
            self.found = self.standing.as_ref().and_then(|stored| stored.record.receipt.clone());
            let seen = self.standing.as_ref().map(|stored| &stored.version);
            let answer = self.entry.swap(seen, &next).await;
            // If this write got a definite response, it is settled. An earlier write that timed out is not.
            self.sent = earlier || answer.as_ref().is_err_and(StoreError::may_have_written);
            match answer {
                Ok(Swap::Written(version)) => return Ok(Ok(self.to_claim(next, version))),
                Ok(Swap::Lost(Standing::Is(stored))) => self.observe(Some(stored)),
                Ok(Swap::Lost(Standing::Absent)) => {
                    self.observe(None);
                    pause(tries).await;
                }
                Ok(Swap::Lost(Standing::Unknown)) => {
                    if tries > 0 {
                        pause(tries).await;
                    }
                    Box::pin(self.read_with_retry(tries)).await?;
                }
                Err(error) if error.is_transient() => {
                    if tries + 1 >= MAX_ATTEMPTS {
                        return Err(error);
                    }
                    self.failed = Some(error);
                    pause(tries).await;
                    // Read even if nothing was written. A store that rejects writes can still show that the key is done.
                    Box::pin(self.read_with_retry(tries)).await?;
                }
                Err(error) => return Err(error),
            }
            tries += 1;
        }
    }

    async fn read_with_retry(&mut self, tries: u32) -> Result<(), StoreError> {
        let standing = self.entry.read_with_retry(tries).await?;
        self.observe(standing.map(Box::new));
        Ok(())
    }

    /// Remembers the current record. If another run has changed its version, this run's timed-out writes will fail their
    /// condition, so they need no undo.
    fn observe(&mut self, standing: Option<Box<Stored>>) {
        let version = |stored: &Option<Box<Stored>>| stored.as_ref().map(|stored| stored.version.clone());
        let ours = standing.as_ref().is_some_and(|stored| stored.record.holder == Some(self.request.holder));
        if version(&standing) != version(&self.standing) && !ours {
            self.sent = false;
        }
        self.standing = standing;
    }

    /// Returns the claim if the record names this run as its holder, which means that a write succeeded but its response
    /// was lost.
    fn find_own_claim(&self) -> Option<Claim> {
        let stored = self.standing.as_ref()?;
        let ours =
            stored.record.holder == Some(self.request.holder) && stored.record.state != State::Released;
        ours.then(|| self.to_claim(Box::new(stored.record.clone()), stored.version.clone()))
    }

    fn to_claim(&self, record: Box<Record>, version: Version) -> Claim {
        let since = self.since.clone().unwrap_or_else(|| Stopwatch::start(self.entry.store.clock()));
        let mut claim = Claim::new(self.entry.clone(), self.request.holder, record, version, since);
        (claim.found, claim.idle) = (self.found.clone(), true);
        claim
    }

    /// Returns the claim if more than half of its lease is left. Otherwise it renews the lease first.
    async fn ensure_fresh(&self, mut claim: Claim) -> Result<Result<Claim, ClaimDenied>, StoreError> {
        for _ in 0..2 {
            if claim.is_fresh() {
                return Ok(Ok(claim));
            }
            if Box::pin(claim.renew()).await? != HolderWrite::Recorded {
                let what = "another run took the key over before the response to this claim was read";
                return Err(StoreError::unavailable(what));
            }
        }
        if claim.is_fresh() {
            return Ok(Ok(claim));
        }
        // Dropping the claim frees the key.
        Err(StoreError::unavailable(format!(
            "it is too slow for a lease of {:?}: less than half of it was left when the key was claimed",
            self.request.lease
        )))
    }

    fn abandon(self) {
        if self.sent {
            undo::block_claim(self.entry, self.request, self.standing);
        }
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;
