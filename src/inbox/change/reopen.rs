//! Frees an event's key for a reset, a replay or a redrive, so that the next run resumes after the recorded steps.

use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::{Inbox, RedriveError, Source, StoredRequest};
use pushonce_core::__private::{KeyHistory, Mailbox, Repair, dismissed, reopened};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, First, Force, Reset, Status};
use pushonce_core::store::record::{Progress, Record, State};
use pushonce_core::store::{Store, StoreError, Stored};

impl Inbox {
    /// Frees the key like [`Store::reset`]. If the key has failed and has no stored request, this also removes it from the
    /// list of failures. Recorded steps and signals are kept.
    pub async fn reset(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        reset(&self.store, key, force, false).await
    }

    /// Like [`reset`](Self::reset), but drops the recorded steps and the signals, so that the next run starts over.
    #[doc(alias = "drop_steps")]
    pub async fn restart(&self, key: &Key, force: Force) -> Result<Reset, StoreError> {
        reset(&self.store, key, force, true).await
    }

    /// Like [`reset`](Self::reset), but drops this one step or signal, so that the next run repeats it.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the key has no such step.
    pub async fn rerun_step(&self, key: &Key, step: &str, force: Force) -> Result<Reset, StoreError> {
        let reset = self.store.repair_step(key, force, Repair::Rerun(step)).await?;
        forget_signals(&self.store, key, reset, Some(step)).await.map(|()| reset)
    }

    /// Like [`reset`](Self::reset), but also marks `step` as done. Use it for a step whose value couldn't be stored. Later
    /// runs get `null` as the step's value.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the key has no such step.
    pub async fn skip_step(&self, key: &Key, step: &str, force: Force) -> Result<Reset, StoreError> {
        self.store.repair_step(key, force, Repair::Skip(step)).await
    }
}

/// Frees the key for a replay. Returns the latest record, with `false` if the record has changed since `seen` was read.
pub(crate) async fn reopen_for_replay(
    key: &Entry,
    seen: Option<Stored>,
    request_id: &str,
) -> Result<(bool, Option<Stored>), StoreError> {
    let version = seen.as_ref().map(|seen| seen.version.clone());
    let amended = key.amend(seen.map_or(First::Unread, First::Is), |current, stamp| {
        let unchanged = current.filter(|current| Some(&current.version) == version.as_ref());
        let Some(mut next) = unchanged.and_then(|stored| reopened(stored, stamp)) else {
            return Ok(Amend::Leave(unchanged.is_some()));
        };
        KeyHistory::note_request(&mut next, request_id);
        Ok(Amend::Write(Box::new(next.stamped(stamp)), true))
    });
    amended.await.map(|amended| (amended.value, amended.latest))
}

/// Frees the key of a dead letter of a topic, for its replay or redrive. A dry run only checks. Returns `(reset, resumed)`,
/// each either the key or `None`: `reset` is set if the key needed a reset, and `resumed` if the next run can resume after
/// the key's recorded steps. Sets `starts_over` if those steps are gone.
pub(super) async fn reopen_for_letter(
    record: &RequestRecord,
    dry_run: bool,
    from_start: bool,
    starts_over: &mut bool,
) -> Result<(Option<Key>, Option<Key>), RedriveError> {
    let (event, Some(key)) = (&record.request, record.named_key()) else { return Ok((None, None)) };
    // Its copy would derive the key of the other work.
    if record.binding() == Binding::Restart {
        return Err(RedriveError::Superseded { key });
    }
    let rejected =
        |stored: &Stored| stored.record.receipt.as_ref().and_then(|receipt| receipt.message.clone());
    // A dead letter from a topic names its key in message attributes, so a publisher could forge them to reset any key.
    // To prevent that, check that the key's record names this message as the one that was rejected.
    let is_confirmed = |stored: &Stored| match Status::of(stored) {
        // The lease has expired, but the handler may still be running, and could yet reject the key. If Pub/Sub has
        // given up instead, the last run has crashed, and no further delivery will take the key over.
        Status::Lapsed => event.source == Source::Attempts,
        _ if record.is_in(Space::Requests) || record.is_linked() || !stored.record.is_rejected() => true,
        _ => rejected(stored).is_some_and(|id| Some(&*id) == event.source_message_id.as_deref()),
    };
    let at = Entry { store: record.at.store.clone(), key: key.clone() };
    let (rerun, found) = reopen_for_redrive(&at, event, |stored| !dry_run && is_confirmed(stored)).await?;
    *starts_over |= matches!(rerun, Rerun::Gone | Rerun::Superseded);
    let (status, message) = (found.as_ref().map(Status::of), found.as_ref().and_then(rejected));
    let is_finished = |stored: &Stored| {
        stored.record.receipt.as_ref().is_some_and(|receipt| receipt.progress != Progress::Rejected)
    };
    match (rerun, &found, status) {
        (Rerun::Done, ..) => Err(RedriveError::Done { key, message: message.as_deref().map(str::to_owned) }),
        (Rerun::Lost, ..) | (_, _, Some(Status::Started { .. })) => Err(RedriveError::Lost { key }),
        (_, _, Some(Status::Held { left })) => Err(RedriveError::Held { key, left }),
        (_, Some(stored), Some(Status::Done { .. })) if is_finished(stored) => {
            Err(RedriveError::Superseded { key })
        }
        (Rerun::Gone | Rerun::Superseded, ..) if !from_start => Err(RedriveError::HistoryGone { key }),
        (Rerun::Resume, Some(stored), _) if is_confirmed(stored) => {
            Ok((stored.record.is_rejected().then(|| key.clone()), Some(key)))
        }
        (Rerun::Resume, _, Some(Status::Lapsed)) => Err(RedriveError::Unproven { key }),
        (Rerun::Resume, _, Some(Status::Done { .. })) if message.is_none() => {
            Err(RedriveError::Unproven { key })
        }
        _ => Ok((None, None)),
    }
}

