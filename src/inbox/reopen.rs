//! Frees the key of an event, so that it runs again and resumes after its steps. Replay and redrive both come here.

use super::state::{Rerun, rerun};
use super::storage::event::StoredEvent;
use pushonce_core::__private::{KeyHistory, dismissed, reopened};
use pushonce_core::key::Key;
use pushonce_core::lease::{Amend, Entry, First, Force, Reset};
use pushonce_core::store::record::{Record, State};
use pushonce_core::store::{Store, StoreError, Stored};

/// How the event comes back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    Replay,
    /// As a copy with another message id, which needs the key's consent to use it.
    Redrive,
}

/// Frees the key if the event can resume under it and `consents` accepts its record. Returns what the event found, and
/// the record before that.
pub(crate) async fn reopen(
    key: &Entry,
    event: &StoredEvent,
    via: Via,
    consents: impl Fn(&Stored) -> bool + Send + Sync,
) -> Result<(Rerun, Option<Stored>), StoreError> {
    let amended = key.amend(First::Unread, |current, stamp| {
        let found = (rerun(current, event), current.cloned());
        let Some(stored) = current.filter(|stored| found.0 == Rerun::Resume && consents(stored)) else {
            return Ok(Amend::Leave(found));
        };
        let needs_consent = via == Via::Redrive;
        let unchanged = || Box::new(Record { aged: stored.full_age(), ..stored.record.clone() });
        let Some(mut next) = reopened(stored, stamp).or_else(|| needs_consent.then(unchanged)) else {
            return Ok(Amend::Leave(found));
        };
        if needs_consent {
            next.set_redriven();
        }
        if event.route().is_some() {
            KeyHistory::note_request(&mut next, &event.id);
        }
        Ok(Amend::Write(Box::new(next.stamped(stamp)), found))
    });
    Ok(amended.await?.value)
}

/// Lets a redriven message resume after the steps of a failed key whose ttl has passed. Its dead letter may name no key.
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

/// Frees a key in any state, and closes its failure.
pub(super) async fn reset(
    store: &Store,
    key: &Key,
    force: Force,
    drops_steps: bool,
) -> Result<Reset, StoreError> {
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
    Ok(reset)
}
