//! Applies the rules of `pushonce check` to the times of a real subscription.

use std::time::Duration;

use clap::Args;
use google_cloud_pubsub::model::Subscription;
use pushonce::sizing::Sizing;

use super::cloud_run::Service;
use super::dead_letter;
use super::report::{Checked, Verdict};
use super::resources::Deployment;
use super::subscription::update_command;
use crate::duration;

const MAX_ACK_DEADLINE: Duration = Duration::from_secs(600);
// What Pub/Sub uses for a field that is not set.
const DEFAULT_ACK_DEADLINE_SECONDS: u32 = 10;
const DEFAULT_ATTEMPTS: u32 = 5;
const DEFAULT_MIN_BACKOFF: Duration = Duration::from_secs(10);
const DEFAULT_MAX_BACKOFF: Duration = Duration::from_secs(600);
const DEFAULT_RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The times that a handler may set in its code, where no API shows them.
#[derive(Debug, Args)]
pub(super) struct HandlerTimes {
    /// Lease duration [default: the service's PUSHONCE_LEASE_SECONDS, or 30]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, requires = "subscription")]
    lease: Option<Duration>,
    /// Handler timeout [default: the service's PUSHONCE_TIME_LIMIT_SECONDS, or 15m]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, requires = "subscription")]
    time_limit: Option<Duration>,
    /// Deduplication window [default: the service's PUSHONCE_TTL_SECONDS, or 7d]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, requires = "subscription")]
    ttl: Option<Duration>,
}

pub(super) fn check_ack_deadline(deployment: &Deployment<'_>, times: &HandlerTimes) -> Checked {
    let subscription = deployment.subscription()?;
    let Sizing { ack_deadline, time_limit, .. } = sizing_of(subscription);
    if ack_deadline < MAX_ACK_DEADLINE {
        let time_limit =
            handler_time(deployment, times.time_limit, "PUSHONCE_TIME_LIMIT_SECONDS")?.unwrap_or(time_limit);
        let request_timeout = deployment.service().ok().and_then(Service::request_timeout);
        let longest = request_timeout.map_or(time_limit, |timeout| timeout.min(time_limit));
        if ack_deadline < longest {
            return Err(Verdict::warning(
                format!(
                    "Pub/Sub disconnects and redelivers after {ack_deadline:?}, but a request may take {longest:?}"
                ),
                update_command(subscription, &format!("--ack-deadline={}", MAX_ACK_DEADLINE.as_secs())),
            ));
        }
    }
    Ok(Verdict::passed(format!("Pub/Sub waits {ack_deadline:?} for a response")))
}

pub(super) fn check_retry_policy(deployment: &Deployment<'_>) -> Checked {
    let subscription = deployment.subscription()?;
    let Sizing { min_backoff, max_backoff, .. } = sizing_of(subscription);
    if min_backoff.is_zero() {
        return Err(Verdict::failed(
            "redelivery is immediate, so a held key uses up all attempts within seconds",
            update_command(subscription, "--min-retry-delay=10s --max-retry-delay=600s"),
        ));
    }
    Ok(Verdict::passed(format!("backs off from {min_backoff:?} to {max_backoff:?}")))
}

pub(super) fn check_attempts(deployment: &Deployment<'_>, times: &HandlerTimes) -> Checked {
    let sizing = sizing_with_handler(deployment, times)?;
    apply_rule(&sizing, "backoff")?;
    let minutes = sizing.retry_window().start().as_secs() / 60;
    Ok(Verdict::passed(format!("the attempts last at least {minutes} minutes, which outlasts a held key")))
}

fn sizing_with_handler(deployment: &Deployment<'_>, times: &HandlerTimes) -> Result<Sizing, Verdict> {
    let subscription = deployment.subscription()?;
    dead_letter::topic(subscription)?;
    check_retry_policy(deployment).map_err(|_| Verdict::blocked_by("subscription.retry-policy"))?;
    let mut sizing = sizing_of(subscription);
    sizing.lease = handler_time(deployment, times.lease, "PUSHONCE_LEASE_SECONDS")?.unwrap_or(sizing.lease);
    sizing.time_limit = handler_time(deployment, times.time_limit, "PUSHONCE_TIME_LIMIT_SECONDS")?
        .unwrap_or(sizing.time_limit);
    Ok(sizing)
}

pub(super) fn check_retention(deployment: &Deployment<'_>) -> Checked {
    let subscription = deployment.subscription()?;
    dead_letter::topic(subscription)?;
    let sizing = sizing_of(subscription);
    apply_rule(&sizing, "retention")?;
    Ok(Verdict::passed(format!("a retention of {:?} outlasts all attempts", sizing.retention)))
}

