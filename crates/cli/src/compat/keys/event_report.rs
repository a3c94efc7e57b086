//! A stored event as `find` prints it.

use chrono::{DateTime, Utc};
use pushonce::dead_letter::DeadLetterEntry;
use pushonce::inbox::{EventState, EventStatus};
use serde::Serialize;

use crate::key_text::display;
use crate::output::format_time;
use crate::rows::Row;

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct EventReport {
    id: String,
    consumer: Option<String>,
    key: Option<String>,
    /// The key as people read it, or else the id.
    display: String,
    status: &'static str,
    event_status: Option<&'static str>,
    event_id: Option<String>,
    reason: Option<String>,
    received_at: DateTime<Utc>,
}

impl EventReport {
    pub(super) fn of(event: DeadLetterEntry, state: EventState, status: Option<EventStatus>) -> Self {
        let DeadLetterEntry { id, consumer, key, source_message_id, reason, received_at, .. } = event;
        let named = consumer.as_ref().zip(key.as_ref());
        let display = named.map_or_else(|| id.clone(), |(consumer, key)| display(consumer, key));
        Self {
            id,
            consumer,
            key,
            display,
            status: state.name(),
            event_status: status.map(EventStatus::name),
            event_id: source_message_id,
            reason,
            received_at,
        }
    }
}

impl Row for EventReport {
    const HEAD: &'static [&'static str] = &["STATUS", "RECEIVED", "REQUEST", "KEY"];

    fn cells(&self) -> Vec<String> {
        let key = if self.key.is_some() { self.display.clone() } else { "-".to_owned() };
        vec![
            self.event_status.unwrap_or("-").to_owned(),
            format_time(Some(self.received_at)),
            self.id.clone(),
            key,
        ]
    }
}
