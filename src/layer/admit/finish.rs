//! Brings the inbox up to date when the result of a delivery is known.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument as _;

use super::alias::Alias;
use super::keeper::{Keeper, KnownMarker, as_millis};
use super::load::find_earlier;
use crate::inbox::close::{delete_done, delete_leftover, discard_stale, sweep};
use crate::inbox::state::{Rerun, rerun};
use crate::inbox::storage::letter::{DeadLetterState, Source};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{RequestRecord, Space};
use crate::inbox::storage::request::{ClosedAs, StoredRequest};
use crate::layer::read::key::Event;
use pushonce_core::__private::{DEAD_LETTER_TTL, Mailbox, PayloadHint};
use pushonce_core::chain::chain;
use pushonce_core::key::{Key, hidden};
use pushonce_core::lease::{History, Lease};
use pushonce_core::store::{StoreError, Stored};
use pushonce_core::task;
use pushonce_core::time::within;

/// How long a response waits for the update. Cloud Run may throttle the CPU after it.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest backoff of Pub/Sub, after which the next slice is overdue.
const NEXT_SLICE_TIMEOUT: Duration = Duration::from_secs(600);
const NEVER_RAN: &str = "a listed event is deleted without a run, because another with its key has succeeded. If it \
    should count, send it again under another key";

/// What the result of a delivery means for its request.
#[derive(Debug)]
pub(in crate::layer) enum Fate {
    /// This delivery has done the work, or nobody wants it any more.
    Succeeded,
    /// The same, but a step has not finished, and no replay can finish it.
    Incomplete,
    /// Its key, or an earlier one, has succeeded before.
    Duplicate,
    /// Its entity has begun a newer version.
    Stale,
    /// The rest of its work is published.
    Continued,
    /// It is stored or published as a dead letter.
    GivenUp,
    Failed {
        error: String,
        has_run: bool,
    },
    /// Its request is as it should be.
    Unchanged,
}

/// Whether the inbox needs an update. A first success or a duplicate needs none, unless the route keeps requests.
pub(in crate::layer) fn is_needed(
    keeper: &Keeper,
    event: &Event,
    fate: &Fate,
    lease: Option<&Lease>,
) -> bool {
    let lists_keyless = event.job.is_none() && keeper.config.max_failures.is_some();
    let has_work = match fate {
        Fate::Unchanged => false,
        _ if keeper.record.is_some() => true,
        Fate::Stale => lists_keyless,
        Fate::Succeeded => has_history(lease) || lists_keyless || !keeper.siblings.is_empty(),
        Fate::Failed { .. } => (lease.is_some() && keeper.marker != KnownMarker::Written) || lists_keyless,
        Fate::GivenUp | Fate::Incomplete => lease.is_some(),
        Fate::Duplicate | Fate::Continued => false,
    };
    has_work && !keeper.config.is_disabled
}

/// Updates the inbox. Call it only if that [`is_needed`].
pub(in crate::layer) async fn finish(
    mut keeper: Keeper,
    event: Arc<Event>,
    fate: Fate,
    lease: Option<&Lease>,
    alias: Option<Box<Alias>>,
) {
    // An operator acts on the result, and a lock may depend on it.
    let limit = if keeper.is_restored { UPDATE_TIMEOUT * 30 } else { UPDATE_TIMEOUT };
    let (has_lease, has_history) = (lease.is_some(), has_history(lease));
    let completed = lease.and_then(Lease::take_completed);
    let has_signals =
        lease.is_some_and(Lease::has_signals) || keeper.open_record().is_some_and(|own| own.signal.is_some());
    let update = async move {
        let (keeper, event) = (&mut keeper, &*event);
        let is_done = matches!(fate, Fate::Succeeded | Fate::Incomplete) || event.is_done;
        let updated = match fate {
            _ if is_done && !complete(alias).await => Ok(()),
            Fate::Succeeded | Fate::Incomplete
                if has_signals && !Box::pin(sweep_signals(keeper, event)).await =>
            {
                Ok(())
            }
            Fate::Succeeded => Box::pin(delete_succeeded(keeper, event, has_history, completed)).await,
            Fate::Incomplete => Box::pin(list_incomplete(keeper, event)).await,
            Fate::Stale => Box::pin(delete_stale(keeper, event)).await,
            fate => Box::pin(update(keeper, event, fate, has_lease)).await,
        };
        updated.unwrap_or_else(|error| warn_outdated(event.key(), &error));
    };
    drop(within(limit, pin!(task::spawn(update.in_current_span()))).await);
}

