//! What the layer, the proxy and the test kit do with a run's `Holder`.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use super::holder::{Holder, Report};
use super::tracking::OpenAttempt;
use super::{
    AttemptLog, Blob, History, Parked, PermanentFailure, Point, Probe, Remark, Sleeper, StepError, StepLine,
    StepSummary, Swept, UnfinishedStep, WaitEnd, probe,
};
use crate::history::EventTag;
use crate::steps::{self, StepCall, locked_file, signal, sleep};
use crate::store::{BoxError, Reserved, StoreError};
use crate::time::micros;

impl Holder {
    /// Sets the run's options before the handler is called, and tells the probe that it starts.
    pub fn prepare(self: &Arc<Self>, traceparent: Option<String>, probe: Option<Probe>) {
        let _ = traceparent.map(|trace| self.traceparent.set(trace.into()));
        let _ = probe.map(|probe| self.probe.set(probe));
        self.pass(Point::Start);
    }

    /// `skipped` is the sleep that an operator has cut short.
    pub fn allow_sleep(&self, skipped: Option<String>) {
        self.steps.lock().waits.allow(skipped);
    }

    /// Lets new steps begin although a deploy may have renamed finished ones.
    pub fn release_new_steps(&self) {
        self.steps.lock().deploy.release();
    }

    pub fn pass(self: &Arc<Self>, point: Point<'_>) {
        drop(probe::pass(self, point));
    }

    /// Ends when the slice of this delivery is over, and the work has stopped between two steps. Drop the work then.
    pub async fn rested(&self) {
        self.slice_ended.notified().await;
    }

    pub fn is_probed(&self) -> bool {
        self.probe.get().is_some()
    }

    /// The failed runs before this one, since the last success, sleep or reset.
    pub async fn failed_runs(&self) -> u32 {
        let log = self.with_claims(|claims| AttemptLog::read(&claims.key.record)).await;
        log.flatten().map_or(0, |log| log.failures)
    }

    // The steps of the proxy's clients, whose work runs in another process.

    /// The steps of `work` are inside the step `outer`.
    pub fn inside_step<F: Future>(outer: Option<String>, work: F) -> impl Future<Output = F::Output> {
        steps::OUTER_STEP.scope(outer, work)
    }

    /// Begins the sleep `name`, and returns whether its deadline is still ahead. If so, the run is parked whatever its handler
    /// returns.
    ///
    /// The first run records `until`, and later runs keep that deadline. Set `is_fixed` for a sleep until a given time, as
    /// opposed to a duration: a later run that passes a later time then gets a warning, because its sleep ends too early.
    pub async fn begin_sleep(
        self: &Arc<Self>,
        name: &str,
        until: SystemTime,
        is_fixed: bool,
    ) -> Result<bool, StepError> {
        sleep::begin(StepCall::new(self, name), until, is_fixed).await
    }

    /// Returns `None` if the wait continues. The run is then parked whatever its handler returns.
    pub async fn begin_wait(
        self: &Arc<Self>,
        name: &str,
        timeout: Duration,
        is_interim: bool,
    ) -> Result<Option<WaitEnd>, StepError> {
        signal::begin(StepCall::new(self, name), timeout, is_interim).await
    }

    pub fn warn_if_beside_sleep(&self, step: &str) {
        self.steps.lock().waits.warn_of_race(self.key(), step);
    }

    /// Waits until a step's value of this size may be received.
    pub async fn reserve_value(&self, bytes: usize) -> Option<Reserved> {
        self.entry.store.reserve_value(bytes).await
    }

    /// Records the permanent failure of a step that is running, or that is marked as at-most-once.
    pub async fn record_step_failure(
        self: &Arc<Self>,
        name: &str,
        error: BoxError,
    ) -> Result<PermanentFailure, StepError> {
        StepCall::new(self, name).record_failure(error).await
    }

    /// Notes a step that has failed in the client, before or after its work. A signal's name stands for its latest wait.
    pub fn note_failed_step(self: &Arc<Self>, name: &str, error: &str) {
        let name = &signal::latest_step(self, name);
        self.steps.lock().note_visit(name, true, micros(self.now()));
        StepCall::new(self, name).note_error(&*Box::<dyn std::error::Error>::from(error));
    }

    // What the handler has done.

    /// False if there is nothing to audit. A run that has left a result or has a probe is always audited.
    pub fn may_have_steps(&self) -> bool {
        let is_plain =
            self.steps.get().is_none() && self.report.get().is_none() && self.probe.get().is_none();
        !is_plain || self.history != History::Fresh
    }

