//! Writes the log line of a delivery, and calls the hooks.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chrono::SecondsFormat;
use tracing::Level;

use crate::delivery::Delivery;
use crate::document;
use crate::layer::config::Config;
use crate::layer::report::Report;
use pushonce_core::__private::{StepEnd, StepLine};
use pushonce_core::chain::{OneLine, chain};
use pushonce_core::lease::Lease;
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::store::record::Receipt;

/// Don't rename this target: users' log filters and alerts match it.
const TARGET: &str = "pushonce::layer::report";

pub(super) fn log(config: &Config, verdict: Verdict, report: &Report<'_>) {
    let message_id = report.delivery.and_then(Delivery::message_id).map(|id| report.id_shown(id));
    let completed_by = report.receipt().and_then(|receipt| receipt.message.as_deref());
    let completed_by = completed_by.map(|id| report.id_shown(id));
    let gaps = Gaps::of(report);
    // A macro, because `tracing` needs a constant level.
    macro_rules! event {
        ($level:expr) => {
            tracing::event!(
                target: TARGET,
                $level,
                event = report.outcome.name(),
                status = report.status,
                handler_status = report.handler_status,
                consumer = %report.consumer,
                key = report.key_shown(),
                message_id = message_id.as_deref(),
                subscription = report.delivery.and_then(Delivery::subscription),
                delivery_attempt = report.delivery.and_then(Delivery::attempt),
                message_age_seconds = report.message_age().map(seconds),
                fence = report.lease.map(Lease::fence),
                history = report.history().map(|(name, _)| name),
                runs = report.history().map(|(_, runs)| runs),
                lease_left_seconds = report.lease.map(|lease| seconds(lease.left())),
                completed_by = completed_by.as_deref(),
                completed_by_subscription = report.receipt().and_then(|receipt| receipt.delivery.as_deref()),
                completed_at = report.receipt().map(at),
                step = report.failed_step(),
                failed_steps = gaps.as_ref().map(|gaps| gaps.failed),
                skipped_steps = gaps.as_ref().map(|gaps| gaps.skipped),
                replay = report.delivery.is_some_and(Delivery::is_replay).then_some(true),
                error = report.error_shown(),
                "{}",
                Line(report, gaps.as_ref()),
            )
        };
    }
    match verdict.level() {
        Level::ERROR => event!(Level::ERROR),
        Level::WARN => event!(Level::WARN),
        Level::INFO => event!(Level::INFO),
        _ => event!(Level::DEBUG),
    }
    for (outcome, hook) in &config.hooks {
        if *outcome != report.outcome {
            continue;
        }
        let failed = match catch_unwind(AssertUnwindSafe(|| hook(report))) {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => chain(&*error),
            Err(panic) => pushonce_core::execution::panic_message(&*panic),
        };
        let failed = report.hidden_in(&failed);
        tracing::warn!(target: TARGET, outcome = %report.outcome, failed, "a hook failed; the response stays the same");
    }
}

/// The steps that a run has gone on without: those with an accepted or a permanent failure, and recorded ones it left out.
struct Gaps {
    failed: usize,
    skipped: usize,
    example: String,
}

impl Gaps {
    /// `None` if there are none, or if the run has neither succeeded nor parked.
    fn of(report: &Report<'_>) -> Option<Self> {
        let lease = report.lease.filter(|lease| lease.holder().may_have_steps())?;
        let has_failed =
            |step: &StepLine| matches!(step.end, StepEnd::Accepted | StepEnd::Failed) && !step.is_skipped;
        let steps = match report.outcome {
            Outcome::Ran => lease.holder().story(|step| has_failed(step) || step.is_skipped),
            Outcome::Waiting => lease.holder().story(has_failed),
            _ => return None,
        };
        let example = match steps.iter().min_by_key(|(step, _)| step.is_skipped)? {
            (step, _) if step.is_skipped => format!("it left out the recorded step `{}`", step.name),
            (step, error) => {
                format!("its step `{}` failed: {}", step.name, error.as_deref().unwrap_or("it was dropped"))
            }
        };
        let skipped = steps.iter().filter(|(step, _)| step.is_skipped).count();
        Some(Self { failed: steps.len() - skipped, skipped, example: report.hidden_in(&example) })
    }
}

/// The message of the log line: `failed orders:po-1: the handler returned 500`.
struct Line<'a>(&'a Report<'a>, Option<&'a Gaps>);

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.outcome.name())?;
        if let Some(key) = self.0.key_shown() {
            write!(f, " {}", OneLine(&key))?;
        }
        if let Some(error) = self.0.error_shown() {
            write!(f, ": {}", OneLine(&error))?;
        }
        self.1.map_or(Ok(()), |gaps| write!(f, "; {}", OneLine(&gaps.example)))
    }
}

fn seconds(time: Duration) -> f64 {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)).as_secs_f64()
}

fn at(receipt: &Receipt) -> String {
    document::time(receipt.at).to_rfc3339_opts(SecondsFormat::Micros, true)
}
