//! What a run is given, and what it returns.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::settings::Settings;
use crate::lease::{Entry, Lease, ReceiptFields, RunError};
use crate::store::{BoxError, BoxFuture};

/// A key, and how to run work under it.
#[derive(Debug)]
pub struct Job {
    /// The key and its store.
    pub entry: Arc<Entry>,
    /// The mode and its times.
    pub settings: Settings,
    /// SHA-256 of the payload, if it is checked.
    pub digest: Option<[u8; 32]>,
    /// The message and its delivery, for the receipt.
    pub fields: ReceiptFields,
    /// The key of the entity, under `serialize`. It is claimed after the first key.
    pub entity: Option<Box<Job>>,
}

/// The result of a job.
#[derive(Debug)]
pub struct RunResult<T> {
    /// The lease of the work, if it began.
    pub lease: Option<Lease>,
    /// The result of the work, or why it did not run.
    pub result: Result<T, RunError>,
    /// Set if the work succeeded and its key could not be recorded.
    pub uncertain: Option<Uncertain>,
}

/// Why a success could not be recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Uncertain {
    /// pushonce keeps trying in the background.
    #[error("the store did not record it in time")]
    Unrecorded,
    /// That run may repeat the work.
    #[error("another run took the key, or its record was deleted")]
    FencedOut,
}

impl<T> From<RunError> for RunResult<T> {
    fn from(error: RunError) -> Self {
        Self { lease: None, result: Err(error), uncertain: None }
    }
}

/// Work that begins when it gets its lease. Boxed, because a copy of `run` for each kind of work would take a program
/// long to compile.
pub type Work<'a, T> = Box<dyn FnOnce(Lease) -> BoxFuture<'a, Result<T, BoxError>> + Send + 'a>;

/// Calls a hook, or drops a value of the user, and ignores a panic in it.
pub(super) fn ignore_panic(call: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(call));
}
