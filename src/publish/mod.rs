//! `Publisher`: publishes one message to one topic, and says whether Pub/Sub has it.

mod topic;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use pushonce_core::store::{BoxError, BoxFuture};

pub use self::topic::Topic;
pub use pushonce_core::lease::Destination;

/// The most attributes of a message: <https://cloud.google.com/pubsub/quotas#resource_limits>.
#[doc(hidden)]
pub const MAX_ATTRIBUTES: usize = 100;
/// The longest value of an attribute, from the same page.
#[doc(hidden)]
pub const MAX_VALUE_BYTES: usize = 1024;

/// Publishes messages. Makes one attempt for each call, because a retry can publish a second message with a
/// second id. The caller decides whether to retry.
pub trait Publisher: fmt::Debug + Send + Sync + 'static {
    /// Publishes to the topic (`projects/p/topics/t`). Returns the message's id once Pub/Sub has confirmed it.
    ///
    /// # Errors
    /// [`PublishError`] says whether the message may have been published all the same.
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>>;

    /// Rejects a name that no topic can have. It is called at startup, so that a typing error is not found at the first
    /// dead letter.
    ///
    /// # Errors
    /// [`InvalidTopic`] says what is expected. By default, only a blank name is rejected.
    fn check(&self, topic: &str) -> Result<(), InvalidTopic> {
        match topic.trim() {
            "" => Err(InvalidTopic::new(topic, "a name such as `projects/p/topics/t`")),
            _ => Ok(()),
        }
    }

    /// Rejects a message that this publisher can never send. A submitter calls it before it claims the task's key.
    ///
    /// # Errors
    /// Which limit the message exceeds, without its data. By default every message passes.
    fn check_message(&self, message: &Message) -> Result<(), String> {
        let _ = message;
        Ok(())
    }

    /// How long each message waits before it is delivered.
    #[doc(hidden)]
    fn delivery_delay(&self) -> Duration {
        Duration::ZERO
    }
}

/// The name of a topic is invalid. Correct it, then start the service.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the topic is {name:?}: expected {expected}")]
pub struct InvalidTopic {
    name: String,
    expected: &'static str,
}

pushonce_core::debug_as_text!(InvalidTopic);

impl InvalidTopic {
    /// The name, and what was expected instead.
    pub fn new(name: impl Into<String>, expected: &'static str) -> Self {
        Self { name: name.into(), expected }
    }
}

/// A message to publish. `Debug` shows neither its data nor the values of its attributes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// Any bytes. A message is limited to 10 MB in all. Pub/Sub rejects one that has neither data nor attributes.
    pub data: Bytes,
    /// At most 100, with names of at most 256 bytes and values of at most 1024.
    pub attributes: BTreeMap<String, String>,
    /// Messages with the same ordering key are delivered in order, if the subscription has ordering enabled.
    pub ordering_key: Option<String>,
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("data_len", &self.data.len())
            .field("attributes", &self.attributes.keys())
            .field("ordered", &self.ordering_key.is_some())
            .finish()
    }
}

/// Pub/Sub did not confirm the message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// It was not published, and a retry can't help: it is too large, the topic does not exist, or the permission is
    /// missing. Correct what the message names.
    #[error("not published: {what}")]
    Refused {
        /// What was rejected.
        what: String,
        /// What the publisher said.
        #[source]
        source: Option<BoxError>,
    },
    /// It was not published. A retry may succeed.
    #[error("not published for now: {what}")]
    Unavailable {
        /// What failed.
        what: String,
        /// What the publisher said.
        #[source]
        source: Option<BoxError>,
    },
    /// It may have been published. Publish it again only if its consumer drops duplicates.
    #[error("it may have been published: {what}")]
    Unanswered {
        /// What failed.
        what: String,
        /// What the publisher said.
        #[source]
        source: Option<BoxError>,
    },
}

impl PublishError {
    /// Whether the message may have been published all the same.
    pub fn may_have_published(&self) -> bool {
        matches!(self, Self::Unanswered { .. })
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        !matches!(self, Self::Refused { .. })
    }
}
