//! `Chaos`: wraps a store and makes faults, for tests.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::record::{Id, Progress, State};
use super::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Standing, Store, StoreError, Stored, Swap, Version,
};
use crate::key::Key;
use crate::sync::lock;
use crate::{random, task};

/// Which calls get a fault. The kind of a write follows from its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum On {
    /// Every call.
    Any,
    /// A read.
    Read,
    /// Any write.
    Swap,
    /// A claim: a create, a take-over, or the mark of `at_most_once`.
    Claim,
    /// A claimed record written again with the same holder: a renewal, or the undo of another claim.
    Renew,
    /// The record becomes done.
    Complete,
    /// The record becomes released, after failed work or by an undo.
    Release,
}

impl On {
    fn covers(self, call: Self) -> bool {
        self == Self::Any || self == call || (self == Self::Swap && call != Self::Read)
    }
}

/// What happens to a call. For a read, each of the first four is a plain error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Not written, but the caller can't know that.
    LoseBefore,
    /// Written, but the caller can't know that.
    LoseAnswer,
    /// Written after this time, if its condition still holds. The caller gets an error at once.
    Late(Duration),
    /// Not written, and the caller knows that.
    Fail,
    /// Refused with a permanent error.
    Refuse,
    /// Carried out at once, with a response after this time.
    Stall(Duration),
}

/// How many calls were made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trips {
    /// Reads.
    pub reads: u64,
    /// Conditional writes, with any result.
    pub swaps: u64,
}

/// A [`Backend`] that passes calls on to another one, and makes some of them fail.
///
/// A fault of [`next`](Self::next) comes before one of [`always`](Self::always), and that before one of
/// [`random`](Self::random). To add faults while a test runs, keep it in an `Arc`, and give the layer
/// `Store::from(chaos.clone())`.
#[derive(Debug)]
pub struct Chaos {
    inner: Store,
    plan: Mutex<Plan>,
    // The newest version and holder of each key, to distinguish a renewal from a take-over.
    newest: Arc<Newest>,
}

type Newest = Mutex<HashMap<Key, (Version, Option<Id>)>>;

#[derive(Debug, Default)]
struct Plan {
    script: VecDeque<(On, Fault)>,
    standing: Vec<(On, Fault)>,
    seed: u64,
    share: f64,
    longest: Duration,
    trips: Trips,
}

impl Chaos {
    /// A store without faults, until you add some.
    pub fn new(inner: impl Into<Store>) -> Arc<Self> {
        Self::random(inner, 0, 0.0)
    }

    /// A store that makes about this share of its calls fail, from 0 to 1. The faults follow from the seed and the
    /// order of the calls. [`Fault::Refuse`] is not among them.
    pub fn random(inner: impl Into<Store>, seed: u64, share: f64) -> Arc<Self> {
        let plan = Plan { seed, share, longest: Duration::from_millis(100), ..Plan::default() };
        Arc::new(Self { inner: inner.into(), plan: Mutex::new(plan), newest: Arc::default() })
    }

    /// The longest random delay of a late write or a stall. Default 100 ms.
    pub fn longest(&self, delay: Duration) {
        lock(&self.plan).longest = delay;
    }

    /// Makes the next call of this kind fail. Several faults are used in the order in which you add them.
    pub fn next(&self, on: On, fault: Fault) {
        lock(&self.plan).script.push_back((on, fault));
    }

    /// Makes every call of this kind fail, until [`heal`](Self::heal).
    pub fn always(&self, on: On, fault: Fault) {
        lock(&self.plan).standing.push((on, fault));
    }

    /// Ends all faults. Late writes can still land.
    pub fn heal(&self) {
        let mut plan = lock(&self.plan);
        plan.script.clear();
        plan.standing.clear();
        plan.share = 0.0;
    }

    /// Whether a fault of [`next`](Self::next) is still unused.
    pub fn has_next(&self) -> bool {
        !lock(&self.plan).script.is_empty()
    }

    /// How many calls were made so far, with those that failed.
    pub fn trips(&self) -> Trips {
        lock(&self.plan).trips
    }

    /// Like [`trips`](Self::trips), and begins again at zero.
    pub fn take(&self) -> Trips {
        std::mem::take(&mut lock(&self.plan).trips)
    }

