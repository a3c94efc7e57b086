//! The errors of steps.

use serde::ser::Error as _;

use super::format::{NoValue, Step};
use super::journal::{MAX_STEPS, TOTAL_LIMIT};
use crate::lease::VALUE_LIMIT;
use crate::store::record::RESULT_LIMIT;
use crate::store::{BoxError, StoreError};

/// serde_json reads 127 levels, of which the record around the result takes some.
pub(crate) const MAX_RESULT_DEPTH: usize = 120;

/// An error with which the work of a step may fail: any `std::error::Error`, `anyhow::Error`, a string, or `Failure`.
///
/// Implement it for an error type of yours that is none of these, such as axum's usual `AppError`:
///
/// ```
/// use pushonce::error::{BoxError, WorkError};
///
/// # mod anyhow { pub type Error = std::io::Error; }
/// struct AppError(anyhow::Error);
///
/// impl WorkError for AppError {
///     fn into_boxed(self) -> BoxError {
///         self.0.into()
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "the work of a step can't fail with `{Self}`",
    label = "this must fail with a `std::error::Error`, `anyhow::Error`, a string or `pushonce::Failure`",
    note = "convert the error with `.map_err(..)`, or write `impl pushonce::error::WorkError for {Self}` with \
            `fn into_boxed(self) -> pushonce::error::BoxError`"
)]
pub trait WorkError {
    /// The error, which becomes the source of [`StepError::Failed`].
    fn into_boxed(self) -> BoxError;
}

#[diagnostic::do_not_recommend]
impl<E: Into<BoxError>> WorkError for E {
    fn into_boxed(self) -> BoxError {
        self.into()
    }
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// The value was stored by another version of the program, and `T` can't be read from it. Deploy a version that reads
    /// it, or rerun the step with `pushonce reset --step`.
    #[error("the value that is kept for the step `{name}` has another type")]
    Unreadable {
        /// The step.
        name: String,
        /// Why the value could not be deserialized.
        source: serde_json::Error,
    },
    /// The step ran, and its value can't be serialized. It counts as done, so each later run gets this error, until the
    /// key is reset with `--skip-step` or `--step`. A step in a transaction is rolled back instead.
    #[error("the step `{name}` has run, but its value is not stored")]
    Unwritable {
        /// The step.
        name: String,
        /// Why the value could not be serialized.
        source: serde_json::Error,
    },
    /// The step ran, and its value is too large. It counts as done, as with [`Unwritable`](Self::Unwritable). Return
    /// only what later steps need.
    #[error(
        "the value of the step `{name}` has {size} bytes and is not stored: the limit is {VALUE_LIMIT} for a step, and \
         {TOTAL_LIMIT} for all steps of a key"
    )]
    TooLarge {
        /// The step.
        name: String,
        /// The size of the value as JSON.
        size: usize,
    },
    /// The result of the run is too large to be stored.
    #[error("the result has {size} bytes, and the limit is {RESULT_LIMIT}")]
    ResultTooLarge {
        /// Its size as JSON.
        size: usize,
    },
    /// The store did not confirm the step. If the handler fails now, its release tries to keep the value.
    #[error("the store has not confirmed the step `{name}`, which may still be recorded")]
    Store {
        /// The step.
        name: String,
        /// The error of the store.
        source: StoreError,
    },
    /// Another run has taken over the key or its entity, or the work has ended.
    #[error("the step `{name}` is not confirmed, because this run no longer has the key")]
    FencedOut {
        /// The step.
        name: String,
    },
    /// The step did not run, because the key can't record another one.
    #[error(
        "the step `{name}` did not run: a key is limited to {MAX_STEPS} steps, and to {TOTAL_LIMIT} bytes of them. Put several items into \
         one step, return smaller values, or split the work into several messages"
    )]
    TooMany {
        /// The step.
        name: String,
    },
    /// Any other error: that of the step's work, a [`Misuse`](crate::lease::Misuse) or a
    /// [`CommitError`](crate::lease::CommitError).
    #[error("the step `{name}` failed")]
    Failed {
        /// The step.
        name: String,
        /// The error.
        source: BoxError,
    },
    /// The result of the run is nested too deeply to be read back.
    #[error("the result is nested more than {MAX_RESULT_DEPTH} levels deep")]
    ResultTooDeep,
}

/// The recorded failure of a [`fallible_step`](crate::lease::Lease::fallible_step). Every run of the key gets the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the step `{name}` has failed permanently: {reason}")]
#[non_exhaustive]
pub struct PermanentFailure {
    /// The step.
    pub name: String,
    /// The message of its error, limited to 1,000 characters.
    pub reason: String,
    #[doc(hidden)]
    pub error_type: Option<String>,
}

/// An error in a client of the proxy, with the name of its class.
#[derive(Debug, Clone, thiserror::Error, serde::Deserialize)]
#[error("{message}")]
pub struct NamedError {
    /// The error as text.
    pub message: String,
    /// The name of its class, in a client.
    #[serde(rename = "type")]
    pub class: Option<String>,
}

impl Step {
    /// Fails if the step ran and its value is not stored.
    pub(super) fn check(&self) -> Result<(), StepError> {
        let name = || self.name.clone();
        match &self.no_value {
            Some(NoValue::TooLarge(size)) => Err(StepError::TooLarge { name: name(), size: *size }),
            Some(NoValue::Unwritable(why)) => {
                Err(StepError::Unwritable { name: name(), source: serde_json::Error::custom(why) })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn failure(&self) -> Option<PermanentFailure> {
        let Some(NoValue::Failed(reason)) = &self.no_value else { return None };
        Some(PermanentFailure {
            name: self.name.clone(),
            reason: reason.clone(),
            error_type: self.error_type.clone(),
        })
    }
}
