//! For operators: inspect a key, and reset it.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;

use super::reopen;
use crate::key::Key;
use crate::lease::machine::{self, Force};
use crate::lease::{Amend, Entry, First, Repair, Status, inline_steps, repair};
use crate::store::record::Record;
use crate::store::{Store, StoreError, Stored};

/// The record of a key, and what it means.
#[derive(Debug, Clone)]
pub struct Inspected {
    /// The record.
    pub record: Record,
    /// How long ago the key was claimed, renewed or completed, by the store's clock.
    pub age: Duration,
    /// The state of the key, by its record and its age.
    pub status: Status,
}

impl From<Stored> for Inspected {
    fn from(stored: Stored) -> Self {
        Self { age: stored.full_age(), status: Status::of(&stored), record: stored.record }
    }
}

/// The result of a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a key that is held was not reset"]
pub enum Reset {
    /// The key was reset. It is free, and its former holder can write nothing more.
    Freed,
    /// The key has no record, or is free. Nothing was written.
    Free,
    /// A run holds the key, and still does. Wait, or use force.
    Held {
        /// What is left of its lease.
        left: Duration,
    },
    /// Another run took the key meanwhile, and still has it. Inspect the key, and decide again.
    Overtaken,
}

/// The steps that a key has after its reset.
struct NewSteps {
    /// Those from which they were made, if that matters.
    replaces: Option<Bytes>,
    data: Bytes,
}

impl Store {
    /// Returns the record of a key and its status, if there is a record.
    ///
    /// ```
    /// use pushonce::{Store, guard::lock, key::IntoKey, store::Status};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = Store::memory();
    /// lock(("orders", "po-1"), &store).run(async { Ok(()) }).await?;
    /// let inspected = store.inspect(&("orders", "po-1").into_key()?).await?.ok_or("no record")?;
    /// assert!(matches!(inspected.status, Status::Done { .. }));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError`], after some tries. Call again.
    pub async fn inspect(&self, key: &Key) -> Result<Option<Inspected>, StoreError> {
        let entry = Entry { store: self.clone(), key: key.clone() };
        let Some(mut stored) = self.admission().bypass().run(pin!(entry.read_with_retry(1))).await? else {
            return Ok(None);
        };
        Box::pin(inline_steps(&entry, &mut stored.record)).await?;
        Ok(Some(stored.into()))
    }

    /// Sets a key free, so that the next claim wins it and its work runs again. The next run resumes after the steps
    /// that an unfinished run has kept ([`Lease::run_step`](crate::lease::Lease::run_step)). [`restart`](Self::restart)
    /// drops them.
    ///
    /// The record stays, so the fence keeps rising and the former holder can write nothing more. The next run learns
    /// from [`History::Unknown`](crate::lease::History::Unknown) that the effect may have happened.
    ///
    /// ```
    /// use pushonce::{Store, guard::lock, key::IntoKey, store::{Force, Reset}};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = Store::memory();
    /// lock(("orders", "po-1"), &store).run(async { Ok(()) }).await?;
    /// let key = ("orders", "po-1").into_key()?;
    /// assert_eq!(store.reset(&key, Force::No).await?, Reset::Freed);
    /// lock(&key, &store).run(async { Ok("again") }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError`], after some tries. The key may have been reset. Call again.
    pub async fn reset(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        self.set_free(key, force, None).await
    }

    /// Like [`reset`](Self::reset), but also drops the steps that the key keeps, so that the next run repeats them.
    ///
    /// # Errors
    /// As [`reset`](Self::reset).
    pub async fn restart(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        self.set_free(key, force, Some(NewSteps { replaces: None, data: Bytes::new() })).await
    }

    /// Like [`reset`](Self::reset), and changes one step.
    #[doc(hidden)]
    pub async fn repair_step(
        &self,
        key: &Key,
        force: Force,
        change: Repair<'_>,
    ) -> Result<Reset, StoreError> {
        let entry = Entry { store: self.clone(), key: key.clone() };
        let Some(Stored { record, .. }) = entry.read_with_retry(1).await? else { return Ok(Reset::Free) };
        let data = repair(&entry, &record, change).await?;
        self.set_free(key, force, Some(NewSteps { replaces: Some(record.data), data })).await
    }

