//! What the holder of a versioned entity knows: whether its event is a tie, and whether it still has the entity.

use super::Newest;
use crate::lease::MAX_ATTEMPTS;
use crate::lease::holder::Holder;
use crate::store::{Record, StoreError};

/// The version as this run's claim has left it.
#[derive(Debug)]
pub(in crate::lease) struct Begun {
    newest: Newest,
    replaced: Option<String>,
}

impl Begun {
    pub(in crate::lease) fn of(entity: &Record) -> Option<Box<Self>> {
        let state = entity.members.newest.clone().filter(|state| state.holder == entity.holder)?;
        Some(Box::new(Self { newest: state.newest, replaced: state.replaced }))
    }
}

enum Hold {
    Kept,
    /// To a copy of the same event, or to an operator.
    Lost,
    LostToAnother,
}

impl Holder {
    pub(in crate::lease) fn is_tie(&self) -> bool {
        self.begun.as_ref().is_some_and(|begun| begun.newest.is_shared)
    }

    /// The stored request of the event that this one has replaced, if that request is still open.
    pub fn replaced_request(&self) -> Option<&str> {
        self.begun.as_ref()?.replaced.as_deref()
    }

    /// Whether another event of the entity has begun while this run was still working.
    pub async fn is_overtaken(&self) -> Result<bool, StoreError> {
        Ok(self.left().is_zero() && matches!(self.check_entity().await?, Hold::LostToAnother))
    }

    /// Notes with the key that the handler may continue after this run.
    pub async fn note_unobserved_end(&self) {
        if self.begun.is_some() {
            self.with_claims(|claims| claims.key.record.members.unobserved = Some(true)).await;
        }
    }

    /// For work that has panicked or was cancelled, and so can't check its entity any more.
    pub(crate) async fn note_cut_off(&self) {
        if self.begun.is_some() && self.left().is_zero() {
            tracing::error!(key = %self.key(),
                "the run was cut off after its lease had expired, and may have overwritten newer state: check that state");
            self.note_unobserved_end().await;
        }
    }

    pub(in crate::lease) async fn has_versioned_entity(&self) -> Result<bool, StoreError> {
        Ok(matches!(self.check_entity().await?, Hold::Kept))
    }

    /// Calls the store only if the heartbeat is overdue.
    async fn check_entity(&self) -> Result<Hold, StoreError> {
        let Some(begun) = self.begun.as_ref().filter(|_| !self.is_entity_fresh()) else {
            return Ok(Hold::Kept);
        };
        let mut held = self.claims().await;
        let Some(entity) = held.as_mut().and_then(|held| held.as_mut()?.entity.as_mut()) else {
            return Ok(Hold::Lost);
        };
        if self.renew_entity(entity, MAX_ATTEMPTS).await? {
            return Ok(Hold::Kept);
        }
        // The renewal has read the record that replaced this claim.
        let is_another =
            entity.record.members.newest.clone().is_some_and(|state| state.newest != begun.newest);
        Ok(if is_another { Hold::LostToAnother } else { Hold::Lost })
    }
}
