//! The progress of a stored request: whether it is open, which key it runs under, and what it waits for.
//!
//! The stored form spreads this over several members and flags. Only the methods in this file read and write those.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::request::{Republished, Source, StoredRequest, is_default};
use super::wait::{Awaited, Wait, WaitReason};
use pushonce_core::__private::{UrlTag, Waiter};
use pushonce_core::key::{Key, join, split};
use pushonce_core::store::Stored;

/// The stored member `state`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StoredState {
    #[default]
    Kept,
    Redriven,
    /// Any tombstone. `Flags` says which kind.
    Discarded,
}

/// Why a request is closed. This decides what happens if the event is delivered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closure {
    /// The event was discarded while its sender was still retrying. A redelivery runs.
    Withdrawn,
    /// The event was discarded, cancelled or erased for good. A redelivery is acked without a run.
    Discarded,
    /// The event has succeeded. Normally its record is then deleted. A tombstone remains only if it has to tell a late
    /// redelivery which key the event ran under, or to list chunks that still have to be erased.
    Done,
}

/// Marks a request that was closed by a newer event or a cancel, so that its status is `stale` or `cancelled`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClosedAs {
    Stale,
    Cancelled,
    #[serde(other)]
    Unknown,
}

/// The entity and the version of an event under `newest`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    /// The entity that `serialize` has derived, such as a customer id.
    pub(crate) entity: String,
    pub(crate) value: String,
    pub(crate) supersedes: bool,
    /// Whether the event has a task that `follow` tracks. Only a delivery can end that task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_task: bool,
}

pub(crate) fn has_part(key: &Key, part: &str) -> bool {
    key.text() == part || split(key.text()).is_some_and(|parts| parts.contains(&part))
}

/// The separate key of an event that has restarted. Its form is stored, so it must never change.
pub(crate) fn restart_key(named: &Key, id: &str) -> Option<Key> {
    Key::new(named.consumer().clone(), join(&["replay".to_owned(), id.to_owned()])).ok()
}

/// Which key an event runs under. The "named key" is the one in the stored request's `key` field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding {
    /// The event runs under the named key, or without a key if none is named.
    Named,
    /// The event was rejected before it had a key, so it must not run without one.
    Missing,
    /// The key rule has changed, and the event still runs under the key from the old rule. The new rule gives it a key that
    /// unrelated work is using, so the event's success must not mark that new key as done.
    Earlier,
    /// Later work has reused the named key, so `--from-start` has moved the event to a separate key.
    Restart,
}

/// The event's identity, and the progress of its deliveries. Times are microseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// A hash of the event's id, or of its payload if it has no id. The key's record uses this hash to refer to the event.
    pub(crate) name: Option<String>,
    /// A hash of its path and the bytes of its payload.
    pub(crate) fingerprint: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) url: UrlTag,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) key_tag: Option<String>,
    /// A hash of the key rule that derived the key. `None` if the rule was a closure.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rule: Option<String>,
    /// The name of each header, attribute and query parameter that the key rule read, with a hash of its value.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) key_inputs: Vec<(String, String)>,
    /// Attributes to add to a redriven copy, so that the route derives the same key, entity and version from it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) carried: Vec<(String, String)>,
    /// The digest of its payload's bytes, if the route compares payloads.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) checked_digest: Option<String>,
    /// When the delivery that began the last run arrived. Before any run, when the first delivery arrived. Keys can be
    /// reused after their TTL, so the key's success counts for this event only if it is within the TTL of both arrival times
    /// (this field and `last_arrival_us`).
    pub(crate) since_us: Option<u64>,
    pub(crate) last_arrival_us: Option<u64>,
    /// The number of deliveries after the first.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) retries: u32,
    /// The deadline for the delivery that is handling the request, as an age of the record. After it, the event is stuck.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) busy_until_age_ms: Option<u64>,
    /// Why its last delivery failed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) error: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) wait: Option<Box<Wait>>,
    #[serde(flatten)]
    pub(crate) flags: Flags,
}

/// The stored form of a request's state and binding. Only the methods of [`StoredRequest`] read and write it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Flags {
    #[serde(skip_serializing_if = "is_default")]
    is_unkeyed: bool,
    #[serde(skip_serializing_if = "is_default")]
    needs_own_payload: bool,
    #[serde(skip_serializing_if = "is_default")]
    is_unrun: bool,
    #[serde(skip_serializing_if = "is_default")]
    has_own_key: bool,
    #[serde(skip_serializing_if = "is_default")]
    has_restarted: bool,
    #[serde(skip_serializing_if = "is_default")]
    lacks_alias: bool,
    #[serde(skip_serializing_if = "is_default")]
    is_final: bool,
    #[serde(skip_serializing_if = "is_default")]
    is_done: bool,
}

