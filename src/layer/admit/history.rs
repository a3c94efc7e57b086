//! Lets a stored event resume after the ttl, and keeps it from running if later work has replaced its steps or it is lost.

use std::sync::Arc;

use super::keeper::Keeper;
use crate::inbox::state::{Rerun, needs_operator, rerun, with_digest};
use crate::inbox::storage::event::StoredEvent;
use crate::layer::rejection::{Rejection, ReplayRefusal};
use pushonce_core::__private::{HistoryRule, KeyHistory};
use pushonce_core::store::Stored;

/// The check is a part of the claim, because another event can replace the key's history at any moment before it.
#[derive(Debug)]
pub(super) struct HistoryCheck {
    event: StoredEvent,
    /// That of a sender's copy. `None` for a replay or a wake.
    arrival: Option<u64>,
}

impl HistoryCheck {
    /// `None` if the event has no open request.
    pub(super) fn of(keeper: &Keeper) -> Option<Arc<Self>> {
        let arrival = (!keeper.is_restored).then(|| keeper.arrival());
        let event = with_digest(&keeper.open_record()?.event, keeper.equal_digest.as_ref());
        Some(Arc::new(Self { event, arrival }))
    }

    /// The response if this record has kept the event from running.
    pub(super) fn reject(&self, key: &Stored) -> Rejection {
        let is_closed = self.event.is_given_up() || rerun(Some(key), &self.event) == Rerun::Lost;
        if is_closed && self.arrival.is_some() {
            Rejection::Listed
        } else {
            ReplayRefusal::HistoryGone.into()
        }
    }
}

impl HistoryRule for HistoryCheck {
    fn forbids(&self, key: &Stored) -> bool {
        match self.arrival {
            Some(arrival) => needs_operator(key, &self.event, arrival),
            // Without a later claim, the record is the one that the replay has just checked and reopened.
            None => {
                KeyHistory::of(&key.record).claimant().is_some()
                    && rerun(Some(key), &self.event) == Rerun::Superseded
            }
        }
    }

    fn resumes(&self, key: &Stored) -> bool {
        // Without an id, the same payload may be new work. So is an id that first arrives after the ttl.
        let is_earlier =
            self.event.source_message_id.is_some() && self.event.arrivals()[0] < key.record.window_end();
        is_earlier && rerun(Some(key), &self.event) == Rerun::Resume
    }
}
