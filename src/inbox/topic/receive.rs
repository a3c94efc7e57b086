//! Parses and stores the messages of a dead-letter topic's subscription.

use chrono::{DateTime, Utc};

use crate::Delivery;
use crate::document::read_key;
use crate::inbox::close::read_work_key;
use crate::inbox::error::NotKept;
use crate::inbox::reopen::name_in_unfinished_key;
use crate::inbox::storage::last_attempt::{LastAttempt, Original};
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
use pushonce_core::lease::Entry;
use pushonce_core::store::{Store, StoreError, Stored};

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
        attributes: own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ordering_key: delivery.ordering_key().map(str::to_owned),
        ..DeadLetterEntry::new(id, source, Some(data), now)
    })
}

/// Stores a dead letter. If the event is already stored, by an earlier call or by its route, the existing entry is reused.
/// Returns the entry, and `true` if the dead letter is new. `published` is when the dead letter was published. If that is
/// after the entry's redrive, the redriven message has failed again, and the new dead letter replaces the entry.
pub async fn receive(
    store: &Store,
    letter: DeadLetterEntry,
    published: Option<DateTime<Utc>>,
) -> Result<(DeadLetterEntry, bool), StoreError> {
    let mut event = StoredRequest::from(letter.clone());
    match find_origin(store, &letter).await? {
        Some(Origin::Request(request)) => {
            let is_new = request.is_open() && request.message_id.is_none();
            // The dead letter is acked after this, so its request must last as long as a new dead letter would.
            let marked = match is_new {
                true => renew(&request, |event| mark_received(event, &letter)).await?,
                false => None,
            };
            let marked = marked.unwrap_or(*request).request.letter;
            // A message that Pub/Sub forwards has lost its original id, so its request was found by content. Two messages
            // can have the same content. If the request is already linked to a different message, store `letter` separately.
            let is_another = letter.source == Source::Attempts
                && marked.message_id.is_some()
                && marked.message_id != letter.message_id;
            if !is_another {
                return Ok((marked, is_new));
            }
        }
        Some(Origin::Key(at, link)) => {
            if let Some(original) = &link.original
                && let Some(key) = original.key()
                && link.take(&at, &letter.id).await?
            {
                event = original.apply_to(letter.clone());
                name_in_unfinished_key(&Entry { store: store.clone(), key }, &letter.id).await?;
            }
        }
        None => {}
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

/// The key under which a redrive of this dead letter would resume, once it is stored. Changes nothing.
pub async fn find_key(store: &Store, letter: &DeadLetterEntry) -> Result<Option<Key>, StoreError> {
    Ok(match find_origin(store, letter).await? {
        Some(Origin::Request(request)) => request.named_key(),
        Some(Origin::Key(_, link)) => link.original.and_then(|original| original.key()),
        None => letter.named_key(),
    })
}

/// What the route has stored about a dead letter's event. Using it keeps the event from being listed twice.
enum Origin {
    Request(Box<RequestRecord>),
    /// A link to the event's key, and the link's place.
    Key(Entry, LastAttempt),
}

async fn find_origin(store: &Store, letter: &DeadLetterEntry) -> Result<Option<Origin>, StoreError> {
    if letter.source != Source::Attempts {
        return Ok(find_request(store, letter).await?.map(|found| Origin::Request(Box::new(found))));
    }
    let Some((at, link)) = LastAttempt::read(store, letter).await? else { return Ok(None) };
    // Normally the last delivery wrote the link. An earlier one may have, if the later ones never reached the service. But
    // such a link may also belong to another message with the same content, whose success must not hide this dead letter.
    let is_last = letter.attempts.is_some_and(|attempts| link.attempt >= attempts);
    let is_open = |key: &Stored| !key.has_succeeded();
    // Once that request is deleted, another message with the same id can take its place, as after an emulator's restart.
    let published = |entry: &DeadLetterEntry| entry.published_at.map(|time| time.timestamp_millis());
    if let Some(request) = Space::Requests.read(store, &link.request).await?
        && published(&request).is_none_or(|own| Some(own) == published(letter))
        && (is_last || (request.is_open() && read_work_key(&request).await?.as_ref().is_none_or(is_open)))
    {
        return Ok(Some(Origin::Request(Box::new(request))));
    }
    let key = link.original.as_ref().and_then(Original::key).filter(|_| link.is_free_for(&letter.id));
    let Some(key) = key else { return Ok(None) };
    Ok(read_key(store, &key).await?.filter(|key| is_last || is_open(key)).map(|_| Origin::Key(at, link)))
}

/// Finds the stored request of a dead letter that its route has published.
async fn find_request(store: &Store, letter: &DeadLetterEntry) -> Result<Option<RequestRecord>, StoreError> {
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
fn mark_received(event: &mut StoredRequest, letter: &DeadLetterEntry) {
    if event.message_id.is_none() {
        event.message_id.clone_from(&letter.message_id);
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
