//! `StepCall`: runs each kind of step or replays its value, and notes what the handler gets.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::to_raw_value;

use super::begin::{IN_STEP, OUTER_STEP, Start, begin, outer_step};
use super::error::{NamedError, PermanentFailure, StepError, WorkError};
use super::format::{NoValue, Step};
use super::names::effect_id;
use super::record::{Doubt, commit_step, flush, record};
use super::round_trip::LossyStep;
use super::{UnfinishedStep, exact, locked_file};
use crate::chain::chain;
use crate::lease::{Holder, Intent, Point, probe};
use crate::store::{BoxError, Commits};
use crate::task::run_in_task;
use crate::time::micros;

/// How many characters of an error are stored.
const MAX_REASON: usize = 1000;

/// The result of the work, or the error of the step itself.
pub(super) type Ended<T, E> = Result<Result<T, E>, BoxError>;

/// One call of a step by the handler.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StepCall<'a> {
    pub(super) holder: &'a Arc<Holder>,
    pub(super) name: &'a str,
}

impl<'a> StepCall<'a> {
    pub(crate) fn new(holder: &'a Arc<Holder>, name: &'a str) -> Self {
        Self { holder, name }
    }

    pub(super) async fn run<T, E, W>(self, work: impl FnOnce(String) -> W) -> Ended<T, E>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, E>>,
    {
        match begin(self.holder, self.name).await? {
            Start::Run(running) => running.monitor.watch(self.work_and_record(work)).await,
            Start::Replay(step) => self.value_of(&step).map(Ok),
        }
    }

    pub(super) async fn run_fallible<T, E, W>(
        self,
        work: impl FnOnce(String) -> W,
        is_permanent: impl FnOnce(&E) -> bool,
    ) -> Ended<Result<T, PermanentFailure>, BoxError>
    where
        T: Serialize + DeserializeOwned,
        E: WorkError,
        W: Future<Output = Result<T, E>>,
    {
        let running = match begin(self.holder, self.name).await? {
            Start::Run(running) => running,
            Start::Replay(step) => {
                // The handler must not compensate for a failure that this run could not store.
                flush(self.holder, self.name.to_owned(), None).await?;
                return step
                    .failure()
                    .map_or_else(|| self.value_of(&step).map(Ok), |failure| Ok(Err(failure)))
                    .map(Ok);
            }
        };
        let error = match running.monitor.watch(self.work_and_record(work)).await? {
            Ok(value) => return Ok(Ok(Ok(value))),
            Err(error) if is_permanent(&error) => error.into_boxed(),
            Err(error) => return Ok(Err(error.into_boxed())),
        };
        Ok(Ok(Err(running.monitor.watch(self.record_failure(error)).await?)))
    }

    pub(super) async fn run_at_most_once<T, E, W>(self, work: impl FnOnce(String) -> W) -> Ended<Option<T>, E>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, E>>,
    {
        let mut running = match begin(self.holder, self.name).await? {
            Start::Run(running) => running,
            Start::Replay(step) if !step.has_ended() => {
                tracing::error!(target: "pushonce_core::lease::steps", event = "lost", key = self.holder.key().to_string(),
                    step = self.name, "a step was started before and has no known end, so it never runs again");
                return Ok(Ok(None));
            }
            Start::Replay(step) => return self.value_of(&step).map(|value| Ok(Some(value))),
        };
        running.doubt = Doubt::Mark;
        running.monitor.watch(record(self.holder, self.mark())).await?;
        running.doubt = Doubt::None;
        Ok(running.monitor.watch(self.work_and_record(work)).await?.map(Some))
    }

    pub(super) async fn run_committed<B, Tx, T, E, W>(self, work: impl FnOnce(String) -> W) -> Ended<T, E>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<(Tx, T), E>>,
    {
        let running = match begin(self.holder, self.name).await? {
            Start::Run(running) => running,
            Start::Replay(step) => return self.value_of(&step).map(Ok),
        };
        probe::pass(self.holder, Point::Work(self.name))?;
        let (monitor, holder) = (running.monitor.clone(), self.holder.clone());
        let (tx, value) =
            match monitor.watch(self.work(work(effect_id(self.holder.key(), self.name)))).await? {
                Ok(done) => done,
                Err(error) => return Ok(Err(error)),
            };
        let step = self.checked_checkpoint(&value);
        step.check()?;
        // The step counts as running until its commit has ended, even if the handler drops it.
        let commit = async move {
            let mut running = running;
            commit_step::<B, Tx>(&holder, &mut running.doubt, step, tx).await
        };
        monitor.watch(run_in_task(commit)).await?;
        self.holder.steps.lock().slice.note_progress();
        Ok(Ok(value))
    }

    async fn work_and_record<T, E, W>(self, work: impl FnOnce(String) -> W) -> Ended<T, E>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, E>>,
    {
        probe::pass(self.holder, Point::Work(self.name))?;
        let value = match self.work(work(effect_id(self.holder.key(), self.name))).await? {
            Ok(value) => value,
            Err(error) => return Ok(Err(error)),
        };
        let step = self.checked_checkpoint(&value);
        match self.holder.entry.store.single_writer() {
            Some(_) => Box::pin(locked_file::record(self.holder, step)).await?,
            None => record(self.holder, step).await?,
        }
        Ok(Ok(value))
    }

