//! `keys_per_route`: makes the request's path the first part of each key, as in `/charge | po-1`.

use std::borrow::Cow;

use http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::delivery::Delivery;
use crate::inbox::storage::http::path_without_credentials;
use crate::layer::config::Config;
use pushonce_core::key::{join, split};

/// The marker at the start of every key that is prefixed with a caller or tenant.
pub(in crate::layer) const OWNED: &str = "owner";

/// The path in one spelling. It becomes a part of stored keys, so its form must never change.
pub(in crate::layer) fn path_of(config: &Config, delivery: &Delivery, head: &Parts) -> String {
    let path = path_without_credentials(head, delivery, &config.field_policy);
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let segments: Vec<_> = segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
    format!("/{}", segments.join("/"))
}

/// Puts the route before the parts of `text`. Without the option, returns `text`.
#[inline]
pub(in crate::layer) fn scoped<'a>(delivery: &Delivery, text: Cow<'a, str>) -> Cow<'a, str> {
    let Some(route) = delivery.route() else { return text };
    let parts = split(&text).unwrap_or_else(|| vec![&text]);
    join(&[route].into_iter().chain(parts).map(str::to_owned).collect::<Vec<_>>()).into()
}

/// The parts of a key without its route, in one spelling.
pub(in crate::layer) fn without_route(delivery: &Delivery, text: &str) -> String {
    let mut parts = split(text).unwrap_or_else(|| vec![text]);
    if delivery.route() == parts.first().copied() {
        parts.remove(0);
    }
    join(&parts.into_iter().map(str::to_owned).collect::<Vec<_>>())
}

/// The message id in the text of a default key, with or without a route.
pub(in crate::layer) fn message_id_in(text: &str) -> &str {
    match split(text).as_deref() {
        Some(&[route, id]) if route.starts_with('/') => id,
        _ => text,
    }
}

/// Whether a key of this consumer belongs to another of the layer's routes.
pub(in crate::layer) fn is_of_other_route(delivery: &Delivery, text: &str) -> bool {
    let route = || Some(split(without_owners(text))?[0]).filter(|first| first.starts_with('/'));
    delivery.route().is_some_and(|own| route().is_some_and(|route| route != own))
}

/// The text of a key without the prefixes of its callers or tenants.
fn without_owners(text: &str) -> &str {
    match split(text).as_deref() {
        Some(&[OWNED, _, text]) => without_owners(text),
        _ => text,
    }
}
