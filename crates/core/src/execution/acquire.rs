//! Claims the keys of a run, or waits for their holders.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::job::Job;
use super::settings::Settings;
use crate::background::background;
use crate::lease::{
    Claim, ClaimDenied, ClaimOptions, ClaimRequest, Claims, Contender, Entry, Misuse, RunError, Shutdown,
    Skip, Stale, can_undo, claim_as,
};
use crate::random;
use crate::store::{StoreError, Stored};
use crate::task::{self, Caller};
use crate::timeouts::{MAX_POLL_INTERVAL, MIN_POLL_INTERVAL};

tokio::task_local! {
    static HELD_KEYS: HeldKeys;
}

/// The keys that the current work holds, and those of the work around it.
#[derive(Clone)]
struct HeldKeys {
    key: Arc<Entry>,
    entity: Option<Arc<Entry>>,
    outer: Option<Arc<HeldKeys>>,
}

impl HeldKeys {
    fn has(&self, entry: &Entry) -> bool {
        let is = |held: &Arc<Entry>| held.store.is(&entry.store) && held.key == entry.key;
        is(&self.key)
            || self.entity.as_ref().is_some_and(is)
            || self.outer.as_ref().is_some_and(|outer| outer.has(entry))
    }
}

/// Runs the work, and remembers which keys it holds, so that a run inside it can't wait for itself.
pub(super) fn track_held_keys<W: Future>(job: &Job, work: W) -> impl Future<Output = W::Output> {
    let outer = HELD_KEYS.try_with(|holds| Arc::new(holds.clone())).ok();
    let entity = job.entity.as_ref().map(|entity| entity.entry.clone());
    HELD_KEYS.scope(HeldKeys { key: job.entry.clone(), entity, outer }, work)
}

/// Whether the caller is itself work under a key.
pub(super) fn is_inside_work() -> bool {
    HELD_KEYS.try_with(|_| ()).is_ok()
}

/// Rejects a job that can't start, without asking the store.
pub(super) fn check_can_start(job: &Job) -> Result<(), RunError> {
    for job in std::iter::once(job).chain(job.entity.as_deref()) {
        if HELD_KEYS.try_with(|holds| holds.has(&job.entry)).unwrap_or_default() {
            return Err(RunError::Misuse(Misuse::Reentrant { key: job.entry.key.clone() }));
        }
    }
    if task::refuses_work() {
        return Err(RunError::Shutdown(Shutdown { began: false }));
    }
    if !can_undo(job.settings.mode) {
        let what =
            "too many abandoned claims must be undone first, so `at_most_once` can't mark this key now";
        return Err(RunError::Store(StoreError::unavailable(what)));
    }
    Ok(())
}

/// Claims the key and, under `serialize`, the entity. If the entity is held, the key is given back first, so that a
/// run that waits holds nothing.
pub(super) async fn claim_keys(
    job: &Job,
    caller: &mut Caller,
    options: &ClaimOptions,
) -> Result<Box<Claims>, NotAcquired> {
    // A run inside other work on the same store is part of that work.
    let is_nested = HELD_KEYS.try_with(|holds| holds.key.store.is(&job.entry.store)).unwrap_or_default();
    let key = match try_claim(job, &mut Contender::new(options, options.is_admitted || is_nested).first())
        .await
    {
        Ok(claim) => claim,
        Err(ClaimError::Final(error)) => return Err(error),
        Err(busy) => Box::pin(wait_for_release(job, busy, caller, Contender::new(options, false))).await?,
    };
    match &job.entity {
        None => Ok(Box::new(Claims::new(key, None))),
        Some(entity) => Box::pin(claim_entity(job, key, entity, caller, options)).await.map(Box::new),
    }
}

async fn claim_entity(
    job: &Job,
    mut key: Claim,
    entity: &Job,
    caller: &mut Caller,
    options: &ClaimOptions,
) -> Result<Claims, NotAcquired> {
    let has_own_steps = |key: &Claim| {
        options
            .versioned
            .as_ref()
            .is_some_and(|own| own.counts_steps(&key.record) && own.other_steps(&key.record).is_none())
    };
    let has_steps = has_own_steps(&key);
    let contender = |is_admitted| Contender::new(options, is_admitted).resuming(has_steps);
    let (entity, stale) = match try_claim(entity, &mut contender(true)).await {
        Ok(entity) => (Some(entity), None),
        Err(ClaimError::Final(NotAcquired::Stale(stale))) => (None, Some(stale)),
        Err(refused) => {
            give_back(key).await;
            let (entity, stale) = match wait_for_release(entity, refused, caller, contender(false)).await {
                Err(NotAcquired::Stale(stale)) => (None, Some(stale)),
                claimed => (Some(claimed?), None),
            };
            let claimed = match try_claim(job, &mut Contender::new(options, true)).await {
                // A copy has run meanwhile, and the comparison didn't know of its steps.
                Ok(key) if has_steps != has_own_steps(&key) => {
                    give_back(key).await;
                    Err(ClaimError::Held(Duration::ZERO))
                }
                claimed => claimed,
            };
            key = match claimed {
                Ok(key) => key,
                Err(refused) => {
                    if let Some(entity) = entity {
                        give_back(entity).await;
                    }
                    return Err(refused.into());
                }
            };
            (entity, stale)
        }
    };
    let versioned = options.versioned.as_ref().filter(|versioned| !versioned.allows_stale);
    let theirs = versioned.and_then(|versioned| versioned.other_steps(&key.record));
    let stale = stale.or(theirs.map(|theirs| Box::new(Stale::OtherSteps { theirs })));
    let claims = Claims { stale, ..Claims::new(key, entity) };
    if claims.are_fresh() {
        return Ok(claims);
    }
    let what = "it is too slow: more than half of a lease had passed when both keys were claimed";
    Err(RunError::Store(StoreError::unavailable(what)).into())
}

