//! `Gate`: loads an event's records, calls `decide`, and applies its decisions until the event can run or is turned away.

mod listing;
mod other_work;

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;

use super::decide::{
    Arrival, Candidate, CurrentRuleKey, Decision, Keys, Policy, Request, Snapshot, Target, Trigger, decide,
};
use super::{claim, consumer_collision, entity, load};
use crate::inbox::change::reopen::reopen_for_replay;
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::restarts::Restarts;
use crate::layer::admit::replay::Restored;
use crate::layer::config::Config;
use crate::layer::read::key::{Event, job_under};
use crate::layer::rejection::{Acked, NotRun, Rejection, ReplayRefusal, ServiceDown};
use crate::layer::request::lookup::named_requests;
use crate::layer::request::timer::{self, PreparedTimer};
use crate::layer::request::{RequestWriter, defer, identity};
use crate::layer::task_tracking;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::{Acquired, Approval, ClaimOptions, NoWait, NotAcquired, Terms, acquire};
use pushonce_core::key::Key;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::Stored;
use pushonce_core::store::record::{Progress, RunMode};
use pushonce_core::task::Caller;

/// Limits the loop in `apply`, which calls `decide` again each time that a record changes during admission.
const MAX_DECISIONS: usize = 8;

const COPY_OF_DEAD_LETTER: &str =
    "acked without a run, because it repeats a dead letter: replay that, or reset the key and send it again";

pub(in crate::layer) struct Gate<'a> {
    config: &'a Config,
    event: &'a mut Event,
    head: &'a Parts,
    writer: &'a mut RequestWriter,
    caller: &'a mut Caller,
    /// Whether the key's record, as last read, shows that a request to another URL path has completed the key.
    is_done_by_other_path: bool,
    /// Set once the key has turned out to belong to other work, if the event may run under this one instead.
    separate_key: Option<Key>,
}

/// `Ok` means that the event may run, and contains the claims taken for it, if any. `Err` says why the event doesn't run.
pub(in crate::layer) type Admitted = Result<Option<Acquired>, NotRun>;

impl<'a> Gate<'a> {
    pub(in crate::layer) fn new(
        config: &'a Config,
        event: &'a mut Event,
        head: &'a Parts,
        writer: &'a mut RequestWriter,
        caller: &'a mut Caller,
    ) -> Self {
        Self { config, event, head, writer, caller, is_done_by_other_path: false, separate_key: None }
    }

    /// Admits a sender's delivery. `rejection` is set if it is already known that the event can't run.
    pub(in crate::layer) async fn admit_sent(&mut self, rejection: Option<Rejection>) -> Admitted {
        let mut rejection = rejection.or_else(|| self.check_service());
        if rejection.is_none() && (self.event.task_id.is_some() || self.event.alias_job.is_some()) {
            rejection = Box::pin(self.check_task_and_alias()).await.err();
        }
        let acquired = match (&self.event.job, rejection) {
            (_, rejection) if self.config.stores_requests() => {
                Box::pin(self.store_and_claim(rejection)).await?
            }
            (_, Some(why)) => return Err(why.into()),
            (None, _) => None,
            // The fast path: if the key has never been used, the claim succeeds and `decide` isn't needed.
            (Some(job), _) => match acquire(
                job,
                self.caller,
                &claim::first_options(self.config, self.event, self.writer, &self.head.headers),
            )
            .await
            {
                Ok(acquired) => {
                    self.writer.note_claim(acquired.record());
                    Some(acquired)
                }
                Err(NotAcquired::Undecided(key)) => Box::pin(self.decide_about(*key)).await?,
                Err(why) => return Err(RunError::from(why).into()),
            },
        };
        if self.config.serialize.is_none() {
            return Ok(acquired);
        }
        Box::pin(self.admit_to_entity(acquired)).await
    }

