//! Parses a message of a dead-letter topic's subscription.

use chrono::{DateTime, Utc};

use super::NotKept;
use crate::Delivery;
use crate::inbox::storage::records;
use crate::inbox::{Source, StoredRequest};
use crate::pubsub::dead_letter::{
    CONSUMER, DELIVERY_COUNT, KEY, PUBLISH_TIME, REASON, SOURCE_MESSAGE_ID, SUBSCRIPTION,
    SUBSCRIPTION_PROJECT, is_of_dead_letter,
};

/// Builds the stored request for a message that a dead-letter subscription has pushed.
pub fn parse(delivery: &Delivery, now: DateTime<Utc>) -> Result<StoredRequest, NotKept> {
    let text = |name| delivery.attribute(name).filter(|text| !text.trim().is_empty()).map(str::to_owned);
    let data = delivery.data().map_err(NotKept::Data)?;
    let own = delivery.attributes().filter(|(name, _)| !is_of_dead_letter(name));
    let (source, id) = identify(delivery).ok_or(NotKept::Unnamed)?;
    let mut letter = StoredRequest::new(id, source, Some(data), now);
    letter.reason = text(REASON);
    letter.consumer = text(CONSUMER);
    letter.key = text(KEY);
    letter.source_message_id = text(SOURCE_MESSAGE_ID);
    letter.message_id = delivery.message_id().map(str::to_owned);
    letter.subscription = subscription(text(SUBSCRIPTION_PROJECT), text(SUBSCRIPTION));
    letter.attempts = text(DELIVERY_COUNT).and_then(|count| count.parse().ok());
    letter.published_at = text(PUBLISH_TIME).and_then(|time| parse_time(&time));
    letter.forwarded_at = delivery.publish_time();
    letter.attributes = own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    letter.ordering_key = delivery.ordering_key().map(str::to_owned);
    Ok(letter)
}

/// Returns who gave up on the message (the handler or Pub/Sub), and the id under which to store the dead letter.
///
/// A handler's dead letter may be published twice, with two message ids. To store it once, its id is derived from the
/// original message. The id also includes the publish time, because a restarted Pub/Sub emulator reuses message ids. For a
/// message that Pub/Sub forwards, the original id is unknown, so each forwarded message becomes a separate dead letter.
fn identify(delivery: &Delivery) -> Option<(Source, String)> {
    let text = |name| delivery.attribute(name).unwrap_or_default().to_owned();
    let is_given = |name| !text(name).trim().is_empty();
    let event = || delivery.event().map(|event| format!("{}#{}", event.source(), event.id()));
    let message = delivery.message_id().map(str::to_owned).or_else(event);
    let (source, parts) = if is_given(CONSUMER) {
        let message = if is_given(SOURCE_MESSAGE_ID) { text(SOURCE_MESSAGE_ID) } else { message? };
        (Source::Handler, vec![text(CONSUMER), text(KEY), message, text(PUBLISH_TIME)])
    } else if is_given(SUBSCRIPTION) {
        (Source::Attempts, vec![text(SUBSCRIPTION_PROJECT), text(SUBSCRIPTION), message?, text(PUBLISH_TIME)])
    } else {
        // The message has no dead-letter attributes, so someone must have published it directly to the dead-letter topic.
        let time = delivery.publish_time().map(|time| time.to_rfc3339()).unwrap_or_default();
        (Source::Attempts, vec![delivery.subscription().unwrap_or_default().to_owned(), message?, time])
    };
    Some((source, records::id_of(&[vec![source.to_string()], parts].concat())))
}

fn subscription(project: Option<String>, name: Option<String>) -> Option<String> {
    match (project, name?) {
        (Some(project), name) if !name.contains('/') => {
            Some(format!("projects/{project}/subscriptions/{name}"))
        }
        (_, name) => Some(name),
    }
}

fn parse_time(text: &str) -> Option<DateTime<Utc>> {
    DateTime::parse_from_rfc3339(text).ok().map(|time| time.to_utc())
}
