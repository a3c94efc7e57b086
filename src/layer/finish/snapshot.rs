//! `Snapshot`: what a delivery knows at its end, without another call to the store.

use crate::inbox::storage::records::RequestRecord;
use crate::layer::read::key::Event;
use crate::layer::request::{KnownMarker, RequestWriter};
use pushonce_core::lease::{History, Lease};

#[derive(Debug, Clone, Copy)]
pub(in crate::layer) struct Snapshot {
    pub(super) trigger: Trigger,
    pub(super) key: KeyState,
    pub(super) request: Request,
    pub(super) marker: MarkerState,
    /// Whether the event runs under an earlier rule's key, and the delivery holds the current rule's key too.
    pub(super) has_alias: bool,
    /// Whether the key's mailbox may still have the value of a signal.
    pub(super) has_signals: bool,
    /// Whether the key's record lists any stored requests. They may belong to other events with the same key.
    pub(super) has_siblings: bool,
    /// Whether the event names a task whose status the route tracks with `follow`.
    pub(super) has_task: bool,
    pub(super) replaces: Replaces,
    pub(super) supersedes: bool,
    /// Whether the route stores the request of an event that fails. If not, a failed key gets a marker.
    pub(super) stores_failures: bool,
    /// Whether a recent failure has stored the request. The key has each attempt, so a retry needn't write the payload again.
    pub(super) is_failure_noted: bool,
    /// Whether `PUSHONCE_DISABLED` has turned the layer off.
    pub(super) is_disabled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Trigger {
    Sender,
    Replay,
    Wake,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum KeyState {
    /// The event has no key.
    None,
    /// No handler has begun under the key in this delivery.
    NotRun,
    FirstRun,
    /// An earlier run under the key has failed or crashed.
    Retried,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Request {
    /// This delivery has neither stored a request nor found one, but one may exist.
    NotStored,
    /// `apply` has searched the store, and there is no request.
    Absent,
    /// Only its tombstone is left.
    Closed,
    /// The request is pending or a dead letter. `is_new` is true if this delivery has created it.
    Open { is_dead_letter: bool, is_new: bool, has_awaited_signal: bool },
    /// The request's state when read again, after a change by another delivery or an operator made its deletion fail.
    Changed { is_open: bool, is_dead_letter: bool, names_key: bool },
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum MarkerState {
    Unknown,
    None,
    /// An earlier run wrote a marker and saved its version in the key's record, so the marker can be deleted without a read.
    Versioned,
    /// This delivery has written the marker, before it released the key.
    Written,
}

/// Whether this event has replaced another stored event of the same entity, under `newest`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Replaces {
    Nothing,
    Older,
    /// The replaced event has the same version as this one.
    Tie,
}

impl Snapshot {
    pub(in crate::layer) fn of(writer: &RequestWriter, event: &Event, lease: Option<&Lease>) -> Self {
        let (config, request) = (writer.config(), Request::of(writer));
        Self {
            trigger: match writer.is_restored() {
                true if event.is_wake() => Trigger::Wake,
                true => Trigger::Replay,
                false => Trigger::Sender,
            },
            key: match lease.map(Lease::history) {
                _ if event.job.is_none() => KeyState::None,
                None => KeyState::NotRun,
                Some(History::Fresh) => KeyState::FirstRun,
                Some(_) => KeyState::Retried,
            },
            request,
            marker: match writer.marker() {
                KnownMarker::Unknown => MarkerState::Unknown,
                KnownMarker::None => MarkerState::None,
                KnownMarker::At(_) => MarkerState::Versioned,
                KnownMarker::Written => MarkerState::Written,
            },
            has_alias: writer.has_alias(),
            // A signal may have come although the handler never waited for it.
            has_signals: (lease.is_some() && config.queue().is_some())
                || matches!(request, Request::Open { has_awaited_signal: true, .. }),
            has_siblings: !writer.siblings().is_empty(),
            has_task: event.task_id.is_some(),
            replaces: match event.replaced_request(lease) {
                None => Replaces::Nothing,
                Some(_) if lease.is_some_and(Lease::is_tie) => Replaces::Tie,
                Some(_) => Replaces::Older,
            },
            supersedes: config.supersedes,
            stores_failures: writer.stores_failure(event),
            is_failure_noted: writer.is_failure_noted(event),
            is_disabled: config.is_disabled,
        }
    }
}

impl Request {
    pub(super) fn of(writer: &RequestWriter) -> Self {
        match writer.record() {
            None => Self::NotStored,
            Some(own) if own.is_open() => Self::Open {
                is_dead_letter: own.is_given_up(),
                is_new: writer.is_new(),
                has_awaited_signal: own.signal.is_some(),
            },
            Some(_) => Self::Closed,
        }
    }

    pub(super) fn after_lost_swap(latest: Option<&RequestRecord>, event: &Event) -> Self {
        latest.map_or(Self::Absent, |latest| Self::Changed {
            is_open: latest.is_open(),
            is_dead_letter: latest.is_given_up(),
            names_key: event.job.is_some() && latest.work_key().as_ref() == event.key(),
        })
    }
}
