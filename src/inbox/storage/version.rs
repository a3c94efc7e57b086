//! The entity and the version of a request under `newest`, by which an operator learns that it is stale without a run.

use serde::{Deserialize, Serialize};

use super::records::RequestRecord;
use crate::document::read_key;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::StoreError;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    /// The text of its entity's key.
    pub(crate) entity: String,
    pub(crate) value: String,
    pub(crate) supersedes: bool,
}

impl RequestRecord {
    /// Finds out whether its entity has begun a newer version.
    pub(crate) async fn check_version(&mut self) -> Result<(), StoreError> {
        let Some(StoredVersion { entity, value, .. }) = self.version.as_deref() else { return Ok(()) };
        let Ok(key) = Key::new(Consumer::reserved("serialize"), entity) else { return Ok(()) };
        let entity = Box::pin(read_key(&self.at.store, &key)).await?;
        self.is_overtaken = entity.is_some_and(|entity| entity.record.has_newer_version(value));
        Ok(())
    }
}
