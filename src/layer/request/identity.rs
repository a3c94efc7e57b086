//! Builds the stored request of an event, and decides what counts as the same event.
//!
//! An event's id doesn't depend on the key rule, so a retry still finds its request after the rule has changed. Two
//! different events, such as those of two tenants, can get the same *first id*. The later event is then stored under a
//! *second id*, which also hashes its key and payload. The payload's hash ignores formatting, such as JSON whitespace, if
//! the sender gives an id or the route checks payloads.

use std::time::Duration;

use http::request::Parts;
use http::{Extensions, HeaderMap, Method, Uri};
use percent_encoding::percent_decode;
use sha2::{Digest as _, Sha256};

use crate::delivery::{Delivery, Field, Shape, path_params};
use crate::document::time;
use crate::inbox::state::assess::is_reset_since;
use crate::inbox::storage::http::{Format, HttpRequest, full_uri, path_without_credentials};
use crate::inbox::storage::progress::{Binding, Flags, Metadata, StoredVersion};
use crate::inbox::storage::records::id_of;
use crate::inbox::storage::request::{ByValue, Source, StoredRequest};
use crate::layer::config::{Config, Mode};
use crate::layer::options::PayloadCheck;
use crate::layer::read::key::Event;
use crate::publish::MAX_VALUE_BYTES;
use crate::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_KEY, REDRIVEN_TO};
use crate::sender::Credentials;
use pushonce_core::__private::{EventTag, UrlTag, event_name, short_digest};
use pushonce_core::key::{Key, join};
use pushonce_core::store::Stored;

/// The parts of the request's head that are needed to store it later, after the handler has consumed the original.
pub(super) struct Head {
    method: Method,
    uri: Uri,
    /// `None` if the request won't be stored.
    headers: Option<HeaderMap>,
    /// `None` if nothing in them is needed.
    extensions: Option<Extensions>,
    pub(super) has_parameters: bool,
}

impl Head {
    pub(super) fn of(config: &Config, head: &Parts, has_parameters: bool) -> Self {
        let headers = config.stores_dead_letters().then(|| head.headers.clone());
        // They have the path's parameters, and what a sender has found out about the request.
        let is_needed = headers.is_some() && (has_parameters || config.sender.is_some());
        let extensions = is_needed.then(|| head.extensions.clone());
        let uri = if is_needed { &head.uri } else { full_uri(head) };
        Self { method: head.method.clone(), uri: uri.clone(), headers, extensions, has_parameters }
    }

    fn parts(&self) -> Parts {
        let (mut parts, ()) = http::Request::new(()).into_parts();
        (parts.method, parts.uri) = (self.method.clone(), self.uri.clone());
        parts.headers = self.headers.clone().unwrap_or_default();
        parts.extensions = self.extensions.clone().unwrap_or_default();
        parts
    }

    /// Whether `field`, such as `header:NAME`, is a credential that has authenticated the webhook sender.
    pub(super) fn is_senders_credential(&self, field: &str) -> bool {
        let credentials = self.extensions.as_ref().and_then(Extensions::get::<Credentials>);
        credentials.is_some_and(|credentials| credentials.fields.iter().any(|own| own.to_string() == field))
    }

    pub(super) fn has_url_tag(&self) -> bool {
        self.has_parameters || self.uri.query().is_some()
    }
}

pub(super) fn tag(delivery: &Delivery, url: UrlTag) -> EventTag {
    let payload = short_digest(&delivery.digest().unwrap_or_else(|_| Sha256::digest(delivery.body()).into()));
    let attributes =
        Some(sorted_attributes(delivery, |name| ![REDRIVEN_FROM, REDRIVEN_KEY, REDRIVEN_TO].contains(&name)))
            .filter(|all| !all.is_empty())
            .map(|all| event_name(&join(&all)));
    EventTag {
        name: delivery.receipt_fields().message.as_deref().map_or_else(|| payload.clone(), event_name),
        payload,
        url,
        attributes,
    }
}

