//! Ends the replay of a dead letter of a topic. Where Pub/Sub would take an ack, the dead letter is deleted.

use super::ending::Ending;
use crate::document::read_key;
use crate::inbox::change::naming::name_in_idle_key;
use crate::inbox::change::tidy::delete_done;
use crate::inbox::storage::origin::Original;
use crate::inbox::storage::records::RequestRecord;
use crate::layer::read::key::Event;
use crate::layer::request::marker::warn_outdated;
use pushonce_core::store::StoreError;

#[derive(Clone, Copy)]
pub(in crate::layer) struct Ended {
    pub(in crate::layer) ending: Ending,
    pub(in crate::layer) is_acked: bool,
    pub(in crate::layer) has_run: bool,
    /// Whether the route has a stored request for the event.
    pub(in crate::layer) has_request: bool,
}

/// If this fails, the dead letter stays, and its next replay finds the same key.
pub(in crate::layer) async fn finish(
    letter: &RequestRecord,
    event: &Event,
    ended: Ended,
    error: Option<&str>,
) {
    if let Err(error) = write(letter, event, ended, error).await {
        warn_outdated(event.key(), &error);
    }
}

async fn write(
    letter: &RequestRecord,
    event: &Event,
    ended: Ended,
    error: Option<&str>,
) -> Result<(), StoreError> {
    // A route that only publishes its dead letters would publish this one again, under the same id.
    let may_be_only_copy =
        matches!(ended.ending, Ending::DeadLettered | Ending::Settled) && !ended.has_request;
    let is_only_copy = match event.key().filter(|_| may_be_only_copy) {
        Some(key) => read_key(&letter.at.store, key).await?.is_some_and(|key| key.record.is_rejected()),
        None => may_be_only_copy && ended.ending == Ending::DeadLettered,
    };
    if ended.is_acked && !is_only_copy {
        if !delete_done(letter).await?
            && let Some(latest) = RequestRecord::read(letter.at.clone()).await?.filter(|it| it.is_open())
        {
            delete_done(&latest).await?;
        }
        return Ok(());
    }
    let job = event.job.as_ref().filter(|_| ended.has_run);
    let original = job
        .zip(event.delivery.message_id())
        .map(|(job, id)| Original::new(&job.entry.key, id, letter.now_us()));
    letter
        .update(|letter, _| {
            original.iter().for_each(|original| original.apply_to(letter));
            letter.reason = error.map(str::to_owned).or(letter.reason.take());
        })
        .await?;
    match job {
        Some(job) => name_in_idle_key(&job.entry, &letter.id, None).await.map(drop),
        None => Ok(()),
    }
}
