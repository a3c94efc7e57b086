//! Turns a message into a dead letter, if its handler rejects it or it has failed too often.

use chrono::SecondsFormat;

use super::context::Run;
use super::end::RunEnd;
use super::handler::Unsuccessful;
use super::republish::{InvalidMessage, RepublishError, copy_message, prove, publish};
use crate::inbox::storage::request::Source;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::publish::{MAX_VALUE_BYTES, Message};
use crate::pubsub::dead_letter::{
    CONSUMER, DELIVERY_COUNT, KEY, PUBLISH_TIME, REASON, SOURCE_MESSAGE_ID, SUBSCRIPTION,
    SUBSCRIPTION_PROJECT,
};
use pushonce_core::__private::{Point, UnfinishedStep};
use pushonce_core::chain::chain;
use pushonce_core::key::hidden;
use pushonce_core::lease::{DeadLetter, History, Lease, Rejected, UnconfirmedClaim};
use pushonce_core::store::BoxError;

/// A run that crashes can't create a dead letter. So if the last run crashed and `max_failures` is reached, this returns an
/// error, and the current run creates the dead letter without calling the handler.
pub(super) async fn check_failures(max: u32, event: &Event, lease: &Lease) -> Result<(), Unsuccessful> {
    let is_due = matches!(lease.history(), History::Unknown { .. }) && !event.delivery.is_replay();
    let has_used_all = is_due && lease.holder().failed_runs().await >= max;
    if has_used_all { Err(Unsuccessful::TooManyFailures) } else { Ok(()) }
}

/// Makes the event a dead letter if its handler has rejected it, or if `max_failures` is reached. Pass `None` as
/// `max_failures` if this failure doesn't count. Returns how the run has ended (`None` if no dead letter is due), and the
/// error with which to release or reject the key.
pub(super) async fn give_up_if_due(
    run: &mut Run<'_>,
    failed: Unsuccessful,
    max_failures: Option<u32>,
) -> (Option<RunEnd>, BoxError) {
    let Run { config, event, lease, .. } = *run;
    let has_run = !matches!(failed, Unsuccessful::TooManyFailures);
    let failures = match lease.filter(|_| max_failures.is_some()) {
        Some(lease) => lease.holder().failed_runs().await.saturating_add(has_run.into()),
        None => 0,
    };
    let failed = failed.into_error();
    let held_back = lease.and_then(|lease| lease.holder().steps()?.held_back);
    let (source, reason) = match held_back.or_else(|| Some(DeadLetter::find(&*failed)?.reason)) {
        _ if !config.gives_up || (config.dead_letters.is_none() && !config.stores_dead_letters()) => {
            return (None, failed);
        }
        Some(reason) => (Source::Handler, reason),
        None if max_failures.is_some_and(|max| failures >= max) => {
            lease.inspect(|lease| lease.holder().pass(Point::GiveUp));
            (Source::Failures, format!("gave up after {failures} failed runs"))
        }
        // Pub/Sub would forward the message now. A stored dead letter needs no `receive`, and keeps its request.
        None if config.stores_dead_letters()
            && !event.delivery.is_restored()
            && config.max_attempts.is_some_and(|max| event.delivery.attempt() >= Some(max)) =>
        {
            (Source::Failures, "gave up at Pub/Sub's last delivery attempt".to_owned())
        }
        None => {
            lease
                .filter(|_| max_failures.is_some())
                .inspect(|lease| lease.holder().pass(Point::CountedFailure));
            return (None, failed);
        }
    };
    match give_up(run, source, &reason[..reason.floor_char_boundary(MAX_VALUE_BYTES)]).await {
        Ok(()) => (Some(RunEnd::GivenUp), Rejected { source: failed }.into()),
        Err(UnconfirmedClaim::Committed) => (None, failed),
        Err(UnconfirmedClaim::Unknown(why)) => (
            Some(RunEnd::NotGivenUp),
            RepublishError { what: "not sent to the dead letters", why, source: failed }.into(),
        ),
    }
}

/// Records a step that has not finished although the handler's transaction has completed the key.
pub(super) fn record_incomplete(Run { event, lease, .. }: &Run<'_>, step: UnfinishedStep) {
    // If the step began after the commit, the delivery's log line reports it.
    if lease.and_then(|lease| lease.holder().steps()?.late).is_none() {
        tracing::warn!(
            target: "pushonce::layer::handler",
            event = "incomplete",
            key = event.key().map(ToString::to_string),
            step = step.name,
            error = hidden(event.key(), &step.cause),
            "the handler has committed its key, so its unfinished step is not retried"
        );
    }
    lease.inspect(|lease| lease.holder().report().incomplete = Some(step));
}

/// Stores and publishes a dead letter. It first renews the lease, so a run that has lost its key does neither.
pub(super) async fn give_up(run: &mut Run<'_>, source: Source, reason: &str) -> Result<(), UnconfirmedClaim> {
    let Run { config, event, lease, .. } = *run;
    let not_stored = |error| UnconfirmedClaim::Unknown(chain(&error));
    if let Some(lease) = lease.filter(|_| config.stores_dead_letters()) {
        lease.holder().retain_for_request(run.writer.id(event), run.writer.tag(event)).await;
    }
    let limit = prove(lease).await?;
    if let Some(lease) = lease {
        lease.holder().retain_steps().await.map_err(not_stored)?;
    }
    if config.stores_dead_letters() {
        run.writer.give_up(event, source, reason).await.map_err(not_stored)?;
    }
    let Some((publisher, topic)) = &config.dead_letters else {
        return Ok(());
    };
    publish(&**publisher, topic, dead_letter(config, event, reason), limit).await
}

/// Copies the message, and adds both Pub/Sub's and pushonce's dead-letter attributes.
fn dead_letter(config: &Config, event: &Event, reason: &str) -> Result<Message, InvalidMessage> {
    let delivery = &event.delivery;
    let fields = delivery.receipt_fields();
    let (project, subscription) = delivery.subscription().and_then(split_subscription).unzip();
    let published = delivery.publish_time().map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, false));
    let set = [
        (DELIVERY_COUNT, Some(delivery.attempt().unwrap_or(1).to_string())),
        (SUBSCRIPTION, subscription.map(str::to_owned)),
        (SUBSCRIPTION_PROJECT, project.map(str::to_owned)),
        (PUBLISH_TIME, published),
        (REASON, Some(reason.to_owned())),
        (CONSUMER, Some(config.consumer.to_string())),
        (KEY, event.key().map(|key| key.text().to_owned())),
        (SOURCE_MESSAGE_ID, fields.message.map(|id| id.to_string())),
    ];
    copy_message(
        config,
        delivery,
        set.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))),
    )
}

fn split_subscription(full: &str) -> Option<(&str, &str)> {
    full.strip_prefix("projects/")?.split_once("/subscriptions/")
}