/// Does nothing unless the event can resume after its recorded steps and `consents` returns
/// true for the key's record. Returns the event's `Rerun` and the key's record, both as they were before the change.
async fn reopen_for_redrive(
    key: &Entry,
    request: &StoredRequest,
    consents: impl Fn(&Stored) -> bool + Send + Sync,
) -> Result<(Rerun, Option<Stored>), StoreError> {
    let amended = key.amend(First::Unread, |current, stamp| {
        let found = (rerun(current, request), current.cloned());
        let Some(stored) = current.filter(|stored| found.0 == Rerun::Resume && consents(stored)) else {
            return Ok(Amend::Leave(found));
        };
        let unchanged = || Box::new(Record { aged: stored.full_age(), ..stored.record.clone() });
        let mut next = reopened(stored, stamp).unwrap_or_else(unchanged);
        next.set_redriven();
        if request.route().is_some() {
            KeyHistory::note_request(&mut next, &request.id);
        }
        Ok(Amend::Write(Box::new(next.stamped(stamp)), found))
    });
    Ok(amended.await?.value)
}

/// Lets a redriven message resume after its recorded steps, even if its failed key is past its TTL. A redrive normally
/// reopens the key itself. The route calls this for a message that doesn't carry its original key.
pub(crate) async fn reopen_for_redriven(entry: &Entry) -> Result<(), StoreError> {
    let amended = entry.amend(First::Unread, |current, stamp| {
        let failed =
            current.filter(|stored| stored.record.state != State::Done && !stored.record.data.is_empty());
        Ok(failed
            .and_then(|stored| reopened(stored, stamp))
            .map_or(Amend::Leave(()), |next| Amend::Write(next, ())))
    });
    amended.await.map(drop)
}

/// Frees a key in any state, so that it is no longer listed as a failure.
async fn reset(store: &Store, key: &Key, force: Force, drops_steps: bool) -> Result<Reset, StoreError> {
    let reset = if drops_steps { store.restart(key, force).await? } else { store.reset(key, force).await? };
    if reset == Reset::Free || (reset == Reset::Freed && drops_steps) {
        let entry = Entry { store: store.clone(), key: key.clone() };
        let amended = entry.amend(First::Unread, |current, stamp| {
            Ok(current
                .and_then(|stored| dismissed(stored, stamp))
                .map_or(Amend::Leave(()), |next| Amend::Write(next, ())))
        });
        amended.await?;
    }
    if drops_steps {
        forget_signals(store, key, reset, None).await?;
    }
    Ok(reset)
}

/// After a successful reset, removes the stored signal and timeout for `name`, or for every name if `name` is `None`.
async fn forget_signals(
    store: &Store,
    key: &Key,
    reset: Reset,
    name: Option<&str>,
) -> Result<(), StoreError> {
    match reset {
        Reset::Freed | Reset::Free => Mailbox::of(store, key)?.forget(name).await,
        Reset::Held { .. } | Reset::Overtaken => Ok(()),
    }
}
