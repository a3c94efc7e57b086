//! An event as `list` and `show` print it.

use std::collections::HashMap;

use chrono::Utc;
use pushonce::inbox::{EventRow, EventStatus, WaitReason};
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer};

use crate::key_text::display;
use crate::output::{format_time, shorten};
use crate::pattern::{Shared, batch_of, pattern};
use crate::rows::Row;

pub(crate) const FIELDS: &str = "\
  event_status    running, waiting, failing, stuck, dead-lettered, lost, incomplete, done, stale, cancelled, discarded
  consumer, key   null for an event without a key
  display         the key as people read it, or else the id; every command accepts it
  id, event_id    the id of its stored request, and the one that its sender gave it
  detail          its error, or else its status in a sentence
  step            the step that fails, or the name of its sleep or signal
  since, last_at  when it began, and when it last ran or changed
  due_at, signal  when its timer fires, and the signal that it waits for
  is_stored, can_replay
  runs, is_running, pattern, error    only for a failure; `error` is what its group in `failures` has in common";

/// Prints a row. A failure in a list also shows the error that its group has in common.
#[derive(Debug)]
pub(crate) struct Printed {
    pub(crate) event: EventRow,
    shared_error: Option<String>,
}

impl From<EventRow> for Printed {
    fn from(event: EventRow) -> Self {
        Self { event, shared_error: None }
    }
}

impl Printed {
    /// Gives each failure the error of its group.
    pub(crate) fn all(events: Vec<EventRow>) -> Vec<Self> {
        let group_of = |event: &EventRow| {
            let pattern = pattern(&event.detail, event.key.as_ref());
            (
                event.consumer.clone(),
                event.status,
                event.step.as_deref().map(batch_of).map(str::to_owned),
                pattern,
            )
        };
        let mut groups = HashMap::<_, Shared>::new();
        for event in events.iter().filter(|event| event.is_failure()) {
            groups.entry(group_of(event)).or_default().add(&event.detail);
        }
        let row = |event: EventRow| {
            let group = event.is_failure().then(|| groups.get(&group_of(&event))).flatten();
            Self { shared_error: group.map(Shared::text), event }
        };
        events.into_iter().map(row).collect()
    }
}

/// The key as people read it, or else the id.
pub(crate) fn name_of(event: &EventRow) -> String {
    let key = event.key.as_ref().map(display);
    key.or_else(|| event.id.clone()).unwrap_or_default()
}

/// Whether `replay --all` can run this failure. The handler of an incomplete run may have ignored its step on purpose.
pub(crate) fn is_replayed_in_bulk(event: &EventRow) -> bool {
    event.status != EventStatus::Incomplete && event.can_replay()
}

pub(crate) fn awaited_signal(event: &EventRow) -> Option<&str> {
    event
        .step
        .as_deref()
        .filter(|_| matches!(event.wait, Some((WaitReason::Signal, due_at)) if due_at > Utc::now()))
}

/// Scripts depend on the names of these fields.
impl Serialize for Printed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (event, mut map) = (&self.event, serializer.serialize_map(None)?);
        map.serialize_entry("event_status", event.status.name())?;
        map.serialize_entry("consumer", &event.consumer)?;
        map.serialize_entry("key", &event.key.as_ref().map(pushonce::key::Key::text))?;
        map.serialize_entry("display", &name_of(event))?;
        map.serialize_entry("id", &event.id)?;
        map.serialize_entry("event_id", &event.event_id)?;
        map.serialize_entry("detail", &event.detail)?;
        map.serialize_entry("step", &event.step)?;
        map.serialize_entry("since", &event.since)?;
        map.serialize_entry("last_at", &event.last_at)?;
        map.serialize_entry("due_at", &event.due_at())?;
        map.serialize_entry("signal", &awaited_signal(event))?;
        map.serialize_entry("is_stored", &event.is_open)?;
        map.serialize_entry("can_replay", &event.can_replay())?;
        if event.is_failure() {
            map.serialize_entry("runs", &event.runs)?;
            map.serialize_entry("is_running", &event.is_running)?;
            map.serialize_entry("pattern", &pattern(&event.detail, event.key.as_ref()))?;
            map.serialize_entry("error", self.shared_error.as_ref().unwrap_or(&event.detail))?;
        }
        map.end()
    }
}

impl Row for Printed {
    const HEAD: &'static [&'static str] = &["STATUS", "UPDATED", "KEY", "EVENT", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        let event = &self.event;
        let own_id =
            event.event_id.as_ref().filter(|id| event.key.as_ref().is_none_or(|key| key.text() != *id));
        let step = event.step.as_ref().filter(|_| event.is_failure() && event.status != EventStatus::Stale);
        vec![
            event.status.to_string(),
            format_time(event.last_at),
            shorten(&name_of(event)),
            own_id.map_or_else(|| "-".to_owned(), |id| shorten(id)),
            step.map_or_else(|| event.detail.clone(), |step| format!("in `{step}`: {}", event.detail)),
        ]
    }
}
