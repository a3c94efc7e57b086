//! A run's `serialize` entity: renews it, checks it before a commit, and logs its loss.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::holder::Holder;
use super::{Claim, CommitError, HolderWrite};
use crate::chain::chain_about;
use crate::key::Key;
use crate::store::StoreError;
use crate::time::within;
use crate::timeouts::{ENTITY_CHECK_TIMEOUT, RENEWAL_ATTEMPTS};

impl Holder {
    /// The key of the run's entity, and whether the entity has a version.
    pub fn entity(&self) -> Option<(&Key, bool)> {
        self.entity.as_ref().map(|entity| (&entity.entry.key, self.begun.is_some()))
    }

    /// Renews the entity. Returns false, and marks the lease as lost, if another run has taken it.
    pub(crate) async fn renew_entity(&self, claim: &mut Claim, tries: u32) -> Result<bool, StoreError> {
        let is_held = claim.renew_with(tries).await? == HolderWrite::Recorded;
        match &self.entity {
            Some(entity) if is_held => entity.span.restart(claim),
            _ => self.lose_entity(),
        }
        Ok(is_held)
    }

    /// Call it when the store shows that the entity no longer belongs to this run.
    pub(crate) fn lose_entity(&self) {
        self.mark_lost();
        if let Some(entity) = self.entity.as_ref().filter(|it| !it.is_taken.swap(true, Ordering::AcqRel)) {
            tracing::warn!(event = "entity-lost", key = %self.key(), entity = %entity.entry.key,
                "the run has lost its `serialize` entity, so another event may have run at the same time: check the \
                 entity's state. This run begins no further step, and commits no transaction through its lease");
        }
    }

    /// Fails if the run must not commit, because it has lost its entity. Calls the store only if the heartbeat is overdue.
    pub(crate) async fn confirm_entity(&self) -> Result<(), CommitError> {
        let Some(entity) = self.entity.as_ref().filter(|_| !self.is_entity_fresh()) else { return Ok(()) };
        let checked = match &self.begun {
            _ if entity.is_taken.load(Ordering::Acquire) => Ok(false),
            Some(_) => Box::pin(self.has_versioned_entity()).await,
            // The handler's own transaction can block the check, by locking a SQLite file or by using the last connection.
            // Its retry would do the same, so a failed check must not prevent the commit.
            None => Box::pin(self.check_entity_briefly()).await.or_else(|error| {
                let (key, error) = (self.key(), chain_about(&entity.entry.key, &error));
                tracing::warn!(%key, entity = %entity.entry.key, error,
                    "the run commits without having renewed its `serialize` entity, which another event may have taken");
                Ok(true)
            }),
        };
        let error = match checked {
            Ok(true) => return Ok(()),
            Ok(false) => {
                StoreError::unavailable("the run has lost its entity, so it could overwrite newer state")
            }
            Err(error) => error,
        };
        Err(CommitError::RolledBack { source: Some(Arc::new(error)) })
    }

    async fn check_entity_briefly(&self) -> Result<bool, StoreError> {
        let mut held = self.claims().await;
        let Some(claim) = held.as_mut().and_then(|held| held.as_mut()?.entity.as_mut()) else {
            return Ok(false);
        };
        let check = async {
            // Read first: on SQLite, the handler's transaction blocks a renewal, but not a read.
            let entry = claim.entry.clone();
            let found = entry.store.admission().bypass().run(pin!(entry.read())).await?;
            if found.is_none_or(|found| found.record.holder != Some(claim.holder)) {
                self.lose_entity();
                return Ok(false);
            }
            self.renew_entity(claim, RENEWAL_ATTEMPTS).await
        };
        let checked = within(ENTITY_CHECK_TIMEOUT, pin!(check)).await;
        checked.unwrap_or_else(|| {
            Err(StoreError::unanswered(format!("no response in {ENTITY_CHECK_TIMEOUT:?}")))
        })
    }
}
