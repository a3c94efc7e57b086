//! The runs of this process that wait for the same key, in the order in which they came.

use std::collections::HashMap;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::key::Key;
use crate::sync::lock;

/// How many runs may wait for one key. Each is a request, and a slow key must not use up an instance's concurrency.
const MAX_WAITERS: usize = 16;

#[derive(Default)]
pub(crate) struct WaitQueues {
    /// By the id of their store.
    queues: Mutex<HashMap<(usize, Key), Arc<WaitQueue>>>,
    /// Usually zero, and then a run that ends needs no lock.
    waiters: AtomicUsize,
}

#[derive(Default)]
pub(crate) struct WaitQueue {
    length: AtomicUsize,
    /// Held by the first waiter, which alone polls the store.
    pub(crate) first: tokio::sync::Mutex<()>,
    /// Signals that a holder in this process has released the key.
    pub(crate) released: Notify,
}

impl WaitQueues {
    /// Joins the key's queue until the guard is dropped, unless it is full.
    pub(crate) fn join(&self, (store, key): (usize, &Key)) -> Option<(Arc<WaitQueue>, impl Send)> {
        let (name, mut queues) = ((store, key.clone()), lock(&self.queues));
        let queue = queues.entry(name.clone()).or_default().clone();
        if queue.length.load(Ordering::Relaxed) >= MAX_WAITERS {
            return None;
        }
        queue.length.fetch_add(1, Ordering::Relaxed);
        self.waiters.fetch_add(1, Ordering::Release);
        let joined = queue.clone();
        let leave = DropGuard::new((), move |()| {
            self.waiters.fetch_sub(1, Ordering::Release);
            let mut queues = lock(&self.queues);
            if joined.length.fetch_sub(1, Ordering::Relaxed) == 1 {
                queues.remove(&name);
            }
        });
        Some((queue, leave))
    }

    /// Tells the first waiter that a holder has ended.
    pub(crate) fn notify_released(&self, (store, key): (usize, &Key)) {
        if self.waiters.load(Ordering::Acquire) > 0
            && let Some(queue) = lock(&self.queues).get(&(store, key.clone()))
        {
            queue.released.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::key::Consumer;

    #[test]
    fn the_other_runs_stay_in_line_when_one_leaves() {
        let (queues, key) = (WaitQueues::default(), Key::new(Consumer::default(), "k").unwrap());
        let [first, second] = [(); 2].map(|()| queues.join((0, &key)).unwrap());
        drop(first);
        queues.notify_released((0, &key));
        assert!(second.0.released.notified().now_or_never().is_some());
        drop(second);
        assert!(lock(&queues.queues).is_empty());
    }
}
