//! The errors of a run.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::key::{InvalidKey, Key};
use crate::store::record::{Receipt, RunMode};
use crate::store::{BoxError, StoreError};

/// Why [`run`](crate::execution::Guarded::run) did not return the work's value.
///
/// If you wrap it in `anyhow` or a boxed error, wrap this error and not the [`Skip`] in it. Only then can
/// [`outcome_of`](crate::outcome::outcome_of) find it among the sources.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The work was not started, because it is done or another run is doing it. Ack the first, nack the second.
    #[error("not run")]
    Skipped(#[from] Skip),
    /// The work ran and failed, with its own error, [`Panicked`] or [`TimedOut`]. The key is free now, or when its
    /// lease is over. Nack.
    #[error("the work failed")]
    Work(#[source] BoxError),
    /// The store failed before the work, which was not started. Nack.
    #[error("the key could not be claimed")]
    Store(#[source] StoreError),
    /// The key is invalid, and nothing was stored. Reject the message.
    #[error("invalid key")]
    Key(#[source] InvalidKey),
    /// The program uses the key or a setting wrongly, and nothing was started. Fix the program.
    #[error("misuse")]
    Misuse(#[source] Misuse),
    /// The process is shutting down. The work was not started, or was cancelled. Nack.
    #[error("not done")]
    Shutdown(#[source] Shutdown),
    /// The transaction in which the work completes its key was not committed, or its commit had no clear answer.
    /// Nack, even if the work itself succeeded.
    #[error("the work's transaction failed")]
    Commit(#[source] CommitError),
}

/// Why work was skipped.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Skip {
    /// The key is recorded. Ack.
    #[error("{}", describe(.receipt.as_ref(), *.conflict))]
    Duplicate {
        /// Who did the work, and when.
        receipt: Option<Receipt>,
        /// Whether the recorded payload was another one, if payloads are checked. Look at the producer. Without a
        /// receipt, that payload has only finished some steps, so nack.
        conflict: bool,
    },
    /// Another run holds the key. Nack, so that the message is delivered again.
    #[error("another run holds the key for at most {:.1} s", .left.as_secs_f64())]
    InProgress {
        /// What is left of the holder's lease.
        left: Duration,
    },
}

fn describe(receipt: Option<&Receipt>, conflict: bool) -> String {
    match receipt {
        None if conflict => {
            "the key has steps of an unfinished run with another payload: let that message finish, \
                             or reset the key with `--drop-steps`"
                .to_owned()
        }
        _ => format!("already done{}", by(receipt)),
    }
}

fn by(receipt: Option<&Receipt>) -> String {
    let Some(Receipt { message: Some(message), delivery, .. }) = receipt else { return String::new() };
    let delivery = delivery.as_ref().map_or_else(String::new, |delivery| format!(" of {delivery}"));
    format!(" by message {message}{delivery}")
}

/// Why the work's own transaction did not complete its key.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum CommitError {
    /// The key can't be completed in this way. Nothing was committed. Fix the program.
    Misuse(Misuse),
    /// Another run has taken the key over, or it is already completed. Nothing was committed, and the record is
    /// unchanged.
    FencedOut {
        /// The key.
        key: Key,
    },
    /// Nothing was committed, and nothing will be. The key is released when the work has ended.
    RolledBack {
        /// The store's error. `None` if the work never committed.
        source: Option<Arc<StoreError>>,
    },
    /// The answer to the commit was lost, so the transaction may be committed, now or later. When the work has ended,
    /// pushonce reads the record. It returns this error only if that fails too.
    Unknown {
        /// The store's error. `None` if the work commits by itself.
        source: Option<Arc<StoreError>>,
    },
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Misuse(_) | Self::RolledBack { .. } => f.write_str("nothing was committed"),
            Self::FencedOut { key } => write!(
                f,
                "nothing was committed, because another run took `{key}` over or it is already completed"
            ),
            Self::Unknown { .. } => f.write_str("the store did not say whether it was committed"),
        }
    }
}

impl Error for CommitError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Misuse(misuse) => Some(misuse),
            Self::FencedOut { .. } => None,
            Self::RolledBack { source } | Self::Unknown { source } => {
                source.as_deref().map(|error| error as &(dyn Error + 'static))
            }
        }
    }
}

/// Work that failed after it had committed its key in its own transaction. The key is recorded, so ack. The rest of the
/// work is not done, and is not tried again.
#[derive(Debug, thiserror::Error)]
#[error("committed and recorded, but the work failed afterwards")]
pub struct AfterCommit {
    /// The error of the work.
    pub source: BoxError,
}

/// A key or a setting that the program uses wrongly. Nothing was started, or it was rolled back. Return 500.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Misuse {
    /// Another mode uses the key, and the two exclude each other.
    #[error(
        "`{current}` uses `{key}`, so `{asked}` can't: use another consumer or scope, wait until it is free or reset it"
    )]
    WrongMode {
        /// The key.
        key: Key,
        /// The mode that uses the key.
        current: RunMode,
        /// The mode that tried to claim it.
        asked: RunMode,
    },
    /// The work claims a key that it already holds, and would wait for itself.
    #[error(
        "the work that holds `{key}` claims it again: use another key or scope there, or remove the inner verb"
    )]
    Reentrant {
        /// The key.
        key: Key,
    },
    /// The key can't be completed in the work's own transaction, which was rolled back.
    #[error("`{key}` cannot be completed in this transaction: {why}")]
    Transaction {
        /// The key.
        key: Key,
        /// Why not, and what to do instead.
        why: &'static str,
    },
    /// The result of a run was set after its key was committed.
    #[error("the result of `{key}` is not kept: call `set_result` before `commit` or `completion`")]
    LateResult {
        /// The key.
        key: Key,
    },
    /// A step can't run here.
    #[error("the step `{name}` of `{key}` cannot run: {why}")]
    Step {
        /// The key.
        key: Key,
        /// The step.
        name: String,
        /// Why not, and what to do instead.
        why: &'static str,
    },
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
}

