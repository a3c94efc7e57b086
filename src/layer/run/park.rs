//! Ends a run by setting a timer: for a sleep, for a retry, or to continue a wait after an early wake.

use std::time::Duration;

use http::StatusCode;

use super::context::Run;
use super::end::RunEnd;
use super::handler::Unsuccessful;
use crate::document::read_key;
use crate::inbox::storage::wait::WaitReason;
use crate::layer::rejection::WaitsUntil;
use crate::layer::request::timer::{NextWake, check_can_wait, schedule};
use pushonce_core::__private::Sleeper;
use pushonce_core::chain::chain;
use pushonce_core::lease::{Continued, DeadLetter, Lease, Misuse, RetryAfter, UnconfirmedClaim};
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::random;
use pushonce_core::store::BoxError;

/// The default of `max_failures` when timers retry the event. With the backoff below, 20 failures take about a day.
const DEFAULT_MAX_FAILURES: u32 = 20;
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(6 * 60 * 60);

/// Who retries a failed run.
#[derive(Debug, Clone, Copy)]
pub(super) enum Retry {
    BySender,
    After(Duration),
    WithBackoff,
}

impl Retry {
    /// Decides who retries if the handler hasn't asked for a delay. Once the sender has been acked, only a timer can retry.
    pub(super) fn by_default(Run { config, writer, .. }: &Run<'_>) -> Self {
        let has_waited = writer.open_record().is_some_and(|own| own.is_pending() && own.meta.wait.is_some());
        if has_waited && writer.is_restored() && config.queue().is_some() {
            Self::WithBackoff
        } else {
            Self::BySender
        }
    }

    /// Decides who retries. If the handler asks for a delay that no timer can provide, `failed` becomes a `Misuse` error.
    pub(super) fn of(run: &Run<'_>, failed: &mut Unsuccessful) -> Self {
        // Several steps may have asked for a delay, but the handler returns only one error. Use the longest delay.
        let lease = run.lease.filter(|_| DeadLetter::find(failed.error()).is_none());
        let of_steps = lease.and_then(|lease| lease.holder().steps()?.longest_delay);
        let Some(delay) = RetryAfter::find(failed.error()).max(of_steps) else {
            return Self::by_default(run);
        };
        let Err(why) = check_can_wait(run.writer, run.event) else { return Self::After(delay) };
        *failed = misuse(why);
        Self::BySender
    }

    pub(super) fn max_failures(self, run: &Run<'_>) -> Option<u32> {
        run.config.max_failures.or((!matches!(self, Self::BySender)).then_some(DEFAULT_MAX_FAILURES))
    }
}

fn misuse(why: String) -> Unsuccessful {
    Unsuccessful::Error(Misuse::Setting(why).into())
}

/// Lets the handler sleep in this run. If the wake is early, returns the wait to resume, and the handler must not run.
pub(super) fn begin(run @ Run { event, writer, .. }: &Run<'_>, lease: &Lease) -> Option<NextWake> {
    let wait =
        writer.open_record().and_then(|own| own.meta.wait.as_deref()).filter(|wait| wait.reason.parks());
    let skipped = wait.filter(|_| event.overrides.skips_wait).and_then(|wait| wait.step.clone());
    lease.holder().allow_sleep(skipped);
    let is_early = |due_us| writer.is_wake() && !event.overrides.skips_wait && due_us > writer.now_us();
    wait.filter(|wait| is_early(wait.due_us)).and_then(|_| current_wait(run))
}

/// The wait in the stored request. A wake that doesn't run the handler uses it to set the next timer.
pub(super) fn current_wait(run: &Run<'_>) -> Option<NextWake> {
    let own = run.writer.open_record()?;
    let wait = own.meta.wait.as_deref()?;
    Some(NextWake { reason: own.reason_of(wait), step: wait.step.clone(), due_us: wait.due_us })
}

