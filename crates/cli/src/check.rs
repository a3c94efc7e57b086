//! `pushonce check`: checks that a subscription has enough delivery attempts.

use std::time::Duration;

use clap::Args;
use pushonce::sizing::Sizing;

use crate::check_report::{Finding, Report};
use crate::duration;
use crate::output::render;
use crate::{BoxError, Output};

/// Checks that a subscription has enough delivery attempts, and says how long they last.
///
/// Times are seconds, or have a unit: 900, 900s, 15m, 1h, 7d. The defaults are those of the Terraform module.
///
/// Exit codes: 0 if the settings pass (there may be warnings), 1 if they fail.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Prints JSON
    #[arg(long)]
    json: bool,
    /// Treats warnings as failures
    #[arg(long)]
    strict: bool,
    /// Lease duration [default: 30]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    lease: Option<Duration>,
    /// Handler timeout [default: 540]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    time_limit: Option<Duration>,
    /// Deduplication window [default: 7d, or the retention if that is longer]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Ack deadline [default: 600]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ack_deadline: Option<Duration>,
    /// Minimum retry delay [default: 10]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    min_backoff: Option<Duration>,
    /// Maximum retry delay [default: 600]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    max_backoff: Option<Duration>,
    /// Attempts before dead-lettering [default: 100, or as many as fit the retention]
    #[arg(long, value_name = "N")]
    max_delivery_attempts: Option<u32>,
    /// Retention of unacked messages [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    retention: Option<Duration>,
}

impl Check {
    pub(crate) fn run(&self) -> Result<Output, BoxError> {
        let defaults = Sizing::default();
        let mut sizing = Sizing {
            lease: self.lease.unwrap_or(defaults.lease),
            time_limit: self.time_limit.unwrap_or(defaults.time_limit),
            ttl: self.ttl.unwrap_or(defaults.ttl.max(self.retention.unwrap_or_default())),
            ack_deadline: self.ack_deadline.unwrap_or(defaults.ack_deadline),
            min_backoff: self.min_backoff.unwrap_or(defaults.min_backoff),
            max_backoff: self.max_backoff.unwrap_or(defaults.max_backoff),
            retention: self.retention.unwrap_or(defaults.retention),
            ..defaults
        };
        sizing.max_delivery_attempts = self.max_delivery_attempts.unwrap_or(sizing.most_attempts());
        let findings: Vec<_> = sizing.findings().into_iter().map(Finding::from).collect();
        let window = sizing.retry_window();
        let mut report = Report {
            refused: false,
            held_seconds: sizing.held().as_secs(),
            attempts_needed: sizing.attempts_needed(),
            max_delivery_attempts: sizing.max_delivery_attempts,
            findings,
            min_retry_seconds: window.start().as_secs(),
            max_retry_seconds: window.end().as_secs(),
            backoff_warning: sizing.backoff_warning().map(Finding::from),
        };
        let refused = report.all_findings().any(|finding| self.strict || finding.severity == "refused");
        report.refused = refused;
        render(self.json, &report, || report.to_string(), refused)
    }
}
