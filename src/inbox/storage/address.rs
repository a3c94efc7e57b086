//! The attribute that says whose dead letter a redriven copy is, and which other subscriptions must skip the copy.
//!
//! Its value is `DATA:ATTRIBUTES:SOURCE,SKIP,SKIP`, in which each part is a short hash. Handlers often pass their attributes
//! on to the messages that they publish, and the first two hashes keep those messages from counting as copies. A subscription
//! that the address doesn't name always runs the copy.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::request::StoredRequest;
use crate::canonical;
use crate::delivery::{Delivery, Shape};
use crate::publish::{MAX_VALUE_BYTES, Message};
use crate::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_KEY, REDRIVEN_TO, is_of_dead_letter};
use pushonce_core::__private::event_name;
use pushonce_core::key::{hex, join};

const TAG_DIGITS: usize = 12;
/// How many other subscriptions fit into the attribute.
pub const MAX_SKIPPING: usize = MAX_VALUE_BYTES / (TAG_DIGITS + 1) - 3;

/// What the address tells one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The copy is of this subscription's dead letter.
    Source,
    Skip,
    /// The message is no copy, and only has the attributes of one.
    PassedOn,
}

/// The subscriptions that skip a copy of `source`'s dead letter. `None` unless `source` is one of the topic's.
pub fn skipping<'a>(source: &str, of_topic: &'a [String]) -> Option<Vec<&'a str>> {
    let names = of_topic.iter().map(String::as_str);
    let is_attached = names.clone().any(|name| name == source || short_name(name) == source);
    is_attached.then(|| names.filter(|name| *name != source && short_name(name) != source).collect())
}

pub(crate) fn write(copy: &Message, source: &str, of_topic: &[String]) -> String {
    let others = skipping(source, of_topic).unwrap_or_default().into_iter().take(MAX_SKIPPING);
    // A dead letter may lack its subscription's project, so the source goes by its short name.
    let tags: Vec<_> = [short_name(source)].into_iter().chain(others).map(tag).collect();
    format!("{}:{}:{}", data_tag(&copy.data), attributes_tag(pairs(&copy.attributes)), tags.join(","))
}

/// The role of the subscription that has pushed this message.
pub(crate) fn role_of_push(push: &Delivery) -> Option<Role> {
    let address = push.attribute(REDRIVEN_TO)?;
    // An unwrapped push mixes its attributes with other headers, so only its data can be compared.
    let attributes = (push.shape() != Shape::Unwrapped).then(|| attributes_tag(push.attributes()));
    role(address, push.subscription(), &push.data().ok()?, attributes)
}

/// The role of the subscription that has given up on this message.
pub(crate) fn role_of_letter(letter: &StoredRequest) -> Option<Role> {
    let address = letter.attributes.get(REDRIVEN_TO)?;
    let attributes = attributes_tag(pairs(&letter.attributes));
    role(address, letter.subscription.as_deref(), letter.data.as_ref()?, Some(attributes))
}

fn role(address: &str, subscription: Option<&str>, data: &[u8], attributes: Option<String>) -> Option<Role> {
    let [of_data, of_attributes, tags] = <[_; 3]>::try_from(address.split(':').collect::<Vec<_>>()).ok()?;
    if data_tag(data) != of_data || attributes.is_some_and(|own| own != of_attributes) {
        return Some(Role::PassedOn);
    }
    let (mut tags, own) = (tags.split(','), tag(subscription?));
    // Another project's subscription can have the source's short name, so the full names of the others decide first.
    let is_source = tags.next()? == tag(short_name(subscription?));
    if tags.any(|tag| tag == own) { Some(Role::Skip) } else { is_source.then_some(Role::Source) }
}

/// Like a payload check, it ignores the formatting of JSON.
fn data_tag(data: &[u8]) -> String {
    tag(&hex(&canonical::digest(None, data).unwrap_or_else(|| Sha256::digest(data).into())))
}

/// Leaves out the attributes that Pub/Sub, its clients or a redrive may add or rename on the way.
fn attributes_tag<'a>(attributes: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let is_added = |name: &str| {
        name.trim_start_matches("pushonce-").to_ascii_lowercase().starts_with("goog")
            || [REDRIVEN_FROM, REDRIVEN_KEY, REDRIVEN_TO].contains(&name)
            || is_of_dead_letter(name)
    };
    let sorted: BTreeMap<_, _> = attributes.filter(|(name, _)| !is_added(name)).collect();
    tag(&join(&sorted.into_iter().flat_map(<[_; 2]>::from).map(str::to_owned).collect::<Vec<_>>()))
}

fn tag(text: &str) -> String {
    event_name(text)[..TAG_DIGITS].to_owned()
}

fn pairs(attributes: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

fn short_name(subscription: &str) -> &str {
    subscription.rsplit('/').next().unwrap_or(subscription)
}
