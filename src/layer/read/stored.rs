//! Rebuilds a delivery from its stored request, for a replay or a wake.

use chrono::SecondsFormat;
use http::request::Parts;
use http::{HeaderName, HeaderValue};

use crate::delivery::Delivery;
use crate::inbox::StoredRequest;
use crate::inbox::storage::http::{Format, HttpRequest, Supplied, full_uri};
use crate::layer::config::Config;
use crate::layer::rejection::{Rejection, ReplayRefusal};

const RECEIVED_AT: HeaderName = HeaderName::from_static("pushonce-received-at");

/// The stored HTTP request, if its method, path and consumer match this route. `has_moved` skips the check of the path.
pub(in crate::layer) fn find_request<'a>(
    config: &Config,
    event: &'a StoredRequest,
    head: &Parts,
    has_moved: bool,
) -> Result<&'a HttpRequest, ReplayRefusal> {
    let is_here = |request: &&HttpRequest| {
        request.method == head.method.as_str()
            && (has_moved || request.target_path() == full_uri(head).path())
            && event.consumer.as_deref() == Some(config.consumer.as_str())
    };
    event.http.as_deref().filter(is_here).ok_or(ReplayRefusal::OtherRoute)
}

pub(in crate::layer) fn rebuild(
    config: &Config,
    event: &StoredRequest,
    request: &HttpRequest,
    supplied: &Supplied,
    head: &mut Parts,
) -> Result<Delivery, Rejection> {
    let delivery = restore(event, request, supplied, head)?;
    if let Some(sender) = &config.sender {
        request.sign(&**sender, head, &delivery, config.store.senders_clock().wall());
    }
    let received_at = HeaderValue::try_from(event.received_at.to_rfc3339_opts(SecondsFormat::Micros, true));
    head.headers.extend(received_at.ok().map(|time| (RECEIVED_AT, time)));
    Ok(delivery)
}

fn restore(
    event: &StoredRequest,
    request: &HttpRequest,
    supplied: &Supplied,
    head: &mut Parts,
) -> Result<Delivery, Rejection> {
    let body = request.body(event.data.as_ref());
    request.restore_head(head, &body, supplied);
    Ok(match request.format {
        Format::Push => Delivery::decode(&head.headers, body)?,
        Format::Bare => Delivery::bare(body),
        Format::Event => {
            let restored =
                supplied.headers.iter().filter(|(name, _)| request.omitted_attributes.contains(name));
            let attributes = restored.map(|(name, value)| (name, value)).chain(&event.attributes);
            let delivery =
                Delivery::new(event.source_message_id.as_deref(), body).with_attempt(event.attempts);
            attributes.fold(delivery, |delivery, (name, value)| delivery.with_attribute(name, value))
        }
    })
}
