//! Groups failures by handler, step and error.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use pushonce::inbox::EventStatus;
use serde::Serialize;

use super::failure::{Failure, Kind, by_name};
use super::pattern::Shared;
use crate::output::format_time;
use crate::rows::Row;

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct Group {
    consumer: Option<String>,
    kind: Kind,
    #[serde(serialize_with = "by_name")]
    event_status: EventStatus,
    step: Option<String>,
    error: String,
    pattern: String,
    count: usize,
    /// How many of them `replay` can run.
    replayable: usize,
    since: Option<DateTime<Utc>>,
    last_at: Option<DateTime<Utc>>,
}

/// The groups, newest first.
pub(super) fn group(failures: Vec<Failure>) -> Vec<Group> {
    let mut groups = BTreeMap::new();
    for failure in failures {
        let can_replay = failure.can_replay();
        let Failure { consumer, kind, status, step, error, pattern, since, last_at, .. } = failure;
        let name = (consumer.clone(), kind, status, step.clone(), pattern.clone());
        let first = Group {
            event_status: status,
            error: String::new(),
            consumer,
            kind,
            step,
            pattern,
            count: 0,
            replayable: 0,
            since,
            last_at,
        };
        let (group, shared) = groups.entry(name).or_insert((first, Shared::default()));
        shared.add(&error);
        group.count += 1;
        group.replayable += usize::from(can_replay);
        (group.since, group.last_at) = (group.since.min(since), group.last_at.max(last_at));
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
        let (count, kind) = (self.count.to_string(), self.event_status.to_string());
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
