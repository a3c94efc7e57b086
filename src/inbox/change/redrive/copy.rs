//! Builds the message that a redrive publishes, and predicts what its route will do with it.

use chrono::{DateTime, SecondsFormat, Utc};

use crate::inbox::change::receive::origin::Hazard;
use crate::inbox::storage::address::{self, Role};
use crate::inbox::storage::marker::parse_key;
use crate::inbox::storage::progress::has_part;
use crate::inbox::storage::request::StoredRequest;
use crate::key_rule::time::FIRST_PUBLISHED;
use crate::publish::{MAX_ATTRIBUTES, MAX_VALUE_BYTES, Message};
use crate::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_KEY, REDRIVEN_TO};
use pushonce_core::key::Key;

/// What the store says about the copy of a dead letter.
#[derive(Debug, Clone, Default)]
pub struct Prediction {
    /// The key that has the message's steps, or had them.
    pub key: Option<Key>,
    /// Whether the copy may repeat finished steps.
    pub starts_over: bool,
    /// Why `redrive --all` holds the dead letter back, if it does.
    pub hazard: Option<Hazard>,
}

/// When the message was published, before any redrive.
pub fn first_published(letter: &StoredRequest) -> DateTime<Utc> {
    let first = letter.attributes.get(FIRST_PUBLISHED).and_then(|time| time.parse().ok());
    first.or(letter.published_at).unwrap_or(letter.received_at)
}

/// `hazard` is what the dead letter's origin has shown. It assumes that the record of a named key still exists.
pub(super) fn predict(letter: &StoredRequest, hazard: Option<Hazard>) -> Prediction {
    let named = letter.named_key().filter(|_| hazard.is_none());
    let (copy, fits) = build(letter, named.as_ref(), &[]);
    let needs_attribute = |key: &Key| {
        letter.attributes.contains_key(REDRIVEN_FROM)
            || letter.source_message_id.as_ref().is_some_and(|id| has_part(key, id))
    };
    let loses_key =
        !fits && named.as_ref().is_some_and(needs_attribute) && !copy.attributes.contains_key(REDRIVEN_KEY);
    // The dead letter of a copy still has the attribute that led that copy to its key.
    let inherited =
        letter.attributes.get(REDRIVEN_KEY).filter(|_| address::role_of_letter(letter) == Some(Role::Source));
    Prediction {
        key: named.or_else(|| parse_key(inherited?)),
        starts_over: hazard.is_some() || loses_key,
        hazard: hazard.or((!fits).then_some(Hazard::TooManyAttributes)),
    }
}

/// Returns the copy, and whether it has all of its attributes. `of_topic` are the topic's subscriptions, if they are known.
pub(super) fn build(letter: &StoredRequest, resumed: Option<&Key>, of_topic: &[String]) -> (Message, bool) {
    let (data, ordering_key) = (letter.data.clone().unwrap_or_default(), letter.ordering_key.clone());
    let mut copy = Message { data, attributes: letter.attributes.clone(), ordering_key };
    // An earlier redrive's address may tell this dead letter's own subscription to skip.
    copy.attributes.remove(REDRIVEN_TO);
    let role = address::role_of_letter(letter);
    if role == Some(Role::PassedOn) {
        // The new address would make this key, which is another message's, count for the copy.
        copy.attributes.remove(REDRIVEN_KEY);
    }
    copy.attributes.extend(letter.meta.carried.iter().cloned());
    let earlier = letter.attributes.get(REDRIVEN_FROM);
    // A version or a calendar period may come from the time at which the message was first published.
    let is_first = earlier.is_none() && !copy.attributes.contains_key(FIRST_PUBLISHED);
    let published = letter.published_at.filter(|_| is_first);
    // All copies of a message name the same original, so that they run under one key.
    let inherited = earlier.filter(|_| role == Some(Role::Source));
    let from = inherited.or(letter.source_message_id.as_ref()).unwrap_or(&letter.id);
    // The most important come first, in case the message is near Pub/Sub's limit on attributes.
    let added = [
        (REDRIVEN_FROM, Some(from.clone())),
        // Without the key, the route might derive a different one, from the new message id or a changed key rule.
        (REDRIVEN_KEY, resumed.map(Key::in_full).filter(|key| key.len() <= MAX_VALUE_BYTES)),
        (FIRST_PUBLISHED, published.map(|time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true))),
    ];
    let mut fits = true;
    for (name, value) in added {
        fits &= value.is_none_or(|value| add(&mut copy, name, value));
    }
    let address = letter.subscription.as_ref().map(|source| address::write(&copy, source, of_topic));
    fits &= address.is_none_or(|address| add(&mut copy, REDRIVEN_TO, address));
    (copy, fits)
}

/// Returns false if the message has no room for the attribute.
fn add(message: &mut Message, name: &str, value: String) -> bool {
    let fits = message.attributes.len() < MAX_ATTRIBUTES || message.attributes.contains_key(name);
    message.attributes.extend(fits.then(|| (name.to_owned(), value)));
    fits
}
