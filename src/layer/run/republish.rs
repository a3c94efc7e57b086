//! Republishes a message as a dead letter or as the next slice, provided that the run still holds its key.

use std::time::Duration;

use crate::delivery::{Delivery, PayloadError};
use crate::layer::config::Config;
use crate::publish::{MAX_ATTRIBUTES, MAX_VALUE_BYTES, Message, Publisher};
use pushonce_core::chain::chain;
use pushonce_core::lease::{Lease, UnconfirmedClaim};
use pushonce_core::store::BoxError;
use pushonce_core::time::{NoAnswer, answer_within};

/// The time limit of a publish, even if the lease is longer.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(60);

/// Renews the lease to confirm that the run still holds its key, and returns the time limit for a publish.
pub(super) async fn prove(lease: Option<&Lease>) -> Result<Duration, UnconfirmedClaim> {
    match lease {
        None => Ok(PUBLISH_TIMEOUT),
        Some(lease) => Ok(lease.holder().prove().await?.min(PUBLISH_TIMEOUT)),
    }
}

pub(super) async fn publish(
    publisher: &dyn Publisher,
    topic: &str,
    message: Result<Message, InvalidMessage>,
    limit: Duration,
) -> Result<(), UnconfirmedClaim> {
    let publish = async || Ok::<_, BoxError>(publisher.publish(topic, &message?).await?);
    Err(UnconfirmedClaim::Unknown(match answer_within(limit, publish).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => chain(&*error),
        Err(NoAnswer::Panicked) => "the publisher panicked".to_owned(),
        Err(NoAnswer::TimedOut) => format!("the publisher did not respond within {limit:?}"),
    }))
}

/// Publishing or storing the message has failed or timed out. The delivery is nacked, as after any failure.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {why}")]
pub(super) struct RepublishError {
    pub(super) what: &'static str,
    pub(super) why: String,
    /// The handler's error.
    pub(super) source: BoxError,
}

pub(super) fn copy_message(
    config: &Config,
    delivery: &Delivery,
    set: impl IntoIterator<Item = (String, String)>,
) -> Result<Message, InvalidMessage> {
    let own = delivery.attributes().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let carried = config.rules().flat_map(|rule| rule.carried_attributes(delivery));
    let message = Message {
        data: delivery.data()?,
        attributes: own.chain(carried).chain(set).collect(),
        ordering_key: delivery.ordering_key().map(str::to_owned),
    };
    check_limits(&message)?;
    Ok(message)
}

fn check_limits(message: &Message) -> Result<(), InvalidMessage> {
    let count = message.attributes.len();
    if count > MAX_ATTRIBUTES {
        return Err(InvalidMessage::Many { count });
    }
    match message.attributes.iter().find(|(_, value)| value.len() > MAX_VALUE_BYTES) {
        Some((name, value)) => Err(InvalidMessage::Long { name: name.clone(), length: value.len() }),
        None => Ok(()),
    }
}

/// Pub/Sub would reject the message. Nothing was published.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidMessage {
    #[error(
        "it would have {count} attributes, and Pub/Sub allows {MAX_ATTRIBUTES}; \
         the subscription's own dead-letter policy must forward it"
    )]
    Many { count: usize },
    #[error(
        "its attribute `{name}` would have {length} bytes, and Pub/Sub allows {MAX_VALUE_BYTES}; \
         the subscription's own dead-letter policy must forward it"
    )]
    Long { name: String, length: usize },
    #[error(transparent)]
    Data(#[from] PayloadError),
}
