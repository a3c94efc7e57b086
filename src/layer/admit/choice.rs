//! Chooses the key of a stored event, whose route may derive another one today.

use crate::inbox::state::{Rerun, rerun, with_digest};
use crate::inbox::storage::event::StoredEvent;
use crate::inbox::storage::records::read_key;
use pushonce_core::__private::{KeyHistory, Parked};
use pushonce_core::key::Key;
use pushonce_core::store::{Record, Store, StoreError, Stored};

/// The event under one key.
pub(super) struct Candidate {
    pub(super) key: Key,
    pub(super) rerun: Rerun,
    /// The key's digest, if its payload is the event's in any formatting.
    pub(super) equal_digest: Option<[u8; 32]>,
    stored: Option<Stored>,
}

impl Candidate {
    pub(super) async fn read(
        store: &Store,
        key: Option<Key>,
        event: &StoredEvent,
    ) -> Result<Option<Self>, StoreError> {
        let Some(key) = key else { return Ok(None) };
        let stored = read_key(store, &key).await?;
        let is_stored_key = event.work_key().as_ref() == Some(&key);
        let rerun =
            if stored.is_none() && !is_stored_key { Rerun::Fresh } else { rerun(stored.as_ref(), event) };
        Ok(Some(Self { key, rerun, equal_digest: None, stored }))
    }

    /// Lets the key's success or steps count for the event if their payloads differ only in formatting.
    pub(super) fn ignore_formatting(&mut self, event: &StoredEvent, has_conflict: impl Fn(&Record) -> bool) {
        if let Some(key) = &self.stored
            && self.rerun != Rerun::Done
            && !has_conflict(&key.record)
        {
            self.equal_digest = key.record.digest;
            self.rerun = rerun(Some(key), &with_digest(event, self.equal_digest.as_ref()));
        }
    }

    pub(super) fn parked(&self) -> Option<Parked> {
        self.stored.as_ref()?.parked()
    }

    pub(super) fn record(&self) -> Option<&Stored> {
        self.stored.as_ref()
    }

    /// Whether the event's success under another key may complete this one, without ending other work.
    pub(super) fn can_be_alias(&self, event: &StoredEvent) -> bool {
        // It has left this key to later work, and runs under one of its own.
        if event.named_key().as_ref() == Some(&self.key) {
            return false;
        }
        let history = self.stored.as_ref().map(|stored| KeyHistory::of(&stored.record)).unwrap_or_default();
        let has_no_run = self
            .stored
            .as_ref()
            .is_some_and(|stored| stored.record.runs == 0 && !stored.record.is_rejected());
        let is_own = history.is_claimed_by(event.name().as_deref());
        // Past its ttl, the key may still have steps that the replay of another event needs.
        let has_kept_steps = self.has_steps_of_another(event)
            && self.record().is_some_and(|stored| stored.record.may_have_requests());
        (self.rerun == Rerun::Fresh && !has_kept_steps)
            || (self.rerun == Rerun::Resume && (is_own || (has_no_run && self.is_unused())))
    }

    /// A retry claims today's key before it finds its request, and gives that claim back.
    fn is_unused(&self) -> bool {
        self.rerun == Rerun::Fresh || self.stored.as_ref().is_none_or(|stored| stored.record.data.is_empty())
    }

    fn has_steps_of_another(&self, event: &StoredEvent) -> bool {
        self.stored.as_ref().filter(|stored| !stored.record.data.is_empty()).is_some_and(|stored| {
            KeyHistory::of(&stored.record).steps_owner().is_some_and(|tag| {
                Some(&tag.name) != event.name().as_ref() || tag.url.path != event.progress.url.path
            })
        })
    }

    async fn count_steps(&self, store: &Store) -> Result<usize, StoreError> {
        let Some(stored) = &self.stored else { return Ok(0) };
        Ok(store.steps(&self.key, &stored.record).await?.len())
    }
}

pub(super) enum Choice {
    Done,
    /// The key that it was stored with, which keeps its steps and effect ids.
    Stored,
    /// Today's key, or none if the rule finds none.
    Derived,
    /// It has history under the stored key, and a run has today's.
    Wait(std::time::Duration),
    /// No key has its history. A sender's copy is new work unless it has lost steps, and a replay must start over.
    StartOver,
}

pub(super) async fn choose(
    store: &Store,
    event: &StoredEvent,
    stored: Option<&Candidate>,
    derived: Option<&Candidate>,
) -> Result<Choice, StoreError> {
    use Rerun::{Done, Fresh, Gone, Held, Lost, Resume, Superseded};
    Ok(match (stored.map(|found| found.rerun), derived.map(|found| found.rerun)) {
        (Some(Done), _) | (_, Some(Done)) => Choice::Done,
        // The new rule may have been made to tell the two apart.
        (Some(Resume | Held { .. }), Some(Fresh | Resume))
            if stored.is_some_and(|stored| stored.has_steps_of_another(event))
                && derived.is_some_and(Candidate::is_unused) =>
        {
            Choice::StartOver
        }
        (Some(Held { .. } | Lost), _) => Choice::Stored,
        (_, Some(Lost)) => Choice::Derived,
        (Some(Resume), Some(Held { left })) => Choice::Wait(left),
        (Some(Resume), Some(Resume)) => match stored.zip(derived) {
            Some((stored, derived))
                if derived.count_steps(store).await? > stored.count_steps(store).await? =>
            {
                Choice::Derived
            }
            _ => Choice::Stored,
        },
        (Some(Resume), _) | (Some(Fresh), None) => Choice::Stored,
        (Some(Gone | Superseded), _) | (_, Some(Gone | Superseded)) => Choice::StartOver,
        (Some(Fresh) | None, _) => Choice::Derived,
    })
}
