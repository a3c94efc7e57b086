//! Runs work under a key: claim, work, settle.

use std::any::Any;
use std::fmt;
use std::mem::DropGuard;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use tokio::time::Instant;

use super::acquire::{NotAcquired, check_can_start, claim_keys, give_back, is_inside_work, track_held_keys};
use super::job::{Job, RunResult, Work, ignore_panic};
use super::settle::settle;
use crate::background::{Renewer, background};
use crate::key::{Consumer, hidden};
use crate::lease::{
    Amend, ClaimOptions, Claims, DeadLetter, First, Holder, Panicked, RunError, Shutdown, Stale, TimedOut,
    load_steps, settle_steps,
};
use crate::meter::Run;
use crate::store::record::State;
use crate::store::{BoxError, BoxFuture, Record, StoreError, Stored};
use crate::task::{self, Caller};
use crate::time::{Clock, at_once};

/// Claims the key, runs the work under a lease, and records how it ended.
pub async fn run<T>(job: &Job, mut caller: Caller, work: Work<'_, T>) -> RunResult<T> {
    let work: Work<'_, T> = Box::new(|lease| {
        Box::pin(async move {
            let value = work(lease.clone()).await?;
            match lease.holder().unfinished_step().filter(|_| !lease.holder().is_result_final()) {
                Some(step) => Err(step.into()),
                None => Ok(value),
            }
        })
    });
    let ran = match acquire(job, &mut caller, &ClaimOptions::default()).await {
        Ok(acquired) => acquired.run(job, work).await,
        Err(why) => RunError::from(why).into(),
    };
    log_what_only_a_layer_records(job, &ran);
    ran
}

fn log_what_only_a_layer_records<T>(job: &Job, ran: &RunResult<T>) {
    let key = &job.entry.key;
    match (&ran.result, ran.lease.as_ref().and_then(|lease| lease.holder().unfinished_step())) {
        (Ok(_), Some(step)) => tracing::warn!(
            event = "incomplete",
            %key,
            step = step.name,
            error = hidden(Some(key), &step.cause),
            "a step came after the work's commit, and is not retried"
        ),
        (Err(RunError::Work(error)), _) if !is_inside_work() && DeadLetter::find(&**error).is_some() => {
            tracing::warn!(
                %key,
                "only the layer stores dead letters, so this one is an ordinary error and its key may run again: match it \
                 with `DeadLetter::find`, and ack or forward the message yourself"
            );
        }
        _ => {}
    }
}

/// The keys of a run that has not begun. If it is dropped, they are given back in the background.
pub struct Acquired {
    /// Boxed, because each future that moves it would reserve space for several copies.
    claims: Box<Claims>,
    renewer: Arc<Renewer>,
    times: Run,
    slice_deadline: Option<Instant>,
    /// When the request arrived, if it has a time limit.
    arrived: Option<Instant>,
}

impl fmt::Debug for Acquired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquired").field("claims", &self.claims).finish_non_exhaustive()
    }
}

/// The first half of [`run`], for a layer that decides in between whether the work begins.
pub async fn acquire(
    job: &Job,
    caller: &mut Caller,
    options: &ClaimOptions,
) -> Result<Acquired, NotAcquired> {
    check_can_start(job)?;
    let mut times = Run::begin(job.entry.key.consumer(), job.entry.store.clock());
    // From here, because the sender counts the time for which a run waits, too.
    let slice_deadline = job.settings.slice.map(|slice| Instant::now() + slice);
    let arrived = job.settings.request_timeout.map(|_| Instant::now());
    let renewer = background().renewers.wake(job.settings.lease).await;
    let claims = claim_keys(job, caller, options).await;
    times.claimed();
    let mut claims = claims?;
    if let Some(tracking) = &options.tracking {
        claims.key.track(tracking.clone());
    }
    Ok(Acquired { claims, renewer, times, slice_deadline, arrived })
}

impl Acquired {
    /// The claimed record of the key.
    pub fn record(&self) -> &Record {
        &self.claims.key.record
    }

    /// Whether a request to another path has recorded the key's steps.
    pub fn has_foreign_steps(&self) -> bool {
        self.claims.key.has_foreign_steps
    }

    /// Whether enough of each lease is left to begin. They are not renewed before that.
    pub fn is_fresh(&self) -> bool {
        self.claims.are_fresh()
    }

    /// Why the work may only list its event.
    pub fn stale(&self) -> Option<&Stale> {
        self.claims.stale.as_deref()
    }

    /// Gives back the key of a stale event, so that its failed runs are no longer listed.
    pub async fn dismiss(mut self) {
        let (entry, holder) = (self.claims.key.entry.clone(), Some(self.claims.key.holder));
        let has_failed = self.record().runs > 0;
        self.claims.key.record.members.stale = holder;
        self.give_back().await;
        if !has_failed {
            return;
        }
        let dismissed = entry.amend(First::Unread, |current, stamp| {
            let own = current
                .filter(|stored| stored.record.holder == holder && stored.record.state == State::Released);
            let dismiss =
                |stored: &Stored| Record { holder: None, aged: stored.full_age(), ..stored.record.clone() };
            Ok(own.map_or(Amend::Leave(()), |own| Amend::Write(Box::new(dismiss(own).stamped(stamp)), ())))
        });
        // After an error, the key is only listed until its ttl has passed.
        let _ = dismissed.await;
    }

