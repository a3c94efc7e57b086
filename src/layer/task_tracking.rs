//! Updates the status of a task (a submitted job) through the layer's `Follow`. A panic or timeout there becomes an error.

use std::sync::Arc;
use std::time::Duration;

use super::config::Config;
use super::read::key::{Event, task_id};
use super::rejection::Rejection;
use super::request::RequestWriter;
use crate::follow::{End, Follow, Wanted};
use crate::inbox::storage::request::Source;
use pushonce_core::execution::Job;
use pushonce_core::lease::{Inspected, RunError, Skip, Status};
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::time::{NoAnswer, answer_within};
use pushonce_core::{random, task};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Rejects the event if its task was cancelled, or is past its deadline to start. Work that started in time may finish.
pub(super) async fn check_wanted(config: &Config, event: &Event) -> Result<(), Rejection> {
    let (Some(follow), Some(id), Some(Job { entry, .. })) = (&config.follow, &event.task_id, &event.job)
    else {
        return Ok(());
    };
    let data = event.delivery.data()?;
    let (why, late) =
        match with_timeout(|| follow.wanted(id, &data)).await.map_err(Rejection::TaskUnavailable)? {
            Wanted::Conflict => return Err(Rejection::Conflict),
            Wanted::Yes => return Ok(()),
            Wanted::No { why } => (why, false),
            Wanted::Late { why } => (why, true),
        };
    let inspected = with_timeout(|| Box::pin(async { Ok(entry.store.inspect(&entry.key).await?) })).await;
    match inspected.map_err(Rejection::TaskUnavailable)? {
        // The work has already run, but a crash may have left the task's status behind. Let the event continue as a
        // duplicate, which updates the task.
        Some(Inspected { status: Status::Done { .. } | Status::Started { .. }, .. }) => return Ok(()),
        // The deadline to start has passed, but the work started in time and is waiting for a timer. Let it finish.
        Some(Inspected { record, .. }) if record.parked().is_some() && late => return Ok(()),
        Some(Inspected { status: Status::Held { left }, record, .. }) if record.parked().is_none() => {
            return Err(RunError::Skipped(Skip::InProgress { left }).into());
        }
        // Work that started before its deadline, and then crashed or failed, may be retried after the deadline.
        Some(Inspected { status: Status::Lapsed, .. }) if late => return Ok(()),
        Some(Inspected { status: Status::Released, record, .. })
            if late && (record.runs > 0 || !record.data.is_empty()) =>
        {
            return Ok(());
        }
        _ => {}
    }
    with_timeout(|| follow.ended(id, End::Skipped)).await.map_err(Rejection::TaskUnavailable)?;
    Err(Rejection::Unwanted { why })
}

/// Reopens the task for a replay, and checks that it still wants a replay or a wake. An incomplete event was acked as a
/// success, so its task stays completed.
pub(super) async fn resume(writer: &RequestWriter, event: &Event) -> Result<(), Rejection> {
    let is_incomplete = writer.open_record().is_some_and(|own| own.source == Source::Incomplete);
    let follow = writer.config().follow.as_deref().filter(|_| writer.is_restored() && !is_incomplete);
    let Some(follow) = follow else { return Ok(()) };
    if let Some(id) = task_id(follow, &event.delivery).filter(|_| !writer.is_wake()) {
        let data = event.delivery.data()?;
        let resume =
            async { if follow.knows(id, &data).await? { follow.redriven(id).await } else { Ok(()) } };
        with_timeout(|| Box::pin(resume)).await.map_err(Rejection::TaskUnavailable)?;
    }
    check_wanted(writer.config(), event).await
}

/// Updates the task with the result of its work. `is_recorded` is true if the result is saved with the key. In that case a
/// failed update can be left to the sender's redelivery, which is a duplicate and only updates the task. Without a saved
/// result, a redelivery would run the handler again, so a failed update is retried in the background.
pub(super) async fn record_end(
    follow: &Arc<dyn Follow>,
    id: &str,
    end: End,
    is_recorded: bool,
) -> Result<(), BoxError> {
    let Err(error) = with_timeout(|| follow.ended(id, end.clone())).await else { return Ok(()) };
    if !is_recorded {
        task::go_on(retry_ended(follow.clone(), id.to_owned(), end));
    }
    Err(NotUpdated(error).into())
}

async fn retry_ended(follow: Arc<dyn Follow>, id: String, end: End) {
    let mut backoff = Duration::from_secs(1);
    while !task::draining() {
        tokio::time::sleep(random::jitter(backoff)).await;
        if with_timeout(|| follow.ended(&id, end.clone())).await.is_ok() {
            return;
        }
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the work has ended, but its task could not be updated")]
struct NotUpdated(#[source] BoxError);

async fn with_timeout<'a, T>(
    call: impl FnOnce() -> BoxFuture<'a, Result<T, BoxError>>,
) -> Result<T, BoxError> {
    answer_within(CALL_TIMEOUT, async || call().await).await.unwrap_or_else(|why| {
        Err(match why {
            NoAnswer::Panicked => "`Follow` panicked".into(),
            NoAnswer::TimedOut => format!("no response within {CALL_TIMEOUT:?}").into(),
        })
    })
}
