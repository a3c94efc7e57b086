//! `Holder`: the claims and the state of one run, which the clones of its `Lease` share with its heartbeat.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tokio::sync::{MutexGuard, Notify};
use tokio::time::Instant;

use super::newest::Begun;
use super::{
    Claim, CommitError, Diagnosis, Entry, History, HolderWrite, Lease, MAX_ATTEMPTS, Misuse, Probe,
    ReceiptFields, Stale,
};
use crate::chain::chain;
use crate::key::Key;
use crate::steps::{Deploy, Steps, UnfinishedStep};
use crate::store::record::{Id, RunMode};
use crate::store::{Stored, Version};
use crate::sync::{LazyMutex, lock};
use crate::time::{Stopwatch, micros};
use crate::timeouts::{EXPIRY_CHECK_INTERVAL, heartbeat_period};

/// Other crates get it from `Lease::holder`, and find most of their methods in `control.rs`.
#[derive(Debug)]
pub struct Holder {
    pub(crate) entry: Arc<Entry>,
    /// The claims of the work, until it has ended. `None` if `PUSHONCE_DISABLED` is set.
    pub(crate) claims: Option<tokio::sync::Mutex<Option<Box<Claims>>>>,
    /// Tells a renewal that another task is waiting for the claims.
    pub(super) wanted: Notify,
    /// Signals that the time limit of the work has passed.
    pub(crate) timed_out: Notify,
    /// Signals that the work has stopped between two steps.
    pub(crate) slice_ended: Notify,
    /// Which delivery does the work, for the key's receipt.
    pub(super) fields: ReceiptFields,
    pub(crate) steps: LazyMutex<Steps>,
    pub(super) report: LazyMutex<Report>,
    /// The trace that published events continue.
    pub(crate) traceparent: OnceLock<Box<str>>,
    pub(super) probe: OnceLock<Probe>,
    /// Set if the entity has a version.
    pub(super) begun: Option<Box<Begun>>,
    pub(super) began: Instant,
    pub(crate) time_limit: Duration,
    pub(crate) fence: u64,
    pub(super) history: History,
    /// After this time, a new step waits for the next delivery.
    pub(crate) slice_deadline: Option<Instant>,
    own: Span,
    pub(super) entity: Option<Box<Entity>>,
    is_result_final: AtomicBool,
    is_lost: AtomicBool,
    /// Signals that `is_lost` has been set.
    gone: Notify,
}

/// What the handler and the layer have said about the end of the run, for the key's last write.
#[derive(Debug, Default)]
pub struct Report {
    /// What the run leaves for duplicates.
    pub result: Option<Value>,
    /// The step for which the run is recorded as incomplete.
    pub incomplete: Option<UnfinishedStep>,
    pub diagnosis: Option<Diagnosis>,
    /// Whether the handler's process has died or disconnected, so that its work may have happened.
    pub has_unknown_end: bool,
    /// The version of the failure's marker.
    pub marker: Option<Version>,
    /// The record that has completed the key, if the key may have stored requests.
    pub completed: Option<Box<Stored>>,
}

/// The claims of one run: its key and, under `serialize`, its entity.
#[derive(Debug)]
pub struct Claims {
    /// The claim of the key.
    pub key: Claim,
    /// The claim of the entity.
    pub entity: Option<Box<Claim>>,
    /// The result of the work's own transaction, if one completes the key.
    pub commit: Option<Result<(), CommitError>>,
    /// Whether the record of the key has steps that may not be stored yet.
    pub(crate) has_new_steps: bool,
    /// Set if `newest` has found the event stale, so that the run must not call its handler. `entity` may then be `None`.
    pub(crate) stale: Option<Box<Stale>>,
}

impl Claims {
    /// Claims that no transaction completes yet.
    pub fn new(key: Claim, entity: Option<Claim>) -> Self {
        Self { key, entity: entity.map(Box::new), commit: None, has_new_steps: false, stale: None }
    }

    /// Whether a transaction of the work may complete the key, or has done so.
    pub(crate) fn is_committing(&self) -> bool {
        !matches!(self.commit, None | Some(Err(CommitError::RolledBack { .. } | CommitError::Misuse(_))))
    }

    /// Whether enough of each lease is left to begin work.
    pub(crate) fn are_fresh(&self) -> bool {
        self.key.is_fresh() && self.entity.as_ref().is_none_or(|entity| entity.is_fresh())
    }

    /// The time until a third of the lease has passed, counted from when the claim was sent.
    pub(crate) fn renew_in(&self) -> Duration {
        let left = |claim: &Claim| heartbeat_period(claim.record.lease).saturating_sub(claim.since.steady());
        let key = left(&self.key);
        self.entity.as_ref().map_or(key, |entity| key.min(left(entity)))
    }
}

/// The `serialize` entity of a run.
#[derive(Debug)]
pub(super) struct Entity {
    pub(crate) entry: Arc<Entry>,
    pub(super) span: Span,
    pub(super) is_taken: AtomicBool,
}