    /// Releases the key without a run.
    pub async fn give_back(self) {
        let Claims { key, entity, .. } = *self.claims;
        give_back(key).await;
        if let Some(entity) = entity {
            give_back(*entity).await;
        }
    }

    /// The second half of [`run`].
    pub async fn run<T>(self, job: &Job, work: Work<'_, T>) -> RunResult<T> {
        let Self { claims, renewer, mut times, slice_deadline, arrived } = self;
        let renew_in = claims.renew_in();
        let has_steps = !claims.key.record.data.is_empty();
        let lease = Holder::begin(claims, job.fields.clone(), slice_deadline, job.settings.time_limit);
        let renewals = lease.holder.start_renewals(renewer, renew_in);
        let unfinished = DropGuard::new((), move |()| log_dropped(job));
        // The call is part of the future, because it may panic too.
        let given = lease.clone();
        let (mut not_loaded, mut is_loaded) = (None, false);
        let work = track_held_keys(job, async {
            if has_steps && let Err(error) = Box::pin(load_steps(&given.holder)).await {
                return Err(not_loaded.insert(Box::new(error)).to_string().into());
            }
            if has_steps {
                Box::pin(given.holder.note_deploy()).await;
            }
            is_loaded = true;
            let result = work(given).await;
            if result.is_err() {
                Box::pin(settle_steps(&lease.holder)).await;
            }
            result
        });
        let result = supervise(work, job.settings.time_limit, lease.holder.timed_out.notified()).await;
        // Nothing of the work can still be running, so its key is given back instead of left to expire.
        if !is_loaded && matches!(&result, Err(RunError::Work(error)) if error.is::<TimedOut>()) {
            not_loaded =
                Some(Box::new(StoreError::unavailable("the steps were not read within the time limit")));
        }
        let has_begun = not_loaded.is_none();
        let result = not_loaded.map_or(result, |error| Err(RunError::Store(*error)));
        if result.as_ref().is_err_and(is_cut_off) {
            lease.holder().clear_suspects().await;
            Box::pin(lease.holder.note_cut_off()).await;
        }
        times.worked(Some(&lease));
        drop(renewals);
        let (result, uncertain) = settle(job, &lease, result, arrived, &mut times).await;
        DropGuard::dismiss(unfinished);
        RunResult { lease: has_begun.then_some(lease), result, uncertain }
    }
}

fn is_cut_off(error: &RunError) -> bool {
    match error {
        RunError::Work(error) => error.is::<Panicked>() || error.is::<TimedOut>(),
        error => matches!(error, RunError::Shutdown(_)),
    }
}

/// Logs a run that is dropped with its runtime.
fn log_dropped(job: &Job) {
    if !std::thread::panicking() && !task::draining() {
        tracing::error!(
            key = %job.entry.key,
            "running work was dropped, so its side effect may repeat: call `pushonce::drain` before `main` returns"
        );
    }
}

/// Runs work without a key: nothing is claimed or recorded. The time limit and the shutdown still apply.
pub async fn unguarded<T>(
    consumer: &Consumer,
    clock: &Arc<dyn Clock>,
    limit: Duration,
    work: BoxFuture<'_, Result<T, BoxError>>,
) -> RunResult<T> {
    if task::refuses_work() {
        return RunError::Shutdown(Shutdown { began: false }).into();
    }
    let mut times = Run::begin(consumer, clock);
    let result = supervise(work, limit, tokio::time::sleep(limit)).await;
    times.worked(None);
    RunResult { lease: None, result, uncertain: None }
}

/// Runs the work to its end, and stops it at its time limit or at a shutdown.
async fn supervise<T>(
    work: impl Future<Output = Result<T, BoxError>>,
    limit: Duration,
    late: impl Future<Output = ()>,
) -> Result<T, RunError> {
    // Optional, so that the pinned work can be dropped inside `ignore_panic`.
    let mut work = pin!(OptionFuture::from(Some(AssertUnwindSafe(work).catch_unwind())));
    let ended = match at_once(work.as_mut()).await {
        Poll::Ready(ended) => ended,
        Poll::Pending => tokio::select! {
            biased;
            ended = &mut work => ended,
            () = late => Some(Ok(Err(TimedOut { limit }.into()))),
            () = task::cancelled() => None,
        },
    };
    ignore_panic(|| work.set(None.into()));
    match ended {
        Some(Ok(result)) => result.map_err(RunError::Work),
        Some(Err(panic)) => {
            let message = panic_message(&*panic);
            ignore_panic(|| drop(panic));
            Err(RunError::Work(Panicked { message }.into()))
        }
        None => Err(RunError::Shutdown(Shutdown { began: true })),
    }
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}