/// Returns the sleep or the wait for a signal that the handler has reached, even if the handler returned afterwards.
/// `Some(Err)` means that the event can't wait. `None` means that there is no sleep, or that a step is unfinished and the
/// handler has failed. The handler's error is then reported instead.
pub(super) fn reached_sleep(
    run: &Run<'_>,
    lease: &Lease,
    has_failed: bool,
) -> Option<Result<NextWake, Unsuccessful>> {
    let Sleeper { name, until_us, awaits_signal } = lease.holder().sleeper()?;
    if let Some(why) = lease.holder().why_not_asleep() {
        return (!has_failed).then(|| Err(Unsuccessful::Error(why.into())));
    }
    let reason = if awaits_signal { WaitReason::Signal } else { WaitReason::Sleep };
    let next = NextWake { reason, step: Some(name), due_us: until_us };
    Some(check_can_wait(run.writer, run.event).map(|()| next).map_err(misuse))
}

/// Parks the key for a sleep. This doesn't count as a failed run, even if the timer can't be created.
pub(super) async fn pause(run: &mut Run<'_>, lease: &Lease, next: NextWake) -> (RunEnd, BoxError) {
    let error = run
        .writer
        .open_record()
        .and_then(|own| own.meta.error.clone())
        .filter(|_| !matches!(next.reason, WaitReason::Sleep | WaitReason::Signal));
    let stop = match park(run, lease, next, error).await {
        Ok(until) => RunEnd::Parked(Verdict::new(Outcome::Waiting, StatusCode::ACCEPTED), until.into()),
        Err(why) => {
            RunEnd::Parked(Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE), why.into())
        }
    };
    (stop, Continued.into())
}

/// Sets a timer to retry a failed run. Returns `None` if no timer was set. The sender, or the timer that started this
/// delivery, must then retry it.
pub(super) async fn retry_later(
    run: &mut Run<'_>,
    lease: &Lease,
    retry: Retry,
    error: &str,
) -> Option<RunEnd> {
    let (reason, outcome, delay) = match retry {
        Retry::BySender => return None,
        Retry::After(delay) => (WaitReason::RetryAfter, Outcome::Waiting, delay),
        Retry::WithBackoff => {
            let backoff = MIN_BACKOFF.saturating_mul(1 << lease.holder().failed_runs().await.min(20));
            let backoff = backoff.min(MAX_BACKOFF);
            // A rehearsal must play the same way each time.
            let backoff = if lease.holder().is_probed() { backoff } else { random::jitter(backoff) };
            (WaitReason::Backoff, Outcome::Failed, backoff)
        }
    };
    let next = NextWake::after(run.writer, reason, delay);
    match park(run, lease, next, Some(run.config.text_to_store(error))).await {
        Ok(until) => Some(RunEnd::Parked(
            Verdict::new(outcome, StatusCode::ACCEPTED),
            format!("{error}; {until}").into(),
        )),
        Err(why) => {
            let key = lease.key();
            // A cancel is meant to end the run, and needs no retry.
            if !matches!(read_key(&run.config.store, key).await, Ok(Some(found)) if found.record.is_cancelled())
            {
                tracing::error!(%key, error = pushonce_core::key::hidden([key], &why), "the retry has no timer");
            }
            None
        }
    }
}

/// Renews the lease to confirm that the run still holds its key, and then creates the timer. The key is parked later, when
/// the run ends. If that write fails, the event can still be acked, because the timer will run it.
async fn park(
    run: &mut Run<'_>,
    lease: &Lease,
    next: NextWake,
    error: Option<String>,
) -> Result<WaitsUntil, String> {
    lease.holder().prove().await.map_err(|why| match why {
        UnconfirmedClaim::Committed => "it can't wait, because it has committed its key".to_owned(),
        UnconfirmedClaim::Unknown(why) => format!("it can't wait, because {why}"),
    })?;
    let parked =
        schedule(run.writer, run.event, next, error, Some(lease)).await.map_err(|error| chain(&error))?;
    let until = WaitsUntil(parked.due_us);
    lease.holder().park_afterwards(parked).await;
    Ok(until)
}
