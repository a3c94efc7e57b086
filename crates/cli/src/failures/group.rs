//! Groups failures and findings by handler, step and error.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use pushonce::inbox::{EventRow, Finding};
use serde::Serialize;

use crate::event_row::is_replayed_in_bulk;
use crate::output::format_time;
use crate::pattern::{Shared, batch_of, pattern};
use crate::rows::Row;

const FINDING: &str = "finding";
/// The order of a consumer's groups that have the same time.
const KINDS: [&str; 5] = ["failing", "stuck", "dead-lettered", "lost", "incomplete"];

/// Scripts depend on the names of these fields.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Group {
    consumer: Option<String>,
    kind: &'static str,
    event_status: Option<&'static str>,
    step: Option<String>,
    error: String,
    pattern: String,
    count: usize,
    /// How many of them `replay` can run.
    replayable: usize,
    since: Option<DateTime<Utc>>,
    last_at: Option<DateTime<Utc>>,
}

impl From<EventRow> for Group {
    fn from(event: EventRow) -> Self {
        Self {
            kind: event.failed_as.unwrap_or(event.status).name(),
            event_status: Some(event.status.name()),
            pattern: pattern(&event.detail, event.key.as_ref()),
            count: 1,
            replayable: is_replayed_in_bulk(&event).into(),
            consumer: event.consumer,
            step: event.step,
            error: event.detail,
            since: event.since,
            last_at: event.last_at,
        }
    }
}

impl From<Finding> for Group {
    fn from(Finding { key, step, detail, found_at, .. }: Finding) -> Self {
        Self {
            consumer: Some(key.consumer().to_string()),
            kind: FINDING,
            event_status: None,
            step: Some(step),
            pattern: pattern(&detail, Some(&key)),
            error: detail,
            count: 1,
            replayable: 0,
            since: Some(found_at),
            last_at: Some(found_at),
        }
    }
}

/// The groups, newest first.
pub(super) fn group(failures: Vec<EventRow>, findings: Vec<Finding>) -> Vec<Group> {
    let mut groups = BTreeMap::new();
    for one in failures.into_iter().map(Group::from).chain(findings.into_iter().map(Group::from)) {
        // A finding's text names its step, which differs for each key if the name has a random part.
        let step = one.step.as_deref().filter(|_| one.event_status.is_some()).map(batch_of);
        let name = (
            one.consumer.clone(),
            one.event_status.map(|status| (KINDS.iter().position(|kind| *kind == one.kind), status)),
            step.map(str::to_owned),
            one.pattern.clone(),
        );
        let first = || (Group { count: 0, replayable: 0, ..one.clone() }, Shared::default());
        let (group, shared) = groups.entry(name).or_insert_with(first);
        shared.add(&one.error);
        if group.step != one.step {
            group.step = step.map(str::to_owned);
        }
        (group.count, group.replayable) = (group.count + 1, group.replayable + one.replayable);
        (group.since, group.last_at) = (group.since.min(one.since), group.last_at.max(one.last_at));
    }
    let mut groups: Vec<_> =
        groups.into_values().map(|(group, shared)| Group { error: shared.text(), ..group }).collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.last_at));
    groups
}

impl Row for Group {
    const HEAD: &'static [&'static str] = &["COUNT", "STATUS", "CONSUMER", "STEP", "SINCE", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let or_none = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let (count, kind) = (self.count.to_string(), self.event_status.unwrap_or(FINDING).to_owned());
        vec![
            count,
            kind,
            or_none(&self.consumer),
            or_none(&self.step),
            format_time(self.since),
            self.error.clone(),
        ]
    }
}
