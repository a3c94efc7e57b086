//! The mailbox of a key: one record, in which each name is written once, by a signal or by its waiter's timeout. A
//! waiter that waits again removes its timeout, after the key has recorded that. An interim wait writes no timeout.
//!
//! Each change reads the mailbox, then the key, and writes on the mailbox's version. A success is followed by a sweep,
//! so a change that has seen the key unfinished can't land after that.
//!
//! A signal belongs to a key's work as an event does: from a ttl before that work began, but never before the earlier
//! work's ttl has ended.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

mod batch;
mod send;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::{Amend, Entry, First, MAX_ATTEMPTS, Status, stable_hash};
use crate::execution::DEFAULT_TTL;
use crate::history::{KeyHistory, event_name};
use crate::key::Key;
use crate::key::spaces::Space;
use crate::key::spaces::hash;
use crate::random::jitter;
use crate::store::record::{Record, RunMode, State};
use crate::store::{Store, StoreError, Stored};
use crate::time::micros;

/// The most bytes of JSON in the signals of one key.
pub const SIGNALS_LIMIT: usize = 32 * 1024;
/// The most signals of one key, and the most timeouts. With [`SIGNALS_LIMIT`] they fit one record.
pub const MAX_SIGNALS: usize = 100;
/// A longer name is stored as a hash.
const MAX_NAME_BYTES: usize = 48;
/// Marks work that is replaced by a newer event. No signal has this name.
const REPLACED: &str = "";
/// Precedes the name of a signal that was dropped after a timeout. No stored name of a signal has this character.
const DROPPED: char = '"';
/// The most names whose dropped signal is noted, for the audit and for `show`.
const MAX_DROPPED: usize = 8;
/// Longer than the longest sleep, because a sleep before the wait doesn't renew the record.
const OPEN_TTL: Duration = Duration::from_secs(400 * 24 * 60 * 60);
/// The bounds of the backoff after a conflict. The upper one has room for the writes of [`MAX_SIGNALS`] processes.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// How a wait has ended.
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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Posted {
    New,
    /// New, and stored by the same write as a signal that is `New`.
    Batched,
    Repeated,
    Late,
    /// Its name has another value already.
    Second,
    /// Its wait has timed out, and the handler has continued without it.
    TimedOut,
    /// It would exceed a limit.
    Full,
}

/// Why a waiter can't tell how its wait has ended.
pub(crate) enum NotReceived {
    /// The key has too many names that have timed out.
    Full,
    Store(StoreError),
}

/// What a key's mailbox had when the key was done. Signals have their stored names.
#[derive(Debug, Default)]
pub struct Swept {
    /// With the time of each.
    pub(crate) signals: Vec<(String, u64)>,
    /// The signals that came after a timeout, each with the number of waits for its name until then.
    pub(crate) dropped: Vec<(String, usize)>,
}