    /// Admits a replay or a wake. `underived` is set if its key, entity or version could not be derived from the request.
    pub(in crate::layer) async fn admit_restored(
        &mut self,
        restored: Restored,
        underived: Option<Rejection>,
    ) -> Admitted {
        self.event.overrides = restored.overrides;
        let rejection = self
            .event
            .fit_to_request(self.config, &restored.record, underived)
            .or_else(|| self.check_service());
        self.writer.restore(restored, self.head).await?;
        Box::pin(self.admit_stored(rejection)).await
    }

    async fn admit_stored(&mut self, rejection: Option<Rejection>) -> Admitted {
        let mut found = load::restored(self.writer, self.event).await?;
        if let Keys::Unbound { stored: Some(Candidate { key, record, .. }), current } = &mut found.keys
            && let Some(stored) = record.take()
        {
            self.is_done_by_other_path = stored.record.is_done_by_other_route(self.writer.route());
            *record = Some(if current.is_none() { self.screen(key, stored).await? } else { stored });
        }
        let acquired = Box::pin(self.apply(found, rejection, None)).await?;
        Box::pin(self.admit_to_entity(acquired)).await
    }

    /// Stores the request and claims the key, concurrently where that is safe. A key that was never used skips `decide`.
    async fn store_and_claim(&mut self, rejection: Option<Rejection>) -> Admitted {
        let permit = if self.event.is_admitted { None } else { Some(self.config.store.admit().await?) };
        self.event.is_admitted = true;
        let deferral = match rejection {
            None if !self.writer.has_alias() => defer::prepare_deferral(self.writer, self.event),
            rejection => rejection.map_or(Ok(None), Err),
        };
        let error = deferral.as_ref().err().map(|why| self.config.error_to_store(why));
        // Store the request before claiming in three cases: an at-most-once claim is irreversible, uploading a large request
        // could outlast the lease, and a claim with an entity may have to wait (the `match` below checks for an entity).
        let is_concurrent = matches!(deferral, Ok(None))
            && self.config.settings.mode != RunMode::AtMostOnce
            && self.writer.arrived(self.event).fits()?;
        let (options, event, writer) = (self.options(), &*self.event, &mut *self.writer);
        let wait = deferral.as_ref().ok().and_then(Option::as_ref).map(|deferral| &deferral.wait);
        let stored = async move {
            let _permit = permit;
            writer.store_arrival(event, error, wait).await
        };
        let (stored, first) = match event.job.as_ref().filter(|job| is_concurrent && job.entity.is_none()) {
            Some(job) => tokio::join!(stored, async { Some(acquire(job, self.caller, &options).await) }),
            None => (stored.await, None),
        };
        let is_own_key = matches!(stored, Ok(true)) && load::has_stored_key(self.writer, self.event);
        match first {
            Some(Ok(acquired)) if is_own_key && acquired.is_fresh() => return Ok(Some(acquired)),
            Some(Ok(acquired)) => acquired.give_back().await,
            Some(Err(NotAcquired::Undecided(key))) if is_own_key => {
                return Box::pin(self.decide_about(*key)).await;
            }
            Some(Err(why)) if is_own_key => return Err(RunError::from(why).into()),
            _ => {}
        }
        let (rejection, deferral) =
            deferral.map_or_else(|why| (Some(why), None), |deferral| (None, deferral));
        let found = match stored? {
            true => load::sent(self.writer, self.event, rejection.is_some(), deferral.is_some()).await?,
            false => Snapshot { request: Request::Discarded, ..Snapshot::of(self.writer, self.event) },
        };
        Box::pin(self.apply(found, rejection, deferral)).await
    }

    /// Decides about the event when the first attempt to claim its key has found an existing record, `key`.
    async fn decide_about(&mut self, key: Stored) -> Admitted {
        let mut found = Snapshot::of(self.writer, self.event);
        self.observe(&mut found, key).await?;
        Box::pin(self.apply(found, None, None)).await
    }

    async fn observe(&mut self, found: &mut Snapshot, mut key: Stored) -> Result<(), NotRun> {
        if let Some(name) = self.event.key().cloned() {
            key = Box::pin(self.screen(&name, key)).await?;
        }
        if !self.writer.is_restored() {
            load::history(self.writer, self.event, &self.arrival(false), &key, found).await?;
        }
        self.is_done_by_other_path = key.record.is_done_by_other_route(self.writer.route());
        found.keys = Keys::Bound(Some(key));
        Ok(())
    }