pub(super) fn check_ttl(deployment: &Deployment<'_>, times: &HandlerTimes) -> Checked {
    let subscription = deployment.subscription()?;
    let mut sizing = sizing_of(subscription);
    sizing.ttl = match handler_time(deployment, times.ttl, "PUSHONCE_TTL_SECONDS")? {
        Some(ttl) => ttl,
        None => {
            sizing.ttl.max(handler_time(deployment, None, "PUSHONCE_RETENTION_SECONDS")?.unwrap_or_default())
        }
    };
    // Messages that the topic retains stay available to the subscription.
    sizing.retention =
        sizing.retention.max(duration(subscription.topic_message_retention_duration).unwrap_or_default());
    apply_rule(&sizing, "ttl")?;
    Ok(Verdict::passed(format!("a ttl of {:?} covers the retention", sizing.ttl)))
}

/// The service checks its handlers at startup against these copies of the subscription's settings.
pub(super) fn check_variables(deployment: &Deployment<'_>) -> Checked {
    let (service, actual) = (deployment.service()?, sizing_of(deployment.subscription()?));
    let mut corrections = Vec::new();
    for (name, actual) in [
        ("PUSHONCE_ACK_DEADLINE_SECONDS", actual.ack_deadline.as_secs()),
        ("PUSHONCE_MIN_BACKOFF_SECONDS", actual.min_backoff.as_secs()),
        ("PUSHONCE_MAX_BACKOFF_SECONDS", actual.max_backoff.as_secs()),
        ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", actual.max_delivery_attempts.into()),
        ("PUSHONCE_RETENTION_SECONDS", actual.retention.as_secs()),
    ] {
        if let Some(declared) = number(service, name)?.filter(|declared| *declared != actual) {
            corrections.push(format!("{name} is {declared}, but the subscription has {actual}"));
        }
    }
    if corrections.is_empty() {
        return Ok(Verdict::passed("no variable of the service contradicts the subscription"));
    }
    Err(Verdict::warning(corrections.join("; "), "give the subscription and the service the same values"))
}

fn apply_rule(sizing: &Sizing, rule: &str) -> Result<(), Verdict> {
    let mut findings = sizing.findings().into_iter().chain(sizing.backoff_warning());
    let Some(finding) = findings.find(|finding| finding.id == rule) else { return Ok(()) };
    let (detail, remedy) = finding.text.split_once("; ").unwrap_or((&finding.text, "see `pushonce check`"));
    Err(if finding.refused { Verdict::failed(detail, remedy) } else { Verdict::warning(detail, remedy) })
}

/// The subscription's times, with the default times of a handler.
fn sizing_of(subscription: &Subscription) -> Sizing {
    let positive = |number: i32| u32::try_from(number).ok().filter(|number| *number > 0);
    let (min_backoff, max_backoff) =
        subscription.retry_policy.as_ref().map_or_else(Default::default, |policy| {
            (
                duration(policy.minimum_backoff).unwrap_or(DEFAULT_MIN_BACKOFF),
                duration(policy.maximum_backoff).unwrap_or(DEFAULT_MAX_BACKOFF),
            )
        });
    let ack_deadline = positive(subscription.ack_deadline_seconds).unwrap_or(DEFAULT_ACK_DEADLINE_SECONDS);
    let dead_letter = subscription.dead_letter_policy.as_ref();
    Sizing {
        ack_deadline: Duration::from_secs(ack_deadline.into()),
        min_backoff,
        max_backoff,
        max_delivery_attempts: dead_letter
            .map_or(0, |policy| positive(policy.max_delivery_attempts).unwrap_or(DEFAULT_ATTEMPTS)),
        retention: duration(subscription.message_retention_duration).unwrap_or(DEFAULT_RETENTION),
        ..Sizing::default()
    }
}

fn duration(field: Option<impl TryInto<Duration>>) -> Option<Duration> {
    field?.try_into().ok()
}

/// The argument, or else the service's variable. `None` means the default.
fn handler_time(
    deployment: &Deployment<'_>,
    argument: Option<Duration>,
    variable: &str,
) -> Result<Option<Duration>, Verdict> {
    if argument.is_some() || !deployment.names_service() {
        return Ok(argument);
    }
    Ok(number(deployment.service()?, variable)?.map(Duration::from_secs))
}

fn number(service: &Service, name: &str) -> Result<Option<u64>, Verdict> {
    match service.variable(name)?.map(str::parse::<u32>) {
        None => Ok(None),
        Some(Ok(number @ 1..)) => Ok(Some(number.into())),
        Some(_) => Err(Verdict::failed(format!("{name} is invalid"), "set it to a whole number above zero")),
    }
}