    /// The kind of a write.
    fn kind(&self, key: &Key, seen: Option<&Version>, next: &Record) -> On {
        match next.state {
            State::Released => On::Release,
            State::Done if next.receipt.as_ref().is_some_and(|r| r.progress == Progress::Started) => {
                On::Claim
            }
            State::Done => On::Complete,
            State::Claimed => {
                let newest = lock(&self.newest);
                let ours = newest
                    .get(key)
                    .is_some_and(|(version, holder)| Some(version) == seen && *holder == next.holder);
                if ours { On::Renew } else { On::Claim }
            }
        }
    }

    fn sent(&self, key: &Key, seen: Option<&Version>, next: &Record) -> Sent {
        Sent {
            inner: self.inner.clone(),
            newest: self.newest.clone(),
            key: key.clone(),
            seen: seen.cloned(),
            next: next.clone(),
        }
    }
}

/// A write on its way to the inner store. Its caller may have stopped waiting.
struct Sent {
    inner: Store,
    newest: Arc<Newest>,
    key: Key,
    seen: Option<Version>,
    next: Record,
}

impl Sent {
    async fn arrive(self) -> Result<Swap, StoreError> {
        let answer = self.inner.swap(&self.key, self.seen.as_ref(), &self.next).await?;
        Ok(match answer {
            Swap::Written(version) => {
                lock(&self.newest).insert(self.key, (version.clone(), self.next.holder));
                Swap::Written(version)
            }
            Swap::Lost(Standing::Is(stored)) => {
                lock(&self.newest).insert(self.key, (stored.version.clone(), stored.record.holder));
                Swap::Lost(Standing::Is(stored))
            }
            lost @ Swap::Lost(_) => lost,
        })
    }
}

impl Plan {
    fn fault(&mut self, call: On) -> Option<Fault> {
        if let Some(at) = self.script.iter().position(|(on, _)| on.covers(call)) {
            return self.script.remove(at).map(|(_, fault)| fault);
        }
        if let Some((_, fault)) = self.standing.iter().find(|(on, _)| on.covers(call)) {
            return Some(*fault);
        }
        if self.share <= 0.0 || random::share(&mut self.seed) >= self.share {
            return None;
        }
        let kind = random::splitmix(&mut self.seed) % 5;
        let delay = self.longest.mul_f64(random::share(&mut self.seed));
        Some(match kind {
            0 => Fault::LoseBefore,
            1 => Fault::LoseAnswer,
            2 => Fault::Late(delay),
            3 => Fault::Fail,
            _ => Fault::Stall(delay),
        })
    }
}

impl Backend for Chaos {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move {
            let fault = {
                let mut plan = lock(&self.plan);
                plan.trips.reads += 1;
                plan.fault(On::Read)
            };
            match fault {
                None | Some(Fault::Stall(_)) => {}
                Some(Fault::Refuse) => return Err(StoreError::refused("a planned fault")),
                Some(_) => return Err(StoreError::unavailable("a planned fault of a read")),
            }
            let stored = self.inner.read(key).await?;
            if let Some(stored) = &stored {
                lock(&self.newest).insert(key.clone(), (stored.version.clone(), stored.record.holder));
            }
            if let Some(Fault::Stall(delay)) = fault {
                tokio::time::sleep(delay).await;
            }
            Ok(stored)
        })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let kind = self.kind(key, seen, next);
            let fault = {
                let mut plan = lock(&self.plan);
                plan.trips.swaps += 1;
                plan.fault(kind)
            };
            let lost = || StoreError::unanswered("a planned fault of a write");
            let sent = self.sent(key, seen, next);
            match fault {
                None => sent.arrive().await,
                Some(Fault::LoseBefore) => Err(lost()),
                Some(Fault::LoseAnswer) => sent.arrive().await.and_then(|_| Err(lost())),
                Some(Fault::Late(delay)) => {
                    // A task of its own, because the caller's future is about to end.
                    task::spawn(async move {
                        tokio::time::sleep(delay).await;
                        let _ = sent.arrive().await;
                    });
                    Err(lost())
                }
                Some(Fault::Fail) => Err(StoreError::unavailable("a planned fault of a write")),
                Some(Fault::Refuse) => Err(StoreError::refused("a planned fault")),
                Some(Fault::Stall(delay)) => {
                    let answer = sent.arrive().await;
                    tokio::time::sleep(delay).await;
                    answer
                }
            }
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.inner.check()
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        self.inner.purge_expired(limit)
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        self.inner.list(filter, page)
    }

    /// The record is then blanked by a swap, which can have faults.
    fn delete<'a>(&'a self, _: &'a Key, _: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn inner(&self) -> Option<&dyn Backend> {
        Some(&*self.inner)
    }
}
