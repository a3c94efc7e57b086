//! The `tracing` span of one delivery. Its fields appear on every line that is logged during the delivery.

use std::borrow::Cow;

use http::HeaderMap;
use tracing::field::Empty;
use tracing::{Level, Span};

use super::config::{Config, Mode};
use crate::delivery::{Delivery, Shape, Trace};
use pushonce_core::key::{Key, hidden};

/// Opens the span at level `ERROR`. A `warn` filter would disable an `INFO` span, and warnings would lose its fields.
pub(super) fn open(config: &Config, headers: &HeaderMap) -> Span {
    let span = create(config, headers);
    #[cfg(feature = "opentelemetry")]
    super::opentelemetry::continue_request(&span, headers);
    span
}

/// Opens a new span if the event belongs to a different OpenTelemetry trace than its request. Otherwise `Span::none()`.
#[cfg_attr(not(feature = "opentelemetry"), expect(unused_variables))]
pub(super) fn open_for_event(
    config: &Config,
    request: &Span,
    headers: &HeaderMap,
    delivery: &Delivery,
) -> Span {
    #[cfg(feature = "opentelemetry")]
    if let Some(span) =
        super::opentelemetry::continue_event(request, headers, delivery, || create(config, headers))
    {
        return span;
    }
    Span::none()
}

/// The `traceparent` of the events that the handler publishes.
pub(super) fn traceparent(headers: &HeaderMap, delivery: Option<&Delivery>) -> Option<String> {
    #[cfg(feature = "opentelemetry")]
    if let Some(current) = super::opentelemetry::current_traceparent() {
        return Some(current);
    }
    Trace::to_continue(headers, delivery)
}

fn create(config: &Config, headers: &HeaderMap) -> Span {
    if !tracing::span_enabled!(target: "pushonce::delivery", Level::ERROR) {
        return Span::none();
    }
    let trace = Trace::of(headers);
    tracing::error_span!(
        target: "pushonce::delivery",
        "delivery",
        consumer = %config.consumer,
        message_id = Empty,
        key = Empty,
        trace_id = trace.map(|trace| trace.id()),
        span_id = trace.and_then(|trace| trace.span_id()),
        trace_sampled = trace.and_then(|trace| trace.sampled()),
        publisher_trace = Empty,
        // `tracing-opentelemetry` reads the kind only from this field.
        otel.kind = (cfg!(feature = "opentelemetry") && config.mode == Mode::Events).then_some("consumer"),
    )
}

/// Records the message id, key and publisher's trace on the span. If the HTTP request has no trace header, the publisher's
/// trace also fills `trace_id`, `span_id` and `trace_sampled`.
pub(super) fn record_delivery(span: &Span, headers: &HeaderMap, delivery: &Delivery, key: Option<&Key>) {
    if span.is_disabled() {
        return;
    }
    // The id is untrusted input, so record it as a string, which every log format escapes.
    let id = delivery.message_id().map(|id| match delivery.shape() {
        // By default, a webhook's id is also its key. If keys are hashed in logs, the id must be hashed too.
        Shape::Event => Cow::Owned(hidden(key, id)),
        _ => Cow::Borrowed(id),
    });
    let (id, key) = (id.as_deref(), key.map(Key::to_string));
    #[cfg(feature = "opentelemetry")]
    super::opentelemetry::describe_message(span, delivery);
    let Some(published) = Trace::of_publisher(delivery) else {
        tracing::record_all!(span, message_id = id, key = key);
        return;
    };
    let joined = Trace::of(headers).is_none().then_some(published);
    tracing::record_all!(
        span,
        message_id = id,
        key = key,
        publisher_trace = published.id(),
        trace_id = joined.map(|trace| trace.id()),
        span_id = joined.and_then(|trace| trace.span_id()),
        trace_sampled = joined.and_then(|trace| trace.sampled()),
    );
}
