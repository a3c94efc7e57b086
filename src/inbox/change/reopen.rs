//! Frees an event's key for a reset, or on a route for a replay or a redriven message, so that the next run resumes after the recorded steps.

use crate::inbox::Inbox;
use pushonce_core::__private::{KeyHistory, Mailbox, Repair, dismissed, reopened};
use pushonce_core::key::Key;
use pushonce_core::lease::{Amend, Entry, First, Force, Reset};
use pushonce_core::store::record::State;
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
