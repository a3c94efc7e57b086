//! `StoredRequest`: what the inbox stores for one event, which is its message and its progress.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use super::http::Format;
use super::letter::{DeadLetterEntry, DeadLetterState, Source};
use super::wait::{Awaited, Wait, WaitReason};
use crate::canonical;
use crate::document::{self, Document};
use pushonce_core::__private::{Blob, Identity, UrlTag, Waiter, event_name};
use pushonce_core::key::{Key, hex, join, split};
use pushonce_core::store::{Record, StoreError, Stored};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredRequest {
    #[serde(flatten)]
    pub(crate) letter: DeadLetterEntry,
    /// Empty in a dead letter that came from a topic, or that is stored under its marker's id.
    #[serde(default, rename = "progress", skip_serializing_if = "is_default")]
    pub(crate) meta: Metadata,
    /// It is stored beside `meta`, whose unknown members don't survive a rewrite.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) by_value: Option<ByValue>,
    /// A hash of the event's entity, if the route uses `serialize` and the event has waited for a timer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) entity: Option<String>,
    /// A hash of the request's path, to detect two paths that use one key. `None` if `shared_consumer`, say, allows that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) route: Option<u32>,
    /// What tells the event from other work under its key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) identity: Identity,
    /// Whether the event was acked without a run, because other work had already used the same key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_skipped: bool,
    /// Takes the place of `id` in the key of a restart, so that all copies of the event restart under one key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) restart_id: Option<String>,
    /// The signal that the event most recently waited for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) signal: Option<Box<Awaited>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) version: Option<Box<StoredVersion>>,
    /// Set in a tombstone if a cancel or a newer event closed the request. `None` after an ordinary discard.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) closed_as: Option<ClosedAs>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) grants: Vec<Grant>,
    /// The chunks of a removed payload that still have to be erased.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) erasing: Vec<Blob>,
}

/// The state that a stored request's record shows. The record of its key, which may say that the work is done, is not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestState {
    /// The sender or a timer will run the event again.
    Pending,
    /// The sender got an ack or has stopped retrying, so only an operator can run the event again.
    GivenUp,
    /// A redrive has published it again, and the new message runs in its place.
    Redriven,
    /// Only a tombstone is left: a record that identifies the event, but has no payload.
    Closed(Closure),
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

/// Hashes that identify a payload regardless of its formatting. Payloads without a canonical form are compared bytewise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ByValue {
    /// The payload's [`canonical::digest`] in hex, for comparison with the digest in a key's record.
    pub(crate) digest: String,
    /// A hash of the request's path and `digest`.
    pub(crate) fingerprint: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The SHA-256 of its secret, so that read access to the store is not enough to use it.
    pub(super) hash: String,
    /// The grant expires when the request's record reaches this age, so that only the store's clock matters.
    pub(super) until_age_seconds: u64,
    #[serde(flatten)]
    pub(crate) overrides: Overrides,
    /// A hash of the grant's secret and the replay's body, which holds the operator's extra headers and query parameters.
    /// `None` if the operator supplied none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) supplied: Option<String>,
}

/// What an operator lets a replay do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Overrides {
    /// Run from the first step, even if the key's record has expired or later work has reused the key.
    pub(crate) from_start: bool,
    /// Accept the replay on a path that differs from the stored one, because the route has moved (`replay --path`).
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_moved: bool,
    /// Run even if a newer event of the same entity has begun.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) allows_stale: bool,
    /// End the sleep that the event is in.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) skips_wait: bool,
    /// Run new steps in the place of finished ones, if the event was held back for that.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_named: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Document for StoredRequest {
    const NAME: &str = "a dead letter";

    fn decode(record: &Record) -> Result<Self, StoreError> {
        document::decode_json(record).map(Self::with_value_digest)
    }
}

impl Deref for StoredRequest {
    type Target = DeadLetterEntry;

    fn deref(&self) -> &DeadLetterEntry {
        &self.letter
    }
}

impl DerefMut for StoredRequest {
    fn deref_mut(&mut self) -> &mut DeadLetterEntry {
        &mut self.letter
    }
}

impl From<DeadLetterEntry> for StoredRequest {
    fn from(letter: DeadLetterEntry) -> Self {
        Self {
            letter,
            meta: Metadata::default(),
            by_value: None,
            entity: None,
            route: None,
            identity: Identity::default(),
            is_skipped: false,
            restart_id: None,
            signal: None,
            version: None,
            closed_as: None,
            grants: Vec::new(),
            erasing: Vec::new(),
        }
    }
}