impl Flags {
    pub(crate) fn new(binding: Binding, needs_own_payload: bool) -> Self {
        Self { is_unkeyed: binding == Binding::Missing, needs_own_payload, is_unrun: true, ..Self::default() }
    }
}

impl StoredRequest {
    /// Whether its event can still run: it is neither done, discarded nor redriven.
    pub fn is_open(&self) -> bool {
        self.state == StoredState::Kept
    }

    /// Whether a redrive has published it again, so that the new message runs in its place.
    pub fn is_redriven(&self) -> bool {
        self.state == StoredState::Redriven
    }

    /// Whether only a tombstone is left, as after a discard: a record that identifies the event, but has no payload.
    pub fn is_tombstone(&self) -> bool {
        self.state == StoredState::Discarded
    }

    /// Whether the sender or a timer will run the event again.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_open() && self.source == Source::Unfinished
    }

    /// Whether it is a dead letter. Its sender got an ack or has stopped retrying, so only an operator can run it again.
    pub(crate) fn is_given_up(&self) -> bool {
        self.is_open() && self.source != Source::Unfinished
    }

    /// `None` unless it is a tombstone.
    pub(crate) fn closure(&self) -> Option<Closure> {
        self.is_tombstone().then_some(match self.meta.flags {
            Flags { is_done: true, .. } => Closure::Done,
            Flags { is_final: false, .. } if self.source == Source::Unfinished => Closure::Withdrawn,
            _ => Closure::Discarded,
        })
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.closure() == Some(Closure::Discarded)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.closure() == Some(Closure::Done)
    }

    /// When an operator discarded or redrove it.
    pub(crate) fn closed_at(&self) -> Option<DateTime<Utc>> {
        self.discarded_at.or_else(|| Some(self.redriven.as_ref()?.at))
    }

    /// The stored member `state`, for messages and logs.
    pub(crate) fn state_name(&self) -> &'static str {
        match self.state {
            StoredState::Kept => "kept",
            StoredState::Redriven => "redriven",
            StoredState::Discarded => "discarded",
        }
    }

    /// Turns the request into a tombstone. It has no payload, and lists the chunks that still have to be erased.
    pub(crate) fn close(mut self, closure: Closure) -> Self {
        let (erasing, mut meta) = (self.blobs(), std::mem::take(&mut self.meta));
        (meta.error, meta.busy_until_age_ms, meta.carried, meta.wait) = (None, None, Vec::new(), None);
        (meta.flags.is_final, meta.flags.is_done) = (closure == Closure::Discarded, closure == Closure::Done);
        let (by_value, restart_id) = (self.by_value.take(), self.restart_id.take());
        let (state, closed_as, route) = (StoredState::Discarded, self.closed_as, self.route);
        Self { state, meta, by_value, closed_as, route, restart_id, erasing, ..self.without_payload() }
    }

    pub(crate) fn mark_redriven(&mut self, copy: Republished) {
        (self.state, self.redriven) = (StoredState::Redriven, Some(copy));
    }

    /// Makes it a dead letter, because its message has come from the dead-letter topic as `letter`. Later calls do nothing.
    pub(crate) fn mark_received(&mut self, letter: &Self) {
        if self.message_id.is_none() {
            self.message_id.clone_from(&letter.message_id);
            self.forwarded_at = letter.forwarded_at;
            self.attempts = self.attempts.max(letter.attempts.filter(|_| letter.source == Source::Attempts));
            self.source = if self.is_pending() { letter.source } else { self.source };
        }
    }

    /// Whether its route has refused it before a run, and it has no key.
    pub(crate) fn lacks_key(&self) -> bool {
        self.key.is_none() && self.meta.key_tag.is_none() && !self.has_run() && self.meta.error.is_some()
    }

    /// Whether the success under its key may be that of its twin, an equal message of the same batch. A forwarded message finds
    /// its key by its content, so if that key is a message id, it may be the twin's.
    pub(crate) fn may_be_twins_success(&self, key: &Stored) -> bool {
        let id = self.source_message_id.as_ref().filter(|id| **id != self.id);
        // Only this request's own replay can have run under a message id.
        let is_own =
            || self.http.is_some() && key.record.attempts().last().is_some_and(|last| last.is_replay);
        (self.source == Source::Attempts && self.is_open() && self.meta.since_us.is_some())
            && self.named_key().zip(id).is_some_and(|(key, id)| has_part(&key, id))
            && (key.has_succeeded() && !key.record.is_cancelled() && !is_own())
    }

    pub(crate) fn binding(&self) -> Binding {
        match self.meta.flags {
            Flags { has_own_key: true, .. } => Binding::Restart,
            Flags { lacks_alias: true, .. } => Binding::Earlier,
            Flags { is_unkeyed: true, .. } if self.key.is_none() => Binding::Missing,
            _ => Binding::Named,
        }
    }

    /// Sets the binding. With `Earlier`, the event keeps its key. Otherwise it gets a new key, so `has_run` becomes false.
    pub(crate) fn bind(&mut self, binding: Binding) {
        let flags = &mut self.meta.flags;
        (flags.has_own_key, flags.lacks_alias) = (binding == Binding::Restart, binding == Binding::Earlier);
        flags.is_unrun |= binding != Binding::Earlier;
    }

    /// Whether the event runs under a different key than the route would derive for a redelivery. If so, the event's success
    /// must leave a tombstone that names the key. Without it, a late redelivery would run again under the derived key.
    pub(crate) fn needs_redirect(&self) -> bool {
        matches!(self.binding(), Binding::Earlier | Binding::Restart)
    }

    /// Whether a run of this event was recorded. If so, and its key has no record, finished steps may have been lost.
    pub(crate) fn has_run(&self) -> bool {
        !self.meta.flags.is_unrun
    }

    /// Records that the event has run. If `arrival` is given, both stored arrival times advance to at least that time.
    pub(crate) fn note_run(&mut self, arrival: Option<u64>) {
        self.meta.flags.is_unrun = false;
        if let Some(arrival) = arrival {
            [self.meta.since_us, self.meta.last_arrival_us] = self.arrivals().map(|at| Some(at.max(arrival)));
        }
    }

    /// Whether the event was replayed with `--from-start`. If so, its key's record may lack steps of earlier runs.
    pub(crate) fn has_restarted(&self) -> bool {
        self.meta.flags.has_restarted
    }

    pub(crate) fn note_restart(&mut self) {
        self.meta.flags.has_restarted = true;
    }

    /// Whether only a success with this event's payload makes it done. If false, any success under its key can do so.
    pub(crate) fn needs_own_payload(&self) -> bool {
        self.meta.flags.needs_own_payload
    }

    /// The signal that the event is waiting for. `None` if its current wait is not for a signal.
    pub(crate) fn awaited(&self) -> Option<&Awaited> {
        let wait = self.meta.wait.as_ref().filter(|wait| wait.reason == WaitReason::Sleep)?;
        self.signal.as_deref().filter(|signal| wait.step.as_ref() == Some(&signal.name))
    }

    /// Why the event waits. A wait for a signal is stored as a sleep, so this also checks for an awaited signal.
    pub(crate) fn reason_of(&self, wait: &Wait) -> WaitReason {
        if self.awaited().is_some() { WaitReason::Signal } else { wait.reason }
    }

    /// The value that a parked key's record stores to say that the key is reserved for this request.
    pub(crate) fn waiter(&self) -> Waiter {
        Waiter { request: self.id.clone(), received_us: self.received_at.timestamp_micros() }
    }

    /// Returns `since_us` and `last_arrival_us`. Each defaults to the time at which the request was first received.
    pub(crate) fn arrivals(&self) -> [u64; 2] {
        let received = u64::try_from(self.received_at.timestamp_micros()).unwrap_or_default();
        [self.meta.since_us, self.meta.last_arrival_us].map(|arrival| arrival.unwrap_or(received))
    }

    /// The key under which the event runs: the named key, or a separate one for `Binding::Restart`. `None` if it has no key.
    pub(crate) fn work_key(&self) -> Option<Key> {
        let key = self.named_key()?;
        match self.binding() {
            Binding::Restart => restart_key(&key, self.restart_id.as_ref().unwrap_or(&self.id)),
            _ => Some(key),
        }
    }

    /// Makes a redelivered event use the key named in its `tombstone`, so that it resumes after the steps saved there.
    pub(crate) fn resuming(mut self, tombstone: &Self) -> Self {
        // A copy that has run after the TTL of a done event is new work, and has its steps under its own key.
        let has_run = self.has_run();
        let (own, earlier) = (&mut self.meta, &tombstone.meta);
        if (earlier.key_tag != own.key_tag || tombstone.binding() == Binding::Restart)
            && !tombstone.is_open()
            && (!tombstone.is_done() || (tombstone.needs_redirect() && !has_run))
            && tombstone.key.is_some()
        {
            let Metadata { key_tag, rule, key_inputs, flags, .. } = earlier.clone();
            (own.key_tag, own.rule, own.key_inputs) = (key_tag, rule, key_inputs);
            (own.flags.has_own_key, own.flags.lacks_alias) = (flags.has_own_key, flags.lacks_alias);
            self.key.clone_from(&tombstone.key);
            self.restart_id.clone_from(&tombstone.restart_id);
        }
        self
    }
}
