//! An event as `list` and `show` print it.

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use pushonce::inbox::{EventStatus, Summary, WaitReason};
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer};

use crate::failures::failure::shorten;
use crate::failures::pattern::{Shared, pattern};
use crate::key_text::display;
use crate::output::format_time;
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

#[derive(Debug)]
pub(crate) struct EventRow {
    pub(crate) event: Summary,
    shared_error: Option<String>,
}

impl From<Summary> for EventRow {
    fn from(event: Summary) -> Self {
        Self { event, shared_error: None }
    }
}

impl EventRow {
    /// Gives each failure the error of its group.
    pub(crate) fn all(events: Vec<Summary>) -> Vec<Self> {
        let group_of = |event: &Summary| {
            let pattern = pattern(&event.detail, event.key.as_ref());
            (event.consumer.clone(), event.status, event.step.clone(), pattern)
        };
        let mut groups = HashMap::<_, Shared>::new();
        for event in events.iter().filter(|event| event.failure.is_some()) {
            groups.entry(group_of(event)).or_default().add(&event.detail);
        }
        let row = |event: Summary| {
            let group = event.failure.as_ref().and_then(|_| groups.get(&group_of(&event)));
            Self { shared_error: group.map(Shared::text), event }
        };
        events.into_iter().map(row).collect()
    }
}

/// The key as people read it, or else the id.
pub(crate) fn name_of(event: &Summary) -> String {
    let key = event.key.as_ref().map(|key| display(key.consumer().as_str(), key.text()));
    key.or_else(|| event.id.clone()).unwrap_or_default()
}

/// Whether it is stored with a route that a replay can reach.
pub(crate) fn can_replay(event: &Summary) -> bool {
    let request = event.failure.as_ref().map(|failure| failure.request.as_ref());
    event.is_open && request.is_none_or(|request| request.is_some_and(|request| request.can_replay()))
}

pub(crate) fn awaited_signal(event: &Summary) -> Option<&str> {
    event
        .step
        .as_deref()
        .filter(|_| matches!(event.wait, Some((WaitReason::Signal, due_at)) if due_at > Utc::now()))
}

pub(crate) fn due_at(event: &Summary) -> Option<DateTime<Utc>> {
    event.wait.map(|(_, due_at)| due_at)
}

/// Scripts depend on the names of these fields.
impl Serialize for EventRow {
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
        map.serialize_entry("due_at", &due_at(event))?;
        map.serialize_entry("signal", &awaited_signal(event))?;
        map.serialize_entry("is_stored", &event.is_open)?;
        map.serialize_entry("can_replay", &can_replay(event))?;
        if let Some(failure) = &event.failure {
            map.serialize_entry("runs", &failure.runs)?;
            map.serialize_entry("is_running", &failure.is_running)?;
            map.serialize_entry("pattern", &pattern(&event.detail, event.key.as_ref()))?;
            map.serialize_entry("error", self.shared_error.as_ref().unwrap_or(&event.detail))?;
        }
        map.end()
    }
}

impl Row for EventRow {
    const HEAD: &'static [&'static str] = &["STATUS", "UPDATED", "KEY", "EVENT", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        let event = &self.event;
        let own_id =
            event.event_id.as_ref().filter(|id| event.key.as_ref().is_none_or(|key| key.text() != *id));
        let step =
            event.step.as_ref().filter(|_| event.failure.is_some() && event.status != EventStatus::Stale);
        vec![
            event.status.to_string(),
            format_time(event.last_at),
            shorten(&name_of(event)),
            own_id.map_or_else(|| "-".to_owned(), |id| shorten(id)),
            step.map_or_else(|| event.detail.clone(), |step| format!("in `{step}`: {}", event.detail)),
        ]
    }
}
