//! Checks whether a stored request is stale under `newest`, so that a listing or a dry run can say so without running it.

use super::records::RequestRecord;
use super::request::StoredVersion;
use crate::document::read_key;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::StoreError;

impl RequestRecord {
    /// Sets `is_overtaken` if a newer event of the same entity has begun.
    pub(crate) async fn check_version(&mut self) -> Result<(), StoreError> {
        let Some(StoredVersion { entity, value, .. }) = self.version.as_deref() else { return Ok(()) };
        let Ok(key) = Key::new(Consumer::reserved("serialize"), entity) else { return Ok(()) };
        let entity = Box::pin(read_key(&self.at.store, &key)).await?;
        self.is_overtaken = entity.is_some_and(|entity| entity.record.has_newer_version(value));
        Ok(())
    }
}
