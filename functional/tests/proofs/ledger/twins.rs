//! Holds of a possible twin. A forwarded message is known only by its subscription, publish time and data. So if an equal
//! message is done or a dead letter under a message id, pushonce can't tell whether the two are one, and holds the dead letter.
//!
//! A hold is no excuse: it breaks no invariant, because a held event is listed, and is not known to be done. The book accepts
//! one only if it has the equal message itself. Each event has its own publish time, so that is another delivery of the event.

use std::collections::{BTreeMap, BTreeSet};

use http::uri::PathAndQuery;
use pushonce::Store;
use pushonce::inbox::{Inbox, ReplayOutcome};
use pushonce_core::key::split;

use super::book::Book;
use super::world::World;

impl Book {
    /// Whether the key is the id of the event's message, or of the message that the event is a redriven copy of.
    fn is_message_key(&self, event: usize, key: &str) -> bool {
        let account = &self.accounts[event];
        let has_id = split(key).unwrap_or_else(|| vec![key]).contains(&&*account.event.id);
        has_id
            || self.route.key_of_copies(&account.event).as_deref() == Some(key)
            || account.original.is_some_and(|original| self.is_message_key(original, key))
    }

    /// Whether Pub/Sub has forwarded the message, and has also delivered an equal one that has succeeded.
    fn has_done_twin(&self, event: usize) -> bool {
        let account = &self.accounts[event];
        let Some(key) = account.last_key.as_ref().filter(|key| self.is_message_key(event, key)) else {
            return false;
        };
        let last = self.calls.iter().rfind(|call| call.event == event && call.key.as_ref() == Some(key));
        account.forwards > 0 && account.done_at.is_some() && last.is_some_and(|call| !call.is_replay)
    }

    /// Whether an equal message was a dead letter before Pub/Sub forwarded this one, which has run under `key`.
    pub(super) fn has_stored_twin(&self, event: usize, key: &str) -> bool {
        self.accounts[event].was_given_up && self.is_message_key(event, key)
    }
}

impl World {
    /// Whether a replay of the dead letter needs an operator's decision.
    pub(super) async fn is_held(&self, id: &str) -> bool {
        let inbox = Inbox::new(Store::from(self.memory.clone()).with_clock(self.clock.clone()));
        let planned = inbox.replay(id).path(PathAndQuery::from_static("/hooks")).dry_run().await.unwrap();
        planned.outcome == ReplayOutcome::Refused
            && planned.detail.is_some_and(|why| why.starts_with("held back"))
    }

    /// The events whose dead letter is listed and held, and whose twin is done.
    pub(super) async fn find_held_twins(&self, listed: &BTreeMap<String, String>) -> BTreeSet<usize> {
        let mut held = BTreeSet::new();
        let letters = self.book().letters.clone();
        for (id, event) in letters {
            let has_done_twin = self.book().has_done_twin(event);
            if has_done_twin && listed.contains_key(&id) && self.is_held(&id).await {
                held.insert(event);
            }
        }
        held
    }
}
