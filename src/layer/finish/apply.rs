//! Makes the writes that `plan.rs` has chosen. No other code writes after the key is completed, released or rejected.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use tracing::Instrument as _;

use super::ending::Ending;
use super::plan::{Plan, Write, plan};
use super::replaced::end_replaced;
use super::snapshot::{Request, Snapshot};
use crate::follow::End;
use crate::inbox::change::close::discard_stale;
use crate::inbox::change::tidy::{delete_done, sweep};
use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::progress::ClosedAs;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::layer::read::key::Event;
use crate::layer::request::marker::{UPDATE_TIMEOUT, marker_of, report_remarks, warn_outdated};
use crate::layer::request::{KnownMarker, RequestWriter};
use crate::layer::task_tracking;
use pushonce_core::__private::{DEAD_LETTER_TTL, Mailbox};
use pushonce_core::key::hidden;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Lease;
use pushonce_core::store::{BoxError, StoreError, Stored};
use pushonce_core::task;
use pushonce_core::time::within;

const NEVER_RAN: &str = "a listed event is deleted without a run, because another with its key has succeeded. If it \
    should count, send it again under another key";

pub(in crate::layer) struct Ended {
    pub(in crate::layer) ending: Ending,
    pub(in crate::layer) found: Snapshot,
    pub(in crate::layer) writer: RequestWriter,
    pub(in crate::layer) event: Arc<Event>,
    /// The delivery's error, in the form that may be stored. `None` if there is no error to show to an operator.
    pub(in crate::layer) error: Option<String>,
    /// The result to report to the `follow` task, if any. The flag is true if the key's record already has the result.
    pub(in crate::layer) task_end: Option<(End, bool)>,
}

/// Makes the plan's writes. Fails only if the `follow` task could not be updated. A failed inbox write is only logged.
pub(in crate::layer) async fn apply(
    plan: Plan,
    mut ended: Ended,
    lease: Option<&Lease>,
) -> Result<(), BoxError> {
    let (config, event, task_end) =
        (ended.writer.config().clone(), ended.event.clone(), ended.task_end.take());
    let is_recorded = task_end.as_ref().is_some_and(|(_, is_recorded)| *is_recorded);
    let update_task = async || match (&config.follow, &event.task_id, task_end) {
        (Some(follow), Some(id), Some((end, _))) => {
            task_tracking::record_end(follow, id, end, is_recorded).await
        }
        _ => Ok(()),
    };
    let (first, last) =
        if plan.updates_task_first { (update_task().await, None) } else { (Ok(()), Some(update_task)) };
    // If a wake fails to update its task after the key has recorded the result, the wake is nacked so that its timer retries
    // the update. The retry needs the stored request, so skip the inbox writes, which could delete it.
    if plan.inbox.is_empty() || (first.is_err() && is_recorded) {
        drop(ended);
    } else {
        // Keep the timeout short while a sender waits for its ack. A replay or a wake can afford to wait for the writes.
        let limit = if ended.writer.is_restored() { UPDATE_TIMEOUT * 30 } else { UPDATE_TIMEOUT };
        let executor = Executor {
            ended,
            lease: lease.cloned(),
            completed: lease.and_then(|lease| lease.holder().reported(|report| report.completed.take())),
            latest: None,
            is_deleted: false,
        };
        drop(within(limit, pin!(task::spawn(Box::pin(executor.run(plan.inbox)).in_current_span()))).await);
    }
    if let Some(id) = event.replaced_request(lease).filter(|_| plan.ends_replaced) {
        Box::pin(end_replaced(&config, &event, id, lease.is_some_and(Lease::is_tie))).await;
    }
    match last.filter(|_| plan.updates_task_last) {
        Some(update_task) => update_task().await,
        None => first,
    }
}

struct Executor {
    ended: Ended,
    lease: Option<Lease>,
    /// The record that this run wrote to complete the key. `None` if the run didn't complete it, or the record is unknown.
    completed: Option<Box<Stored>>,
    /// The stored request, read again after a concurrent change has made its deletion fail.
    latest: Option<RequestRecord>,
    is_deleted: bool,
}

enum Next {
    Continue,
    /// The write has not taken effect, so skip the remaining writes, which depend on it.
    Stop,
    PlanAgain(Request),
}

impl Executor {
    async fn run(mut self, writes: Vec<Write>) {
        let mut writes = VecDeque::from(writes);
        while let Some(write) = writes.pop_front() {
            match Box::pin(self.write(write)).await {
                Ok(Next::Continue) => {}
                Ok(Next::Stop) => return,
                Ok(Next::PlanAgain(request)) => {
                    // `CompleteAlias` and `SweepSignals` come earlier in a plan and are done, so don't plan them again.
                    let found =
                        Snapshot { request, has_alias: false, has_signals: false, ..self.ended.found };
                    writes = plan(self.ended.ending, &found).inbox.into();
                }
                Err(error) => {
                    warn_outdated(self.ended.event.key(), &error);
                    writes.retain(|later| *later == Write::MarkIncomplete && write != Write::SweepSignals);
                }
            }
        }
    }