/// Writes the marker of a failed run before its key is released, so that the key can name the marker's version. The
/// retry then deletes it without a read.
pub(in crate::layer) async fn mark_failure(keeper: &mut Keeper, event: &Event, lease: &Lease) {
    if keeper.record.is_some() || lease.is_handed_over() {
        return;
    }
    keeper.marker = KnownMarker::Written;
    let (config, lease, marker) = (keeper.config.clone(), lease.clone(), marker_of(lease.key(), event));
    let write = async move {
        let written = async {
            // An overloaded store is spared this write.
            let _permit = config.store.admit().await?;
            marker.write_versioned(&config.store, config.settings.ttl).await
        };
        match written.await {
            Ok(version) => lease.note_marker(version),
            Err(error) => warn_outdated(Some(lease.key()), &error),
        }
    };
    drop(within(UPDATE_TIMEOUT, pin!(task::spawn(write.in_current_span()))).await);
}

fn marker_of(key: &Key, event: &Event) -> Marker {
    Marker::of_key(key).for_event(event.delivery.note().message.as_deref())
}

fn warn_outdated(key: Option<&Key>, error: &StoreError) {
    tracing::warn!(
        target: "pushonce::layer::keeper",
        error = hidden(key, &chain(error)),
        "the failure index or a kept request is out of date: `pushonce failures --scan` doesn't depend on it"
    );
}

/// If this fails, the request stays, so that a listing or a wake finds the signals by it.
async fn sweep_signals(keeper: &Keeper, event: &Event) -> bool {
    let Some(key) = event.key() else { return true };
    let swept = async { Mailbox::of(&keeper.config.store, key)?.sweep().await };
    swept.await.inspect_err(|error| warn_outdated(Some(key), error)).unwrap_or_default()
}

async fn list_incomplete(keeper: &mut Keeper, event: &Event) -> Result<(), StoreError> {
    let deleted = Box::pin(delete_succeeded(keeper, event, false, None)).await;
    if let Some(key) = event.key() {
        marker_of(key, event).write(&keeper.config.store, keeper.config.settings.ttl).await?;
    }
    deleted
}

/// A dead letter stays, because it waits for an operator. Under `supersede`, the operator's replay closes it.
async fn delete_stale(keeper: &mut Keeper, event: &Event) -> Result<(), StoreError> {
    if keeper.record.is_none() {
        find_earlier(keeper, event, None).await?;
    }
    let Some(own) = keeper.open_record() else { return Ok(()) };
    if let Some(key) = event.key().filter(|_| own.signal.is_some()) {
        Mailbox::of(&keeper.config.store, key)?.close().await?;
    }
    if own.is_given_up() && keeper.is_restored && keeper.config.supersedes {
        return discard_stale(own).await.map(drop);
    }
    // It may leave a tombstone, which must not pass for a success.
    let as_stale = |mut found: RequestRecord| {
        found.request.closed_as = Some(ClosedAs::Stale);
        found
    };
    if own.is_pending()
        && !delete_done(&as_stale(own.clone())).await?
        && let Some(latest) = RequestRecord::read(own.at.clone()).await?.filter(|latest| latest.is_pending())
    {
        delete_done(&as_stale(latest)).await?;
    }
    Ok(())
}

/// `completed` is the key's record, if the run knows what it has written.
async fn delete_succeeded(
    keeper: &mut Keeper,
    event: &Event,
    has_history: bool,
    completed: Option<Box<Stored>>,
) -> Result<(), StoreError> {
    let store = keeper.config.store.clone();
    if event.job.is_none() && keeper.record.is_none() {
        find_earlier(keeper, event, None).await?;
    }
    if let Some(own) = keeper.open_record()
        && !delete_done(own).await?
        && let Some(latest) = RequestRecord::read(own.at.clone()).await?
    {
        // Without a key, or under another one than it names, nothing else can tell later that it is done.
        match latest.is_open() && (event.job.is_none() || latest.work_key().as_ref() != event.key()) {
            true => delete_done(&latest).await?,
            false => sweep(&latest).await?,
        };
    }
    for id in keeper.siblings.iter().filter(|id| keeper.record.as_ref().is_none_or(|own| own.id != **id)) {
        let Some(sibling) = Space::Requests.read(&store, id).await? else { continue };
        // The run completes the key, an operator resets it, and the sibling arrives again. So only an earlier arrival
        // is judged by the record that the run has written.
        let is_covered = completed.as_deref().is_some_and(|key| {
            sibling.is_open()
                && sibling.work_key().as_ref() == event.key()
                && sibling.arrivals()[1] <= key.record.written
                && rerun(Some(key), &sibling) == Rerun::Done
        });
        if if is_covered { delete_done(&sibling).await.map(|_| true)? } else { sweep(&sibling).await? } {
            compare_payloads(keeper, event, &sibling);
        }
    }
    let Some(marker) = event.key().filter(|_| has_history || keeper.is_restored).map(Marker::of_key) else {
        return Ok(());
    };
    match &keeper.marker {
        KnownMarker::None => Ok(()),
        KnownMarker::At(version) => marker.delete_version(&store, version).await,
        _ => match Space::Letters.read(&store, &marker.id).await? {
            Some(older) if older.state != DeadLetterState::Discarded => sweep(&older).await.map(drop),
            _ => marker.delete(&store).await,
        },
    }
}

