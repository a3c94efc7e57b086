//! Describes an event, so that its key's record can tell a duplicate from other work, and names the key of such work.

use std::hash::Hasher as _;

use chrono::SecondsFormat;

use super::key::Event;
use crate::canonical;
use crate::delivery::{Delivery, Shape, pointer};
use crate::inbox::storage::origin::{UNKNOWN_ATTRIBUTES, hash_attributes, hash_time, short};
use crate::inbox::storage::subscriptions::with_part;
use crate::key_rule::{CONTINUED_KEY, EVENT_ID, EVENT_SEAL};
use crate::layer::config::{Config, Mode};
use crate::layer::options::PayloadCheck;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::{Content, Identity, Origin, OtherWork, stable_hasher};
use pushonce_core::key::Key;

/// The attributes and headers in which senders name the type of an event. The first one counts.
const TYPE_ATTRIBUTES: [&str; 7] =
    ["ce-type", "eventType", "event_type", "event-type", "type", "x-github-event", "x-shopify-topic"];

/// `route` is the hash of the request's path, unless the route shares its keys on purpose.
pub(in crate::layer) fn describe(config: &Config, event: &Event, route: Option<u32>) -> Identity {
    let (delivery, task) = (&event.delivery, event.task_id.as_deref());
    if config.mode == Mode::Api {
        return Identity::default();
    }
    let time = delivery.publish_time().map_or(0, hash_time);
    let origin = delivery.subscription().map(|subscription| Origin {
        subscription: short(subscription.as_bytes()),
        path: route.unwrap_or_default(),
        time,
        data: delivery.short_hash().unwrap_or_default() as u32,
    });
    let attributes = match delivery.shape() {
        _ if origin.is_none() => None,
        Shape::Unwrapped => Some(UNKNOWN_ATTRIBUTES),
        _ => hash_attributes(delivery.attributes()),
    };
    let plain = Identity { origin, attributes, ..Identity::default() };
    let has_id = config.key.uses_message_id(delivery, task);
    // A task is tracked under its id, so only one route can run it.
    if task.is_some() && (has_id || event.key().map(Key::text) == task) {
        return plain;
    }
    if !has_id {
        return Identity { content: content_of(config, delivery, time), ..plain };
    }
    let is_published = delivery.attribute(EVENT_ID).is_some();
    let is_copy =
        is_published || [REDRIVEN_FROM, CONTINUED_KEY].iter().any(|name| delivery.attribute(name).is_some());
    let content = is_published.then(|| published_content(config, delivery)).flatten();
    Identity { content, is_default_key: true, is_message_id: origin.is_some() && !is_copy, ..plain }
}

fn is_check_off(config: &Config) -> bool {
    config.explicit.check && config.check == PayloadCheck::Off
}

fn content_of(config: &Config, delivery: &Delivery, time: u32) -> Option<Content> {
    // A calendar key is meant to skip whatever comes later in its period.
    if is_check_off(config) || config.period.is_some() {
        return None;
    }
    let (data, mut value, mut rule) = (delivery.glance().ok()?, stable_hasher(), stable_hasher());
    let kind = delivery.event().filter(|event| !event.is_published()).map(|event| event.kind());
    value.write(
        kind.or_else(|| TYPE_ATTRIBUTES.iter().find_map(|name| delivery.attribute(name)))
            .unwrap_or_default()
            .as_bytes(),
    );
    let members: Vec<_> = config.compared_paths.iter().map(|path| pointer::find_json(&data, path)).collect();
    if config.check == PayloadCheck::Refuse {
        // That check compares the data by itself.
        rule.write(b"type");
    } else if members.iter().all(Option::is_none) {
        value.write(&canonical::short_hash(&data).to_be_bytes());
    }
    for (name, member) in config.compared.iter().zip(members) {
        rule.write(name.trim().as_bytes());
        value.write(&canonical::short_hash(member.unwrap_or_default().as_bytes()).to_be_bytes());
    }
    let event = match delivery.attribute(EVENT_ID).zip(delivery.attribute(EVENT_SEAL)) {
        // The id of an enqueued webhook, or of a step that has published again.
        Some((id, seal)) if is_sealed(seal, canonical::short_hash(&data)) => short(id.as_bytes()),
        _ => delivery.receipt_fields().message.map_or(0, |id| short(id.as_bytes()) ^ time),
    };
    Some(Content { value: value.finish(), event, rule: (rule.finish() as u32).max(Content::UNSEALED + 1) })
}

fn is_sealed(seal: &str, value: u64) -> bool {
    u64::from_str_radix(seal, 16) == Ok(value)
}

fn published_content(config: &Config, delivery: &Delivery) -> Option<Content> {
    let value = canonical::short_hash(&delivery.glance().ok()?);
    let rule = match delivery.attribute(EVENT_SEAL) {
        Some(seal) if is_sealed(seal, value) => Content::PUBLISHED,
        Some(_) => Content::COPIED,
        None if config.explicit.check => return None,
        None => Content::UNSEALED,
    };
    Some(Content { value, event: 0, rule })
}

/// The key under which an event runs if `other` work has `key`. Its form is stored, so it must never change.
pub(in crate::layer) fn separate_key(
    key: &Key,
    delivery: &Delivery,
    identity: &Identity,
    other: OtherWork,
) -> Option<Key> {
    // A slice or a redriven copy has named another subscription's key. This route's own work is under a different one.
    if key.text().contains("/subscriptions/") {
        return None;
    }
    let added = match other {
        OtherWork::Route => delivery.subscription()?.to_owned(),
        OtherWork::Message => delivery.publish_time()?.to_rfc3339_opts(SecondsFormat::Millis, true),
        OtherWork::Part => format!("{:016x}", identity.content?.value),
        OtherWork::Event => return None,
    };
    with_part(key, &added)
}
