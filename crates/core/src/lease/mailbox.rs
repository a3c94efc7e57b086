//! The mailbox of a key: one record, in which each name is written once, by a signal or by its waiter's timeout.
//!
//! Each change reads the mailbox, then the key, and writes on the mailbox's version. A success is followed by a sweep,
//! so a change that has seen the key unfinished can't land after that.
//!
//! A signal belongs to a key's work as an event does: from a ttl before that work began, but never before the earlier
//! work's ttl has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Amend, Entry, First, MAX_ATTEMPTS, Status, pause};
use crate::history::{KeyHistory, event_name};
use crate::key::spaces::hash;
use crate::key::{Consumer, Key};
use crate::store::record::{Record, State, Verb};
use crate::store::{Store, StoreError, Stored};
use crate::time::{duration_micros, micros};
use crate::verbs::DEFAULT_TTL;

/// The most bytes of JSON in the signals of one key.
pub const SIGNALS_LIMIT: usize = 32 * 1024;
/// The most signals of one key, and the most timeouts. With [`SIGNALS_LIMIT`] they fit one record.
pub const MAX_SIGNALS: usize = 200;
/// Longer than the longest sleep, because a sleep before the wait doesn't renew the record.
const OPEN_TTL: Duration = Duration::from_secs(400 * 24 * 60 * 60);

/// How a wait has ended.
#[doc(hidden)]
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitEnd {
    Signal(Box<RawValue>),
    Timeout,
}

impl std::fmt::Debug for WaitEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if matches!(self, Self::Timeout) { "Timeout" } else { "Signal" })
    }
}

/// What has become of a signal.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Posted {
    New,
    Repeated,
    Late,
    /// It would exceed a limit.
    Full,
}

#[derive(Clone, Serialize, Deserialize)]
struct Slot {
    at_us: u64,
    /// `None` for a signal whose value is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<WaitEnd>,
}

/// By a short hash of each name.
type Slots = BTreeMap<String, Slot>;

/// The slots to write with their ttl, and the result.
type Change<T> = (Option<(Slots, Duration)>, T);

#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Mailbox {
    at: Entry,
    key: Entry,
}

impl Mailbox {
    pub fn of(store: &Store, key: &Key) -> Result<Self, StoreError> {
        let name = Key::new(Consumer::reserved("signals"), hash(&key.in_full()))
            .map_err(|error| StoreError::refused(error.to_string()))?;
        let entry = |key| Entry { store: store.clone(), key };
        Ok(Self { at: entry(name), key: entry(key.clone()) })
    }

    pub async fn post(&self, name: &str, value: &RawValue) -> Result<Posted, StoreError> {
        let (name, now) = (event_name(name), self.now_us());
        // Two signals race, and the handler succeeds with the other one between this one's two reads. So `Late` is
        // decided from a mailbox that was read after the key was done.
        let mut was_done = false;
        loop {
            let posted = self.change(|slots, key| {
                let is_done = key.is_some_and(is_done);
                if !std::mem::replace(&mut was_done, is_done) && is_done {
                    return Ok((None, None));
                }
                let (next, posted) = post(slots, key, &name, value, now);
                Ok((next, Some(posted)))
            });
            if let Some(posted) = posted.await? {
                return Ok(posted);
            }
        }
    }

    /// How the wait of the run with this fence has ended. If it `times_out`, that is written unless a signal came first.
    pub(super) async fn receive(
        &self,
        name: &str,
        fence: u64,
        times_out: bool,
    ) -> Result<Option<WaitEnd>, StoreError> {
        let (name, now) = (event_name(name), self.now_us());
        if !times_out && !decode(read(&self.at).await?.as_ref())?.contains_key(&name) {
            return Ok(None);
        }
        let received = self.change(|slots, key| {
            let key = key.filter(|key| key.record.state == State::Claimed && key.record.fence == fence);
            let key = key.ok_or_else(|| StoreError::unavailable("this run no longer has its key"))?;
            let from_us = KeyHistory::of(&key.record).start_us();
            let mut slots = open_since(slots, from_us);
            match slots.get(&name) {
                Some(slot) => Ok((None, slot.end.clone())),
                None if !times_out => Ok((None, None)),
                None if slots.len() - values(&slots).count() >= MAX_SIGNALS => Err(StoreError::refused(
                    format!("a key is limited to {MAX_SIGNALS} waits that time out: poll with sleeps"),
                )),
                None => {
                    slots.insert(name.clone(), Slot { at_us: now.max(from_us), end: Some(WaitEnd::Timeout) });
                    Ok((Some((slots, OPEN_TTL)), Some(WaitEnd::Timeout)))
                }
            }
        });
        received.await
    }

    /// Removes the values if the key is done.
    pub async fn sweep(&self) -> Result<(), StoreError> {
        self.remove_values(|key| key.is_some_and(is_done)).await
    }

    /// Removes the values in any case.
    pub async fn erase(&self) -> Result<(), StoreError> {
        self.remove_values(|_| true).await
    }

    /// Frees this name or all of them, for work that starts over.
    pub async fn forget(&self, name: Option<&str>) -> Result<(), StoreError> {
        let forgotten = self.change(|mut slots, _| {
            let count = slots.len();
            slots.retain(|own, _| name.is_some_and(|name| event_name(name) != *own));
            let ttl = if slots.is_empty() { DEFAULT_TTL } else { OPEN_TTL };
            Ok(((slots.len() < count).then_some((slots, ttl)), ()))
        });
        forgotten.await
    }