    /// `None` if the run has had no step.
    #[inline]
    pub fn steps(&self) -> Option<Box<StepSummary>> {
        self.steps.get().map(|steps| {
            let summary =
                StepSummary { held_back: steps.deploy.held_back.clone(), ..steps.outcomes.summary() };
            steps.waits.summarize(summary).into()
        })
    }

    pub fn sleeper(&self) -> Option<Sleeper> {
        self.steps()?.sleeper
    }

    /// A step that has failed, was dropped or still runs.
    pub fn unfinished_step(&self) -> Option<UnfinishedStep> {
        self.steps.get()?.unfinished(true)
    }

    /// Why a run that has reached a sleep fails instead. Its failed step would otherwise wait for the wake, and never be
    /// retried if that is cancelled.
    pub fn why_not_asleep(&self) -> Option<String> {
        let UnfinishedStep { name, cause } = self.steps.get()?.unfinished(false)?;
        Some(format!("the run doesn't sleep, because its step `{name}` has not finished: {cause}"))
    }

    /// Whether the wait under this name has ended by now.
    pub async fn is_signalled(&self, name: &str) -> Result<bool, StoreError> {
        signal::has_ended(self, name).await
    }

    /// Whether the handler has called `allow_skip` for this step.
    pub fn may_skip(&self, step: &str) -> bool {
        self.steps.get().is_some_and(|steps| steps.audit.may_skip(step))
    }

    /// Judges a run that has succeeded, or is about to park. It makes no call to the store.
    pub async fn audit(&self) -> Vec<Remark> {
        let (now_us, is_retry) = (micros(self.now()), self.history != History::Fresh);
        let judged = self.with_claims(|claims| self.steps.lock().judge(&mut claims.key, now_us, is_retry));
        judged.await.unwrap_or_default()
    }

    /// Judges the signals that the key had when its run succeeded.
    pub fn audit_signals(&self, signals: &Swept) -> Vec<Remark> {
        self.steps.lock().audit.judge_signals(signals)
    }

    /// The steps, sleeps and waits of a run that has ended, each with its error if it has failed.
    pub fn story(&self, is_wanted: impl Fn(&StepLine) -> bool) -> Vec<(StepLine, Option<String>)> {
        self.steps.get().map(|steps| steps.audit.story(is_wanted)).unwrap_or_default()
    }

    // What the key's last write records, and what follows it.

    /// Stores the steps that a locked SQLite file had made doubtful. Call it as soon as the handler has ended.
    pub async fn clear_suspects(self: &Arc<Self>) {
        if let Some((steps, counts)) = self.steps.get().and_then(|mut steps| steps.pending.take_suspects()) {
            Box::pin(locked_file::clear_suspects(self, steps, counts)).await;
        }
    }

    pub fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    /// Takes or copies a part of the report, unless the report is empty.
    pub fn reported<T>(&self, part: impl FnOnce(&mut Report) -> Option<T>) -> Option<T> {
        part(&mut *self.report.get()?)
    }

    /// Stores a large value for the result to name, for at least `retention`.
    pub async fn write_blob(&self, value: &Bytes, retention: Duration) -> Result<Blob, BoxError> {
        self.check_result_is_open()?;
        Ok(Blob::write(&self.entry, value, retention).await?)
    }

    /// Parks the key when the run ends, unless the run completes or rejects it.
    pub async fn park_afterwards(&self, parked: Parked) {
        self.amend_attempt(|attempt| attempt.parked = Some(Box::new(parked))).await;
    }

    /// Starts the count of failed runs again, because the work has made progress.
    pub async fn forget_failures(&self) {
        self.amend_attempt(|attempt| attempt.forgets_failures = true).await;
    }

    /// Names this stored request in the key, and makes the key outlive it, from the run's next write on.
    pub async fn retain_for_request(&self, id: String, event: EventTag) {
        self.amend_attempt(|attempt| attempt.request = Some(Box::new((id, event)))).await;
    }

    /// Extends the chunks of the steps, so that they outlive the request that the run is about to store.
    pub async fn retain_steps(&self) -> Result<(), StoreError> {
        steps::record::upload_before_release(self).await;
        steps::transfer::retain(self).await
    }

    async fn amend_attempt(&self, change: impl FnOnce(&mut OpenAttempt)) {
        self.with_claims(|claims| claims.key.attempt.as_mut().map(change)).await;
    }
}
