//! Builds the stored copy of an event, and decides what counts as the same event.
//!
//! An event's id doesn't depend on the key rule, so that a retry still finds its request after the rule has changed. Two
//! events with one id and different keys, such as those of two tenants, collide: the later one takes a second id.

use std::borrow::Cow;
use std::time::Duration;

use http::request::Parts;
use http::{Method, Uri};
use sha2::{Digest as _, Sha256};

use crate::delivery::{Delivery, Field, Shape, path_params};
use crate::document::time;
use crate::inbox::storage::event::{Progress, StoredEvent};
use crate::inbox::storage::letter::{DeadLetterEntry, Source};
use crate::inbox::storage::records::id_of;
use crate::inbox::storage::request::{Format, StoredRequest, full_uri};
use crate::layer::config::Config;
use crate::layer::options::PayloadCheck;
use crate::layer::read::key::Event;
use crate::publish::MAX_VALUE_BYTES;
use crate::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_KEY};
use pushonce_core::__private::{EventTag, UrlTag, event_name, short_digest};
use pushonce_core::key::{Key, join};

/// What is kept of a request's head while the handler has it.
pub(super) struct Head {
    method: Method,
    uri: Uri,
    /// The whole head, if a stored request needs its headers.
    whole: Option<Box<Parts>>,
    has_parameters: bool,
}

impl Head {
    pub(super) fn of(config: &Config, delivery: &Delivery, head: &Parts, has_parameters: bool) -> Self {
        // An envelope has the whole message, so the usual push is spared a copy of its headers.
        let has_headers = config.stores_dead_letters()
            && (delivery.shape() != Shape::Wrapped
                || config.allows_replay
                || has_parameters
                || !config.fields.is_empty());
        let whole = has_headers.then(|| Box::new(head.clone()));
        let uri = if has_headers { &head.uri } else { full_uri(head) };
        Self { method: head.method.clone(), uri: uri.clone(), whole, has_parameters }
    }

    fn parts(&self) -> Cow<'_, Parts> {
        if let Some(whole) = &self.whole {
            return Cow::Borrowed(whole);
        }
        let (mut parts, ()) = http::Request::new(()).into_parts();
        (parts.method, parts.uri) = (self.method.clone(), self.uri.clone());
        Cow::Owned(parts)
    }

    pub(super) fn has_url_tag(&self) -> bool {
        self.has_parameters || self.uri.query().is_some()
    }
}

pub(super) fn tag(delivery: &Delivery, url: UrlTag) -> EventTag {
    let payload = short_digest(&delivery.digest().unwrap_or_else(|_| Sha256::digest(delivery.body()).into()));
    let attributes = Some(sorted_attributes(delivery, |name| ![REDRIVEN_FROM, REDRIVEN_KEY].contains(&name)))
        .filter(|all| !all.is_empty())
        .map(|all| event_name(&join(&all)));
    EventTag {
        name: delivery.note().message.as_deref().map_or_else(|| payload.clone(), event_name),
        payload,
        url,
        attributes,
    }
}

pub(super) fn key_tag(key: &Key) -> String {
    event_name(key.text())
}

/// Whether a success with another payload makes the route nack this one.
pub(super) fn needs_own_payload(config: &Config, event: &Event) -> bool {
    config.check == PayloadCheck::Refuse
        || (config.check != PayloadCheck::Off && config.is_keyed_by_id(event.task_id.as_deref()))
}

/// Whether a payload check of the event holds for the stored one too, because both have the same bytes.
pub(super) fn is_checked_copy(event: &Event, stored: &StoredEvent) -> bool {
    let digest = event.job.as_ref().and_then(|job| job.digest.as_ref());
    digest.is_some_and(|digest| stored.progress.checked_digest == Some(short_digest(digest)))
}

/// The event as it is first stored, under its first id.
pub(super) fn build(config: &Config, event: &Event, head: &Head, arrival: u64) -> StoredEvent {
    let (delivery, parts) = (&event.delivery, head.parts());
    let mut request =
        StoredRequest::capture(&parts, delivery, &config.field_policy, config.sender.as_deref());
    request.omitted.extend(head.whole.is_none().then(|| "header:*".to_owned()));
    if event.is_undecoded {
        request.format = Format::Push;
    }
    let attributes = delivery
        .attributes()
        .filter(|(name, _)| request.omitted_attributes.iter().all(|omitted| omitted != name));
    let url = UrlTag {
        path: head.has_parameters.then(|| event_name(&request.path)),
        query: request.query.as_deref().map(event_name),
    };
    let EventTag { name, payload, url, .. } = tag(delivery, url);
    let carried = config.rules().flat_map(|rule| rule.carried_attributes(delivery));
    let progress = Progress {
        fingerprint: Some(event_name(&join(&[request.path.clone(), payload.clone()]))),
        url,
        key_tag: event.key().map(key_tag),
        rule: config.rule_tag(),
        carried: carried.filter(|(_, value)| value.len() <= MAX_VALUE_BYTES).collect(),
        checked_digest: (config.check != PayloadCheck::Off).then_some(payload),
        needs_own_payload: needs_own_payload(config, event),
        since_us: Some(arrival),
        last_arrival_us: Some(arrival),
        is_unrun: true,
        is_unkeyed: event.job.is_none() && !event.is_unguarded,
        name: Some(name.clone()),
        ..Progress::default()
    };
    let id = first_id(config, delivery, name, &request, &parts);
    let letter = DeadLetterEntry {
        consumer: Some(config.consumer.to_string()),
        key: event.key().map(|key| key.text().to_owned()),
        source_message_id: delivery.note().message.as_deref().map(str::to_owned),
        subscription: delivery.subscription().map(str::to_owned),
        attempts: delivery.attempt(),
        published_at: delivery.publish_time(),
        attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ordering_key: delivery.ordering_key().map(str::to_owned),
        request: Some(Box::new(request)),
        ..DeadLetterEntry::new(id, Source::Unfinished, delivery.data().ok(), time(arrival))
    };
    let inputs =
        key_input_names(config).into_iter().filter_map(|name| Some((key_input(&letter, &name)?, name)));
    let key_inputs = inputs.map(|(value, name)| (name, value)).collect();
    StoredEvent { progress: Progress { key_inputs, ..progress }, ..letter.into() }
}