/// Hashes the URL path, without credentials, with FNV-1a. The result is stored, so the algorithm must never change.
pub(in crate::layer) fn route_of(
    config: &Config,
    event: &Event,
    head: &Parts,
    has_parameters: bool,
) -> Option<u32> {
    // The hash detects two paths that share a key by mistake. `shared_consumer` shares keys on purpose, and with
    // `Idempotency-Key` the key already includes the path.
    if config.shares_consumer || config.mode == Mode::Api {
        return None;
    }
    let hidden =
        has_parameters.then(|| path_without_credentials(head, &event.delivery, &config.field_policy));
    let path = hidden.as_deref().unwrap_or(full_uri(head).path());
    // Every message pays for this, and splitting bytes is much cheaper than splitting text.
    let segments = path.as_bytes().split(|byte| *byte == b'/').filter(|segment| !segment.is_empty());
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    Some(segments.fold(0x811c_9dc5, |hash, segment| add(percent_decode(segment).fold(hash, add), b'/')))
}

pub(super) fn key_tag(key: &Key) -> String {
    event_name(key.text())
}

/// Whether the route nacks this event if its key has already succeeded with a different payload.
pub(in crate::layer) fn needs_own_payload(config: &Config, event: &Event) -> bool {
    config.check == PayloadCheck::Refuse
        || (config.check != PayloadCheck::Off && config.is_keyed_by_id(event.task_id.as_deref()))
}

/// Whether a different event may have the same id, so that one of the two is stored under its second id.
pub(in crate::layer) fn may_share_id(config: &Config, event: &Event) -> bool {
    !config.is_keyed_by_id(event.task_id.as_deref()) || config.check != PayloadCheck::Off
}

pub(super) fn build(config: &Config, event: &Event, head: &Head, arrival: u64) -> StoredRequest {
    let (delivery, parts) = (&event.delivery, head.parts());
    let mut request = HttpRequest::capture(&parts, delivery, &config.field_policy, config.sender.as_deref());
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
    let binding = if event.job.is_none() && !event.is_unguarded { Binding::Missing } else { Binding::Named };
    let meta = Metadata {
        name: Some(name),
        fingerprint: Some(event_name(&join(&[request.path.clone(), payload.clone()]))),
        url,
        key_tag: event.key().map(key_tag),
        rule: config.rule_tag(),
        carried: carried.filter(|(_, value)| value.len() <= MAX_VALUE_BYTES).collect(),
        checked_digest: (config.check != PayloadCheck::Off).then_some(payload),
        since_us: Some(arrival),
        last_arrival_us: Some(arrival),
        flags: Flags::new(binding, needs_own_payload(config, event)),
        ..Metadata::default()
    };
    let entity = event.entity().map(Key::text).filter(|entity| entity.len() <= MAX_VALUE_BYTES);
    let version = entity.zip(event.version.as_ref()).map(|(entity, version)| {
        Box::new(StoredVersion {
            entity: entity.to_owned(),
            value: version.to_string(),
            supersedes: config.supersedes,
            has_task: event.task_id.is_some(),
        })
    });
    let request = StoredRequest {
        consumer: Some(config.consumer.to_string()),
        key: event.key().map(|key| key.text().to_owned()),
        source_message_id: delivery.receipt_fields().message.as_deref().map(str::to_owned),
        subscription: delivery.subscription().map(str::to_owned),
        attempts: delivery.attempt(),
        published_at: delivery.publish_time(),
        attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ordering_key: delivery.ordering_key().map(str::to_owned),
        http: Some(Box::new(request)),
        meta,
        version,
        ..StoredRequest::new(String::new(), Source::Unfinished, delivery.data().ok(), time(arrival))
    };
    let mut request = request.with_value_digest();
    let inputs =
        key_input_names(config).into_iter().filter_map(|name| Some((key_input(&request, &name)?, name)));
    request.meta.key_inputs = inputs.map(|(value, name)| (name, value)).collect();
    if let (None, Some(value)) = (&request.source_message_id, id_value(&request)) {
        request.meta.name = Some(event_name(&value.digest));
    }
    request.id = first_id(delivery, &request, request.meta.name.as_deref(), &parts);
    request
}