    async fn apply(
        &mut self,
        mut found: Snapshot,
        mut rejection: Option<Rejection>,
        mut deferral: Option<PreparedTimer>,
    ) -> Admitted {
        for _ in 0..MAX_DECISIONS {
            let arrival = self.arrival(deferral.is_some());
            let terms = match decide(&self.policy(), &arrival, &found, rejection.take()) {
                Decision::Run => {
                    return Ok(task_tracking::resume(self.writer, self.event).await.map(|()| None)?);
                }
                Decision::Claim(terms) => terms,
                Decision::Reopen => match self.reopen(&mut found).await? {
                    true => Terms::default(),
                    false => continue,
                },
                Decision::Bind { to, current, restarts } => {
                    self.bind(&mut found, to, current, restarts).await?;
                    continue;
                }
                Decision::Defer => {
                    if defer::defer(self.writer, self.event, deferral.take()).await? {
                        return Err(Acked::Deferred.into());
                    }
                    found = load::sent(self.writer, self.event, false, false).await?;
                    continue;
                }
                Decision::Done { by, current } => {
                    self.set_aside(current).await?;
                    // The claim normally compares payloads. A done event makes no claim, so compare them here. A replay
                    // skips the comparison, because its response tells the operator which delivery did the work.
                    let by = by.filter(|key| !self.event.delivery.is_stored_replay() && key.has_succeeded());
                    by.iter().zip(self.event.key()).for_each(|(by, key)| by.record.warn_if_cancelled(key));
                    if let Some(receipt) = by.as_ref().and_then(|key| key.record.receipt.as_ref()) {
                        consumer_collision::log_second_tick(self.config, receipt, self.event);
                    }
                    let conflict = by.is_some_and(|key| arrival.conflicts_with(&key.record));
                    return Err(Acked::Done { conflict }.into());
                }
                Decision::Duplicate(skip) => {
                    if let (Keys::Bound(Some(done)), Some(key)) = (&found.keys, self.event.key()) {
                        done.record.warn_if_cancelled(key);
                    }
                    return Err(skip.into());
                }
                Decision::CopyOfDeadLetter(skip) => {
                    tracing::info!(target: "pushonce::layer::keeper", "{COPY_OF_DEAD_LETTER}");
                    self.writer.drop_new_request(self.event).await?;
                    return Err(skip.into());
                }
                Decision::ListBehind(skip) => {
                    self.writer.list_behind_dead_letter(self.event).await?;
                    return Err(skip.map_or(Acked::Listed.into(), Into::into));
                }
                Decision::WaitBehind(parked) => {
                    self.list_if_newer(&found).await?;
                    let is_rehearsed = self.head.extensions.get::<NoWait>().is_some();
                    timer::wait_behind(self.writer, self.event, &parked, is_rehearsed).await?;
                    return Err(Acked::Waiting(parked.due_us).into());
                }
                Decision::Ack(why) => return Err(why.into()),
                Decision::Refuse(why) => return Err(why.into()),
            };
            if !found.is_contended {
                task_tracking::resume(self.writer, self.event).await?;
            }
            match self.claim(&found, arrival, terms).await? {
                Ok(acquired) => return self.confirm(acquired, &found).await,
                Err(key) => self.observe(&mut found, *key).await?,
            }
            found.is_contended = true;
        }
        Err(Skip::InProgress { left: Duration::ZERO }.into())
    }