impl StoredRequest {
    pub(crate) fn state(&self) -> RequestState {
        let Flags { is_final, is_done, .. } = self.meta.flags;
        match (self.letter.state, self.source == Source::Unfinished) {
            (DeadLetterState::Kept, true) => RequestState::Pending,
            (DeadLetterState::Kept, false) => RequestState::GivenUp,
            (DeadLetterState::Redriven, _) => RequestState::Redriven,
            (DeadLetterState::Discarded, _) if is_done => RequestState::Closed(Closure::Done),
            (DeadLetterState::Discarded, true) if !is_final => RequestState::Closed(Closure::Withdrawn),
            (DeadLetterState::Discarded, _) => RequestState::Closed(Closure::Discarded),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_pending() || self.is_given_up()
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.state() == RequestState::Pending
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.state() == RequestState::GivenUp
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

    pub(crate) fn is_discarded(&self) -> bool {
        self.state() == RequestState::Closed(Closure::Discarded)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.state() == RequestState::Closed(Closure::Done)
    }

    /// Turns the request into a tombstone. It has no payload, and lists the chunks that still have to be erased.
    pub(crate) fn close(self, closure: Closure) -> Self {
        let (erasing, mut meta) = (self.blobs(), self.meta);
        (meta.error, meta.busy_until_age_ms, meta.carried, meta.wait) = (None, None, Vec::new(), None);
        (meta.flags.is_final, meta.flags.is_done) = (closure == Closure::Discarded, closure == Closure::Done);
        let letter = DeadLetterEntry { state: DeadLetterState::Discarded, ..self.letter.without_payload() };
        Self {
            meta,
            by_value: self.by_value,
            closed_as: self.closed_as,
            route: self.route,
            restart_id: self.restart_id,
            erasing,
            ..letter.into()
        }
    }

    pub(crate) fn blobs(&self) -> Vec<Blob> {
        self.chunks.values().chain(&self.erasing).copied().collect()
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

    /// Computes `by_value` if the request was stored without it. Does nothing without the payload.
    pub(crate) fn with_value_digest(mut self) -> Self {
        if let (None, Some(http), Some(data)) = (&self.by_value, &self.http, &self.data) {
            // A Pub/Sub push has the content type of its envelope, which says nothing about the data inside.
            let content_type = http.header("content-type").filter(|_| http.format != Format::Push);
            self.by_value = canonical::digest(content_type, data).map(|digest| {
                let digest = hex(&digest);
                ByValue { fingerprint: event_name(&join(&[http.path.clone(), digest.clone()])), digest }
            });
        }
        self
    }

    /// Whether both payloads have the same canonical form. False if either has none, even if their bytes are equal.
    pub(crate) fn has_same_value(&self, other: &Self) -> bool {
        self.by_value
            .as_ref()
            .zip(other.by_value.as_ref())
            .is_some_and(|(own, other)| own.digest == other.digest)
    }

    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        self.meta.fingerprint == other.meta.fingerprint
            || (self.by_value.is_some() && self.by_value == other.by_value)
    }

    /// Whether `later`, a newer read of the same id, is the same event. A deleted event's id can be reused.
    pub(crate) fn is_still(&self, later: &Self) -> bool {
        self.received_at == later.received_at || self.meta.key_tag == later.meta.key_tag
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.meta.name.clone().or_else(|| self.source_message_id.as_deref().map(event_name))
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
        let (own, earlier) = (&mut self.meta, &tombstone.meta);
        if (earlier.key_tag != own.key_tag || tombstone.binding() == Binding::Restart)
            && !tombstone.is_open()
            && (!tombstone.is_done() || tombstone.needs_redirect())
            && tombstone.key.is_some()
        {
            let Metadata { key_tag, rule, key_inputs, flags, .. } = earlier.clone();
            (own.key_tag, own.rule, own.key_inputs) = (key_tag, rule, key_inputs);
            (own.flags.has_own_key, own.flags.lacks_alias) = (flags.has_own_key, flags.lacks_alias);
            self.letter.key.clone_from(&tombstone.key);
            self.restart_id.clone_from(&tombstone.restart_id);
        }
        self
    }
}
