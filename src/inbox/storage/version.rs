//! With `newest`, a newer event makes a stored request stale. This file detects that for listings and dry runs.

use super::progress::StoredVersion;
use super::records::RequestRecord;
use crate::document::read_key;
use pushonce_core::__private::Stale;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::StoreError;

impl RequestRecord {
    /// Sets `is_overtaken` if a newer event of the same entity has begun.
    pub(crate) async fn check_version(&mut self) -> Result<(), StoreError> {
        self.is_overtaken = self.compare_version().await?.is_some();
        Ok(())
    }

    /// `Some` if a newer event of the same entity has begun.
    pub(crate) async fn compare_version(&self) -> Result<Option<Stale>, StoreError> {
        let Some(StoredVersion { entity, value, .. }) = self.version.as_deref() else { return Ok(None) };
        let Ok(key) = Space::Entities.key(entity) else { return Ok(None) };
        let entity = Box::pin(read_key(&self.at.store, &key)).await?;
        let newest = entity.filter(|entity| entity.record.has_newer_version(value));
        Ok(newest
            .and_then(|entity| entity.record.newest_version())
            .map(|newest| Stale::Older { own: value.clone(), newest }))
    }

    /// Whether the event's route has `supersede`.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.supersedes)
    }

    /// Whether a newer event has replaced this one under `supersede`. Reads the entity only on such a route.
    pub(crate) async fn check_replaced(&mut self) -> Result<bool, StoreError> {
        if self.is_replaceable() {
            self.check_version().await?;
        }
        Ok(self.is_overtaken)
    }
}
