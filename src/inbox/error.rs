//! The errors that can occur when a dead letter is stored, redriven or discarded.

use std::time::Duration;

use super::storage::lock::LockError;
use crate::publish::PublishError;
use crate::pubsub::BadData;
use pushonce_core::key::Key;
use pushonce_core::store::{BoxError, StoreError};

/// Why a dead letter was not redriven.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RedriveError {
    /// The store has no such dead letter. It may have expired, which happens after 30 days. Nothing was published.
    #[error("there is no dead letter `{id}`")]
    Unknown {
        /// The id.
        id: String,
    },
    /// The dead letter was discarded. Nothing was published.
    #[error("dead letter `{id}` was discarded")]
    Discarded {
        /// The id.
        id: String,
    },
    /// The entry has no data to publish, because it is a large message that was stored without chunks. Pull the message
    /// from the dead-letter subscription, publish it by hand, then discard the entry. Once the entry is discarded, the
    /// message is acked the next time that the dead-letter subscription delivers it.
    #[error(
        "dead letter `{id}` has {bytes} bytes of data, too many to keep here: pull its message from the dead-letter subscription, publish it by hand, then discard this entry"
    )]
    TooLarge {
        /// The id.
        id: String,
        /// The length of its data in bytes.
        bytes: u64,
    },
    /// Another call is receiving, redriving or discarding the dead letter. Nothing was published. Try again after `left`. If
    /// the other call has redriven it by then, your retry returns that call's result.
    #[error("another call is using this dead letter: try again in {}", seconds(*.left))]
    InProgress {
        /// The time until the other call's lease ends.
        left: Duration,
    },
    /// A handler is running under the message's key. Nothing was published. Try again when its lease is over.
    #[error("a handler is running under `{key}`: try again in {}", seconds(*.left))]
    Held {
        /// The key.
        key: Key,
        /// The time until the lease ends.
        left: Duration,
    },
    /// A redrive frees the key only if the key's record shows that this message was rejected. Here it doesn't: the last run
    /// crashed before recording the rejection, or the push had no message id. Nothing was published. If no handler is
    /// running under the key, reset it with [`Store::reset`](crate::Store::reset) or `pushonce reset`, then redrive again.
    #[error(
        "the record of `{key}` does not say that this message was rejected: if no handler is running under it, reset it with `pushonce reset`, then redrive again"
    )]
    Unproven {
        /// The key.
        key: Key,
    },
    /// The key's record is gone or has been reused by later work, so a redrive would repeat finished steps. Nothing was
    /// published. To redrive anyway, use [`from_start`](crate::inbox::Redrive::from_start).
    #[error(
        "the history of `{key}` is gone, so its finished steps would run again: to accept that, use `--from-start`"
    )]
    HistoryGone {
        /// The key.
        key: Key,
    },
    /// The key's work is already done, by another message or an earlier redrive. Nothing was published,
    /// because the message would be skipped as a duplicate. Discard the dead letter.
    #[error("the work of `{key}` is already done{}: discard the dead letter", by(.message.as_deref()))]
    Done {
        /// The key.
        key: Key,
        /// The message that did the work, if known.
        message: Option<String>,
    },
    /// An at-most-once run began under this key and never succeeded. It can't run twice, so a redriven message would be
    /// skipped. Nothing was published.
    #[error(
        "`{key}` is at-most-once, and its run has no success: check downstream, then use `pushonce reset` first"
    )]
    Lost {
        /// The key.
        key: Key,
    },
    /// Other work has used the key, so this message would be skipped although it never succeeded. Nothing was published.
    /// Replay it from the start, or redrive it after the key's TTL ends.
    #[error(
        "other work has used `{key}`, so a copy would be skipped: use `pushonce replay --from-start`, or redrive when the key's ttl is over"
    )]
    Superseded {
        /// The key.
        key: Key,
    },
    /// The copy is likely to repeat work. Nothing was published. Only the CLI asks for this check.
    #[doc(hidden)]
    #[error("it is held back, because its copy is likely to repeat work")]
    HeldBack,
    /// The status of the message's `pushonce-submit` task could not be updated. Nothing was published. Redrive again.
    #[error("the task's state could not be changed: redrive again")]
    Follow(#[source] BoxError),
    /// The message was not published, and its task is still marked as failed. Fix the cause in the `PublishError`, or wait
    /// for it to pass, then redrive again.
    #[error("the message was not published: correct the cause or wait, then redrive again")]
    NotPublished(#[source] PublishError),
    /// The message was not published, but its task is still marked as `processing`. Redrive again. Discarding the dead
    /// letter doesn't correct the task's status.
    #[error("the message was not published ({publish}), but its task says `processing`: redrive again")]
    NotSetBack {
        /// The publisher's error.
        publish: PublishError,
        /// Why the task's state could not be restored.
        #[source]
        follow: BoxError,
    },
    /// The message may or may not have been published. Unless the work is done, redrive again, which may publish a second
    /// copy. The route of the dead letter's subscription deduplicates that copy. Another subscriber may handle both.
    #[error(
        "the message may or may not be published: redriving again may publish a second copy, which its subscription's route deduplicates"
    )]
    Unanswered(#[source] PublishError),
    /// The message was published, but the dead letter could not be marked as redriven. Redriving again publishes a second
    /// copy: see [`Unanswered`](Self::Unanswered).
    #[error(
        "published as message {message_id}, but the dead letter is not marked as redriven: redriving again may publish a second copy, which its subscription's route deduplicates"
    )]
    NotMarked {
        /// The id of the message.
        message_id: String,
        /// The store's error.
        #[source]
        source: StoreError,
    },
    /// The redrive was interrupted, for example by a shutdown. The message may or may not be published. See
    /// [`Unanswered`](Self::Unanswered).
    #[error("interrupted; the message may or may not be published: redrive again")]
    Interrupted(#[source] BoxError),
    /// The store failed before anything was published. Redrive again.
    #[error("nothing was published: redrive again")]
    Store(#[from] StoreError),
}

impl RedriveError {
    /// Whether the state of this dead letter has stopped the redrive, so that others may still succeed.
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Unknown { .. }
                | Self::Discarded { .. }
                | Self::TooLarge { .. }
                | Self::InProgress { .. }
                | Self::Held { .. }
                | Self::Unproven { .. }
                | Self::HistoryGone { .. }
                | Self::Superseded { .. }
                | Self::Lost { .. }
                | Self::Done { .. }
                | Self::HeldBack
        )
    }
}

