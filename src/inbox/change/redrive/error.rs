//! `RedriveError`.

use std::time::Duration;

use crate::inbox::storage::lock::{LockError, seconds};
use crate::publish::PublishError;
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

fn by(message: Option<&str>) -> String {
    message.map_or_else(String::new, |message| format!(", by message {message}"))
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
