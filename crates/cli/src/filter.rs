//! The filters that `failures`, `list`, `replay`, `cancel`, `discard` and `dismiss` share.

use std::sync::Once;

use chrono::{DateTime, Datelike as _, Utc};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use pushonce::inbox::{EventRow, EventStatus, Finding, Inbox, Listing, Query};
use pushonce_core::__private::is_step_or_item;

use crate::output::{escape, print_error, warn};
use crate::pattern::contains;
use crate::scan::Scan;
use crate::{BoxError, duration};

const ALL_CLEAR: &str = "Nothing needs attention.\nA message that never reached the service may still be in its \
    subscription or its dead-letter topic.";
const WITHOUT_CONSUMER: &str =
    "--consumer leaves out dead letters whose consumer is unknown. Omit it to see them";
const SCAN_HINT: &str =
    "A crash is listed once its lease expires. --scan also finds crashes without a stored request.";

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Filter {
    /// Only events of this consumer
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// Only events with one of these statuses
    #[arg(long = "status", value_name = "STATUS", value_delimiter = ',', value_parser = parse_status())]
    pub(crate) statuses: Vec<EventStatus>,
    #[command(flatten)]
    pub(crate) details: Details,
}

/// The part of a [`Filter`] that is about an event's runs.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Details {
    /// Only failures whose error contains this text, in any case; * stands for an id or a number
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only events that fail or wait in this step, or in an item of this batch
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
    /// Only events with a run since this time: 2h (ago), 2026-01-31 or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<DateTime<Utc>>,
    /// Only events that began before this time; a date means the start of that day, in UTC
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    until: Option<DateTime<Utc>>,
    #[command(flatten)]
    pub(crate) scan: Scan,
}

impl Details {
    pub(crate) fn has_step(&self) -> bool {
        self.step.is_some()
    }

    /// The name may be typed as it is printed, with its invisible characters escaped.
    fn matches_step(&self, step: Option<&str>) -> bool {
        let Some(wanted) = self.step.as_deref().map(escape) else { return true };
        step.is_some_and(|step| is_step_or_item(&escape(step), &wanted))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.error.is_none() && self.step.is_none() && self.since.is_none() && self.until.is_none()
    }
}

impl Filter {
    pub(crate) fn is_empty(&self) -> bool {
        self.consumer.is_none() && self.statuses.is_empty() && self.details.is_empty()
    }

    /// The failures and findings that match, newest first.
    pub(crate) async fn failures(&self, inbox: &Inbox) -> Result<Listing, BoxError> {
        let is_no_failure =
            |status: &&EventStatus| !status.needs_attention() && **status != EventStatus::Stale;
        if let Some(status) = self.statuses.iter().find(is_no_failure) {
            return Err(format!("`{status}` is no failure: use `pushonce list --status {status}`").into());
        }
        let mut listed = match self.details.scan.is_wanted() {
            true => inbox.scan(self.details.scan.show_progress()).await?,
            false => inbox.failures().await?,
        };
        listed.unreadable.iter().for_each(|error| print_error(error));
        listed.found.retain(self.matcher());
        listed.findings.retain(|finding| self.matches_finding(finding));
        Ok(listed)
    }

    /// All failures that match, and up to `limit` other events. Without `--status`, those are the running and waiting
    /// ones. Unless it scans, it reads up to `max_records` for closed keys.
    pub(crate) async fn events(
        &self,
        inbox: &Inbox,
        limit: usize,
        max_records: usize,
    ) -> Result<Listing, BoxError> {
        let (matches, has_statuses, scans) =
            (self.matcher(), !self.statuses.is_empty(), self.details.scan.is_wanted());
        let has_no_index =
            |status: &EventStatus| !status.needs_attention() && *status != EventStatus::Waiting;
        let is_wanted = move |event: &EventRow| {
            let is_open = event.is_failure() || event.status <= EventStatus::Waiting;
            (is_open || has_statuses) && matches(event)
        };
        let max_records = match self.statuses.iter().any(has_no_index) {
            true if scans => usize::MAX,
            true => max_records,
            false => 0,
        };
        let scans = scans
            && (self.statuses.is_empty() || self.statuses.iter().any(|status| status.needs_attention()));
        let query = Query { is_wanted: Box::new(is_wanted), limit, scans, max_records };
        let mut events = inbox.events(query, self.details.scan.show_progress()).await?;
        events.findings.retain(|finding| self.matches_finding(finding));
        events.unreadable.iter().for_each(|error| print_error(error));
        Ok(events)
    }

