//! Groups failures and findings by handler, step and error.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use pushonce::inbox::Finding;
use serde::Serialize;
use serde_json::{Value, json};

use super::failure::Failure;
use super::pattern::{Shared, pattern};
use crate::output::format_time;
use crate::rows::Row;

const FINDING: &str = "finding";

/// Scripts depend on the names of these fields.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Group {
    consumer: Option<String>,
    kind: Value,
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

impl From<Failure> for Group {
    fn from(failure: Failure) -> Self {
        let replayable = failure.can_replay().into();
        let Failure { consumer, kind, status, step, error, pattern, since, last_at, .. } = failure;
        let (kind, event_status) = (json!(kind), Some(status.name()));
        Self { consumer, kind, event_status, step, error, pattern, count: 1, replayable, since, last_at }
    }
}

impl From<Finding> for Group {
    fn from(Finding { key, step, detail, found_at, .. }: Finding) -> Self {
        Self {
            consumer: Some(key.consumer().to_string()),
            kind: json!(FINDING),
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
pub(super) fn group(failures: Vec<Failure>, findings: Vec<Finding>) -> Vec<Group> {
    let mut groups = BTreeMap::new();
    let failures = failures.into_iter().map(|one| (Some((one.kind, one.status)), Group::from(one)));
    for (kind, one) in failures.chain(findings.into_iter().map(|one| (None, Group::from(one)))) {
        // A finding's text names its step, which differs for each key if the name has a random part.
        let step = one.step.clone().filter(|_| kind.is_some());
        let name = (one.consumer.clone(), kind, step, one.pattern.clone());
        let first = || (Group { count: 0, replayable: 0, ..one.clone() }, Shared::default());
        let (group, shared) = groups.entry(name).or_insert_with(first);
        shared.add(&one.error);
        group.step.take_if(|step| one.step.as_ref() != Some(step));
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
