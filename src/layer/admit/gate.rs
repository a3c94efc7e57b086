//! Decides whether an event runs.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;

use super::alias::Alias;
use super::claim;
use super::copy;
use super::history::HistoryCheck;
use super::keeper::Keeper;
use crate::inbox::close::discard;
use crate::inbox::state::{Rerun, assess};
use crate::inbox::storage::letter::Source;
use crate::inbox::storage::records::{EventRecord, read_key};
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::read::replay::Replaying;
use crate::layer::rejection::{Rejection, ReplayRefusal};
use crate::layer::task_tracking;
use pushonce_core::__private::{Acquired, ClaimOptions, EventTag, KeyHistory, NotAcquired, acquire};
use pushonce_core::key::split;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::record::{Progress, Verb};
use pushonce_core::task::Caller;

/// An extension by which the proxy says that no handler can run now.
#[derive(Debug, Clone, Copy)]
pub struct ServiceDown;

pub(in crate::layer) struct Gate<'a> {
    pub(in crate::layer) config: &'a Config,
    pub(in crate::layer) event: &'a mut Event,
    pub(in crate::layer) head: &'a Parts,
    pub(in crate::layer) keeper: &'a mut Keeper,
    pub(in crate::layer) caller: &'a mut Caller,
    pub(in crate::layer) alias: &'a mut Option<Box<Alias>>,
}

/// The claims of the run, or `None` if it has no key.
pub(super) type Admitted = Result<Option<Acquired>, Rejection>;