/// The process is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this process is shutting down{}", if *.began { ", and has cut off the work, which may have had its effect" } else { "" })]
pub struct Shutdown {
    /// Whether the work had begun.
    pub began: bool,
}

/// The work panicked. Its key is free, and the next run learns that this one has an unknown end.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the work panicked: {message}")]
pub struct Panicked {
    /// The message of the panic.
    pub message: String,
}

/// The handler rejected its message, and the message is stored or published as a dead letter. The key is done.
#[derive(Debug, thiserror::Error)]
#[error("sent to the dead letters")]
pub struct Rejected {
    /// The error of the work.
    pub source: BoxError,
}

/// The work stopped between two steps, and its rest runs in another delivery. The run is over and has not failed.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the rest runs in another delivery")]
pub struct Continued;

/// The work took longer than its time limit and was cancelled. Things that it started may continue.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the work took longer than {limit:?} and was cancelled")]
pub struct TimedOut {
    /// The limit.
    pub limit: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Consumer;
    use crate::store::record::Progress;

    #[test]
    fn a_duplicate_says_which_message_did_the_work() {
        let text = |message: Option<&str>, delivery: Option<&str>| {
            let (message, delivery) = (message.map(Into::into), delivery.map(Into::into));
            let receipt = Receipt { progress: Progress::Finished, at: 7, message, delivery, result: None };
            Skip::Duplicate { receipt: Some(receipt), conflict: false }.to_string()
        };
        assert_eq!(text(Some("m-1"), Some("s")), "already done by message m-1 of s");
        assert_eq!(text(Some("m-1"), None), "already done by message m-1");
        assert_eq!(text(None, None), "already done");
        assert_eq!(Skip::Duplicate { receipt: None, conflict: false }.to_string(), "already done");
    }

    #[test]
    fn a_commit_error_says_what_is_known_and_why() {
        let key = Key::new(Consumer::default(), "k").unwrap();
        let store = || Some(Arc::new(StoreError::unavailable("down")));
        let misuse = Misuse::Transaction { key: key.clone(), why: "no" };
        for (error, says, source) in [
            (CommitError::Misuse(misuse), "nothing was committed", Some("cannot be completed")),
            (CommitError::FencedOut { key }, "another run took", None),
            (CommitError::RolledBack { source: store() }, "nothing was committed", Some("down")),
            (CommitError::RolledBack { source: None }, "nothing was committed", None),
            (CommitError::Unknown { source: store() }, "did not say", Some("down")),
        ] {
            assert!(error.to_string().contains(says), "{error:?}");
            let cause = error.source().map(ToString::to_string);
            assert_eq!(cause.is_some(), source.is_some(), "{error:?}");
            assert!(cause.unwrap_or_default().contains(source.unwrap_or_default()), "{error:?}");
        }
    }
}