impl Entity {
    fn of(claim: &Claim) -> Self {
        Self { entry: claim.entry.clone(), span: Span::of(claim), is_taken: false.into() }
    }
}

/// How long a claim excludes others, and since when.
#[derive(Debug)]
pub(super) struct Span {
    holder: Option<Id>,
    length: Duration,
    since: Mutex<Stopwatch>,
}

impl Span {
    fn of(claim: &Claim) -> Self {
        let record = &claim.record;
        // A mark excludes others for its whole ttl.
        let length = if record.mode == RunMode::AtMostOnce { record.ttl } else { record.lease };
        Self { holder: Some(claim.holder), length, since: Mutex::new(claim.since.clone()) }
    }

    /// Counts the lease from the claim's last renewal.
    pub(super) fn restart(&self, claim: &Claim) {
        *lock(&self.since) = claim.since.clone();
    }

    fn left(&self) -> Duration {
        self.length.saturating_sub(lock(&self.since).elapsed())
    }
}

impl Holder {
    /// The work begins. From here on, a crash is a run with an unknown end.
    pub(crate) fn begin(
        mut claims: Box<Claims>,
        fields: ReceiptFields,
        slice_deadline: Option<Instant>,
        time_limit: Duration,
    ) -> Lease {
        claims.key.begin();
        claims.key.time_limit = time_limit;
        claims.entity.iter_mut().for_each(|entity| entity.begin());
        let (entry, own) = (claims.key.entry.clone(), Span::of(&claims.key));
        Self::share(entry, own, Some(claims), fields, slice_deadline)
    }

    /// The lease of work that runs without a claim, under `PUSHONCE_DISABLED`.
    pub fn unguarded(entry: Arc<Entry>, length: Duration) -> Lease {
        let own = Span { holder: None, length, since: Stopwatch::start(entry.store.clock()).into() };
        Self::share(entry, own, None, ReceiptFields::default(), None)
    }

    fn share(
        entry: Arc<Entry>,
        own: Span,
        claims: Option<Box<Claims>>,
        fields: ReceiptFields,
        slice_deadline: Option<Instant>,
    ) -> Lease {
        let key = claims.as_ref().map(|claims| &claims.key);
        let entity = claims.as_ref().and_then(|claims| claims.entity.as_deref());
        let holder = Arc::new(Self {
            fence: key.map_or_else(|| micros(lock(&own.since).wall()), |key| key.record.fence),
            history: key.map_or(History::Fresh, |key| History::of(&key.record)),
            time_limit: key.map_or(Duration::MAX, |key| key.time_limit),
            begun: entity.and_then(|entity| Begun::of(&entity.record)),
            entity: entity.map(|claim| Box::new(Entity::of(claim))),
            claims: claims.map(|claims| tokio::sync::Mutex::new(Some(claims))),
            entry,
            own,
            fields,
            slice_deadline,
            began: Instant::now(),
            wanted: Notify::new(),
            timed_out: Notify::new(),
            slice_ended: Notify::new(),
            gone: Notify::new(),
            steps: LazyMutex::default(),
            report: LazyMutex::default(),
            traceparent: OnceLock::new(),
            probe: OnceLock::new(),
            is_result_final: false.into(),
            is_lost: false.into(),
        });
        Lease { holder }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.entry.key
    }

    /// The time by the store's clock.
    pub fn now(&self) -> SystemTime {
        self.entry.store.clock().wall()
    }

    /// The time until the work is cancelled.
    pub fn time_left(&self) -> Duration {
        self.time_limit.saturating_sub(self.began.elapsed())
    }

    pub(super) fn has_id(&self, id: Id) -> bool {
        self.own.holder == Some(id)
            || self.entity.as_ref().is_some_and(|entity| entity.span.holder == Some(id))
    }

    pub(crate) fn left(&self) -> Duration {
        if self.is_lost.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        let own = self.own.left();
        self.entity.as_ref().map_or(own, |entity| own.min(entity.span.left()))
    }

    /// Whether enough of each lease is left to begin work, as in [`Claim::is_fresh`].
    pub fn is_fresh(&self) -> bool {
        let mut spans = [&self.own].into_iter().chain(self.entity.as_ref().map(|entity| &entity.span));
        !self.is_lost.load(Ordering::Acquire) && spans.all(|span| span.left() > span.length / 2)
    }

    /// Whether more than a third of the entity's lease is left.
    pub(super) fn is_entity_fresh(&self) -> bool {
        !self.is_lost.load(Ordering::Acquire)
            && self
                .entity
                .as_ref()
                .is_some_and(|entity| entity.span.left() > heartbeat_period(entity.span.length))
    }