impl Gate<'_> {
    /// Admits a sender's delivery. `rejection` is why it can't run, if that is known already.
    pub(in crate::layer) async fn admit(mut self, rejection: Option<Rejection>) -> Admitted {
        let acquired = match self.claim_for_sender(rejection).await {
            Err(Rejection::Parked(parked)) => return Err(Box::pin(self.wait_behind(parked)).await),
            acquired => acquired?,
        };
        if self.config.serialize.is_none() {
            return Ok(acquired);
        }
        Box::pin(self.admit_to_entity(acquired)).await
    }

    async fn claim_for_sender(&mut self, rejection: Option<Rejection>) -> Admitted {
        let mut rejection = rejection.or_else(|| self.check_service().err());
        if rejection.is_none() && self.event.task_id.is_some() {
            rejection = Box::pin(self.check_task()).await.err();
        }
        if let Some(job) = self.event.todays_job.take().filter(|_| rejection.is_none()) {
            match Box::pin(Alias::hold(&job, self.options())).await {
                Ok(alias) => *self.alias = alias.map(Box::new),
                Err(error) => rejection = Some(error.into()),
            }
        }
        if self.config.stores_requests() {
            return Box::pin(self.admit_stored(rejection)).await;
        }
        rejection.map_or(Ok(()), Err)?;
        let Some(job) = &self.event.job else { return Ok(None) };
        let options = ClaimOptions { defers: self.config.stores_dead_letters(), ..self.options() };
        match acquire(job, self.caller, &options).await {
            Ok(acquired) => Ok(Some(acquired)),
            Err(NotAcquired::Failed(error)) if !self.config.allows_replay => Err(error.into()),
            Err(not_acquired) => Box::pin(self.claim_again(Some(not_acquired))).await,
        }
    }

    async fn admit_stored(&mut self, rejection: Option<Rejection>) -> Admitted {
        let store = &self.config.store;
        let permit = if self.event.is_admitted { None } else { Some(store.admit().await?) };
        self.event.is_admitted = true;
        let deferral = match rejection.map_or_else(|| self.prepare_deferral(), Err) {
            Ok(deferral) => deferral,
            Err(why) => {
                let error = Some(self.config.error_to_store(&why));
                let is_open = self.keeper.store_arrival(self.event, error).await?
                    && !self.keeper.is_discarded_copy(self.event).await?;
                return Err(if is_open { why } else { Rejection::Discarded });
            }
        };
        // A mark can't be taken back, and a lease isn't renewed while chunks are written.
        let is_concurrent = self.config.settings.verb != Verb::AtMostOnce
            && deferral.is_none()
            && self.keeper.copy(self.event).fits()?;
        let options = ClaimOptions { defers: true, ..self.options() };
        let (event, keeper, prepared) = (&*self.event, &mut *self.keeper, deferral.as_ref());
        let stored = async move {
            let _permit = permit;
            keeper.store_arrival_with(event, None, prepared).await
        };
        // A wait for the entity can be long, and the request's heartbeat begins when it is stored.
        let job = event.job.as_ref().filter(|job| is_concurrent && job.entity.is_none());
        let (stored, first) = match job {
            Some(job) => tokio::join!(stored, async { Some(acquire(job, self.caller, &options).await) }),
            None => (stored.await, None),
        };
        let has_same_key = self
            .keeper
            .record
            .as_ref()
            .is_none_or(|record| record.event.work_key().as_ref() == self.event.key());
        let first = match first {
            Some(Ok(acquired)) if matches!(stored, Ok(true)) && has_same_key && acquired.is_fresh() => {
                return Ok(Some(acquired));
            }
            Some(Ok(acquired)) => {
                acquired.give_back().await;
                None
            }
            Some(Err(not_acquired)) => Some(not_acquired).filter(|_| has_same_key),
            None => None,
        };
        if !stored? {
            return Err(Rejection::Discarded);
        }
        if let Some(deferral) = deferral {
            self.defer(deferral).await?;
        }
        if !has_same_key {
            self.choose_key(None).await?;
        }
        let Some(job) = self.event.job.as_ref().filter(|_| first.is_none()) else {
            return self.claim_again(first).await;
        };
        let options = ClaimOptions { defers: true, ..self.options() };
        match claim::claim(job, self.keeper, self.caller, &options).await {
            Ok(acquired) => Ok(Some(acquired)),
            Err(not_acquired) => self.claim_again(Some(not_acquired)).await,
        }
    }

    /// Continues after a first claim that has found the key taken, or with a history of stored requests.
    async fn claim_again(&mut self, first: Option<NotAcquired>) -> Admitted {
        let previous = match first {
            Some(NotAcquired::Failed(error)) => return Err(self.account_for_skip(error).await),
            Some(NotAcquired::Deferred(previous)) => Some(previous),
            Some(NotAcquired::Parked(parked)) => return Err(Rejection::Parked(parked)),
            Some(NotAcquired::Stale(_)) | None => None,
        };
        if !self.keeper.find_earlier(self.event).await? {
            return Err(Rejection::Discarded);
        }
        if previous.is_some()
            && self.keeper.record.is_none()
            && self.keeper.is_done_elsewhere(self.event).await?
        {
            return Err(Rejection::Done);
        }
        let acquired = match self.claim_checked(HistoryCheck::of(self.keeper)).await {
            Err(Rejection::Run(error)) => return Err(self.account_for_skip(error).await),
            acquired => acquired?,
        };
        let Some(acquired) = acquired else { return Ok(None) };
        // Until the claim, a listing could take the request for a part of the key's last success, and delete it.
        let has_succeeded = previous
            .and_then(|previous| previous.record.receipt)
            .is_some_and(|receipt| receipt.progress == Progress::Finished);
        if has_succeeded && self.config.stores_requests() {
            let stored = self.keeper.store_arrival(self.event, None).await;
            if !matches!(stored, Ok(true)) || !acquired.is_fresh() {
                acquired.give_back().await;
                let late = RunError::Skipped(Skip::InProgress { left: Duration::ZERO });
                return Err(if stored? { late.into() } else { Rejection::Discarded });
            }
        }
        claim::inspect(&acquired, self.keeper, self.event);
        Ok(Some(acquired))
    }

    async fn claim_checked(&mut self, check: Option<Arc<HistoryCheck>>) -> Admitted {
        let Some(job) = &self.event.job else { return Ok(None) };
        let options = ClaimOptions { history: check.clone().map(|check| check as _), ..self.options() };
        match (claim::claim(job, self.keeper, self.caller, &options).await, check) {
            (Err(NotAcquired::Deferred(key)), Some(check)) => Err(check.reject(&key)),
            (acquired, _) => Ok(Some(acquired?)),
        }
    }

    /// An event that is acked as the duplicate of a rejected one is stored, unless that one stands for it.
    async fn account_for_skip(&mut self, error: RunError) -> Rejection {
        let RunError::Skipped(Skip::Duplicate { receipt: Some(receipt), conflict }) = &error else {
            return error.into();
        };
        // A lost event that was discarded may have its tombstone under another id.
        if receipt.progress == Progress::Started && self.keeper.record.is_some() {
            return match self.keeper.find_earlier(self.event).await {
                Ok(true) => error.into(),
                Ok(false) => Rejection::Discarded,
                Err(error) => error.into(),
            };
        }
        let is_nacked = *conflict && copy::needs_own_payload(self.config, self.event);
        if receipt.progress != Progress::Rejected || is_nacked || !self.config.allows_replay {
            return error.into();
        }
        let has_same_id = receipt.message.is_some() && receipt.message == self.event.delivery.note().message;
        self.store_unless_copy(has_same_id).await.err().unwrap_or_else(|| error.into())
    }

    async fn store_unless_copy(&mut self, has_same_id: bool) -> Result<(), Rejection> {
        let own = self.keeper.tag(self.event);
        let rejected = match self.event.key().filter(|_| !has_same_id || own.url.path.is_some()) {
            Some(key) => read_key(&self.config.store, key)
                .await?
                .and_then(|stored| KeyHistory::of(&stored.record).claimant().cloned()),
            None => None,
        };
        // Another URL may be another tenant's, whom the key rule has overlooked. Other attributes may be a correction.
        let is_copy = match has_same_id {
            true => rejected.is_none_or(|rejected| rejected.url.path == own.url.path),
            false => rejected.is_some_and(|rejected| EventTag { name: own.name.clone(), ..rejected } == own),
        };
        if is_copy {
            // The copy that has created this record can't delete it, now that this one has changed it.
            if self.keeper.record.is_some() && !self.keeper.is_new {
                self.keeper.find_earlier(self.event).await?;
            }
            if let Some(own) = self.keeper.record.take().filter(|_| self.keeper.is_new) {
                // If it has replaced a tombstone, only a new one leads the next copy to the rejected key.
                match own.event.work_key() == self.keeper.copy(self.event).work_key() {
                    true => drop(own.delete().await?),
                    false => drop(discard(self.config.store.clone(), own.event.id.clone()).await?),
                }
            }
        } else if self.keeper.find_earlier(self.event).await? {
            self.keeper.store_duplicate(self.event).await?;
        }
        Ok(())
    }

    /// Admits a replay. `underived` is why today's rule finds no key.
    pub(in crate::layer) async fn admit_replay(
        mut self,
        replaying: Replaying,
        underived: Option<Rejection>,
    ) -> Admitted {
        self.admit_restored(replaying, underived).await
    }

    pub(super) async fn admit_restored(
        &mut self,
        replaying: Replaying,
        underived: Option<Rejection>,
    ) -> Admitted {
        match Box::pin(self.claim_for_replay(replaying, underived)).await {
            Err(Rejection::Parked(parked)) => Err(self.wait_behind(parked).await),
            acquired => Box::pin(self.admit_to_entity(acquired?)).await,
        }
    }

    async fn claim_for_replay(&mut self, replaying: Replaying, underived: Option<Rejection>) -> Admitted {
        let Replaying { record, from_start, allows_stale, skips_wait, wake, moved_to } = replaying;
        (self.event.allows_stale, self.event.skips_wait) = (allows_stale, skips_wait);
        (self.keeper.wake, self.keeper.moved_to) = (wake.map(Box::new), moved_to.map(Into::into));
        // Another replay may have had the lock of an event without a key.
        let record = if self.keeper.is_wake() { Some(record) } else { EventRecord::read(record.at).await? };
        let record = record.filter(|record| !record.event.progress.is_done).ok_or(Rejection::Done)?;
        if self.keeper.is_wake() {
            // Whatever rejects it from here on must be able to list it.
            self.keeper.record = Some(Box::new(record.clone()));
        }
        let stored = &record.event;
        if !stored.is_open() {
            return Err(ReplayRefusal::Closed.into());
        }
        if let (None, Rerun::Held { left }) = (&stored.key, assess(None, Some(&record)).rerun) {
            return Err(RunError::Skipped(Skip::InProgress { left }).into());
        }
        let needs_key = stored.key.is_none() && stored.progress.is_unkeyed;
        let lacks_version = self.config.newest.is_some() && self.event.version.is_none();
        let lacks_entity =
            stored.key.is_none() && self.config.serialize.is_some() && self.event.entity().is_none();
        underived
            .filter(|why| {
                needs_key
                    || lacks_version
                    || lacks_entity
                    || matches!(why, Rejection::Run(RunError::Store(_)))
            })
            .map_or(Ok(()), Err)?;
        // The same rule can't always rebuild a key, which may have a prefix that only the sender's request explains.
        let is_same_rule = match &stored.progress.rule {
            Some(rule) => self.config.rule_tag().as_ref() == Some(rule),
            None => (stored.key.as_deref().and_then(split).zip(self.event.key()))
                .is_some_and(|(parts, derived)| parts.contains(&derived.text())),
        };
        if stored.key.is_some() && is_same_rule {
            self.event.job.take_if(|job| stored.work_key().as_ref() != Some(&job.entry.key));
        }
        let is_incomplete = stored.source == Source::Incomplete;
        self.keeper.record = Some(Box::new(record));
        if self.keeper.is_discarded_copy(self.event).await? {
            return Err(ReplayRefusal::Closed.into());
        }
        self.check_service()?;
        self.choose_key(Some(from_start)).await?;
        // The task of an incomplete run is completed, and stays so.
        if let Some(follow) = self.config.follow.as_ref().filter(|_| !is_incomplete) {
            if !self.keeper.is_wake() {
                task_tracking::reopen(&**follow, &self.event.delivery).await?;
            }
            self.check_task().await?;
        }
        let check = HistoryCheck::of(self.keeper).filter(|_| !from_start);
        let Some(acquired) = self.claim_checked(check).await? else { return Ok(None) };
        claim::inspect(&acquired, self.keeper, self.event);
        Ok(Some(acquired))
    }

    fn check_service(&self) -> Result<(), Rejection> {
        let is_down = self.config.settings.verb == Verb::AtMostOnce
            && self.head.extensions.get::<ServiceDown>().is_some();
        if is_down { Err(Rejection::ServiceDown) } else { Ok(()) }
    }

    fn check_task(&self) -> impl Future<Output = Result<(), Rejection>> + Send + '_ {
        let (follow, event) = (&self.config.follow, &*self.event);
        async move {
            let (Some(follow), Some(id), Some(job)) = (follow, &event.task_id, &event.job) else {
                return Ok(());
            };
            task_tracking::check_wanted(&**follow, id, &job.entry, &event.delivery).await
        }
    }

    pub(super) fn options(&self) -> ClaimOptions {
        claim::options(self.config, self.event, self.keeper, &self.head.headers)
    }
}