    /// A timeout leaves nothing, because any new signal to a done key is late.
    async fn remove_values(&self, applies: impl Fn(Option<&Stored>) -> bool) -> Result<(), StoreError> {
        let removed = self.change(|mut slots, key| {
            if !applies(key) || slots.values().all(|slot| slot.end.is_none()) {
                return Ok((None, ()));
            }
            slots.retain(|_, slot| !matches!(slot.end.take(), Some(WaitEnd::Timeout)));
            Ok((Some((slots, key.map_or(DEFAULT_TTL, |key| key.record.ttl))), ()))
        });
        removed.await
    }

    async fn change<T>(
        &self,
        mut decide: impl FnMut(Slots, Option<&Stored>) -> Result<Change<T>, StoreError>,
    ) -> Result<T, StoreError> {
        // Each conflict is another name's success, and a key can have many senders at once.
        for tries in 0..4 * MAX_ATTEMPTS {
            let seen = read(&self.at).await?;
            let (next, result) = decide(decode(seen.as_ref())?, read(&self.key).await?.as_ref())?;
            let Some((slots, ttl)) = next else { return Ok(result) };
            let data = serde_json::to_vec(&slots).map_err(|error| StoreError::refused(error.to_string()))?;
            let blank = Record::blank(Verb::Lock, Duration::ZERO, ttl);
            let (record, version) = (
                Record { state: State::Done, data: data.into(), ..blank },
                seen.as_ref().map(|seen| seen.version.clone()),
            );
            let written = self.at.amend(seen.map_or(First::Nothing, First::Is), |current, stamp| {
                Ok(match current.map(|current| &current.version) == version.as_ref() {
                    true => Amend::Write(Box::new(record.clone().stamped(stamp)), true),
                    false => Amend::Leave(false),
                })
            });
            if written.await?.value {
                return Ok(result);
            }
            pause(tries.min(2)).await;
        }
        Err(StoreError::unavailable("others keep changing the signals of this key"))
    }

    fn now_us(&self) -> u64 {
        micros(self.at.store.clock().wall())
    }
}

fn post(slots: Slots, key: Option<&Stored>, name: &str, value: &RawValue, now: u64) -> Change<Posted> {
    if key.is_some_and(is_done) {
        let has_counted = slots.get(name).is_some_and(|slot| !matches!(slot.end, Some(WaitEnd::Timeout)));
        return (None, if has_counted { Posted::Repeated } else { Posted::Late });
    }
    let work = key.filter(|key| !key.is_past_ttl());
    let from_us = match (work, key) {
        (Some(work), _) => KeyHistory::of(&work.record).start_us(),
        (_, Some(earlier)) => earlier.record.window_end(),
        // The route's ttl is unknown.
        (_, None) => now.saturating_sub(duration_micros(DEFAULT_TTL)),
    };
    let at_us = now.max(from_us);
    // A replay may still resume work that is past its ttl, so its timeouts stand, and its other names stay.
    let is_resumable = key.is_some_and(|key| work.is_none() && !key.has_succeeded());
    let mut slots = open_since(slots, if is_resumable { 0 } else { from_us });
    let stands = |slot: &&mut Slot| slot.at_us >= from_us || matches!(slot.end, Some(WaitEnd::Timeout));
    match slots.get_mut(name).filter(stands) {
        Some(Slot { end: Some(WaitEnd::Timeout), .. }) => (None, Posted::Late),
        Some(_) if work.is_some() => (None, Posted::Repeated),
        // Its event may come up to a ttl after this call.
        Some(slot) => {
            slot.at_us = slot.at_us.max(at_us);
            (Some((slots, OPEN_TTL)), Posted::Repeated)
        }
        None => {
            slots.insert(name.to_owned(), Slot { at_us, end: Some(WaitEnd::Signal(value.to_owned())) });
            let bytes: usize = values(&slots).map(str::len).sum();
            match bytes <= SIGNALS_LIMIT && values(&slots).count() <= MAX_SIGNALS {
                true => (Some((slots, OPEN_TTL)), Posted::New),
                false => (None, Posted::Full),
            }
        }
    }
}

fn is_done(key: &Stored) -> bool {
    key.has_succeeded() && !key.is_past_ttl()
}

/// Without what earlier work has left.
fn open_since(mut slots: Slots, from_us: u64) -> Slots {
    slots.retain(|_, slot| slot.end.is_some() && slot.at_us >= from_us);
    slots
}

fn values(slots: &Slots) -> impl Iterator<Item = &str> {
    slots.values().filter_map(|slot| match &slot.end {
        Some(WaitEnd::Signal(value)) => Some(value.get()),
        _ => None,
    })
}

async fn read(entry: &Entry) -> Result<Option<Stored>, StoreError> {
    Ok(entry.amend(First::Unread, |_, _| Ok(Amend::Leave(()))).await?.latest)
}

fn decode(stored: Option<&Stored>) -> Result<Slots, StoreError> {
    match stored.filter(|stored| Status::of(stored) != Status::Expired) {
        // The parser's error could quote a value.
        Some(stored) => serde_json::from_slice(&stored.record.data)
            .map_err(|_| StoreError::Corrupt { what: "invalid record of a key's signals".to_owned() }),
        None => Ok(Slots::new()),
    }
}