    pub(super) async fn lost(&self) {
        loop {
            let gone = self.gone.notified();
            let left = self.left();
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = gone => {}
                () = tokio::time::sleep(left.min(EXPIRY_CHECK_INTERVAL)) => {}
            }
        }
    }

    /// From now on `left` is zero, and a new step first renews the key.
    pub(crate) fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::Release);
        self.gone.notify_waiters();
    }

    /// Locks the claims, and gives a renewal in flight one more second to end. Returns `None` under `PUSHONCE_DISABLED`.
    /// The lock is empty once the work has ended.
    pub(crate) async fn claims(&self) -> Option<MutexGuard<'_, Option<Box<Claims>>>> {
        let claims = self.claims.as_ref()?;
        if let Ok(free) = claims.try_lock() {
            return Some(free);
        }
        self.wanted.notify_one();
        Some(claims.lock().await)
    }

    /// Calls `access` with the claims, unless the work has ended or has none.
    pub(crate) async fn with_claims<T>(&self, access: impl FnOnce(&mut Claims) -> T) -> Option<T> {
        self.claims().await?.as_deref_mut().map(access)
    }

    /// Takes the claims when the work has ended, so that only the caller can write with them. While it waits for a renewal,
    /// it holds the guard that `meanwhile` returns.
    pub(crate) async fn end<T>(&self, meanwhile: impl FnOnce() -> T) -> Option<Box<Claims>> {
        if let Ok(mut free) = self.claims.as_ref()?.try_lock() {
            return free.take();
        }
        let _meanwhile = meanwhile();
        self.claims().await?.take()
    }

    /// Renews the key now, and returns how long it excludes others from here on.
    pub async fn prove(&self) -> Result<Duration, UnconfirmedClaim> {
        let Some(mut held) = self.claims().await else { return Ok(Duration::MAX) };
        let Some(claims) = &mut *held else {
            return Err(UnconfirmedClaim::Unknown("the work has ended".to_owned()));
        };
        if !matches!(
            claims.commit,
            None | Some(Err(CommitError::RolledBack { .. } | CommitError::Unknown { .. }))
        ) {
            return Err(UnconfirmedClaim::Committed);
        }
        match claims.key.renew_with(MAX_ATTEMPTS).await {
            Ok(HolderWrite::Recorded) => {
                claims.commit = None;
                self.renewed(&claims.key);
                Ok(self.own.left())
            }
            // The work's own transaction recorded it, but the response was lost.
            Ok(HolderWrite::AlreadyDone) => {
                Err(UnconfirmedClaim::Unknown("its key is already recorded".to_owned()))
            }
            Ok(HolderWrite::FencedOut) => {
                Err(UnconfirmedClaim::Unknown("its key no longer belongs to this run".to_owned()))
            }
            Err(error) => {
                Err(UnconfirmedClaim::Unknown(format!("its claim could not be renewed: {}", chain(&error))))
            }
        }
    }

    /// Counts the key's lease from its last renewal.
    pub(crate) fn renewed(&self, key: &Claim) {
        self.own.restart(key);
    }

    /// What the receipt says if the run succeeds. The result can't change afterwards.
    pub(crate) fn success_fields(&self) -> ReceiptFields {
        self.is_result_final.store(true, Ordering::SeqCst);
        ReceiptFields { result: self.reported(|report| report.result.clone()), ..self.fields.clone() }
    }

    /// While the handler runs, only its `commit` or `completion` makes the result final.
    pub fn is_result_final(&self) -> bool {
        self.is_result_final.load(Ordering::SeqCst)
    }

    pub(super) fn check_result_is_open(&self) -> Result<(), Misuse> {
        if self.is_result_final() { Err(Misuse::LateResult { key: self.key().clone() }) } else { Ok(()) }
    }

    pub(crate) fn note_completed(&self, key: &Claim) {
        if key.record.may_have_requests() {
            let (record, version) = ((*key.record).clone(), key.version.clone());
            self.report().completed = Some(Box::new(Stored { record, version, age: Duration::ZERO }));
        }
    }

    /// Adds the audit's record of this run to the key's last write.
    pub(crate) fn note_end(&self, key: &mut Claim) {
        if key.attempt.is_some() && (self.steps.get().is_some() || !key.record.data.is_empty()) {
            self.steps.lock().note_end(key, micros(self.now()));
        }
    }

    /// Notes the steps that another revision has finished. Call it before the handler.
    pub(crate) async fn note_deploy(&self) {
        if let Some(deploy) =
            self.with_claims(|claims| Deploy::of(&mut claims.key)).await.filter(Deploy::is_new)
        {
            self.steps.lock().deploy = deploy;
        }
    }

    pub(crate) fn misuse(&self, step: &str, why: &'static str) -> Misuse {
        Misuse::Step { key: self.key().clone(), name: step.to_owned(), why }
    }
}

/// Why a run could not prove that it has its key.
#[derive(Debug)]
pub enum UnconfirmedClaim {
    /// The work's own transaction has decided about the key.
    Committed,
    /// The key may belong to another run. The text says why.
    Unknown(String),
}
