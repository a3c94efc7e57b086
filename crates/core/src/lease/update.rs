//! Changes a record by reading, deciding and swapping, until a swap succeeds. For records that no run holds.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;

use super::entry::call_with_timeout;
use super::machine::Stamp;
use super::{Entry, MAX_ATTEMPTS, pause};
use crate::store::record::{Id, Record};
use crate::store::{Standing, StoreError, Stored, Swap};
use crate::timeouts::STORE_CALL_TIMEOUT;

/// What is known of the record before the first write.
#[derive(Debug)]
pub enum First {
    /// The key probably has no record. A create is tried before any read.
    Nothing,
    /// The record that this process has last read or written.
    Is(Stored),
    /// Nothing is known. The record is read first.
    Unread,
}

/// The decision about the current record.
#[derive(Debug)]
pub enum Amend<T> {
    /// Write this record, on the version that the decision is about.
    Write(Box<Record>, T),
    /// Write nothing.
    Leave(T),
}

/// The result of [`Entry::amend`].
#[derive(Debug)]
pub struct Amended<T> {
    /// The value of the last decision.
    pub value: T,
    /// The current record, as far as this process knows.
    pub latest: Option<Stored>,
    /// Whether the store had to be read.
    pub read: bool,
}

impl Entry {
    /// Calls `decide` with the current record, and writes its decision. If the record has changed meanwhile, it
    /// starts again.
    ///
    /// If the answer to a write is lost, the token in the record shows whether it landed. If the record was overwritten
    /// since, `decide` is called again. It must recognize its own earlier write by something that later writers keep.
    ///
    /// # Errors
    /// [`StoreError`], from `decide`, or from the store after some tries. `may_have_written` is about all of the
    /// writes.
    pub async fn amend<T>(
        &self,
        first: First,
        decide: impl FnMut(Option<&Stored>, Stamp) -> Result<Amend<T>, StoreError>,
    ) -> Result<Amended<T>, StoreError> {
        self.store.admission().bypass().run(pin!(self.try_amend(first, decide))).await
    }

    /// Deletes a record that no run holds, or blanks it if the store can't. Returns false if another write came first.
    pub async fn delete(&self, seen: &Stored) -> Result<bool, StoreError> {
        let delete = || self.store.delete(&self.key, &seen.version);
        let deleted = call_with_timeout(STORE_CALL_TIMEOUT, delete, StoreError::unanswered);
        if matches!(self.store.admission().bypass().run(pin!(deleted)).await, Ok(true)) {
            return Ok(true);
        }
        let blanked = self.amend(First::Is(seen.clone()), |current, stamp| {
            let Some(Stored { record, .. }) = current.filter(|current| current.version == seen.version)
            else {
                return Ok(Amend::Leave(current.is_none_or(|current| current.record.data.is_empty())));
            };
            let blank = Record { data: Bytes::new(), ttl: Duration::ZERO, ..record.clone() }.stamped(stamp);
            Ok(Amend::Write(Box::new(Record { expires: stamp.now, ..blank }), true))
        });
        Ok(blanked.await?.value)
    }