    async fn write(&mut self, write: Write) -> Result<Next, StoreError> {
        let Ended { ending, writer, event, error, .. } = &mut self.ended;
        let (config, event) = (writer.config().clone(), &**event);
        let (store, ttl) = (&config.store, config.settings.ttl);
        let proceed_if = |is_done| if is_done { Next::Continue } else { Next::Stop };
        match (write, event.key(), self.latest.as_ref().or(writer.record())) {
            (Write::CompleteAlias, ..) => return Ok(proceed_if(writer.complete_alias().await)),
            (Write::SweepSignals, Some(key), _) => {
                let Some(signals) = Mailbox::of(store, key)?.sweep().await? else { return Ok(Next::Stop) };
                if let Some(lease) = &self.lease {
                    report_remarks(store, event, lease.holder().audit_signals(&signals)).await;
                }
            }
            (Write::SweepLeftoverSignals, _, Some(own)) => {
                if let Some(key) = own.work_key() {
                    Mailbox::of(store, &key)?.sweep().await?;
                }
            }
            (Write::CloseSignals, Some(key), _) => drop(Mailbox::of(store, key)?.close().await?),
            (Write::FindRequest, ..) => {
                writer.find_earlier(event, None).await?;
                return Ok(Next::PlanAgain(writer.record().map_or(Request::Absent, |_| Request::of(writer))));
            }
            (Write::DeleteRequest | Write::TryDeleteRequest, _, Some(own)) => {
                let is_deleted = delete(own, *ending).await?;
                if !is_deleted && write == Write::DeleteRequest {
                    self.latest = RequestRecord::read(own.at.clone()).await?;
                    return Ok(Next::PlanAgain(Request::after_lost_swap(self.latest.as_ref(), event)));
                }
            }
            (Write::DeleteRequestIfDone, _, Some(own)) => self.is_deleted = sweep(own).await?,
            (Write::DiscardRequest, _, Some(own)) => drop(discard_stale(own).await?),
            (Write::NoteIdle, ..) if !self.is_deleted => writer.note_idle().await?,
            (Write::NoteFailure { has_run }, ..) => {
                writer.note_failure(event, error.as_deref(), has_run).await?;
            }
            (Write::NoteSlice, ..) => writer.note_slice().await?,
            (Write::DeleteSiblings, ..) => {
                let completed = self.completed.as_deref().filter(|_| *ending == Ending::Succeeded);
                delete_siblings(writer, event, completed).await?;
            }
            (Write::DeleteKnownMarker, Some(key), _) => {
                if let KnownMarker::At(version) = writer.marker() {
                    Marker::of_key(key).delete_version(store, version).await?;
                }
            }
            (Write::FindAndDeleteMarker, Some(key), _) => {
                // A dead letter may be stored under the marker's id. If so, `sweep` deletes it and the marker.
                match records::letter_of_key(store, key).await? {
                    Some(older) if !older.is_tombstone() => drop(sweep(&older).await?),
                    _ => Marker::of_key(key).delete(store).await?,
                }
            }
            (Write::Mark, Some(key), _) => {
                let _permit = store.admit().await?;
                let ttl = if *ending == Ending::DeadLettered { ttl.max(DEAD_LETTER_TTL) } else { ttl };
                marker_of(key, event).write(store, ttl).await?;
            }
            (Write::MarkIncomplete, Some(key), _) => drop(marker_of(key, event).write(store, ttl).await?),
            _ => {}
        }
        Ok(Next::Continue)
    }
}

/// Deletes the stored request. Returns false if the request has changed since it was read.
async fn delete(own: &RequestRecord, ending: Ending) -> Result<bool, StoreError> {
    if ending != Ending::Stale {
        return delete_done(own).await;
    }
    // Deleting a request may leave a tombstone, which shows as a success by default. Set `closed_as` to show it as stale.
    let mut stale = own.clone();
    stale.request.closed_as = Some(ClosedAs::Stale);
    delete_done(&stale).await
}

async fn delete_siblings(
    writer: &RequestWriter,
    event: &Event,
    completed: Option<&Stored>,
) -> Result<(), StoreError> {
    for id in writer.siblings().iter().filter(|id| writer.record().is_none_or(|own| own.id != **id)) {
        let Some(sibling) = records::read(&writer.config().store, Space::Requests, id).await? else {
            continue;
        };
        // `completed` saves a read of the key, but may be outdated: an operator can reset the key, and the sibling can then
        // arrive again. So use it only if the sibling last arrived before the completion. Otherwise `sweep` reads the key.
        let is_covered = completed.is_some_and(|key| {
            sibling.is_open()
                && sibling.work_key().as_ref() == event.key()
                && sibling.arrivals()[1] <= key.record.written
                && rerun(Some(key), &sibling) == Rerun::Done
        });
        if if is_covered { delete_done(&sibling).await.map(|_| true)? } else { sweep(&sibling).await? } {
            compare_payloads(writer, event, &sibling);
        }
    }
    Ok(())
}

/// Warns if the deleted request, `closed`, had a different payload from `event`, because its work may never have been done.
fn compare_payloads(writer: &RequestWriter, event: &Event, closed: &StoredRequest) {
    let (Some(key), own) = (event.key(), writer.arrived(event)) else { return };
    let is_other =
        closed.name() != own.name() && closed.meta.fingerprint.is_some() && !closed.has_same_content(own);
    // `Source::Duplicate` means that `closed` was waiting behind another event's dead letter and never ran, so warn.
    // Deleting the dead letter itself needs no warning, because the successful event is often its corrected version.
    if is_other && closed.is_open() && closed.source == Source::Duplicate {
        let (id, closed_message_id) =
            (closed.id.as_str(), closed.source_message_id.as_deref().map(|id| hidden([key], id)));
        tracing::warn!(target: "pushonce::layer::keeper", event = "behind-dead-letter", %key, id, closed_message_id, "{NEVER_RAN}");
    }
}