/// The digest of the payload with its formatting ignored. `None` if this event's ids hash the exact bytes instead.
fn id_value(request: &StoredRequest) -> Option<&ByValue> {
    request
        .by_value
        .as_ref()
        .filter(|_| request.source_message_id.is_some() || request.meta.checked_digest.is_some())
}

fn first_id(delivery: &Delivery, request: &StoredRequest, name: Option<&str>, head: &Parts) -> String {
    let http = request.http.as_deref();
    let parts = [
        Some("event"),
        request.consumer.as_deref(),
        name,
        http.map(|http| http.method.as_str()),
        http.filter(|_| path_params(head).is_some()).map(|http| http.path.as_str()),
        delivery.subscription(),
        delivery.event().map(|event| event.source()),
    ];
    let parts = parts.into_iter().flatten().map(str::to_owned);
    id_of(&parts.chain(sorted_attributes(delivery, |_| true)).collect::<Vec<_>>())
}

fn second_id(first: &String, request: &StoredRequest, fingerprint: Option<&String>) -> String {
    // If the sender gives an id, leave the query out: it may change between copies of the event.
    let query = request.meta.url.query.as_ref().filter(|_| request.source_message_id.is_none());
    let parts = [Some(first), request.meta.key_tag.as_ref(), fingerprint, query];
    id_of(&parts.into_iter().flatten().cloned().collect::<Vec<_>>())
}

/// The two ids under which the request can be stored. The second is used if a different event already has the first.
pub(super) fn ids(request: &StoredRequest) -> [String; 2] {
    let fingerprint = id_value(request).map(|value| &value.fingerprint).or(request.meta.fingerprint.as_ref());
    [request.id.clone(), second_id(&request.id, request, fingerprint)]
}

/// The ids from the payload's exact bytes, under which this event's request may be stored too.
pub(super) fn bytewise_ids(delivery: &Delivery, head: &Head, arrived: &StoredRequest) -> Vec<String> {
    if id_value(arrived).is_none() {
        return Vec::new();
    }
    let first = (arrived.source_message_id.is_none())
        .then(|| first_id(delivery, arrived, arrived.meta.checked_digest.as_deref(), &head.parts()));
    let second = second_id(first.as_ref().unwrap_or(&arrived.id), arrived, arrived.meta.fingerprint.as_ref());
    first.into_iter().chain([second]).collect()
}

/// Whether this event's request may be stored under a bytewise id other than `own_id`.
pub(in crate::layer) fn may_have_bytewise_id(arrived: &StoredRequest, own_id: &str) -> bool {
    id_value(arrived).is_some() && (arrived.source_message_id.is_none() || own_id != arrived.id)
}

/// The attributes' names and values. Empty if the attributes are HTTP headers, some of which differ in each retry.
fn sorted_attributes(delivery: &Delivery, counts: impl Fn(&str) -> bool) -> Vec<String> {
    let are_headers = matches!(delivery.shape(), Shape::Event | Shape::Unwrapped);
    let mut attributes: Vec<_> =
        delivery.attributes().filter(|(name, _)| !are_headers && counts(name)).collect();
    attributes.sort_unstable();
    attributes.into_iter().flat_map(|(name, value)| [name.to_owned(), value.to_owned()]).collect()
}

/// The headers, attributes and query parameters that the current rule reads. The name of a parameter begins with `?`.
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