/// Rounds up, so that a retry after this time finds the lease expired.
fn seconds(left: Duration) -> String {
    format!("{}s", left.as_millis().div_ceil(1000))
}

fn by(message: Option<&str>) -> String {
    message.map_or_else(String::new, |message| format!(", by message {message}"))
}

fn discard_or_ack(id: Option<&str>) -> String {
    id.map_or_else(|| "ack it".to_owned(), |id| format!("discard {id}"))
}

/// Why a dead letter was not stored. Don't ack the message, so that Pub/Sub delivers it again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "ReceiveError")]
pub enum NotKept {
    /// Status 400. The push has no message id, so its redeliveries can't be recognized. Turn off payload unwrapping on the
    /// subscription, or set `write_metadata`.
    #[error(
        "the push has no message id: let the dead-letter subscription wrap its pushes, or set `write_metadata` on it"
    )]
    Unnamed,
    /// Status 400. The data is unreadable.
    #[error(transparent)]
    Data(BadData),
    /// Status 413. This error is never returned, because a message of any size can be stored in chunks.
    #[error(
        "a dead letter with {bytes} bytes of data is too large to keep: pull its message from the dead-letter subscription, publish it by hand, then {}",
        discard_or_ack(.id.as_deref())
    )]
    TooLarge {
        /// The id of the entry that was stored without the data. `None` if even the attributes were too large to store.
        id: Option<String>,
        /// The length of its data in bytes.
        bytes: u64,
    },
    /// Status 503. Another call is redriving or discarding the dead letter.
    #[error("another call is using this dead letter, for up to {}", seconds(*.left))]
    InProgress {
        /// The time until the other call's lease ends.
        left: Duration,
    },
    /// Status 503. The dead letter was stored, but its `pushonce-submit` task could not be marked as failed.
    #[error("the dead letter is kept, but its task is not marked as failed")]
    Follow(#[source] BoxError),
    /// Status 503. The store failed, or the process is shutting down.
    #[error("the dead letter may not be kept")]
    Store(#[from] StoreError),
}

/// Why a dead letter was not discarded. Try again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscardError {
    /// Another call is receiving, redriving or discarding the dead letter. This call changed nothing.
    #[error("another call is using this dead letter: try again in {}", seconds(*.left))]
    InProgress {
        /// The time until the other call's lease ends.
        left: Duration,
    },
    /// The store failed. The dead letter may or may not be discarded.
    #[error("the dead letter may or may not be discarded")]
    Store(#[from] StoreError),
}

/// Builds the error for an operation that was interrupted and may already have written to the store.
fn interrupted(source: BoxError) -> StoreError {
    let what = "interrupted".to_owned();
    StoreError::Unavailable { what, may_have_written: true, source: Some(source) }
}

impl From<LockError> for RedriveError {
    fn from(error: LockError) -> Self {
        match error {
            LockError::InProgress { left } => Self::InProgress { left },
            LockError::Store(error) => Self::Store(error),
            LockError::Interrupted(error) => Self::Interrupted(error),
        }
    }
}

impl From<LockError> for DiscardError {
    fn from(error: LockError) -> Self {
        match error {
            LockError::InProgress { left } => Self::InProgress { left },
            LockError::Store(error) => Self::Store(error),
            LockError::Interrupted(error) => Self::Store(interrupted(error)),
        }
    }
}

impl From<LockError> for NotKept {
    fn from(error: LockError) -> Self {
        match error {
            LockError::InProgress { left } => Self::InProgress { left },
            LockError::Store(error) => Self::Store(error),
            LockError::Interrupted(error) => Self::Store(interrupted(error)),
        }
    }
}