    async fn try_amend<T>(
        &self,
        first: First,
        mut decide: impl FnMut(Option<&Stored>, Stamp) -> Result<Amend<T>, StoreError>,
    ) -> Result<Amended<T>, StoreError> {
        let mut read = false;
        let mut faults = Faults::default();
        let mut standing = match first {
            First::Nothing => Standing::Absent,
            First::Is(stored) => Standing::Is(Box::new(stored)),
            First::Unread => Standing::Unknown,
        };
        // The tokens and values of the writes whose answers were lost. Each may still land.
        let mut unanswered: Vec<(Id, T)> = Vec::new();
        for tries in 0..=MAX_ATTEMPTS {
            let latest = match standing {
                Standing::Is(stored) => Some(*stored),
                Standing::Absent => None,
                Standing::Unknown => {
                    read = true;
                    match self.read().await {
                        Ok(latest) => latest,
                        Err(error) => {
                            faults.keep(error)?;
                            standing = Standing::Unknown;
                            pause(tries).await;
                            continue;
                        }
                    }
                }
            };
            let landed =
                |(token, _): &(Id, T)| latest.as_ref().is_some_and(|stored| stored.record.token == *token);
            if let Some(at) = unanswered.iter().position(landed) {
                return Ok(Amended { value: unanswered.swap_remove(at).1, latest, read });
            }
            let (next, value) = match decide(latest.as_ref(), self.stamp())? {
                Amend::Leave(value) => return Ok(Amended { value, latest, read }),
                Amend::Write(next, value) => (next, value),
            };
            // The last round only finds out whether the last write has landed.
            if tries == MAX_ATTEMPTS {
                break;
            }
            standing = match self.swap(latest.as_ref().map(|stored| &stored.version), &next).await {
                Ok(Swap::Written(version)) => {
                    let latest = Some(Stored { record: *next, version, age: Duration::ZERO });
                    return Ok(Amended { value, latest, read });
                }
                Ok(Swap::Lost(lost)) => {
                    // Retry the first conflict without a pause.
                    if tries > 0 {
                        pause(tries).await;
                    }
                    lost
                }
                Err(error) => {
                    if error.may_have_written() {
                        unanswered.push((next.token, value));
                    }
                    faults.keep(error)?;
                    pause(tries).await;
                    Standing::Unknown
                }
            };
        }
        Err(faults.over())
    }
}

/// The errors so far, from which the last one is made.
#[derive(Debug, Default)]
struct Faults {
    /// Whether one of the writes may have landed, or may land later.
    may_have_written: bool,
    last: Option<StoreError>,
}

impl Faults {
    /// Keeps a transient error, and returns any other.
    fn keep(&mut self, fault: StoreError) -> Result<(), StoreError> {
        if !fault.is_transient() {
            return Err(fault);
        }
        self.may_have_written |= fault.may_have_written();
        self.last = Some(fault);
        Ok(())
    }

    fn over(self) -> StoreError {
        match self.last {
            None => StoreError::unavailable(format!("others changed the record first, {MAX_ATTEMPTS} times")),
            Some(last) if last.may_have_written() || !self.may_have_written => last,
            Some(last) => StoreError::Unavailable {
                what: "an earlier write may have landed".to_owned(),
                may_have_written: true,
                source: Some(last.into()),
            },
        }
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::key::{Consumer, Key};
    use crate::store::Memory;
    use crate::store::chaos::{Chaos, Fault, On};
    use crate::store::record::RunMode;

    fn entry() -> (Entry, Arc<Chaos>) {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let key = Key::new(Consumer::default(), "k").unwrap();
        (Entry { store: chaos.clone().into(), key }, chaos)
    }

    /// Writes a record if the key has none.
    async fn put(entry: &Entry) -> Result<Amended<&'static str>, StoreError> {
        let decide = |standing: Option<&Stored>, stamp| {
            let blank = Record::blank(RunMode::Lock, Duration::ZERO, Duration::ZERO);
            Ok(match standing {
                Some(_) => Amend::Leave("found"),
                None => Amend::Write(Box::new(blank.stamped(stamp)), "written"),
            })
        };
        entry.amend(First::Nothing, decide).await
    }