/// Hashes the value of the header, attribute or query parameter `name`. `None` for a tombstone, which stores no values.
fn key_input(letter: &StoredRequest, name: &str) -> Option<String> {
    let request = letter.http.as_ref()?;
    let value = match name.strip_prefix('?') {
        Some(parameter) => request.query_pair(parameter),
        None => request.header(name).or(letter.attributes.get(name).map(String::as_str)),
    };
    Some(event_name(value.unwrap_or_default()))
}

/// Whether the stored request `found` belongs to the same event as `arrived`. A retry may change the payload, so within the
/// TTL a different payload can be the same event. After the TTL, it means that the sender has reused the id.
pub(super) fn is_same(found: &StoredRequest, arrived: &StoredRequest, ttl: Duration) -> bool {
    let (theirs, own) = (&found.meta, &arrived.meta);
    if theirs.fingerprint.is_none() {
        // Only requests under a marker's id lack a fingerprint. Their id depends on the key alone, so compare the message
        // ids, or the payloads if the sender gives no id.
        let digest = |event: &StoredRequest| event.http.as_ref().map(|http| http.digest.clone());
        return found.source_message_id == arrived.source_message_id
            && (arrived.source_message_id.is_some() || digest(found) == digest(arrived));
    }
    let is_late = (arrived.received_at - found.received_at).to_std().is_ok_and(|age| age >= ttl);
    let is_refused = theirs
        .checked_digest
        .as_ref()
        .zip(own.checked_digest.as_ref())
        .is_some_and(|(one, other)| one != other && !found.has_same_value(arrived));
    let has_same_query = theirs.url.query == own.url.query;
    let has_same_content =
        found.has_same_content(arrived) && (has_same_query || arrived.source_message_id.is_some());
    if theirs.key_tag.is_some() && theirs.key_tag == own.key_tag {
        return has_same_content || (!is_refused && !is_late);
    }
    // The keys differ, perhaps only because the key rule has changed. Compare the fields that each request's rule read.
    let agrees = |one: &StoredRequest, other: &StoredRequest| {
        one.meta.key_inputs.iter().all(|(name, value)| {
            // The sender may have added this field for the new rule. So allow it to be missing from a request whose rule
            // didn't read the field.
            let was_read = other.meta.key_inputs.iter().any(|(read, _)| read == name);
            key_input(other, name).map_or(has_same_query || !name.starts_with('?'), |given| {
                given == *value || (!was_read && given == event_name(""))
            })
        })
    };
    // Under one rule, different keys normally mean different events. A redriven message is the exception: one copy may run
    // under the original message's key, and another under the key that the rule derives.
    let original = arrived.attributes.get(REDRIVEN_KEY).and_then(|key| key.split_once(':'));
    let has_original_key = original.is_some_and(|(_, text)| found.key.as_deref() == Some(text));
    let may_have_moved =
        arrived.attributes.contains_key(REDRIVEN_FROM) && (has_original_key || found.is_discarded());
    let has_same_rule =
        theirs.rule == own.rule && theirs.key_tag.is_some() && own.key_tag.is_some() && !may_have_moved;
    // If a key rule is a closure, we can't tell which query parameters it reads, so the whole queries must be equal.
    let is_comparable = has_same_query || (theirs.rule.is_some() && own.rule.is_some());
    has_same_content && is_comparable && !has_same_rule && agrees(found, arrived) && agrees(arrived, found)
}

/// Whether an operator's discard applies to a copy that has just arrived. A later reset of the key lifts the discard.
pub(super) fn discard_stands(
    tombstone: &StoredRequest,
    arrived: &StoredRequest,
    key: Option<&Stored>,
    ttl: Duration,
) -> bool {
    // The same message id and payload prove that the event is a copy. Otherwise, the discard applies only within the TTL.
    let is_certain = tombstone.source_message_id.is_some()
        && (tombstone.meta.fingerprint.is_none() || tombstone.has_same_content(arrived));
    let age = (arrived.received_at - tombstone.received_at).to_std().unwrap_or_default();
    tombstone.is_discarded() && (is_certain || age < ttl) && !is_reset_since(key, tombstone)
}