pub(super) async fn give_back(claim: Claim) {
    let entry = claim.entry.clone();
    claim.give_back().await;
    background().wait_queues.notify_released(entry.id());
}

/// Why a run doesn't have its keys.
#[derive(Debug)]
pub enum NotAcquired {
    /// The layer must decide about this record: see [`ClaimOptions::stops_at_history`] and [`ClaimOptions::approval`].
    Undecided(Box<Stored>),
    /// The key is an entity with a newer version: see [`ClaimOptions::versioned`].
    Stale(Box<Stale>),
    /// Any other reason.
    Failed(RunError),
}

impl From<RunError> for NotAcquired {
    fn from(error: RunError) -> Self {
        Self::Failed(error)
    }
}

impl From<NotAcquired> for RunError {
    fn from(why: NotAcquired) -> Self {
        match why {
            NotAcquired::Undecided(_) | NotAcquired::Stale(_) => {
                Self::Skipped(Skip::InProgress { left: Duration::ZERO })
            }
            NotAcquired::Failed(error) => error,
        }
    }
}

/// Why a claim was not won.
enum ClaimError {
    /// Another run holds the key, for at most this much longer.
    Held(Duration),
    /// The work succeeded in this process, and the store has not recorded it yet.
    Pending,
    /// Waiting can't help.
    Final(NotAcquired),
}

impl From<ClaimError> for NotAcquired {
    fn from(refused: ClaimError) -> Self {
        match refused {
            ClaimError::Held(left) => RunError::Skipped(Skip::InProgress { left }).into(),
            ClaimError::Pending => {
                let what = "a run of this key has ended in this process, and that is not recorded yet";
                RunError::Store(StoreError::unavailable(what)).into()
            }
            ClaimError::Final(error) => error,
        }
    }
}

/// Waits for the holder, as long as the settings allow and the caller is there. Only the first run in line asks the
/// store, with growing pauses. A holder in this process wakes it.
async fn wait_for_release(
    job: &Job,
    mut refused: ClaimError,
    caller: &mut Caller,
    mut contender: Contender,
) -> Result<Claim, NotAcquired> {
    let mut looked = Instant::now();
    let until = looked + job.settings.wait;
    if job.settings.wait.is_zero() || matches!(refused, ClaimError::Final(_)) {
        return Err(refused.into());
    }
    let Some((queue, _place)) = background().wait_queues.join(job.entry.id()) else {
        return Err(refused.into());
    };
    let _first = tokio::select! {
        biased;
        () = caller.gone() => return Err(refused.into()),
        () = task::stopping() => return Err(RunError::Shutdown(Shutdown { began: false }).into()),
        first = timeout_at(until, queue.first.lock()) => match first {
            Ok(first) => first,
            Err(_) => return Err(refused.into()),
        },
    };
    let mut pause = MIN_POLL_INTERVAL;
    loop {
        // Count the pause from this run's last call to the store. If the run has queued behind other waiters for longer
        // than that, it polls at once.
        let lapse =
            if let ClaimError::Held(left) = refused { left.max(Duration::from_millis(1)) } else { pause };
        let next = looked + random::jitter(pause).min(lapse);
        tokio::select! {
            biased;
            () = caller.gone() => return Err(refused.into()),
            () = task::stopping() => return Err(RunError::Shutdown(Shutdown { began: false }).into()),
            () = queue.released.notified() => {}
            () = sleep_until(next.min(until)) => {}
        }
        let _ = background().renewers.wake(job.settings.lease).await;
        refused = match try_claim(job, &mut contender).await {
            // The dropped claim is given back.
            Ok(_) if caller.is_gone() => ClaimError::Held(Duration::ZERO),
            Ok(claim) => return Ok(claim),
            Err(refused) => refused,
        };
        looked = Instant::now();
        if looked >= until || matches!(refused, ClaimError::Final(_)) {
            return Err(refused.into());
        }
        pause = if contender.reserve_turn(&job.entry).await {
            MIN_POLL_INTERVAL
        } else {
            (pause * 2).min(MAX_POLL_INTERVAL)
        };
    }
}

/// Tries once to claim the key.
async fn try_claim(job: &Job, contender: &mut Contender) -> Result<Claim, ClaimError> {
    if background().pending.contains(job.entry.id()) {
        return Err(ClaimError::Pending);
    }
    let Settings { mode, lease, ttl, .. } = job.settings;
    let mut request = ClaimRequest::new(mode, lease, ttl, contender.new_holder());
    request.digest = job.digest;
    request.fields = job.fields.clone();
    let refused = match claim_as(contender, &job.entry, request).await {
        // The dropped claim is given back.
        Ok(Ok(_)) if task::draining() => RunError::Shutdown(Shutdown { began: false }),
        Ok(Ok(mut claim)) => {
            claim.has_foreign_steps = contender.has_foreign_steps;
            return Ok(claim);
        }
        Ok(Err(ClaimDenied::Held { left })) => {
            let undecided = contender.undecided.take().map(NotAcquired::Undecided);
            let stale = contender.stale.take().map(NotAcquired::Stale);
            return Err(undecided.or(stale).map_or(ClaimError::Held(left), ClaimError::Final));
        }
        Ok(Err(ClaimDenied::Done { receipt, conflict })) => {
            RunError::Skipped(Skip::Duplicate { receipt, conflict })
        }
        Ok(Err(ClaimDenied::Misuse { current })) => {
            RunError::Misuse(Misuse::WrongMode { key: job.entry.key.clone(), current, asked: mode })
        }
        Err(error) => RunError::Store(error),
    };
    Err(ClaimError::Final(refused.into()))
}
