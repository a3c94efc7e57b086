//! Puts a stored event under the key that `choice.rs` picks, and reopens that key for a replay or a wake.

use super::alias::Alias;
use super::choice::{Candidate, Choice, choose};
use super::copy::is_checked_copy;
use super::gate::Gate;
use super::history::HistoryCheck;
use crate::inbox::reopen::{Via, reopen};
use crate::inbox::state::{Rerun, with_digest};
use crate::layer::read::key::job_under;
use crate::layer::rejection::{Rejection, ReplayRefusal};
use pushonce_core::__private::HistoryRule as _;
use pushonce_core::key::Key;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::Stored;

impl Gate<'_> {
    /// Replaces the event's job, which has today's key. `from_start` is `None` for a sender's delivery.
    pub(super) async fn choose_key(&mut self, from_start: Option<bool>) -> Result<(), Rejection> {
        let Some(stored_event) = self.keeper.open_record().map(|record| record.event.clone()) else {
            return Ok(());
        };
        let (config, store) = (self.config, &self.config.store);
        let stored_key = stored_event.work_key().map(|key| key.in_logs(config.key_in_logs));
        let derived_key = self.event.key().filter(|key| Some(*key) != stored_key.as_ref()).cloned();
        let (mut stored, mut derived) = tokio::try_join!(
            Candidate::read(store, stored_key, &stored_event),
            Candidate::read(store, derived_key, &stored_event)
        )?;
        if let Some(job) = &self.event.job
            && is_checked_copy(self.event, &stored_event)
        {
            let options = self.options();
            for candidate in stored.iter_mut().chain(&mut derived) {
                candidate.ignore_formatting(&stored_event, |record| options.has_conflict(job, record));
            }
        }
        // Only a route that keeps requests remembers a success beyond its ttl, and the sender was free to retry.
        let age = (crate::document::time(self.keeper.arrival()) - stored_event.received_at)
            .to_std()
            .unwrap_or_default();
        let may_be_forgotten = !config.keeps_requests
            && !stored_event.is_given_up()
            && age >= config.settings.ttl
            && derived.as_ref().is_some_and(|derived| derived.record().is_none());
        let choice = choose(store, &stored_event, stored.as_ref(), derived.as_ref()).await?;
        if from_start == Some(false)
            && (may_be_forgotten || matches!(choice, Choice::StartOver))
            && !matches!(choice, Choice::Done)
        {
            return Err(ReplayRefusal::HistoryGone.into());
        }
        if let (None, Choice::StartOver, Some(key)) =
            (from_start, &choice, stored.as_ref().and_then(Candidate::record))
            && let Some(check) = HistoryCheck::of(self.keeper).filter(|check| check.forbids(key))
        {
            return Err(check.reject(key));
        }
        if from_start == Some(true) && matches!(choice, Choice::StartOver) && config.newest.is_some() {
            self.keeper.update_open(&|stored| stored.progress.has_restarted = true).await?;
        }
        let restarts_stored = from_start.is_some()
            && matches!(choice, Choice::StartOver)
            && stored.as_ref().is_some_and(|stored| stored.rerun == Rerun::Gone);
        let is_derived_free =
            derived.as_ref().is_some_and(|derived| matches!(derived.rerun, Rerun::Fresh | Rerun::Resume));
        if let Some(job) = &self.event.job
            && derived.as_ref().is_some_and(|derived| derived.can_be_alias(&stored_event))
            && (matches!(choice, Choice::Done | Choice::Stored) || restarts_stored)
        {
            *self.alias = Alias::hold(job, self.options()).await?.map(Box::new);
        }
        let stays = matches!(choice, Choice::Done | Choice::Stored) || restarts_stored;
        let is_derived_done = derived.as_ref().is_none_or(|derived| derived.rerun == Rerun::Done);
        if stays && !is_derived_done && self.alias.is_none() && !stored_event.progress.needs_tombstone() {
            self.keeper.update_open(&|stored| stored.progress.lacks_alias = true).await?;
        }
        let chosen = match (choice, stored, derived) {
            (Choice::Done, stored, derived) => {
                self.event.is_done = true;
                let done = derived.into_iter().chain(stored).find(|candidate| candidate.rerun == Rerun::Done);
                return Err(done.map_or(Rejection::Done, |done| self.compare_payload(&done)));
            }
            (Choice::Wait(left), _, derived) => {
                let parked =
                    derived.and_then(|derived| derived.parked()).filter(|_| config.queue().is_some());
                let in_progress = || RunError::Skipped(Skip::InProgress { left }).into();
                return Err(parked.map_or_else(in_progress, |parked| Rejection::Parked(Box::new(parked))));
            }
            (Choice::Stored, stored, _) => stored,
            (Choice::StartOver, stored, _) if restarts_stored => stored,
            (Choice::StartOver, stored, derived) if from_start.is_some() && !is_derived_free => {
                let named = stored_event.named_key().or(derived.or(stored).map(|candidate| candidate.key));
                return self.take_own_key(named).await;
            }
            (_, _, derived) => {
                if let Some(derived) = &derived {
                    self.keeper.rebind(&derived.key, false).await?;
                }
                derived
            }
        };
        let Some(chosen) = chosen else { return Ok(()) };
        self.use_key(chosen.key)?;
        self.keeper.equal_digest = chosen.equal_digest;
        let stored_event = with_digest(&stored_event, chosen.equal_digest.as_ref());
        if let (Some(job), true) = (&self.event.job, from_start.is_some()) {
            // Only an operator reopens a rejected key.
            let consents = |found: &Stored| !(self.keeper.is_wake() && found.record.is_rejected());
            let (rerun, found) = reopen(&job.entry, &stored_event, Via::Replay, consents).await?;
            match rerun {
                Rerun::Resume if found.is_some_and(|found| !consents(&found)) => {
                    return Err(Rejection::Listed);
                }
                Rerun::Done => return Err(Rejection::Done),
                Rerun::Lost => return Err(ReplayRefusal::Lost.into()),
                Rerun::Superseded => return Err(ReplayRefusal::HistoryGone.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// No claim compares the payload of an event that is found done. A replay's operator is told who did the work.
    fn compare_payload(&self, done: &Candidate) -> Rejection {
        let compared =
            self.event.job.as_ref().zip(done.record()).filter(|_| !self.event.delivery.is_replay());
        let has_conflict = compared
            .is_some_and(|(job, stored)| self.options().compare_payload(job, &done.key, &stored.record));
        if has_conflict { Rejection::DoneWithOtherPayload } else { Rejection::Done }
    }

    /// The later work keeps its record, its steps and its effect ids.
    async fn take_own_key(&mut self, named: Option<Key>) -> Result<(), Rejection> {
        if let Some(named) = named {
            self.keeper.rebind(&named, true).await?;
        }
        let own = self.keeper.open_record().filter(|record| record.event.progress.has_own_key);
        let own = own.and_then(|record| record.event.work_key()).ok_or(ReplayRefusal::HistoryGone)?;
        self.use_key(own)
    }

    fn use_key(&mut self, key: Key) -> Result<(), Rejection> {
        self.event.has_derived_key = self.event.key() == Some(&key);
        self.event.job = Some(job_under(self.config, &self.event.delivery, key)?);
        Ok(())
    }
}