    /// Fails if the work succeeds although an inner step has not, because a retry would skip both.
    async fn work<T, E>(self, work: impl Future<Output = Result<T, E>>) -> Ended<T, E> {
        let Self { holder, name } = self;
        let work = pin!(IN_STEP.scope((), OUTER_STEP.scope(Some(name.to_owned()), work)));
        let (result, intent) = Intent::observe(work).await;
        holder.pass(Point::AfterWork(name));
        let outcomes = &mut holder.steps.lock().outcomes;
        outcomes.set_intent(name, intent.filter(|_| result.is_err()).map(|intent| *intent));
        match outcomes.take_unfinished_inner(name).filter(|_| result.is_ok()) {
            Some(UnfinishedStep { name: inner, cause }) => Err(format!(
                "it is not recorded, because its inner step `{inner}` has not finished: {cause}. Return that error, or call \
                 `accept_failure` before the outer step ends"
            )
            .into()),
            None => Ok(result),
        }
    }

    pub(crate) async fn record_failure(self, error: BoxError) -> Result<PermanentFailure, StepError> {
        let reason = shorten(&chain(&*error));
        let error_type =
            error.downcast_ref().and_then(|NamedError { class, .. }| class.as_deref()).map(shorten);
        let no_value = Some(NoValue::Failed(reason.clone()));
        record(self.holder, Step { no_value, error_type: error_type.clone(), ..self.mark() }).await?;
        self.holder.steps.lock().outcomes.close(self.name);
        Ok(PermanentFailure { name: self.name.to_owned(), reason, error_type })
    }

    /// A checkpoint without a value.
    fn mark(self) -> Step {
        let is_interim = self.holder.steps.lock().waits.is_interim(self.name);
        let (name, at_us) = (self.name.to_owned(), micros(self.holder.now()));
        Step { name, at_us, outer: outer_step(), is_interim, ..Step::default() }
    }

    pub(super) fn checkpoint(self, value: &impl Serialize) -> Step {
        let unwritable = |error: serde_json::Error| NoValue::Unwritable(shorten(&error.to_string()));
        match to_raw_value(value) {
            Ok(value) => Step { value: Some(value), ..self.mark() },
            Err(error) => Step { no_value: Some(unwritable(error)), ..self.mark() },
        }
    }

    /// Warns if a retry would not get the same value.
    fn checked_checkpoint<T: Serialize + DeserializeOwned>(self, value: &T) -> Step {
        let step = self.checkpoint(value);
        if let Some(lossy) = step.value.as_ref().and_then(|json| LossyStep::find(self.name, value, json)) {
            tracing::warn!(target: "pushonce_core::lease::steps::round_trip", event = "lossy-step", key = %self.holder.key(),
                step = self.name, "{}", lossy.0);
            self.holder.steps.lock().outcomes.note_lossy(lossy);
        }
        step
    }

    /// The value of a step that has ended before.
    fn value_of<T: DeserializeOwned>(self, step: &Step) -> Result<T, BoxError> {
        step.check()?;
        step.failure().map_or(Ok(()), Err)?;
        let marked = || self.holder.misuse(self.name, "it was marked by `run_step_at_most_once`");
        exact::from_json(step.value.as_ref().ok_or_else(marked)?)
            .map_err(|source| StepError::Unreadable { name: step.name.clone(), source }.into())
    }

    /// Notes how the step has ended, and returns that to the handler.
    pub(super) fn finish<T, E: WorkError>(self, ended: Ended<T, E>) -> Result<T, StepError> {
        let is_permanent = ended.as_ref().is_err_and(|error| error.is::<PermanentFailure>());
        let result = ended.and_then(|ended| ended.map_err(|error| self.failed(error.into_boxed()).into()));
        result.as_ref().map_or_else(|error| self.note_error(&**error), |_| self.note_value());
        if is_permanent {
            self.holder.steps.lock().outcomes.close(self.name);
        }
        result.map_err(|error| error.downcast().map_or_else(|source| self.failed(source), |error| *error))
    }

    pub(super) fn note_value(self) {
        self.holder.steps.lock().outcomes.succeed(self.name, self.holder.claims.is_some());
    }

    pub(crate) fn note_error(self, error: &(dyn Error + 'static)) {
        let text = match error.downcast_ref() {
            Some(StepError::Failed { source, .. }) => chain(&**source),
            _ => chain(error),
        };
        let (intent, outcomes) = (Intent::of(error), &mut self.holder.steps.lock().outcomes);
        outcomes.set_intent(self.name, intent);
        outcomes.fail(self.name, text);
    }

    pub(super) fn failed(self, source: impl Into<BoxError>) -> StepError {
        StepError::Failed { name: self.name.to_owned(), source: source.into() }
    }

    pub(super) fn misuse(self, why: &'static str) -> StepError {
        self.failed(self.holder.misuse(self.name, why))
    }
}

fn shorten(reason: &str) -> String {
    reason.chars().take(MAX_REASON).collect()
}