fn first_id(
    config: &Config,
    delivery: &Delivery,
    name: String,
    request: &StoredRequest,
    head: &Parts,
) -> String {
    let mut parts = vec!["event".to_owned(), config.consumer.to_string(), name, request.method.clone()];
    parts.extend(path_params(head).map(|_| request.path.clone()));
    parts.extend(delivery.subscription().map(str::to_owned));
    parts.extend(delivery.event().map(|event| event.source().to_owned()));
    parts.extend(sorted_attributes(delivery, |_| true));
    id_of(&parts)
}

/// Names and values. None if they are headers, some of which differ in each retry.
fn sorted_attributes(delivery: &Delivery, counts: impl Fn(&str) -> bool) -> Vec<String> {
    let are_headers = matches!(delivery.shape(), Shape::Event | Shape::Unwrapped);
    let mut attributes: Vec<_> =
        delivery.attributes().filter(|(name, _)| !are_headers && counts(name)).collect();
    attributes.sort_unstable();
    attributes.into_iter().flat_map(|(name, value)| [name.to_owned(), value.to_owned()]).collect()
}

/// The headers, attributes and query parameters that today's rule reads. The name of a parameter begins with `?`.
fn key_input_names(config: &Config) -> Vec<String> {
    let fields = config.key.fields().into_iter().filter_map(|field| match field {
        Field::Header(name) => Some(name.to_string()),
        Field::Query(name) => Some(format!("?{name}")),
        _ => None,
    });
    fields
        .chain(config.key.attributes().into_iter().flatten().map(|name| name.to_ascii_lowercase()))
        .collect()
}

/// A hash of the input with this name. `None` for a tombstone.
fn key_input(letter: &DeadLetterEntry, name: &str) -> Option<String> {
    let request = letter.request.as_ref()?;
    let value = match name.strip_prefix('?') {
        Some(parameter) => request.query_pair(parameter),
        None => request.header(name).or(letter.attributes.get(name).map(String::as_str)),
    };
    Some(event_name(value.unwrap_or_default()))
}

/// The id that the copy takes if another event has its first.
pub(super) fn second_id(copy: &StoredEvent) -> String {
    let Progress { key_tag, fingerprint, url, .. } = &copy.progress;
    // A sender's id stands for the query, which may change between its copies.
    let query = url.query.as_ref().filter(|_| copy.source_message_id.is_none());
    let parts = [Some(&copy.id), key_tag.as_ref(), fingerprint.as_ref(), query];
    id_of(&parts.into_iter().flatten().cloned().collect::<Vec<_>>())
}

/// Whether what was found under one of the copy's ids is the same event. A retry may have another payload, but
/// after the ttl that is a reused id.
pub(super) fn is_same(found: &StoredEvent, copy: &StoredEvent, ttl: Duration) -> bool {
    let (theirs, own) = (&found.progress, &copy.progress);
    if theirs.fingerprint.is_none() {
        // Release 0.1.1 has stored it, under an id that is made of the key.
        let digest = |event: &StoredEvent| event.request.as_ref().map(|request| request.digest.clone());
        return found.source_message_id == copy.source_message_id
            && (copy.source_message_id.is_some() || digest(found) == digest(copy));
    }
    let is_late = (copy.received_at - found.received_at).to_std().is_ok_and(|age| age >= ttl);
    let is_refused = theirs
        .checked_digest
        .as_ref()
        .zip(own.checked_digest.as_ref())
        .is_some_and(|(one, other)| one != other);
    let has_same_query = theirs.url.query == own.url.query;
    let has_same_content =
        theirs.fingerprint == own.fingerprint && (has_same_query || copy.source_message_id.is_some());
    if theirs.key_tag.is_some() && theirs.key_tag == own.key_tag {
        return has_same_content || (!is_refused && !is_late);
    }
    // With different keys, they are one event only if neither rule can tell them apart.
    let agrees = |one: &StoredEvent, other: &StoredEvent| {
        one.progress.key_inputs.iter().all(|(name, value)| {
            // A sender may add a field for the new rule.
            let was_read = other.progress.key_inputs.iter().any(|(read, _)| read == name);
            key_input(other, name).map_or(has_same_query || !name.starts_with('?'), |given| {
                given == *value || (!was_read && given == event_name(""))
            })
        })
    };
    // The key of a redriven message also depends on other records, which may have changed since it was stored.
    let original = copy.attributes.get(REDRIVEN_KEY).and_then(|key| key.split_once(':'));
    let has_original_key = original.is_some_and(|(_, text)| found.key.as_deref() == Some(text));
    let may_have_moved =
        copy.attributes.contains_key(REDRIVEN_FROM) && (has_original_key || found.is_final_tombstone());
    let has_same_rule =
        theirs.rule == own.rule && theirs.key_tag.is_some() && own.key_tag.is_some() && !may_have_moved;
    // What a closure reads is unknown.
    let is_comparable = has_same_query || (theirs.rule.is_some() && own.rule.is_some());
    has_same_content && is_comparable && !has_same_rule && agrees(found, copy) && agrees(copy, found)
}
