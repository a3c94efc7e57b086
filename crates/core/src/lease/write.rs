//! The writes of a holder: renew, complete and release. Each is one compare-and-swap on the last known
//! version. If the swap fails or its response is lost, the holder reads the record, and stops if it names another holder.

use std::pin::pin;

use super::machine::{self, Decision, HolderWrite, Op};
use super::parked::park;
use super::{Claim, MAX_ATTEMPTS, claim_timeout, pause};
use crate::store::record::{Record, State};
use crate::store::{Standing, StoreError, Stored, Swap, budget};
use crate::time::{Stopwatch, within};
use crate::timeouts::{FIRST_ATTEMPT_TIMEOUT, heartbeat_period};

impl Claim {
    /// Restarts the lease. The new lease counts from before the write was sent.
    ///
    /// # Errors
    /// [`StoreError`] if the store failed or took longer than a third of the lease, or ten seconds. The previous lease is
    /// then still in force.
    pub async fn renew(&mut self) -> Result<HolderWrite, StoreError> {
        if self.unwritten_chunks() > 0 {
            Box::pin(self.write_chunks()).await?;
        }
        self.renew_with(MAX_ATTEMPTS).await
    }

    /// Like [`renew`](Self::renew), with this many tries. It doesn't upload large step values, so it leaves their steps out.
    ///
    /// # Errors
    /// As [`renew`](Self::renew).
    pub(crate) async fn renew_with(&mut self, tries: u32) -> Result<HolderWrite, StoreError> {
        if self.record.data.len() < budget::MIN_BYTES {
            return self.renew_now(tries).await;
        }
        // Large records are renewed a few at a time, because together they could all time out on a slow link. Stop waiting
        // for a turn when only a third of the lease is left.
        let (store, max_wait) =
            (self.entry.store.clone(), self.left().saturating_sub(heartbeat_period(self.record.lease)));
        Box::pin(store.budget().renew(max_wait, || self.renew_now(tries))).await
    }

    async fn renew_now(&mut self, tries: u32) -> Result<HolderWrite, StoreError> {
        let limit = claim_timeout(self.record.lease);
        let renewed = within(limit, pin!(self.write_with_attempts(tries, &Op::Renew))).await;
        renewed.unwrap_or_else(|| {
            Err(StoreError::unanswered(format!("the renewal was not confirmed within {limit:?}")))
        })
    }

    /// Writes the operation, with a few tries. You may drop this future and call it again, because it recognizes its own
    /// earlier write in the record.
    ///
    /// # Errors
    /// [`StoreError`]. The store may have applied the write. Call again.
    pub async fn write(&mut self, op: &Op) -> Result<HolderWrite, StoreError> {
        self.write_with_attempts(MAX_ATTEMPTS, op).await
    }

    pub(crate) async fn write_with_attempts(
        &mut self,
        most: u32,
        op: &Op,
    ) -> Result<HolderWrite, StoreError> {
        let entry = self.entry.clone();
        entry.store.admission().bypass().run(pin!(self.try_write(most, op))).await
    }

