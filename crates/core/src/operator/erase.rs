//! Removes from a key's record all that its work has left there.

use super::cancel::cancelled;
use crate::history::KeyHistory;
use crate::lease::{Amend, Entry, First, Stamp, erase_steps, higher};
use crate::store::record::{Progress, Receipt, RunMode, State};
use crate::store::{Record, StoreError, Stored};

impl Entry {
    /// Removes the steps, the attempts and the result. An unfinished key is cancelled, and so is a free one if it has an
    /// open event. Returns the record that it found.
    pub async fn erase(&self, has_open_event: bool) -> Result<Option<Stored>, StoreError> {
        // After a lost response, the next try finds its own write, which names no chunks.
        let mut replaced = None;
        let erased = self.amend(First::Unread, |current, stamp| {
            if current.is_some_and(|stored| stored.record.mode == RunMode::Mutex) {
                return Err(StoreError::refused("the key is a mutex, which stores nothing of its work"));
            }
            if current.is_none_or(|stored| !stored.record.is_erased()) || replaced.is_none() {
                replaced = Some(current.cloned());
            }
            let mut next = match current {
                None if !has_open_event => return Ok(Amend::Leave(())),
                Some(stored) if stored.has_succeeded() && !(has_open_event && stored.is_past_ttl()) => {
                    without_result(stored, stamp)
                }
                // The key's text must not stay for as long as a cancel does.
                _ => {
                    let mut next = cancelled(current, stamp);
                    next.members.lacks_ttl = None;
                    next.stamped(stamp)
                }
            };
            let (token, members) = (next.token, &mut *next.members);
            (members.attempts, members.incomplete_us, members.payload_hint) = (None, None, None);
            (members.steps_version, members.story, members.trail) = (None, None, None);
            (members.contents, members.inserted) = (None, None);
            members.erased = Some(token);
            Ok(Amend::Write(Box::new(next), ()))
        });
        erased.await?;
        let found = replaced.flatten();
        if let Some(found) = &found {
            erase_steps(self, &found.record).await;
        }
        Ok(found)
    }
}

impl Stored {
    /// Whether the key's last run has succeeded, or an operator has made it done.
    #[doc(hidden)]
    pub fn has_succeeded(&self) -> bool {
        self.record.state == State::Done
            && self.record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished)
    }
}

impl Record {
    /// Whether the record's last write was an erasure.
    #[doc(hidden)]
    pub fn is_erased(&self) -> bool {
        self.members.erased == Some(self.token)
    }
}

/// The ttl keeps counting. It has no holder, so that a late write of its run adds nothing.
fn without_result(stored: &Stored, stamp: Stamp) -> Record {
    let mut next = higher(stored.record.clone(), stamp);
    if next.may_have_requests() {
        KeyHistory::of(&stored.record).write(&mut next);
    }
    let receipt = next.receipt.take().map(|receipt| Receipt { result: None, ..receipt });
    let next = Record { receipt, holder: None, aged: stored.full_age(), data: Default::default(), ..next };
    Record { expires: stored.record.expires, ..next.stamped(stamp) }
}