    /// What a list of failures may have left out.
    pub(crate) fn coverage(&self) -> String {
        if self.details.scan.is_wanted() { String::new() } else { format!("{SCAN_HINT}\n") }
    }

    pub(crate) fn no_failure(&self) -> String {
        let verdict = if self.is_empty() { ALL_CLEAR } else { "No open failure matches." };
        format!("{verdict}\n{}", self.coverage())
    }

    /// A finding has no status of its own, so `--status` leaves all of them out.
    fn matches_finding(&self, Finding { key, step, detail, found_at, .. }: &Finding) -> bool {
        let wanted = &self.details;
        self.statuses.is_empty()
            && self.consumer.as_ref().is_none_or(|consumer| key.consumer().as_str() == consumer)
            && wanted.error.as_ref().is_none_or(|error| contains(detail, Some(key), error))
            && wanted.matches_step(Some(step))
            && wanted.since.is_none_or(|since| *found_at >= since)
            && wanted.until.is_none_or(|until| *found_at < until)
    }

    /// Like [`matches`](Self::matches), but warns once if only `--consumer` hides a dead letter that has no consumer.
    fn matcher(&self) -> impl Fn(&EventRow) -> bool + use<> {
        let (filter, others, warning) = (self.clone(), Self { consumer: None, ..self.clone() }, Once::new());
        move |event| {
            if filter.consumer.is_some() && event.consumer.is_none() && others.matches(event) {
                warning.call_once(|| warn(WITHOUT_CONSUMER));
            }
            filter.matches(event)
        }
    }

    fn matches(&self, event: &EventRow) -> bool {
        let Details { error, since, until, .. } = &self.details;
        let has_error =
            |wanted: &String| event.is_failure() && contains(&event.detail, event.key.as_ref(), wanted);
        (self.consumer.is_none() || event.consumer == self.consumer)
            && (self.statuses.is_empty() || self.statuses.contains(&event.status))
            && error.as_ref().is_none_or(has_error)
            && self.details.matches_step(event.step.as_deref())
            && since.is_none_or(|since| event.last_at >= Some(since))
            && until.is_none_or(|until| event.since < Some(until))
    }
}

fn status_named(name: &str) -> Option<EventStatus> {
    EventStatus::ALL.iter().copied().find(|status| status.name() == name)
}

fn parse_status() -> impl TypedValueParser<Value = EventStatus> {
    let names = EventStatus::ALL.iter().map(|status| status.name());
    PossibleValuesParser::new(names).try_map(|name| status_named(&name).ok_or("no status"))
}

/// Takes the times that the CLI prints too. One without an offset is in UTC.
pub(crate) fn parse_time(text: &str) -> Result<DateTime<Utc>, &'static str> {
    let text = if text.trim() == "now" { "0s" } else { text.trim() };
    let with_offset =
        ["", "Z", ":00Z", "T00:00:00Z"].iter().find_map(|rest| format!("{text}{rest}").parse().ok());
    // A bare number may be a date, a Unix time or seconds.
    let span = duration::parse(text.strip_suffix(" ago").unwrap_or(text))
        .ok()
        .filter(|_| text.ends_with(char::is_alphabetic));
    with_offset
        // chrono takes the `27` of `27-01-04` for a year.
        .filter(|time: &DateTime<Utc>| time.year() >= 1970)
        .or_else(|| Utc::now().checked_sub_signed(chrono::Duration::from_std(span?).ok()?))
        .ok_or("expected a time such as 2h (ago), 2026-01-31 or 2026-01-31T12:00:00Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_meant_or_refused() {
        for text in
            [" 2027-01-01 ", "2027-01-01T00:00", "2027-01-01 00:00:00 UTC", "2027-01-01T01:00:00+01:00"]
        {
            assert_eq!(parse_time(text).unwrap().to_rfc3339(), "2027-01-01T00:00:00+00:00", "{text}");
        }
        for text in ["2028", "0900", "20270101", "1798761600", "27-01-04", "04-01-27", "27-01-04T10:00:00Z"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
        for (text, seconds) in [("now", 0), ("1h30m", 5400), ("900s", 900), ("2h ago", 7200)] {
            let (before, time) = (Utc::now(), parse_time(text).unwrap() + chrono::Duration::seconds(seconds));
            assert!((before..=Utc::now()).contains(&time), "{text}");
        }
    }
}
