//! The sender's side of a mailbox: decides whether a signal counts, and stores it.

use serde_json::value::RawValue;

use super::{
    Change, DROPPED, MAX_DROPPED, MAX_SIGNALS, Mailbox, OPEN_TTL, Posted, REPLACED, SIGNALS_LIMIT, Slot,
    Slots, WaitEnd, batch, count_dropped, digest_of, is_done, open_since, slot_name, values,
};
use crate::execution::DEFAULT_TTL;
use crate::history::KeyHistory;
use crate::store::record::State;
use crate::store::{StoreError, Stored};
use crate::time::duration_micros;

/// A signal on its way to the mailbox, under its stored name.
#[derive(Clone)]
pub(super) struct Post {
    name: String,
    value: Box<RawValue>,
    is_closed: bool,
    now_us: u64,
}

impl Mailbox {
    /// `is_closed` says that the key's events are replaced or discarded, so that a new signal is late.
    pub async fn post(&self, name: &str, value: &RawValue, is_closed: bool) -> Result<Posted, StoreError> {
        let post = Post { name: slot_name(name), value: value.to_owned(), is_closed, now_us: self.now_us() };
        batch::post(self.clone(), post).await
    }

    pub(super) async fn post_all(&self, posts: &[Post]) -> Result<Vec<Posted>, StoreError> {
        // Two signals race, and the handler succeeds with the other one between this one's two reads. So `Late` is
        // decided from a mailbox that was read after the key was done.
        let mut was_done = false;
        loop {
            let posted = self.change(|mut slots, key| {
                let is_done = key.is_some_and(is_done);
                if !std::mem::replace(&mut was_done, is_done) && is_done {
                    return Ok((None, None));
                }
                let (mut ttl, mut results) = (None, Vec::new());
                for signal in posts {
                    let (next, posted) = post(slots.clone(), key, signal);
                    if let Some(next) = next {
                        (slots, ttl) = (next.0, Some(next.1));
                    }
                    results.push(posted);
                }
                Ok((ttl.map(|ttl| (slots, ttl)), Some(results)))
            });
            if let Some(posted) = posted.await? {
                return Ok(posted);
            }
        }
    }
}

fn post(slots: Slots, key: Option<&Stored>, signal: &Post) -> Change<Posted> {
    let Post { ref name, ref value, is_closed, now_us: now } = *signal;
    let is_replaced = |key: &Stored| {
        slots.contains_key(REPLACED) && key.record.state == State::Released && !key.is_past_ttl()
    };
    if is_closed || key.is_some_and(|key| is_done(key) || is_replaced(key)) {
        let counted = slots.get(name).filter(|slot| !slot.is_timeout());
        return (None, counted.map_or(Posted::Late, |slot| slot.repeated_by(value)));
    }
    let work = key.filter(|key| !key.is_past_ttl());
    let from_us = match (work, key) {
        (Some(work), _) => KeyHistory::of(&work.record).start_us(),
        (_, Some(earlier)) => earlier.record.window_end(),
        // The route's ttl is unknown.
        (_, None) => now.saturating_sub(duration_micros(DEFAULT_TTL)),
    };
    let at_us = now.max(from_us);
    // A replay may still resume work that is past its ttl, so its timeouts stand, and its other names stay.
    let is_resumable = key.is_some_and(|key| work.is_none() && !key.has_succeeded());
    let mut slots = open_since(slots, if is_resumable || key.is_none() { 0 } else { from_us });
    let stands = |slot: &&mut Slot| slot.at_us >= from_us || (is_resumable && slot.is_timeout());
    match slots.get_mut(name).filter(stands) {
        Some(timeout) if timeout.is_timeout() => {
            // The note has the form of a timeout, which every reader of signals keeps and doesn't list.
            let (name, note) =
                (format!("{DROPPED}{name}"), Slot { at_us: now.max(timeout.at_us), ..timeout.clone() });
            let is_new = count_dropped(&slots) < MAX_DROPPED && !slots.contains_key(&name);
            slots.insert(name, note);
            (is_new.then_some((slots, OPEN_TTL)), Posted::TimedOut)
        }
        Some(slot) if work.is_some() || slot.repeated_by(value) == Posted::Second => {
            (None, slot.repeated_by(value))
        }
        // Its event may come up to a ttl after this call.
        Some(slot) => {
            slot.at_us = slot.at_us.max(at_us);
            (Some((slots, OPEN_TTL)), Posted::Repeated)
        }
        None => {
            slots.insert(
                name.to_owned(),
                Slot {
                    at_us,
                    end: Some(WaitEnd::Signal(value.to_owned())),
                    round: None,
                    digest: Some(digest_of(value)),
                },
            );
            let bytes: usize = values(&slots).map(str::len).sum();
            match bytes <= SIGNALS_LIMIT && values(&slots).count() <= MAX_SIGNALS {
                true => (Some((slots, OPEN_TTL)), Posted::New),
                false => (None, Posted::Full),
            }
        }
    }
}
