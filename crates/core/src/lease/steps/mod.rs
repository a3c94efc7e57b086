//! Steps: parts of the work that run once for a key, because its record keeps their values.

mod each;
mod error;
mod execute;
mod format;
mod journal;
mod progress;
mod publish;
mod repair;
mod result;
mod signal;
mod sleep;
mod slices;
mod storage;
mod transfer;
mod unfinished;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::error::{PermanentFailure, StepError};
pub(super) use self::format::Checkpoint;
pub use self::format::Step;
pub(super) use self::journal::Journal;
pub use self::progress::FailedStep;
pub(super) use self::progress::{Doubt, Running, Steps};
pub use self::publish::{Destination, OutgoingEvent};
pub use self::repair::Repair;
pub(crate) use self::repair::repair;
pub use self::sleep::{MAX_WAIT, Sleeper};
pub(crate) use self::storage::erase_steps;
pub(crate) use self::storage::inline_steps;
pub use self::unfinished::{UnfinishedStep, is_step_or_item};
use super::Lease;
use crate::store::{BoxError, Commits};

impl Lease {
    /// Runs a part of the work once for this key, and keeps its value with the key. If the handler fails later or its
    /// process dies, the next run gets that value, and `work` is not called again.
    ///
    /// `work` gets the step's [effect id](Self::effect_id). A crash after the effect, but before its value is stored,
    /// repeats the step, so pass the id to a downstream service that drops repeats.
    ///
    /// Steps are found by their names. A handler may run them in any order, side by side, for a list with
    /// [`step_each`](Self::step_each), and with other steps after a new deployment. `T` must be JSON. A key is limited to 10,000 steps and
    /// 16 MiB of them, and a value to 1 MiB. They are
    /// dropped when the work succeeds, and when the key's ttl has passed since its last run.
    ///
    /// In a handler that returns `anyhow::Error` or its own error type, use [`run_step`](Self::run_step) or
    /// [`try_step`](Self::try_step).
    ///
    /// A step costs one trip to the store, which also renews the lease.
    ///
    /// ```
    /// # use pushonce::{Store, lock};
    /// # async fn pay(id: String) -> std::io::Result<u64> { Ok(1250) }
    /// # async fn mail(cents: u64, id: String) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), pushonce::RunError> {
    /// # let store = Store::memory();
    /// let work = |lease: pushonce::Lease| async move {
    ///     let cents = lease.step("charge", |id| pay(id)).await?;
    ///     lease.step("mail", |id| mail(cents, id)).await?;
    ///     Ok(())
    /// };
    /// lock(("orders", "po-1"), &store).run_with(work).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The error of `work`, or a [`StepError`]. Return it, so that the message is delivered again.
    pub async fn step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, BoxError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        self.boxed(&name, self.execute(&name, work).await)
    }

    /// Like [`step`](Self::step), but fails with a [`StepError`], which `?` converts into `anyhow::Error` or your own
    /// type.
    ///
    /// # Errors
    /// [`StepError::Failed`] has the error of `work`.
    pub async fn run_step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        let ended = self.execute(&name, work).await;
        self.typed(
            &name,
            ended.map(|ended| {
                ended.map_err(|error| StepError::Failed { name: name.clone(), source: error.into() })
            }),
        )
        .inspect_err(|error| self.note_error(&name, error))
    }

    /// Like [`step`](Self::step), for work that fails with the handler's own error type: `anyhow::Error`, `Failure`, or
    /// any type with `From<StepError>`.
    ///
    /// # Errors
    /// The error of `work`, unchanged, or a converted [`StepError`].
    pub async fn try_step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<StepError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        self.typed(&name, self.execute(&name, work).await)
    }

    /// Like [`run_step`](Self::run_step), but records an error for which `is_permanent` returns true. The step then
    /// never runs again, and every run of the key gets the same [`PermanentFailure`], so that each takes the same
    /// branch.
    ///
    /// # Errors
    /// As [`run_step`](Self::run_step). The next run tries the step again.
    pub async fn fallible_step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
        is_permanent: impl FnOnce(&E) -> bool,
    ) -> Result<Result<T, PermanentFailure>, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        self.typed(&name, self.execute_fallible(&name, work, is_permanent).await)
            .inspect_err(|error| self.note_error(&name, error))
    }

    /// Like [`step`](Self::step), for an effect that is better lost than repeated. The step is marked before `work` is
    /// called, and never runs again. `None` means that an earlier run began it and did not finish it.
    ///
    /// It costs two trips to the store.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub async fn step_at_most_once<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<Option<T>, BoxError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        self.boxed(&name, self.execute_at_most_once(&name, work).await)
    }

    /// [`step_at_most_once`](Self::step_at_most_once) with the errors of [`try_step`](Self::try_step).
    ///
    /// # Errors
    /// As [`try_step`](Self::try_step).
    pub async fn try_step_at_most_once<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<Option<T>, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<StepError>,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        self.typed(&name, self.execute_at_most_once(&name, work).await)
    }

    /// Like [`step`](Self::step), for a step whose effect is in the database of the store. `work` returns its open
    /// transaction and the value. The value is stored in that transaction, which is then committed, so a crash never
    /// repeats the effect in the database. Call it through `CommitExt` of the store's crate.
    ///
    /// On SQL it costs one statement more than the transaction without it.
    ///
    /// # Errors
    /// As [`step`](Self::step), and [`CommitError`](super::CommitError). Return it, and don't repeat the work.
    pub async fn commit_step_to<B, Tx, T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, BoxError>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>,
        W: Future<Output = Result<(Tx, T), E>>,
    {
        let name = name.into();
        self.boxed(&name, self.execute_committed::<B, Tx, T, E, W>(&name, work).await)
    }

    /// [`commit_step_to`](Self::commit_step_to) with the errors of [`try_step`](Self::try_step). Call it through
    /// `TryCommitExt` of the store's crate.
    ///
    /// # Errors
    /// As [`try_step`](Self::try_step).
    pub async fn try_commit_step_to<B, Tx, T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, E>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
        T: Serialize + DeserializeOwned,
        E: From<StepError>,
        W: Future<Output = Result<(Tx, T), E>>,
    {
        let name = name.into();
        self.typed(&name, self.execute_committed::<B, Tx, T, E, W>(&name, work).await)
    }

    /// Whether a step of this run has returned an error.
    #[doc(hidden)]
    pub fn has_failed_step(&self) -> bool {
        self.steps().has_failed
    }

    /// The last step that failed or was interrupted.
    #[doc(hidden)]
    pub fn failed_step(&self) -> Option<FailedStep> {
        self.0.steps.get().and_then(|_| self.steps().failed.clone())
    }

    fn boxed<T, E: Into<BoxError>>(&self, name: &str, ended: execute::Ended<T, E>) -> Result<T, BoxError> {
        self.note_return(name, matches!(ended, Ok(Ok(_))));
        let is_permanent = ended.as_ref().is_err_and(|error| error.is::<PermanentFailure>());
        let ended = ended
            .and_then(|ended| ended.map_err(Into::into))
            .inspect_err(|error| self.note_error(name, &**error));
        if is_permanent {
            self.steps().unfinished.finish(name);
        }
        ended
    }

    fn typed<T, E: From<StepError>>(&self, name: &str, ended: execute::Ended<T, E>) -> Result<T, E> {
        self.note_return(name, matches!(ended, Ok(Ok(_))));
        if let Err(error) = &ended {
            self.note_error(name, &**error);
        }
        ended.map_err(|error| StepError::typed(name.to_owned(), error))?
    }
}
