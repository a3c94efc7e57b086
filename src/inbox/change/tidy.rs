//! Deletes the requests that no run needs any more, so that what is done leaves no payload.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use super::close::{discard_as, report_half_done};
use crate::document::read_key;
use crate::inbox::list::sources::CONCURRENT_READS;
use crate::inbox::state::assess::{assess, is_leftover};
use crate::inbox::storage::backlog::Backlogs;
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::progress::{ClosedAs, StoredVersion};
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::{EventStatus, Inbox, Listing, WaitReason};
use pushonce_core::__private::{
    ClaimOptions, EventVersion, Mailbox, NotAcquired, Versioned, acquire, event_name,
};
use pushonce_core::execution::{Job, Settings};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Entry, ReceiptFields};
use pushonce_core::store::StoreError;
use pushonce_core::store::record::RunMode;
use pushonce_core::task::outlive_caller;

/// `tidy` may close several events of one entity at once.
const ENTITY_WAIT: Duration = Duration::from_secs(1);

impl Inbox {
    /// Deletes the payloads that `listing` has come across although their events are done, closed or replaced, as after a
    /// crash. It ignores errors, because the next listing finds the same requests. `pushonce failures` calls it.
    pub async fn tidy(&self, listing: &Listing) {
        let backlogs = Backlogs::default();
        let tidied = listing.leftovers.clone().into_iter().map(|at| Box::pin(tidy(at, &backlogs)));
        stream::iter(Vec::from_iter(tidied)).buffer_unordered(CONCURRENT_READS).count().await;
    }
}

/// A new copy of the event could arrive meanwhile and need the request. So the request is read before its key, and removed
/// only if it is unchanged since that read. The copy's arrival changes the request, and so prevents the removal.
async fn tidy(at: Entry, backlogs: &Backlogs) -> Result<(), StoreError> {
    let Some(mut found) = RequestRecord::read(at).await? else { return Ok(()) };
    if sweep(&found).await? || !found.is_open() || !found.check_replaced().await? {
        return Ok(());
    }
    // A newer event has replaced this waiting one, whose own timer would close it only at its old time.
    backlogs.check(&mut found).await?;
    let key = found.read_work_key().await?;
    if assess(key.as_ref(), Some(&found)).status != EventStatus::Waiting || !is_leftover(key.as_ref(), &found)
    {
        return Ok(());
    }
    report_half_done(&found, key.as_ref()).await?;
    // The signals go first, because nothing looks for them once the request is closed.
    if let Some(key) = found.work_key().filter(|_| found.signal.is_some()) {
        Mailbox::of(&found.at.store, &key)?.erase().await?;
    }
    discard_as(&found, Some(ClosedAs::Stale), Some(&found.stored.version)).await.map(drop)
}

/// Returns whether the event is done, and if so deletes its request. The request stays if a copy arrives meanwhile.
pub(crate) async fn sweep(record: &RequestRecord) -> Result<bool, StoreError> {
    if record.is_tombstone() {
        return record.finish_erasing().await.map(|()| record.is_done());
    }
    if !record.is_deleted_when_done()
        || assess(record.read_work_key().await?.as_ref(), Some(record)).status != EventStatus::Done
    {
        return Ok(false);
    }
    if record.replace_older_if_cancelled().await? {
        // The key's signals go first: without the request, a retry couldn't find them.
        if let Some(key) = record.work_key() {
            Mailbox::of(&record.at.store, &key)?.sweep().await?;
        }
        delete_done(record).await?;
    }
    Ok(true)
}

/// Deletes a done request and any marker. Returns false, and deletes nothing, if the record has changed since it was read.
pub(crate) async fn delete_done(record: &RequestRecord) -> Result<bool, StoreError> {
    let is_deleted = record.delete().await?;
    if is_deleted && record.is_in(Space::Letters) {
        Marker::of_letter(&record.id).delete(&record.at.store).await?;
    }
    Ok(is_deleted)
}

impl RequestRecord {
    /// Under `supersede`, a deferred event raises its entity's version at its wake, even after a cancel. Code that deletes its
    /// request before that must raise the version, or the older event would run. Returns false if the entity is busy, and the
    /// request must stay for its wake.
    pub(crate) async fn replace_older_if_cancelled(&self) -> Result<bool, StoreError> {
        let is_deferred = self.is_pending()
            && self.meta.wait.as_ref().is_some_and(|wait| wait.reason == WaitReason::Deferred);
        let own = self.version.as_deref().filter(|own| own.supersedes && is_deferred).zip(self.work_key());
        let Some((StoredVersion { entity, value, .. }, key)) = own else { return Ok(true) };
        let (store, name) = (self.at.store.clone(), event_name(&key.in_full()));
        let (Ok(entity), Ok(version)) =
            (Space::Entities.key(entity), EventVersion::new(value, self.now_us()))
        else {
            return Ok(true);
        };
        let settings = Settings { wait: ENTITY_WAIT, ..Settings::new(RunMode::Mutex) };
        let own = Versioned {
            version,
            name,
            ttl: settings.ttl,
            allows_stale: false,
            is_stable: false,
            request: None,
        };
        let is_cancelled = Box::pin(read_key(&store, &key))
            .await?
            .is_some_and(|key| key.record.is_cancelled() && !key.record.is_erased());
        if !is_cancelled
            || Box::pin(read_key(&store, &entity)).await?.is_none_or(|found| !own.is_ahead_of(&found.record))
        {
            return Ok(true);
        }
        let job = Job {
            entry: Arc::new(Entry { store, key: entity }),
            settings,
            digest: None,
            fields: ReceiptFields::default(),
            entity: None,
        };
        let options = ClaimOptions { versioned: Some(Arc::new(own)), ..ClaimOptions::default() };
        let raise = async move |mut caller| match Box::pin(acquire(&job, &mut caller, &options)).await {
            Ok(acquired) => {
                Box::pin(acquired.run(&job, Box::new(|_| Box::pin(async { Ok(()) })))).await.result.is_ok()
            }
            Err(why) => matches!(why, NotAcquired::Stale(_)),
        };
        Ok(outlive_caller(raise).await)
    }
}