    /// Adds a run to the record, or creates a record with one run.
    async fn count(entry: &Entry) -> Result<Amended<u32>, StoreError> {
        let decide = |standing: Option<&Stored>, stamp| {
            let blank = || Record::blank(RunMode::Lock, Duration::ZERO, Duration::ZERO);
            let found = standing.map_or_else(blank, |stored| stored.record.clone());
            let runs = found.runs + 1;
            Ok(Amend::Write(Box::new(Record { runs, ..found }.stamped(stamp)), runs))
        };
        entry.amend(First::Unread, decide).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_whose_answer_was_lost_keeps_its_value() {
        for (fault, read) in [(None, false), (Some(Fault::LoseAnswer), true), (Some(Fault::LoseBefore), true)]
        {
            let (entry, chaos) = entry();
            if let Some(fault) = fault {
                chaos.next(On::Swap, fault);
            }
            let first = put(&entry).await.unwrap();
            assert_eq!(
                (first.value, first.read, first.latest.is_some()),
                ("written", read, true),
                "{fault:?}"
            );
            let second = put(&entry).await.unwrap();
            assert_eq!((second.value, second.read), ("found", false), "{fault:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_read_finds_the_last_write() {
        let (entry, chaos) = entry();
        for _ in 1..MAX_ATTEMPTS {
            chaos.next(On::Swap, Fault::LoseBefore);
        }
        chaos.next(On::Swap, Fault::LoseAnswer);
        assert_eq!(count(&entry).await.unwrap().value, 1);
        assert_eq!(chaos.trips().swaps, u64::from(MAX_ATTEMPTS));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_tried_as_often_as_writes() {
        let (entry, chaos) = entry();
        for _ in 0..MAX_ATTEMPTS {
            chaos.next(On::Read, Fault::Fail);
        }
        assert!(count(&entry).await.unwrap_err().is_transient());
        assert_eq!((chaos.trips().reads, chaos.trips().swaps), (u64::from(MAX_ATTEMPTS) + 1, 0));
        assert_eq!(count(&entry).await.unwrap().value, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_tried_again() {
        for on in [On::Read, On::Swap] {
            let (entry, chaos) = entry();
            chaos.next(on, Fault::Refuse);
            assert!(!count(&entry).await.unwrap_err().is_transient());
            assert_eq!(chaos.trips().reads + chaos.trips().swaps, if on == On::Read { 1 } else { 2 });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_says_whether_any_write_may_have_landed() {
        for (first, later, may_have_written) in [
            (Fault::Fail, Fault::Fail, false),
            (Fault::LoseBefore, Fault::Fail, true),
            (Fault::Fail, Fault::LoseBefore, true),
        ] {
            let (entry, chaos) = entry();
            chaos.next(On::Swap, first);
            chaos.always(On::Swap, later);
            let error = put(&entry).await.unwrap_err();
            assert!(error.is_transient());
            assert_eq!(error.may_have_written(), may_have_written, "{first:?} {later:?}");
        }
    }

    /// Writes, but another writer is faster in each of the first `times` rounds.
    async fn overtaken(entry: &Entry, times: u32) -> (Result<Amended<()>, StoreError>, u32) {
        let blank =
            |stamp| Box::new(Record::blank(RunMode::Lock, Duration::ZERO, Duration::ZERO).stamped(stamp));
        let mut looks = 0;
        let amended = entry.amend(First::Unread, |standing, stamp| {
            looks += 1;
            if looks <= times {
                let seen = standing.map(|stored| &stored.version);
                let theirs = entry.store.swap(&entry.key, seen, &blank(entry.stamp())).now_or_never();
                assert!(matches!(theirs, Some(Ok(Swap::Written(_)))));
            }
            Ok(Amend::Write(blank(stamp), ()))
        });
        (amended.await, looks)
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_conflict_is_retried_without_a_pause() {
        let (entry, _) = entry();
        let began = tokio::time::Instant::now();
        let (amended, looks) = overtaken(&entry, 1).await;
        amended.unwrap();
        assert_eq!((looks, began.elapsed()), (2, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn endless_conflicts_end_in_an_error() {
        let (entry, chaos) = entry();
        let began = tokio::time::Instant::now();
        let (amended, looks) = overtaken(&entry, u32::MAX).await;
        let error = amended.unwrap_err();
        assert!(error.is_transient() && !error.may_have_written());
        // The other writer writes in each round, and this one in each but the last.
        assert_eq!((looks, chaos.trips().swaps), (MAX_ATTEMPTS + 1, u64::from(2 * MAX_ATTEMPTS + 1)));
        assert!(began.elapsed() >= Duration::from_millis(100), "{:?}", began.elapsed());
    }
}
