//! `Slots`: limits the wakes that run at once, and runs those of one entity one at a time.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::lock;
use crate::inbox::storage::timer::Place;

const MIN_BACKLOG: usize = 64;

#[derive(Debug)]
pub(crate) struct Slots {
    default_limit: usize,
    state: Mutex<State>,
}

/// Its entity, and where its slot goes.
type Waiter = (Option<String>, oneshot::Sender<Slot>);

#[derive(Debug, Default)]
struct State {
    limit: Option<usize>,
    running: usize,
    /// Those of the running wakes.
    entities: HashSet<String>,
    /// The oldest first. Each lacks a slot or its entity, because a release admits all that can run.
    waiting: BTreeMap<(u64, i64, u64), Waiter>,
    arrivals: u64,
}

/// The permission to run one wake, until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    entity: Option<String>,
}

impl State {
    fn try_take(&mut self, slots: &Arc<Slots>, entity: Option<&String>) -> Option<Slot> {
        let has_room = self.running < self.limit.unwrap_or(slots.default_limit);
        if !has_room || entity.is_some_and(|entity| !self.entities.insert(entity.clone())) {
            return None;
        }
        self.running += 1;
        Some(Slot { slots: slots.clone(), entity: entity.cloned() })
    }
}

impl Slots {
    pub(super) fn new(default_limit: usize) -> Arc<Self> {
        Arc::new(Self { default_limit, state: Mutex::default() })
    }

    /// If several layers share the slots, the smallest limit counts.
    pub(crate) fn set_limit(&self, limit: usize) {
        let mut state = lock(&self.state);
        state.limit = Some(state.limit.map_or(limit, |earlier| earlier.min(limit)));
    }

    /// Whether every slot is taken, and many more wakes that were due by this time wait for one.
    pub(super) fn has_backlog(&self, due_us: u64) -> bool {
        let state = lock(&self.state);
        state.running >= state.limit.unwrap_or(self.default_limit)
            && state.waiting.keys().nth(MIN_BACKLOG).is_some_and(|order| order.0 <= due_us)
    }

    pub(crate) fn try_acquire(self: &Arc<Self>, entity: Option<&String>) -> Option<Slot> {
        lock(&self.state).try_take(self, entity)
    }

    /// The wake gets in line at the call, and leaves it if the future is dropped.
    pub(crate) fn acquire(self: &Arc<Self>, place: Place) -> impl Future<Output = Slot> + use<> {
        let mut state = lock(&self.state);
        let slot = state.try_take(self, place.entity.as_ref()).ok_or_else(|| {
            let (sender, receiver) = oneshot::channel();
            state.arrivals += 1;
            let order = (place.due_us, place.received_us, state.arrivals);
            state.waiting.insert(order, (place.entity, sender));
            receiver
        });
        async move {
            match slot {
                Ok(slot) => slot,
                // The slots outlive the line, because the wake that it waits for holds them.
                Err(receiver) => match receiver.await {
                    Ok(slot) => slot,
                    Err(_) => std::future::pending().await,
                },
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = lock(&self.slots.state);
        state.running -= 1;
        if let Some(entity) = &self.entity {
            state.entities.remove(entity);
        }
        // This frees one slot and one entity. A wake waits only for those two things, so at most one more wake can run.
        let next = loop {
            let State { waiting, entities, .. } = &mut *state;
            let first = waiting.iter().find(|(_, (entity, sender))| {
                sender.is_closed() || entity.as_ref().is_none_or(|entity| !entities.contains(entity))
            });
            let Some((order, (entity, sender))) =
                first.map(|(order, _)| *order).and_then(|order| waiting.remove_entry(&order))
            else {
                return;
            };
            if sender.is_closed() {
                continue;
            }
            let Some(slot) = state.try_take(&self.slots, entity.as_ref()) else {
                state.waiting.insert(order, (entity, sender));
                return;
            };
            break (slot, sender);
        };
        // A slot that its wake no longer takes is dropped, which needs the lock.
        drop(state);
        drop(next.1.send(next.0));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn place(due_us: u64, entity: Option<&str>) -> Place {
        Place { due_us, received_us: 0, entity: entity.map(str::to_owned) }
    }

    #[test]
    fn a_long_line_is_a_backlog_only_if_it_is_old_and_no_slot_is_free() {
        let slots = Slots::new(2);
        let _line: Vec<_> = (0..100).map(|_| slots.acquire(place(5, Some("a")))).collect();
        assert!(!slots.has_backlog(5));
        let _last = slots.acquire(place(0, None));
        assert!(slots.has_backlog(5) && !slots.has_backlog(4));
    }

    #[test]
    fn a_freed_slot_goes_to_the_oldest_wake_whose_entity_is_free() {
        let slots = Slots::new(2);
        let running = [Some("a"), None].map(|entity| slots.acquire(place(0, entity)).now_or_never().unwrap());
        let [mut young, mut behind, mut old] = [(9, None), (1, Some("a")), (5, Some("b"))]
            .map(|(due_us, entity)| Box::pin(slots.acquire(place(due_us, entity))));
        drop(slots.acquire(place(0, None)));

        let [of_a, plain] = running;
        drop(plain);
        let old = (&mut old).now_or_never().unwrap();
        assert!((&mut behind).now_or_never().is_none());
        drop(of_a);
        let _behind = behind.now_or_never().unwrap();
        assert!((&mut young).now_or_never().is_none());
        drop(old);
        assert!(young.now_or_never().is_some());
    }
}