    async fn set_free(&self, key: &Key, force: Force, steps: Option<NewSteps>) -> Result<Reset, StoreError> {
        let entry = Entry { store: self.clone(), key: key.clone() };
        let mut first = None;
        let reset = entry.amend(First::Unread, |standing, stamp| {
            let Some(stored) = standing else { return Ok(Amend::Leave(Reset::Free)) };
            // The operator decided about the holder that was found first, and about no other.
            let is_other = *first.get_or_insert(stored.record.holder) != stored.record.holder;
            let steps = steps.as_ref().filter(|steps| steps.data != stored.record.data);
            if steps.and_then(|steps| steps.replaces.as_ref()).is_some_and(|old| *old != stored.record.data) {
                return Ok(Amend::Leave(Reset::Overtaken));
            }
            let write = |mut next: Box<Record>| {
                // An expired key has lost its steps.
                if let Some(steps) = steps.filter(|_| !next.data.is_empty()) {
                    next.data = steps.data.clone();
                }
                Amend::Write(next, Reset::Freed)
            };
            Ok(match reopen::reset(stored, force, stamp) {
                machine::Reset::Free if steps.is_some() => {
                    write(Box::new(machine::higher(stored.record.clone(), stamp).stamped(stamp)))
                }
                machine::Reset::Free => Amend::Leave(Reset::Free),
                _ if is_other => Amend::Leave(Reset::Overtaken),
                machine::Reset::Held { left } => Amend::Leave(Reset::Held { left }),
                machine::Reset::Write(next) => write(next),
            })
        });
        Ok(reset.await?.value)
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::key::Consumer;
    use crate::lease::{Claim, ClaimRequest, Entry, HolderWrite, MAX_ATTEMPTS, Op, claim};
    use crate::random;
    use crate::store::Memory;
    use crate::store::chaos::{Chaos, Fault, On};
    use crate::store::record::{Ended, RunMode};

    /// A key that is held, behind a store that makes faults.
    async fn held() -> (Arc<Chaos>, Key, Claim) {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let key = Key::new(Consumer::default(), "k").unwrap();
        let entry = Arc::new(Entry { store: chaos.clone().into(), key: key.clone() });
        let lease = Duration::from_secs(900);
        let Ok(Ok(mut claim)) =
            claim(entry, ClaimRequest::new(RunMode::Lock, lease, lease, random::id())).await
        else {
            panic!("not won")
        };
        claim.begin();
        chaos.take();
        (chaos, key, claim)
    }

    #[tokio::test(start_paused = true)]
    async fn inspect_tries_again_until_it_gives_up() {
        for (fault, times, reads, seen) in [
            (Fault::Fail, 1, 2, true),
            (Fault::Fail, MAX_ATTEMPTS - 1, MAX_ATTEMPTS, true),
            (Fault::Fail, MAX_ATTEMPTS, MAX_ATTEMPTS, false),
            (Fault::Refuse, 1, 1, false),
        ] {
            let (chaos, key, _claim) = held().await;
            for _ in 0..times {
                chaos.next(On::Read, fault);
            }
            let looked = Store::from(&chaos).inspect(&key).await;
            assert_eq!(looked.is_ok(), seen, "{fault:?} {times}: {looked:?}");
            assert_eq!(chaos.take().reads, u64::from(reads), "{fault:?} {times}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reset_whose_answer_was_lost_is_reported_once() {
        for (fault, freed, swaps) in [
            (Fault::Fail, true, 2),
            (Fault::LoseBefore, true, 2),
            (Fault::LoseAnswer, true, 1),
            (Fault::Refuse, false, 1),
        ] {
            let (chaos, key, _claim) = held().await;
            chaos.next(On::Swap, fault);
            let first = Store::from(&chaos).reset(&key, Force::Yes).await;
            assert_eq!((first.ok(), chaos.take().swaps), (freed.then_some(Reset::Freed), swaps), "{fault:?}");
            let second = Store::from(&chaos).reset(&key, Force::Yes).await.unwrap();
            assert_eq!(second, if freed { Reset::Free } else { Reset::Freed }, "{fault:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reset_that_lands_late_is_reported() {
        let (chaos, key, _claim) = held().await;
        chaos.next(On::Swap, Fault::Late(Duration::from_secs(1)));
        chaos.next(On::Read, Fault::Stall(Duration::ZERO));
        // The second read returns the old record, and the first write lands before the second one is sent.
        chaos.next(On::Read, Fault::Stall(Duration::from_secs(2)));
        assert_eq!(Store::from(&chaos).reset(&key, Force::Yes).await.unwrap(), Reset::Freed);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_that_its_holder_released_was_not_freed_by_the_reset() {
        let (chaos, key, mut claim) = held().await;
        // The reset's first write gets no answer, and the holder releases the key before the next read.
        chaos.next(On::Swap, Fault::LoseBefore);
        let store = Store::from(&chaos);
        let reset = store.reset(&key, Force::Yes);
        let release = async {
            tokio::task::yield_now().await;
            claim.write(&Op::Release(Ended::Failed)).await
        };
        let (reset, released) = tokio::join!(reset, release);
        assert_eq!((reset.unwrap(), released.unwrap()), (Reset::Free, HolderWrite::Recorded));
    }

    #[tokio::test]
    async fn only_a_restart_drops_the_steps_of_a_held_key() {
        for restarts in [false, true] {
            let (chaos, key, mut claim) = held().await;
            claim.record.data = Bytes::from_static(b"{\"steps\":[]}");
            assert_eq!(claim.renew().await.unwrap(), HolderWrite::Recorded);
            let store = Store::from(chaos);
            let freed = if restarts {
                store.restart(&key, Force::Yes).await
            } else {
                store.reset(&key, Force::Yes).await
            };
            assert_eq!(freed.unwrap(), Reset::Freed);
            assert_eq!(store.read(&key).await.unwrap().unwrap().record.data.is_empty(), restarts);
        }
    }
}