impl Swept {
    fn of(slots: &Slots) -> Self {
        let signals = slots.iter().filter(|(_, slot)| matches!(slot.end, Some(WaitEnd::Signal(_))));
        let dropped = slots.iter().filter_map(|(name, slot)| {
            Some((name.strip_prefix(DROPPED)?.to_owned(), slot.round.unwrap_or_default() as usize + 1))
        });
        Self {
            signals: signals.map(|(name, slot)| (name.clone(), slot.at_us)).collect(),
            dropped: dropped.collect(),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Slot {
    at_us: u64,
    /// `None` for a signal whose value is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<WaitEnd>,
    /// For a timeout: how many waits under this name came before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    round: Option<u32>,
    /// For a signal: a short hash of its value, which tells a retry from a second signal once the value is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    digest: Option<u32>,
}

/// The same for any formatting of the JSON.
fn digest_of(value: &RawValue) -> u32 {
    let mut value: Value = serde_json::from_str(value.get()).unwrap_or_default();
    value.sort_all_objects();
    stable_hash(value.to_string().as_bytes()) as u32
}

impl Slot {
    /// What becomes of a signal that finds this one under its name.
    fn repeated_by(&self, value: &RawValue) -> Posted {
        let own = if let Some(WaitEnd::Signal(own)) = &self.end { Some(digest_of(own)) } else { self.digest };
        if own.is_some_and(|own| own != digest_of(value)) { Posted::Second } else { Posted::Repeated }
    }

    fn is_timeout(&self) -> bool {
        matches!(self.end, Some(WaitEnd::Timeout))
    }
}

type Slots = BTreeMap<String, Slot>;

/// The slots to write with their ttl, and the result.
type Change<T> = (Option<(Slots, Duration)>, T);

#[derive(Debug, Clone)]
pub struct Mailbox {
    at: Entry,
    key: Entry,
}

impl Mailbox {
    pub fn of(store: &Store, key: &Key) -> Result<Self, StoreError> {
        let at = Entry::in_space(store, Space::Signals, hash(&key.in_full()))?;
        Ok(Self { at, key: Entry { store: store.clone(), key: key.clone() } })
    }

    /// How the wait of the run with this fence has ended. If it `times_out`, that is written unless a signal came first.
    pub(crate) async fn receive(
        &self,
        (name, round): (&str, u32),
        fence: u64,
        times_out: bool,
    ) -> Result<Option<WaitEnd>, NotReceived> {
        let (name, now) = (slot_name(name), self.now_us());
        if !times_out && !self.has(&name).await.map_err(NotReceived::Store)? {
            return Ok(None);
        }
        let received = self.change(|slots, key| {
            let key = key.filter(|key| key.record.state == State::Claimed && key.record.fence == fence);
            let key = key.ok_or_else(|| StoreError::unavailable("this run no longer has its key"))?;
            let from_us = KeyHistory::of(&key.record).start_us();
            let mut slots = open_since(slots, from_us);
            let is_reopened =
                slots.get(&name).is_some_and(|slot| slot.is_timeout() && slot.round < Some(round));
            if is_reopened {
                slots.remove(&name);
            }
            match slots.get(&name) {
                Some(slot) => Ok((None, Ok(slot.end.clone()))),
                None if !times_out => Ok((is_reopened.then_some((slots, OPEN_TTL)), Ok(None))),
                None if slots.len() - values(&slots).count() - count_dropped(&slots) >= MAX_SIGNALS => {
                    Ok((None, Err(NotReceived::Full)))
                }
                None => {
                    let end = Some(WaitEnd::Timeout);
                    slots.insert(
                        name.clone(),
                        Slot { at_us: now.max(from_us), end: end.clone(), round: Some(round), digest: None },
                    );
                    Ok((Some((slots, OPEN_TTL)), Ok(end)))
                }
            }
        });
        received.await.map_err(NotReceived::Store)?
    }

    async fn has(&self, slot: &str) -> Result<bool, StoreError> {
        Ok(decode(read(&self.at).await?.as_ref())?.contains_key(slot))
    }

    /// The name and the time of each signal that is stored, for an operator.
    pub async fn list(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let slots = decode(read(&self.at).await?.as_ref())?.into_iter();
        Ok(slots.filter(|(_, slot)| !slot.is_timeout()).map(|(name, slot)| (name, slot.at_us)).collect())
    }

    /// The same for the signals that were dropped, because their waits had timed out.
    pub async fn list_late(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let slots = decode(read(&self.at).await?.as_ref())?.into_iter();
        Ok(slots
            .filter_map(|(name, slot)| Some((name.strip_prefix(DROPPED)?.to_owned(), slot.at_us)))
            .collect())
    }

    /// Removes the values if the key is done. `None` if the key has a mailbox and is not done.
    pub async fn sweep(&self) -> Result<Option<Swept>, StoreError> {
        if read(&self.at).await?.is_none() {
            return Ok(Some(Swept::default()));
        }
        let swept = self.change(|slots, key| {
            let is_done = key.is_some_and(is_done);
            let swept = is_done.then(|| Swept::of(&slots));
            Ok((without_values(slots, key).filter(|_| is_done), swept))
        });
        swept.await
    }

    /// Removes the values in any case.
    pub async fn erase(&self) -> Result<(), StoreError> {
        let erased = self.change(|mut slots, key| {
            let digests = slots.values_mut().filter_map(|slot| slot.digest.take()).count();
            let rest = (digests > 0).then(|| (slots.clone(), key.map_or(DEFAULT_TTL, |key| key.record.ttl)));
            Ok((without_values(slots, key).or(rest), ()))
        });
        erased.await
    }

    /// Removes the values and makes later signals late, for work that a newer event has replaced.
    pub async fn close(&self) -> Result<(), StoreError> {
        let marker = Slot { at_us: self.now_us(), end: Some(WaitEnd::Timeout), round: None, digest: None };
        let closed = self.change(|mut slots, key| {
            slots.insert(REPLACED.to_owned(), marker.clone());
            let mut next = without_values(slots, key);
            next.iter_mut().for_each(|(slots, _)| drop(slots.insert(REPLACED.to_owned(), marker.clone())));
            Ok((next.filter(|_| key.is_some_and(|key| key.record.state == State::Released)), ()))
        });
        closed.await
    }

    /// Frees the name of this step or all names, for work that starts over.
    pub async fn forget(&self, step: Option<&str>) -> Result<(), StoreError> {
        let names =
            step.map(|step| [step, step.rsplit_once('#').map_or(step, |(name, _)| name)].map(slot_name));
        let forgotten = self.change(|mut slots, _| {
            let count = slots.len();
            slots.retain(|own, _| {
                names
                    .as_ref()
                    .is_some_and(|names| names.iter().all(|name| name != own.trim_start_matches(DROPPED)))
            });
            let ttl = if slots.is_empty() { DEFAULT_TTL } else { OPEN_TTL };
            Ok(((slots.len() < count).then_some((slots, ttl)), ()))
        });
        forgotten.await
    }

    async fn change<T>(
        &self,
        mut decide: impl FnMut(Slots, Option<&Stored>) -> Result<Change<T>, StoreError>,
    ) -> Result<T, StoreError> {
        // Each conflict is another name's success, and a key can have many senders at once.
        for conflicts in 1..=3 * MAX_ATTEMPTS {
            let began = Instant::now();
            let seen = read(&self.at).await?;
            let (next, result) = decide(decode(seen.as_ref())?, read(&self.key).await?.as_ref())?;
            let Some((slots, ttl)) = next else { return Ok(result) };
            let data = serde_json::to_vec(&slots).map_err(|error| StoreError::refused(error.to_string()))?;
            let blank = Record::blank(RunMode::Lock, Duration::ZERO, ttl);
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
            // Tries conflict unless they are a whole try apart, so the backoff is a multiple of that time, with full jitter.
            let most = began.elapsed().saturating_mul(4_u32.saturating_pow(conflicts));
            let most = most.clamp(MIN_BACKOFF, MAX_BACKOFF);
            sleep((jitter(most) * 2).saturating_sub(most)).await;
        }
        Err(StoreError::unavailable("others keep changing the signals of this key"))
    }

    fn now_us(&self) -> u64 {
        micros(self.at.store.clock().wall())
    }
}

/// `None` if nothing changes. A timeout leaves nothing, because any new signal to a done key is late. The note of a dropped
/// signal stays, for an operator.
fn without_values(mut slots: Slots, key: Option<&Stored>) -> Option<(Slots, Duration)> {
    slots.iter().find(|(name, slot)| slot.end.is_some() && !name.starts_with(DROPPED))?;
    slots
        .retain(|name, slot| name.starts_with(DROPPED) || !matches!(slot.end.take(), Some(WaitEnd::Timeout)));
    // Without a key, no repeat of a signal needs its name.
    slots.retain(|_, _| key.is_some());
    Some((slots, key.map_or(DEFAULT_TTL, |key| key.record.ttl)))
}

pub(crate) fn slot_name(name: &str) -> String {
    let is_plain =
        name.len() <= MAX_NAME_BYTES && !name.contains(|c: char| c.is_control() || "\"\\".contains(c));
    if is_plain { name.to_owned() } else { format!("#{}", event_name(name)) }
}

fn is_done(key: &Stored) -> bool {
    key.has_succeeded() && !key.is_past_ttl()
}

/// Without what earlier work has left.
fn open_since(mut slots: Slots, from_us: u64) -> Slots {
    slots.retain(|_, slot| slot.end.is_some() && slot.at_us >= from_us);
    slots
}

fn count_dropped(slots: &Slots) -> usize {
    slots.keys().filter(|name| name.starts_with(DROPPED)).count()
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
