//! `pushonce failures`, and the filters that it shares with `keys list` and `replay`.

pub(crate) mod failure;
mod group;
mod pattern;

use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use clap::Args;
use pushonce::inbox::Inbox;

use self::failure::Failure;
use crate::list::print_rows;
use crate::output::print_error;
use crate::scan::Scan;
use crate::store::StoreArgs;
use crate::{BoxError, Output, duration};

/// Shows what needs attention, grouped by handler, step and error
///
/// `keys list --state failed` lists the keys, and `replay` runs them again.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Failures {
    #[command(flatten)]
    store: StoreArgs,
    /// Only failures of this consumer
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    #[command(flatten)]
    filter: FailureFilter,
}

const HELP: &str = "\
With --json it prints one object per line:
  consumer, step
  kind            failing (its sender may retry), stuck (no result), dead-lettered, lost (at most once),
                  incomplete (acked although a step failed)
  pattern         the error, with * for ids and numbers
  count, replayable, since, last_at";

#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct FailureFilter {
    /// Only failures whose error or pattern contains this text, in any case
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only failures in this step
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
    /// Only failures with a run since this time: 2h (ago), 2026-01-31 or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<DateTime<Utc>>,
    /// Only failures that began before this time
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    until: Option<DateTime<Utc>>,
    #[command(flatten)]
    pub(crate) scan: Scan,
}

impl Failures {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let failures = self.filter.find(&Inbox::new(self.store.open()?), self.consumer.as_deref()).await?;
        print_rows(self.store.json, &group::group(failures), self.filter.nothing_found())
    }
}

impl FailureFilter {
    /// The open failures that match, newest first.
    pub(crate) async fn find(&self, inbox: &Inbox, consumer: Option<&str>) -> Result<Vec<Failure>, BoxError> {
        let listed = match self.scan.is_wanted() {
            true => inbox.scan(self.scan.show_progress()).await?,
            false => inbox.failures().await?,
        };
        listed.unreadable.iter().for_each(|error| print_error(error));
        let mut failures: Vec<_> = listed.found.into_iter().map(Failure::from).collect();
        failures.retain(|failure| {
            self.matches(failure) && consumer.is_none_or(|name| failure.consumer.as_deref() == Some(name))
        });
        Ok(failures)
    }

    /// Whether it asks for something that only a failure has.
    pub(crate) fn is_about_failures(&self) -> bool {
        self.error.is_some() || self.step.is_some() || self.since.is_some() || self.until.is_some()
    }

    pub(crate) fn nothing_found(&self) -> &'static str {
        match self.scan.is_wanted() {
            true => "No open failure matches.\n",
            false => "No open failure matches. --scan also finds crashed runs without a stored request.\n",
        }
    }

    fn matches(&self, failure: &Failure) -> bool {
        let has_error = |wanted: &String| {
            [&failure.error, &failure.pattern]
                .iter()
                .any(|text| text.to_lowercase().contains(&wanted.to_lowercase()))
        };
        self.error.as_ref().is_none_or(has_error)
            && self.step.as_ref().is_none_or(|step| failure.step.as_ref() == Some(step))
            && self.since.is_none_or(|since| failure.last_at >= Some(since))
            && self.until.is_none_or(|until| failure.since < Some(until))
    }
}

/// Takes the times that the CLI prints too. One without an offset is in UTC.
fn parse_time(text: &str) -> Result<DateTime<Utc>, &'static str> {
    let text = text.trim();
    let ago = || Utc::now().checked_sub_signed(chrono::Duration::from_std(duration::parse(text).ok()?).ok()?);
    let plain = text.trim_end_matches("UTC").trim_end().replacen('T', " ", 1);
    let local = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&plain, format).ok());
    let local = local.or_else(|| plain.parse::<NaiveDate>().ok()?.and_hms_opt(0, 0, 0));
    (DateTime::parse_from_rfc3339(text).ok().map(|time| time.to_utc()))
        .or(local.map(|time| time.and_utc()))
        .or_else(ago)
        .ok_or("expected a time such as 2h (ago), 2026-01-31 or 2026-01-31T12:00:00Z")
}
