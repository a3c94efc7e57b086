//! Parses and stores the messages of a dead-letter topic's subscription.

use chrono::{DateTime, Utc};

use super::index::Origins;
use super::origin::Match;
use crate::Delivery;
use crate::document::read_key;
use crate::inbox::error::NotKept;
use crate::inbox::storage::letter::{DeadLetterEntry, Source};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{self, RequestRecord, Space};
use crate::inbox::storage::request::StoredRequest;
use crate::inbox::storage::upsert::{Merge, Upserted, renew, upsert};
use crate::pubsub::dead_letter::{
    CONSUMER, DELIVERY_COUNT, KEY, PUBLISH_TIME, REASON, SOURCE_MESSAGE_ID, SUBSCRIPTION,
    SUBSCRIPTION_PROJECT, is_of_dead_letter,
};
use pushonce_core::__private::{DEAD_LETTER_TTL, KeyHistory};
use pushonce_core::key::Key;
use pushonce_core::store::{Store, StoreError};

/// Builds the entry for a message that a dead-letter subscription has pushed.
pub fn entry(delivery: &Delivery, now: DateTime<Utc>) -> Result<DeadLetterEntry, NotKept> {
    let text = |name| delivery.attribute(name).filter(|text| !text.trim().is_empty()).map(str::to_owned);
    let data = delivery.data().map_err(NotKept::Data)?;
    let own = delivery.attributes().filter(|(name, _)| !is_of_dead_letter(name));
    let (source, id) = identify(delivery).ok_or(NotKept::Unnamed)?;
    Ok(DeadLetterEntry {
        reason: text(REASON),
        consumer: text(CONSUMER),
        key: text(KEY),
        source_message_id: text(SOURCE_MESSAGE_ID),
        message_id: delivery.message_id().map(str::to_owned),
        subscription: subscription(text(SUBSCRIPTION_PROJECT), text(SUBSCRIPTION)),
        attempts: text(DELIVERY_COUNT).and_then(|count| count.parse().ok()),
        published_at: text(PUBLISH_TIME).and_then(|time| parse_time(&time)),
        forwarded_at: delivery.publish_time(),
        attributes: own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ordering_key: delivery.ordering_key().map(str::to_owned),
        ..DeadLetterEntry::new(id, source, Some(data), now)
    })
}

/// Stores a dead letter. If the event is already stored, by an earlier call or by its route, the existing entry is reused.
/// Returns the entry, and `true` if the dead letter is new. If it was published after the entry's redrive, the redriven
/// message has failed again, and the new dead letter replaces the entry.
pub async fn receive(
    origins: &Origins,
    letter: DeadLetterEntry,
) -> Result<(DeadLetterEntry, bool), StoreError> {
    let (store, published, mut event) =
        (&origins.store, letter.forwarded_at, StoredRequest::from(letter.clone()));
    match Box::pin(origins.find(&letter)).await? {
        Match::Request(request) => {
            let is_new = request.is_open() && request.message_id.is_none();
            // The dead letter is acked after this, so its request must last as long as a new dead letter would.
            let marked = match is_new {
                true => renew(&request, |event| mark_received(event, &letter)).await?,
                false => None,
            };
            let marked = marked.unwrap_or(*request).request.letter;
            // If a twin has taken the request meanwhile, or the request has been closed, store `letter` separately.
            if letter.source != Source::Attempts || marked.message_id == letter.message_id {
                return Ok((marked, is_new));
            }
        }
        Match::Key(original, stored) if origins.take(&original, &stored, &letter.id).await? => {
            original.apply_to(&mut event);
        }
        _ => {}
    }
    let letter = event.letter.clone();
    let at = Space::Letters.entry(store, &letter.id);
    let at = at.ok_or_else(|| StoreError::refused("the id of a dead letter is invalid"))?;
    let written = upsert(at, event, |found| {
        let redriven = found.redriven.as_ref().map(|redriven| redriven.at);
        // A large message may be stored without its data, so replace such an entry with this complete one.
        let is_outdated = (found.is_open() && !found.has_data())
            || redriven.zip(published).is_some_and(|(redriven, published)| published > redriven);
        if is_outdated { Merge::Replace } else { Merge::Leave }
    });
    let Upserted { record, is_new } = written.await?;
    if record.is_open() {
        Marker::of_letter(&record.id).write(store, DEAD_LETTER_TTL).await?;
    }
    Ok((if is_new { letter } else { record.request.letter }, is_new))
}

/// The key under which this dead letter would resume, once it is stored. Changes nothing.
pub async fn find_key(origins: &Origins, letter: &DeadLetterEntry) -> Result<Option<Key>, StoreError> {
    Ok(match origins.find(letter).await? {
        Match::Request(request) => request.named_key(),
        Match::Key(original, _) => original.key(),
        _ => letter.named_key(),
    })
}

/// Finds the stored request of a dead letter that its route has published.
pub(super) async fn find_published_request(
    store: &Store,
    letter: &DeadLetterEntry,
) -> Result<Option<RequestRecord>, StoreError> {
    let (Some(key), Some(_)) = (letter.named_key(), &letter.source_message_id) else { return Ok(None) };
    let named = read_key(store, &key).await?.map(|stored| KeyHistory::of(&stored.record).into_requests());
    for id in named.unwrap_or_default().iter().rev() {
        let is_same = |found: &RequestRecord| {
            (&found.source_message_id, found.data_len) == (&letter.source_message_id, letter.data_len)
        };
        if let Some(found) = Space::Requests.read(store, id).await?.filter(is_same) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Turns the request into a dead letter, and saves its message id in the dead-letter topic. Later calls do nothing.
pub(super) fn mark_received(event: &mut StoredRequest, letter: &DeadLetterEntry) {
    if event.message_id.is_none() {
        event.message_id.clone_from(&letter.message_id);
        event.forwarded_at = letter.forwarded_at;
        event.attempts = event.attempts.max(letter.attempts.filter(|_| letter.source == Source::Attempts));
        event.source = if event.is_pending() { letter.source } else { event.source };
    }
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