    async fn try_write(&mut self, most: u32, op: &Op) -> Result<HolderWrite, StoreError> {
        let mut failed = None;
        for tries in 0..most {
            if self.unwritten_chunks() > 0 && !matches!(op, Op::Renew | Op::Complete(_)) {
                Box::pin(self.write_chunks()).await?;
            }
            let next = match self.decide(op) {
                Decision::Answer(commit) => return Ok(commit),
                Decision::Write(next) => next,
            };
            // For at-most-once work, `since` measures the key's TTL, so a renewal must not restart it.
            let leased = self.record.state == State::Claimed;
            let since =
                (leased && matches!(op, Op::Renew)).then(|| Stopwatch::start(self.entry.store.clock()));
            let swap = if tries == 0 {
                self.entry.swap_within(FIRST_ATTEMPT_TIMEOUT, Some(&self.version), &next).await
            } else {
                self.entry.swap(Some(&self.version), &next).await
            };
            let standing = match swap {
                Ok(Swap::Written(version)) => {
                    self.record = next;
                    self.version = version;
                    if let Some(since) = since {
                        self.since = since;
                    }
                    return Ok(HolderWrite::Recorded);
                }
                Ok(Swap::Lost(Standing::Is(stored))) => Ok(Some(*stored)),
                Ok(Swap::Lost(Standing::Absent)) => Ok(None),
                Ok(Swap::Lost(Standing::Unknown)) => self.entry.read().await,
                Err(error) if error.is_transient() => {
                    pause(tries).await;
                    if !failed.insert(error).may_have_written() {
                        continue;
                    }
                    // After a database failover, the read may reach a replica that doesn't have this claim yet. Don't conclude
                    // from such a read that the key is lost, but try the write again.
                    let is_behind = |found: &Option<Stored>| {
                        !self.left().is_zero()
                            && found.as_ref().is_none_or(|found| found.record.fence < self.record.fence)
                    };
                    match self.entry.read().await {
                        Ok(found) if is_behind(&found) => continue,
                        read => read,
                    }
                }
                Err(error) => return Err(error),
            };
            match standing {
                Ok(None) => return Ok(HolderWrite::FencedOut),
                // Another run has the key. Remember its record, but keep this run's lease length, which `left` needs.
                Ok(Some(stored)) if stored.record.holder != Some(self.holder) => {
                    *self.record = Record { lease: self.record.lease, ..stored.record };
                    return Ok(HolderWrite::FencedOut);
                }
                // This run is still the holder. Its write may or may not have been applied, and another run may have
                // changed the version without taking the key, as in `machine::block_claim`. Decide again from this record.
                Ok(Some(stored)) => {
                    if stored.version == self.version {
                        pause(tries).await;
                    }
                    self.rebase_on(stored);
                }
                Err(error) if error.is_transient() => {
                    pause(tries).await;
                    failed = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        Err(failed.unwrap_or_else(|| StoreError::unanswered(format!("not stored in {most} tries"))))
    }

    /// Adopts the store's record and version, but keeps the steps that this run has finished and not yet stored.
    pub(super) fn rebase_on(&mut self, stored: Stored) {
        let data = self.merge_steps(&stored.record.data);
        self.version = stored.version;
        *self.record = Record { data, ..stored.record };
    }

    pub(super) fn decide(&self, op: &Op) -> Decision {
        // Use the monotonic clock. If the wall clock jumped forward, an at-most-once key would expire early and run twice.
        let (held, stamp) = (|| self.since.steady(), self.entry.stamp());
        let mut decision = machine::write(op, self.holder, &self.record, held, stamp);
        if let (Decision::Write(next), Some(attempt)) = (&mut decision, &self.attempt) {
            attempt.amend_write(next, op, &self.record, held, stamp);
            if let Some(parked) = attempt.parked.as_ref().filter(|_| next.state == State::Released) {
                **next = park(next, parked, stamp);
            }
        }
        decision
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::key::{Consumer, Key};
    use crate::lease::{ClaimRequest, Entry, ReceiptFields, claim};
    use crate::random;
    use crate::store::chaos::{Chaos, Fault, On};
    use crate::store::record::RunMode;
    use crate::store::{Backend as _, Memory};

    /// A claim whose work has begun, on a store that fails on request.
    async fn holder() -> (Claim, Arc<Chaos>) {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let key = Key::new(Consumer::default(), "k").unwrap();
        let entry = Arc::new(Entry { store: chaos.clone().into(), key });
        let lease = Duration::from_secs(900);
        let Ok(Ok(mut claim)) =
            claim(entry, ClaimRequest::new(RunMode::Lock, lease, lease, random::id())).await
        else {
            panic!("not won")
        };
        claim.begin();
        chaos.take();
        (claim, chaos)
    }

    #[tokio::test(start_paused = true)]
    async fn a_holder_whose_record_was_rewritten_retries_without_a_pause() {
        let (mut holder, chaos) = holder().await;
        // Change only the version, as `machine::block_claim` does.
        let rewritten = Record { token: random::id(), ..(*holder.record).clone() };
        let answer = chaos.swap(&holder.entry.key, Some(&holder.version), &rewritten).await;
        assert!(matches!(answer, Ok(Swap::Written(_))), "{answer:?}");
        let began = Instant::now();
        assert_eq!(
            holder.write(&Op::Complete(ReceiptFields::default())).await.unwrap(),
            HolderWrite::Recorded
        );
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_tried_again() {
        for (swap, read, stored, swaps) in [
            (Fault::Fail, None, true, 2),
            (Fault::LoseAnswer, Some(Fault::Fail), true, 2),
            (Fault::LoseBefore, Some(Fault::Refuse), false, 1),
            (Fault::Refuse, None, false, 1),
        ] {
            let (mut holder, chaos) = holder().await;
            chaos.next(On::Swap, swap);
            if let Some(fault) = read {
                chaos.next(On::Read, fault);
            }
            let answer = holder.write(&Op::Complete(ReceiptFields::default())).await;
            assert_eq!(matches!(answer, Ok(HolderWrite::Recorded)), stored, "{swap:?} {read:?}: {answer:?}");
            assert_eq!(chaos.trips().swaps, swaps, "{swap:?} {read:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replaced_holder_is_told_at_its_last_try() {
        let (mut holder, chaos) = holder().await;
        let (lease, other) = (holder.record.lease, Some(random::id()));
        let taken =
            Record { holder: other, lease: lease * 2, token: random::id(), ..(*holder.record).clone() };
        let answer = chaos.swap(&holder.entry.key, Some(&holder.version), &taken).await;
        assert!(matches!(answer, Ok(Swap::Written(_))), "{answer:?}");
        assert_eq!(holder.renew_with(1).await.unwrap(), HolderWrite::FencedOut);
        // It knows the new holder, but keeps its own lease length.
        assert_eq!((holder.record.holder, holder.record.lease), (other, lease));
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_that_lacks_the_claim_does_not_end_the_write() {
        let (mut holder, _) = holder().await;
        let standby = Chaos::new(Arc::new(Memory::new()));
        holder.entry = Arc::new(Entry { store: standby.clone().into(), key: holder.entry.key.clone() });
        standby.always(On::Swap, Fault::LoseBefore);
        assert!(holder.write(&Op::Complete(ReceiptFields::default())).await.unwrap_err().is_transient());
        standby.heal();
        assert_eq!(
            holder.write(&Op::Complete(ReceiptFields::default())).await.unwrap(),
            HolderWrite::FencedOut
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_gives_up_after_six_tries() {
        let (mut holder, chaos) = holder().await;
        chaos.always(On::Swap, Fault::Fail);
        assert!(holder.write(&Op::Complete(ReceiptFields::default())).await.unwrap_err().is_transient());
        assert_eq!(chaos.trips().swaps, u64::from(MAX_ATTEMPTS));
    }
}