/// Warns if the event's success has closed one with another payload, which may never come again.
fn compare_payloads(keeper: &Keeper, event: &Event, closed: &StoredRequest) {
    let (Some(key), own) = (event.key(), keeper.arrived(event)) else { return };
    let is_other =
        closed.name() != own.name() && closed.meta.fingerprint.is_some() && !closed.has_same_content(own);
    let is_silenced = keeper.config.explicit.check && !keeper.config.compares_payloads();
    // A rejected event is often followed by its correction, so only the reverse is worth a warning.
    if is_other && closed.is_open() && closed.source == Source::Duplicate {
        let (id, closed_message_id) =
            (closed.id.as_str(), closed.source_message_id.as_deref().map(|id| hidden([key], id)));
        tracing::warn!(target: "pushonce::layer::keeper", event = "behind-dead-letter", %key, id, closed_message_id, "{NEVER_RAN}");
    } else if is_other && closed.is_pending() && !is_silenced {
        PayloadHint::warn(key, &keeper.config.payload_warned_at);
    }
}

async fn update(keeper: &mut Keeper, event: &Event, fate: Fate, has_lease: bool) -> Result<(), StoreError> {
    let config = keeper.config.clone();
    match (fate, keeper.open_record()) {
        (Fate::Duplicate, Some(own)) if keeper.is_new => delete_done(own).await.map(drop),
        // A replay may have found it done under today's key, which its record doesn't name.
        (Fate::Duplicate, Some(own)) if event.is_done => delete_leftover(own).await.map(drop),
        (Fate::Duplicate, Some(own)) => match sweep(own).await? {
            true => Ok(()),
            false => own.update(|stored, _| stored.meta.busy_until_age_ms = None).await.map(drop),
        },
        (Fate::Continued, Some(own)) => {
            let busy = own.update(|stored, age| {
                stored.note_run(None);
                (stored.meta.error, stored.meta.busy_until_age_ms) =
                    (None, Some(as_millis(age + NEXT_SLICE_TIMEOUT)));
            });
            busy.await.map(drop)
        }
        (Fate::Failed { error, has_run }, own) if own.is_some() || event.job.is_none() => {
            // An overloaded store is spared these writes.
            let _permit = config.store.admit().await?;
            let arrival = (!keeper.is_restored).then(|| keeper.arrival());
            let error = (!error.is_empty()).then_some(error);
            let change = |stored: &mut StoredRequest| {
                stored.meta.busy_until_age_ms = None;
                stored.meta.error = error.clone().or(stored.meta.error.take());
                if has_run {
                    stored.note_run(arrival);
                }
            };
            keeper.write_after_run(event, &change).await
        }
        (fate @ (Fate::Failed { .. } | Fate::GivenUp), None) if has_lease && keeper.record.is_none() => {
            let (Some(key), ttl) = (event.key(), config.settings.ttl) else { return Ok(()) };
            let _permit = config.store.admit().await?;
            let ttl = if matches!(fate, Fate::GivenUp) { ttl.max(DEAD_LETTER_TTL) } else { ttl };
            marker_of(key, event).write(&config.store, ttl).await
        }
        _ => Ok(()),
    }
}

/// If today's key can't be completed, the request stays, so that a copy still finds the earlier key.
async fn complete(alias: Option<Box<Alias>>) -> bool {
    match alias {
        Some(alias) => Box::pin(alias.complete()).await,
        None => true,
    }
}

fn has_history(lease: Option<&Lease>) -> bool {
    lease.is_some_and(|lease| lease.history() != History::Fresh)
}
