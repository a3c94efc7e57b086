//! The newest version that an entity has begun, in the record of its mutex.
//!
//! No run begins with a lower version than an earlier run of its entity, unless an operator allows it. The claim raises
//! the version, because a run that crashes may have had its effect.

mod holder;
mod version;

use std::cmp::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(super) use self::holder::Begun;
pub use self::version::{EventVersion, InvalidVersion};
use super::machine::Stamp;
use crate::history::RETENTION;
use crate::store::Record;
use crate::store::record::Id;
use crate::time::duration_micros;

/// The event that claims an entity.
#[derive(Debug, Clone)]
pub struct Versioned {
    pub version: EventVersion,
    /// A short hash that is the same in each of its runs.
    pub name: String,
    /// The deduplication window of its route.
    pub ttl: Duration,
    /// Whether an operator lets it run in any case.
    pub allows_stale: bool,
    /// Whether each copy of the event has this version. A publish time differs if the event is published twice.
    pub is_stable: bool,
    /// The id of its stored request, if the next event of its entity should close it.
    pub request: Option<String>,
}

/// Why an event must not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stale {
    #[error("its version {own} is older than {newest}, which its entity has begun")]
    Older { own: String, newest: String },
    #[error("another event of its entity has run since its steps, so their values may be out of date")]
    Tie,
    #[error(
        "its key has the steps of version {theirs}, which it would skip. Give each version its own key, and use \
         `pushonce reset --drop-steps` before a replay"
    )]
    OtherSteps { theirs: String },
    #[error(
        "its version {own} can't be compared with its entity's, {newest}: one is no time, or is far in the future. If \
         the entity's is wrong, use `pushonce reset --entity`"
    )]
    Incomparable { own: String, newest: String },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Newest {
    version: String,
    /// The name of the event that began last.
    by: String,
    /// Whether more than one event has begun since the version rose.
    is_shared: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct EntityVersion {
    #[serde(flatten)]
    newest: Newest,
    keep_us: u64,
    /// The claim that wrote this. A claim without a version leaves the member in the record.
    holder: Option<Id>,
    /// What an undo of that claim restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<Newest>,
    /// [`Versioned::request`] of the event that began last, and of the one that this claim has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaced: Option<String>,
}

impl Versioned {
    /// Notes in the claimed record of a key whose steps it is about to get.
    pub(super) fn mark_key(&self, claimed: &mut Record) {
        claimed.members.remove(|it| &mut it.stale);
        if claimed.runs == 0 {
            claimed.members.remove(|it| &mut it.unobserved);
        }
        if self.is_stable && claimed.data.is_empty() {
            claimed.members.steps_version = Some(self.version.to_string());
        }
    }

    /// Whether the key has steps after which a tie makes its event stale. A sleep counts if ties replace each other.
    pub(crate) fn counts_steps(&self, key: &Record) -> bool {
        key.has_effects() || (self.request.is_some() && !key.data.is_empty())
    }

    /// The version of the event whose steps the key has, if that is another one.
    pub fn other_steps(&self, key: &Record) -> Option<String> {
        let theirs = key.members.steps_version.clone().filter(|_| self.is_stable && !key.data.is_empty())?;
        EventVersion::parse(&theirs)?.differs_from(&self.version).then_some(theirs)
    }

    /// Like [`other_steps`](Self::other_steps), if that version is lower.
    pub fn older_steps(&self, key: &Record) -> Option<String> {
        let order = |theirs: &String| self.version.compare(&EventVersion::parse(theirs)?, key.written);
        self.other_steps(key).filter(|theirs| order(theirs) == Some(Ordering::Greater))
    }

    /// Whether the entity has begun only lower versions, or none.
    pub fn is_ahead_of(&self, entity: &Record) -> bool {
        let newest = entity.newest_version().and_then(|newest| EventVersion::parse(&newest));
        newest.is_none_or(|newest| self.version.compare(&newest, entity.written) == Some(Ordering::Greater))
    }

    /// Compares the version with that of the claimed record, and raises that. `has_steps` is about the event's key.
    pub(super) fn raise(&self, claimed: &mut Record, has_steps: bool, stamp: Stamp) -> Result<(), Stale> {
        let (found, own) = (claimed.members.newest.clone(), self.version.to_string());
        // Pub/Sub retries for up to 31 days, and the request of the last try can be stored for as long again.
        let keep_us = duration_micros(self.ttl.max(RETENTION).saturating_add(RETENTION));
        let keep_us = keep_us.max(found.as_ref().map_or(0, |found| found.keep_us));
        let (before, last_request) = found.map(|found| (found.newest, found.request)).unzip();
        let (mut request, mut replaced) = (self.request.clone(), last_request.flatten());
        let mut newest = Newest { version: own.clone(), by: self.name.clone(), is_shared: false };
        if let Some(before) = &before
            && let Some(version) = EventVersion::parse(&before.version)
        {
            let (order, is_other) = (self.version.compare(&version, stamp.now), before.by != self.name);
            let stale = match order {
                Some(Ordering::Less) => Some(Stale::Older { own, newest: before.version.clone() }),
                None => Some(Stale::Incomparable { own, newest: before.version.clone() }),
                Some(order) => (order.is_eq() && is_other && has_steps).then_some(Stale::Tie),
            };
            if let Some(stale) = stale {
                if !self.allows_stale {
                    return Err(stale);
                }
                // Otherwise the newer event would be stale at its wake or its retry.
                (newest.by, request) = (before.by.clone(), replaced.take());
            }
            if order != Some(Ordering::Greater) {
                (newest.version, newest.is_shared) = (before.version.clone(), before.is_shared || is_other);
            }
        }
        let replaced = replaced.filter(|replaced| Some(replaced) != request.as_ref());
        claimed.members.newest =
            Some(EntityVersion { newest, keep_us, holder: claimed.holder, before, request, replaced });
        *claimed = claimed.clone().stamped(stamp);
        Ok(())
    }
}

#[doc(hidden)]
impl Record {
    /// The newest version that this entity has begun.
    pub fn newest_version(&self) -> Option<String> {
        self.members.newest.clone().map(|state| state.newest.version)
    }

    /// The stored request of the event that this entity's last claim has replaced.
    pub fn replaced_request(&self) -> Option<String> {
        self.members.newest.clone()?.replaced
    }

    /// Whether this entity has begun a higher version.
    pub fn has_newer_version(&self, version: &str) -> bool {
        let newest = self.newest_version().and_then(|newest| EventVersion::parse(&newest));
        let order = EventVersion::parse(version)
            .zip(newest)
            .and_then(|(own, newest)| own.compare(&newest, self.written));
        order == Some(Ordering::Less)
    }

    /// Whether the last event that claimed this key was skipped as stale.
    pub fn is_stale(&self) -> bool {
        self.state == crate::store::record::State::Released
            && self.members.stale.is_some_and(|holder| self.holder.is_none_or(|own| own == holder))
    }

    /// Whether an earlier run has called `Holder::note_unobserved_end`.
    pub fn has_unobserved_end(&self) -> bool {
        self.members.unobserved.is_some()
    }

    pub(crate) fn version_lifetime(&self) -> Option<Duration> {
        self.members.newest.clone().map(|state| Duration::from_micros(state.keep_us))
    }

    /// Undoes what the holder's claim has raised.
    pub(super) fn restore_version(&mut self) {
        match self.members.newest.clone().filter(|state| state.holder == self.holder) {
            Some(EntityVersion { before: Some(newest), keep_us, request, replaced, .. }) => {
                let request = replaced.or(request);
                self.members.newest = Some(EntityVersion {
                    newest,
                    keep_us,
                    holder: None,
                    before: None,
                    request,
                    replaced: None,
                });
            }
            Some(_) => self.forget_version(),
            None => {}
        }
    }

    pub(crate) fn forget_version(&mut self) {
        self.members.remove(|it| &mut it.newest);
        self.end_retention();
    }
}