    /// Claims the key. `Ok(Err(record))` means that the claim has found a record that needs a new decision.
    async fn claim(
        &mut self,
        found: &Snapshot,
        arrival: Arrival,
        terms: Terms,
    ) -> Result<Result<Acquired, Box<Stored>>, NotRun> {
        let (Some(job), Keys::Bound(seen)) = (&self.event.job, &found.keys) else {
            return Err(Skip::InProgress { left: Duration::ZERO }.into());
        };
        let (policy, later) = (self.policy(), Snapshot { is_contended: true, ..found.clone() });
        let decide = Box::new(move |key: &Stored| {
            let found = Snapshot { keys: Keys::Bound(Some(key.clone())), ..later.clone() };
            if let Decision::Claim(terms) = decide(&policy, &arrival, &found, None) {
                Some(terms)
            } else {
                None
            }
        });
        // If the key has a record, an earlier delivery may have stored a request, which `observe` must look for first.
        // Without an `Approval`, the claim returns an existing record instead of taking it, and `apply` then calls
        // `observe`.
        let is_loaded = seen.is_some() || self.writer.is_restored();
        let approval =
            is_loaded.then(|| Arc::new(Approval { seen: seen.clone().map(|key| (key, terms)), decide }));
        let options = ClaimOptions { approval, ..self.options() };
        match claim::claim(job, self.writer, self.caller, &options).await {
            Err(NotAcquired::Undecided(key)) => Ok(Err(key)),
            acquired => Ok(Ok(acquired.map_err(RunError::from)?)),
        }
    }

