//! Which writes end a delivery, and in which order, as a pure function: no store, no clock, no waiting.
//!
//! `endings.md` is generated from it. A crash can come between any two writes, so their order matters.

use super::ending::Ending;
use super::snapshot::{KeyState, MarkerState, Replaces, Request, Snapshot, Trigger};

/// The writes that end a delivery. They are made in the order of these fields.
#[derive(Debug, PartialEq)]
pub(in crate::layer) struct Plan {
    /// True for a wake, which updates its `follow` task before the inbox writes delete its request. If the update fails, the
    /// timer retries the wake, and the retry needs the request to update the task.
    pub(super) updates_task_first: bool,
    /// The writes to the inbox. If one fails, the remaining ones are skipped, except for `MarkIncomplete`.
    pub(super) inbox: Vec<Write>,
    /// Closes or wakes the older event that this one has replaced under `supersede`.
    pub(super) ends_replaced: bool,
    pub(super) updates_task_last: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Write {
    /// For an event that ran under an earlier rule's key, completes the current rule's key too. This comes before the
    /// request is deleted, so that a late copy always finds either the request or the success.
    CompleteAlias,
    /// Removes the values of the key's signals. If this fails, the request stays, so that a listing can remove them later.
    SweepSignals,
    /// Like `SweepSignals`, but cleans up after an earlier delivery's success, under the key in the stored request.
    SweepLeftoverSignals,
    /// Removes the values of the key's signals. Sending a signal to the key afterwards returns `late`.
    CloseSignals,
    /// Looks for a request that an earlier failure has stored, and plans again.
    FindRequest,
    /// Deletes the stored request. If the request has changed meanwhile, reads it and plans again.
    DeleteRequest,
    /// Deletes the stored request. If the request has changed meanwhile, leaves it to the next delivery or listing.
    TryDeleteRequest,
    /// Reads the key's record, and deletes the request only if that record shows that the event is done.
    DeleteRequestIfDone,
    /// Replaces a dead letter with a tombstone, so that late copies are acked without a run.
    DiscardRequest,
    /// Notes in the request that no delivery is handling it. Skipped if `DeleteRequestIfDone` has deleted the request.
    NoteIdle,
    /// Notes the error in the request, and creates the request if it isn't stored.
    NoteFailure {
        has_run: bool,
    },
    /// Notes in the request that a message has been published to continue the work.
    NoteSlice,
    /// Deletes the stored requests of other events with the same key, if this success makes them done.
    DeleteSiblings,
    /// Deletes the marker without a read, using the version that an earlier run has saved in the key's record.
    DeleteKnownMarker,
    FindAndDeleteMarker,
    Mark,
    /// Writes the marker that makes listings show an unfinished step. It runs even if an earlier deletion has failed.
    MarkIncomplete,
}

impl Plan {
    pub(in crate::layer) fn is_empty(&self) -> bool {
        self.inbox.is_empty() && !(self.updates_task_first || self.ends_replaced || self.updates_task_last)
    }
}

pub(in crate::layer) fn plan(ending: Ending, found: &Snapshot) -> Plan {
    let is_wake = found.trigger == Trigger::Wake;
    let inbox = if needs_inbox(ending, found) { plan_inbox(ending, found) } else { Vec::new() };
    Plan {
        updates_task_first: found.has_task && is_wake,
        inbox,
        ends_replaced: match found.replaces {
            Replaces::Nothing => false,
            Replaces::Older => found.supersedes,
            // Skip this for a wake. Otherwise two sleeping events with the same version would wake each other forever.
            Replaces::Tie => found.supersedes && !is_wake,
        },
        updates_task_last: found.has_task && !is_wake,
    }
}

/// Whether the inbox may need a write. A plain first success or duplicate needs none, which saves a round trip.
fn needs_inbox(ending: Ending, found: &Snapshot) -> bool {
    let has_lease = matches!(found.key, KeyState::FirstRun | KeyState::Retried);
    let may_be_stored = found.key == KeyState::None && found.stores_failures;
    let is_needed = match ending {
        _ if found.request != Request::NotStored => true,
        Ending::Succeeded => {
            found.key == KeyState::Retried || found.has_siblings || found.has_alias || may_be_stored
        }
        Ending::Failed => (has_lease && found.marker != MarkerState::Written) || may_be_stored,
        Ending::Incomplete | Ending::DeadLettered => has_lease,
        Ending::Rejected | Ending::Stale => found.stores_failures,
        Ending::Continued
        | Ending::StaleReplay
        | Ending::Settled
        | Ending::Duplicate
        | Ending::AlreadyDone
        | Ending::Blocked
        | Ending::Unavailable => false,
    };
    is_needed && !found.is_disabled
}

fn plan_inbox(ending: Ending, found: &Snapshot) -> Vec<Write> {
    let is_open = matches!(found.request, Request::Open { .. });
    let has_key = found.key != KeyState::None;
    let can_note = is_open || !has_key || (found.stores_failures && found.request == Request::NotStored);
    match ending {
        Ending::Succeeded | Ending::Incomplete => plan_success(ending, found),
        Ending::Stale => plan_stale(found),
        Ending::Duplicate | Ending::AlreadyDone => plan_duplicate(ending, found),
        Ending::Continued if is_open => vec![Write::NoteSlice],
        Ending::Failed | Ending::Blocked | Ending::Unavailable
            if is_open && has_key && found.is_failure_noted =>
        {
            Vec::new()
        }
        Ending::Failed if can_note => vec![Write::NoteFailure { has_run: found.key != KeyState::NotRun }],
        Ending::Failed | Ending::DeadLettered if found.request == Request::NotStored => {
            vec![Write::Mark]
        }
        Ending::StaleReplay if can_note => vec![Write::NoteFailure { has_run: false }],
        // A sender's delivery notes why it could not run. A replay or a wake doesn't, to keep the last run's error visible.
        Ending::Rejected if can_note && found.trigger == Trigger::Sender => {
            vec![Write::NoteFailure { has_run: false }]
        }
        Ending::Blocked | Ending::Unavailable if is_open && found.trigger == Trigger::Sender => {
            vec![Write::NoteFailure { has_run: false }]
        }
        _ => Vec::new(),
    }
}

fn plan_success(ending: Ending, found: &Snapshot) -> Vec<Write> {
    let (has_key, mut writes) = (found.key != KeyState::None, Vec::new());
    writes.extend(found.has_alias.then_some(Write::CompleteAlias));
    writes.extend((found.has_signals && has_key).then_some(Write::SweepSignals));
    writes.extend(match found.request {
        Request::NotStored if !has_key => return [writes, vec![Write::FindRequest]].concat(),
        // Pub/Sub doesn't retry what it has forwarded, so the dead letter that has joined this request may be a twin's.
        Request::Open { is_dead_letter: true, .. } if has_key && found.trigger == Trigger::Sender => {
            Some(Write::DeleteRequestIfDone)
        }
        Request::Open { .. } => Some(Write::DeleteRequest),
        // A listing deletes a request once the key named in it is done. This one names a different key, so delete it now.
        Request::Changed { is_open: true, names_key: false, .. } => Some(Write::TryDeleteRequest),
        // An operator may have reset the key, and a new copy may have arrived. The copy needs the request, so check the key.
        Request::Changed { .. } => Some(Write::DeleteRequestIfDone),
        Request::NotStored | Request::Absent | Request::Closed => None,
    });
    writes.extend(found.has_siblings.then_some(Write::DeleteSiblings));
    let has_failed = found.key == KeyState::Retried && ending == Ending::Succeeded;
    // A wake's first run, as of a deferred event, follows no failure that could have left a marker.
    let is_first_wake = found.trigger == Trigger::Wake && found.key == KeyState::FirstRun;
    if has_key && (has_failed || (found.trigger != Trigger::Sender && !is_first_wake)) {
        writes.extend(match found.marker {
            MarkerState::None => None,
            MarkerState::Versioned => Some(Write::DeleteKnownMarker),
            MarkerState::Unknown | MarkerState::Written => Some(Write::FindAndDeleteMarker),
        });
    }
    writes.extend((ending == Ending::Incomplete && has_key).then_some(Write::MarkIncomplete));
    writes
}

fn plan_stale(found: &Snapshot) -> Vec<Write> {
    match found.request {
        Request::NotStored => vec![Write::FindRequest],
        Request::Open { is_dead_letter, has_awaited_signal, .. } => {
            let signals = (has_awaited_signal && found.key != KeyState::None).then_some(Write::CloseSignals);
            // A stale dead letter normally stays for an operator. Under `supersede`, a replay or a wake discards it.
            let discard =
                (found.supersedes && found.trigger != Trigger::Sender).then_some(Write::DiscardRequest);
            signals
                .into_iter()
                .chain(if is_dead_letter { discard } else { Some(Write::DeleteRequest) })
                .collect()
        }
        Request::Changed { is_open: true, is_dead_letter: false, .. } => vec![Write::TryDeleteRequest],
        Request::Changed { .. } | Request::Absent | Request::Closed => Vec::new(),
    }
}

fn plan_duplicate(ending: Ending, found: &Snapshot) -> Vec<Write> {
    let is_done = ending == Ending::AlreadyDone;
    let mut writes = Vec::from_iter((is_done && found.has_alias).then_some(Write::CompleteAlias));
    writes.extend_from_slice(match found.request {
        Request::Open { is_new: true, .. } => &[Write::TryDeleteRequest],
        // The run that has succeeded may have crashed before it removed its signals.
        Request::Open { .. } if is_done => &[Write::SweepLeftoverSignals, Write::TryDeleteRequest],
        // The key's success may not count for this request, as when it arrived over a TTL earlier. So check before deleting.
        Request::Open { .. } => &[Write::DeleteRequestIfDone, Write::NoteIdle],
        _ => &[],
    });
    writes
}