    async fn confirm(&mut self, acquired: Acquired, found: &Snapshot) -> Admitted {
        let Keys::Bound(Some(previous)) = &found.keys else {
            self.writer.note_claim(acquired.record());
            return Ok(Some(acquired));
        };
        // An operator may list the inbox after this delivery stores its request, but before it claims the key. The listing
        // sees the key's previous success, treats the request as done, and deletes it. So store the request again.
        let has_succeeded =
            previous.record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished);
        if has_succeeded && self.config.stores_requests() && !self.writer.is_restored() {
            let stored = self.writer.store_arrival(self.event, None, None).await;
            if !matches!(stored, Ok(true)) || !acquired.is_fresh() {
                acquired.give_back().await;
                let late = Skip::InProgress { left: Duration::ZERO };
                return Err(if stored? { late.into() } else { Acked::Discarded.into() });
            }
        }
        self.writer.note_claim(acquired.record());
        if previous.record.marker().is_none() && named_requests(previous).is_some() {
            self.writer.note_no_marker();
        }
        Ok(Some(acquired))
    }

    /// Frees the key for a replay or a wake. Returns false if the key's record has changed since it was read.
    async fn reopen(&self, found: &mut Snapshot) -> Result<bool, NotRun> {
        let (Some(job), Keys::Bound(key)) = (&self.event.job, &mut found.keys) else { return Ok(false) };
        let is_reopened;
        (is_reopened, *key) = reopen_for_replay(&job.entry, key.take(), &self.writer.id(self.event)).await?;
        Ok(is_reopened)
    }

    async fn bind(
        &mut self,
        found: &mut Snapshot,
        to: Target,
        beside: CurrentRuleKey,
        restarts: bool,
    ) -> Result<(), NotRun> {
        let Keys::Unbound { stored, current } = std::mem::replace(&mut found.keys, Keys::None) else {
            return Ok(());
        };
        if restarts && self.config.newest.is_some() {
            self.writer.update_open(&|request| request.note_restart()).await?;
        }
        self.set_aside(beside).await?;
        let follows_copy =
            restarts && to == Target::Current && self.writer.has_restarted_copy(self.event).await?;
        let to = if follows_copy { Target::Restart } else { to };
        let (key, record) = match (to, stored, current) {
            (Target::Stored, Some(stored), _) => (stored.key, stored.record),
            (Target::Current, _, Some(current)) => {
                self.writer.rebind(&current.key, Binding::Named).await?;
                (current.key, current.record)
            }
            (Target::Restart, stored, current) => {
                self.writer.share_restart(self.event).await?;
                // Register the restart before `rebind`. In the other order, a crash in between would leave an event that a
                // timer can run but `cancel` can't find.
                if let Some(own) = self.writer.open_record() {
                    Restarts::add(own).await?;
                }
                let named = self.writer.open_record().and_then(|own| own.named_key());
                if let Some(named) = named.or(current.or(stored).map(|candidate| candidate.key)) {
                    self.writer.rebind(&named, Binding::Restart).await?;
                }
                let own = self.writer.open_record().filter(|own| own.binding() == Binding::Restart);
                (own.and_then(|own| own.work_key()).ok_or(ReplayRefusal::HistoryGone)?, None)
            }
            _ => return Ok(()),
        };
        if let Some(own) = self.writer.open_record().filter(|own| own.binding() == Binding::Restart) {
            Restarts::add(own).await?;
        } else if self.writer.open_record().is_some_and(|own| own.is_skipped) {
            // The key is the event's own from now on. Otherwise a replay after a crash would take its steps for other work.
            self.writer.update_open(&|request| request.is_skipped = false).await?;
        }
        self.event.has_derived_key = self.event.key() == Some(&key);
        self.event.job = Some(job_under(self.config, &self.event.delivery, key)?);
        // Only `observe` searches for requests of earlier deliveries. A sender's delivery forgets the record here, so that
        // the claim finds it again and `apply` calls `observe`.
        found.keys = Keys::Bound(record.filter(|_| self.writer.is_restored()));
        found.request = load::own_request(self.writer);
        Ok(())
    }

    async fn set_aside(&mut self, current: CurrentRuleKey) -> Result<(), NotRun> {
        if let (CurrentRuleKey::Alias, Some(job)) = (current, &self.event.job) {
            self.writer.hold_alias(job, self.options()).await?;
        }
        let has_redirect = self.writer.open_record().is_some_and(|own| own.needs_redirect());
        if current != CurrentRuleKey::Untouched && !self.writer.has_alias() && !has_redirect {
            self.writer.update_open(&|request| request.bind(Binding::Earlier)).await?;
        }
        Ok(())
    }

    async fn admit_to_entity(&mut self, acquired: Option<Acquired>) -> Admitted {
        let options = self.options();
        Ok(entity::admit(self.event, self.head, self.writer, self.caller, options, acquired).await?)
    }

    fn check_service(&self) -> Option<Rejection> {
        let is_down = self.config.settings.mode == RunMode::AtMostOnce
            && self.head.extensions.get::<ServiceDown>().is_some();
        is_down.then_some(Rejection::ServiceDown)
    }

    /// Checks that the task tracked by `follow` still wants the work. If a redriven message runs under the key of an earlier
    /// key rule, also claims the current rule's key, so that a success completes both.
    async fn check_task_and_alias(&mut self) -> Result<(), Rejection> {
        task_tracking::check_wanted(self.config, self.event).await?;
        if let Some(job) = self.event.alias_job.take() {
            self.writer.hold_alias(&job, self.options()).await?;
        }
        Ok(())
    }

    fn trigger(&self) -> Trigger {
        match self.writer.wake() {
            Some(token) => Trigger::Wake { timer: token.timer },
            None if self.writer.is_restored() => {
                Trigger::Replay { from_start: self.event.overrides.from_start }
            }
            None => Trigger::Sender,
        }
    }

    fn policy(&self) -> Policy {
        let config = self.config;
        let has_timers = config.queue().is_some();
        Policy { keeps_requests: config.keeps_requests, has_timers, ttl: config.settings.ttl }
    }

    fn arrival(&self, is_deferred: bool) -> Arrival {
        let (event, digest) = (&*self.event, self.event.job.as_ref().and_then(|job| job.digest));
        Arrival {
            trigger: self.trigger(),
            at_us: self.writer.arrival(),
            message: event.delivery.receipt_fields().message,
            tag: self.writer.tag(event),
            digests: [digest, event.canonical_digest(&self.head.headers)],
            needs_own_payload: identity::needs_own_payload(self.config, event),
            is_redriven: event.delivery.attribute(REDRIVEN_FROM).is_some(),
            is_deferred,
            can_wait: self.config.queue().is_some() && timer::check_can_wait(self.writer, event).is_ok(),
        }
    }

    fn options(&self) -> ClaimOptions {
        claim::options(self.config, self.event, self.writer, &self.head.headers)
    }
}
